//! Turns a filled store into a copy for tests. See [`CopyMark`].

use std::sync::Arc;

use abide_model::hold::CopyMark;
use abide_model::id::PartitionId;
use abide_model::table::{AccessTokens, Applied, AppliedRow, Holds, Table};
use abide_model::view::{View as _, Write, WriteOp};
use abide_storage::StateStore;

use crate::offline::OfflineTables;
use crate::rewrite::{checkpoint, put, update};
use crate::{Filled, RestoreError, applied, error, meta, subscriptions};

/// Holds all stored work, pauses the subscriptions, and removes the tokens. The access policy stays, so a protected
/// cluster remains closed.
pub(crate) fn mark_as_copy(store: &Arc<dyn StateStore>, filled: &mut Filled) -> Result<(), RestoreError> {
    let log_time = filled.report.partitions.iter().map(|restored| restored.log_time).max().unwrap_or_default();
    let tables = OfflineTables::open(store, filled.report.partition_count, filled.level, log_time)?;
    // A message that arrived later would count as a new call.
    tables.deliver_all()?;
    let last_incarnation = align_incarnations(&**store, &tables)?;

    let mut meta_view = tables.view(PartitionId::META);
    let mut holds = meta_view.get::<Holds>(&()).map_err(error::rows(PartitionId::META))?.unwrap_or_default();
    let source = filled.report.from.clone();
    holds.copy = Some(CopyMark { source, as_of: log_time.0, last_incarnation, ..CopyMark::default() });
    holds.version += 1;
    meta_view.apply(vec![put::<Holds>(&(), &holds)]);
    checkpoint(&mut meta_view)?;
    update::<AccessTokens>(store, PartitionId::META, |_, name, _| {
        Ok(vec![Write { key: AccessTokens::encode_key(&name), op: WriteOp::Delete }])
    })?;
    subscriptions::pause_all(store)?;
    filled.report.tokens.clear();
    // A meta group without restored rows has no log yet.
    if filled.log.iter().all(|write| write.partition != PartitionId::META.0) {
        applied::write(&**store, PartitionId::META, &applied::alone(AppliedRow::default(), meta::START))?;
        filled.log.push(applied::log(PartitionId::META, meta::START));
    }
    Ok(())
}

/// Lets all partitions continue after the highest incarnation of any, and returns that.
fn align_incarnations(store: &dyn StateStore, tables: &OfflineTables<'_>) -> Result<u64, RestoreError> {
    let mut rows = Vec::new();
    for partition in tables.partitions() {
        rows.push(tables.view(partition).get::<Applied>(&()).map_err(error::rows(partition))?.unwrap_or_default());
    }
    let last_incarnation = rows.iter().map(|row| row.last_incarnation).max().unwrap_or_default();
    for (partition, row) in tables.partitions().zip(rows) {
        applied::write(store, partition, &AppliedRow { last_incarnation, ..row })?;
    }
    Ok(last_incarnation)
}
