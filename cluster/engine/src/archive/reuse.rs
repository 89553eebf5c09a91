//! Saves an export without reading the rows that the previous snapshot already has.
//!
//! An export knows the keys that were written since the previous export of its replica. If that one became the newest
//! snapshot of the store, its parts between those keys are still right. In every other case, all rows are read.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::id::PartitionId;
use abide_snapshot::{BaseSnapshot, Created, PartSizes, Repository, SnapshotError, SnapshotId, SnapshotMeta};
use abide_storage::{Export, ExportId, paged_rows};
use bytes::Bytes;

use crate::driver::FinishedExport;

/// The last export of each partition that this process has saved.
#[derive(Default)]
pub(super) struct SavedExports {
    last: Mutex<BTreeMap<PartitionId, SavedExport>>,
    sizes: PartSizes,
}

#[derive(Clone)]
struct SavedExport {
    export: ExportId,
    snapshot: SnapshotId,
}

impl SavedExports {
    pub(super) async fn save(
        &self,
        repository: &Repository,
        meta: SnapshotMeta,
        state: &Arc<FinishedExport>,
    ) -> Result<Created, SnapshotError> {
        let page_bytes = usize::try_from(self.sizes.min).unwrap_or(usize::MAX);
        let reader = Arc::clone(state);
        let rows_from = move |from: Bytes| {
            let state = Arc::clone(&reader);
            paged_rows(move |after| match after {
                None => rows(&state).page_from(&from, page_bytes),
                Some(_) => rows(&state).page(after, page_bytes),
            })
        };
        let created = repository.create_since(meta, rows_from, self.sizes, self.base_of(state)).await?;

        let saved = SavedExport { export: rows(state).id(), snapshot: created.id };
        self.last().insert(state.partition, saved);
        Ok(created)
    }

    fn base_of(&self, state: &Arc<FinishedExport>) -> Option<BaseSnapshot> {
        let SavedExport { export, snapshot } = self.last().get(&state.partition)?.clone();
        let state = Arc::clone(state);
        let may_differ = move |from: &[u8], until: Option<&[u8]>| {
            rows(&state).written_since(&export).is_none_or(|written| written.may_touch(from, until))
        };
        Some(BaseSnapshot { id: snapshot, may_differ: Box::new(may_differ) })
    }

    fn last(&self) -> MutexGuard<'_, BTreeMap<PartitionId, SavedExport>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn rows(state: &FinishedExport) -> MutexGuard<'_, Export> {
    state.rows.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
