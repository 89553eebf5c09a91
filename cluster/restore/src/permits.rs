//! Makes the flows that wait for permits repeat the requests that a restore may have lost.

use std::sync::Arc;

use abide_model::active_build::StartedBuildRow;
use abide_model::id::PartitionId;
use abide_model::table::StartedBuilds;
use abide_storage::StateStore;

use crate::RestoreError;
use crate::rewrite::{put, update};

/// The first leader of `partition` then wakes all waiters, as after a deploy.
pub(crate) fn outdate_waiters(
    store: &Arc<dyn StateStore>,
    partition: PartitionId,
    nonce: u64,
) -> Result<(), RestoreError> {
    update::<StartedBuilds>(store, partition, |_, (), row| {
        Ok(vec![put::<StartedBuilds>(&(), &StartedBuildRow { salt: nonce, ..row })])
    })
}
