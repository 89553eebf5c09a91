//! Frees schedules from the runs that a restore has lost.

use std::sync::Arc;

use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{Invocations, Schedules, Table};
use abide_model::view::{View as _, Write, WriteOp};
use abide_storage::{Overlay, StateStore};

use crate::RestoreError;
use crate::rewrite::update;

/// Removes the active runs that no partition has from the schedules of `partition`.
///
/// The end of such a run would never arrive, so a schedule that skips overlapping runs would never run again. A run
/// that is still in an outbox is removed too, and may overlap with the next one.
pub(crate) fn forget_lost_runs(
    store: &Arc<dyn StateStore>,
    partition: PartitionId,
    partitions: u32,
) -> Result<(), RestoreError> {
    update::<Schedules>(store, partition, |_, schedule, mut row| {
        let mut existing = Vec::new();
        for run in &row.active {
            let Some(id) = InvocationId::from_bytes(run) else { continue };
            let home = PartitionId::of(id.partition_key, partitions);
            if Overlay::new(home.0, Arc::clone(store)).get::<Invocations>(&id)?.is_some() {
                existing.push(run.clone());
            }
        }
        if existing == row.active {
            return Ok(Vec::new());
        }
        row.active = existing;
        Ok(vec![Write { key: Schedules::encode_key(&schedule), op: WriteOp::Put(Schedules::encode_value(&row)) }])
    })
}
