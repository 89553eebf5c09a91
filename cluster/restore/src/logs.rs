//! Records where each restored log ends, so that streams can refuse the offsets of lost entries.

use std::sync::Arc;

use abide_model::collection::{CollectionId, ReadEntries};
use abide_model::id::PartitionId;
use abide_model::protocol::Code;
use abide_model::table::{Invocations, Journals, LogRestore, Objects, Prepared, RestoredLogs, Table};
use abide_model::view::{RawView, ReadError, View as _, Write, WriteOp};
use abide_storage::StateStore;

use crate::RestoreError;
use crate::rewrite::update;

/// Adds a restore to the history of every log of a loaded partition, and removes the histories of logs that are gone.
/// `saved` has the histories from the snapshot.
pub(crate) fn mark_ends(
    store: &Arc<dyn StateStore>,
    partition: PartitionId,
    saved: &dyn RawView,
    nonce: u64,
) -> Result<(), RestoreError> {
    let epoch = LogRestore::epoch_from(nonce);
    update::<Objects>(store, partition, |_, _, object| {
        let logs = object.collections.iter().filter(|collection| collection.head.is_log);
        logs.map(|log| mark(saved, log.id, LogRestore { end: log.head.end(), epoch })).collect()
    })?;
    // A flow journals the id of a new log before its first entries. It keeps that id when it repeats the lost work.
    update::<Journals>(store, partition, |view, (invocation, _), entry| {
        let message = entry.message();
        let read = (message.code == Code::READ_ENTRIES).then(|| message.decode::<ReadEntries>()).transpose()?;
        let Some(id) = read.and_then(|read| read.answer.id) else { return Ok(Vec::new()) };
        if is_marked(view, id, epoch)? || view.get::<Invocations>(&invocation)?.is_none() {
            return Ok(Vec::new());
        }
        Ok(vec![mark(saved, id, LogRestore { end: 0, epoch })?])
    })?;
    // The commit of a prepared turn creates its logs under the ids that they had in the lost period.
    update::<Prepared>(store, partition, |view, _, prepared| {
        let mut writes = Vec::new();
        for log in prepared.record.collections.iter().filter(|change| change.head.is_log) {
            if !is_marked(view, log.id, epoch)? {
                writes.push(mark(saved, log.id, LogRestore { end: 0, epoch })?);
            }
        }
        Ok(writes)
    })?;
    update::<RestoredLogs>(store, partition, |_, id, row| {
        let is_gone = row.latest_epoch() != epoch;
        Ok(Vec::from_iter(is_gone.then(|| Write { key: RestoredLogs::encode_key(&id), op: WriteOp::Delete })))
    })
}

fn is_marked(view: &dyn RawView, id: CollectionId, epoch: u64) -> Result<bool, ReadError> {
    Ok(view.get::<RestoredLogs>(&id)?.is_some_and(|row| row.latest_epoch() == epoch))
}

fn mark(view: &dyn RawView, id: CollectionId, restore: LogRestore) -> Result<Write, ReadError> {
    let mut row = view.get::<RestoredLogs>(&id)?.unwrap_or_default();
    row.push(restore);
    Ok(Write { key: RestoredLogs::encode_key(&id), op: WriteOp::Put(RestoredLogs::encode_value(&row)) })
}
