//! Records the build that runs the partition's code. The leader decides, because only it knows the voters' builds.

use abide_model::active_build::ActiveBuildRow;
use abide_model::table::ActiveBuilds;
use abide_model::view::ReadError;

use crate::rule::deploy_wakeup;
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, row: &ActiveBuildRow) -> Result<(), ReadError> {
    if row.build != 0 {
        txn.put::<ActiveBuilds>(&(), row);
    } else if txn.get::<ActiveBuilds>(&())?.is_some() {
        txn.delete::<ActiveBuilds>(&());
    }
    Ok(())
}

/// A leader whose build is not admitted has started no work.
pub(super) fn name(txn: &mut Txn<'_>, build: u64) -> Result<(), ReadError> {
    let is_admitted = txn.get::<ActiveBuilds>(&())?.unwrap_or_default().admits(build);
    if is_admitted { deploy_wakeup::record_build(txn, build) } else { Ok(()) }
}
