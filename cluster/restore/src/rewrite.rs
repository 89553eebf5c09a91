//! Rewrites the rows of a loaded partition.

use std::ops::ControlFlow;
use std::sync::Arc;

use abide_model::id::PartitionId;
use abide_model::table::Table;
use abide_model::view::{ReadError, View as _, Write, WriteOp};
use abide_storage::{Overlay, StateStore, StorageError};

use crate::{RestoreError, error};

/// Rows that are read before their writes are stored.
pub(crate) const PAGE_ROWS: usize = 4_096;

/// Stores the writes that `change` returns for each row of a table.
pub(crate) fn update<T: Table>(
    store: &Arc<dyn StateStore>,
    partition: PartitionId,
    mut change: impl FnMut(&Overlay, T::Key, T::Value) -> Result<Vec<Write>, ReadError>,
) -> Result<(), RestoreError> {
    let mut view = Overlay::new(partition.0, Arc::clone(store));
    let (first, end) = T::whole();
    let mut next = Some(first);
    while let Some(from) = next.take() {
        let mut writes = Vec::new();
        let mut rows = 0;
        let mut failure = None;
        let scanned = view.scan_bytes::<T>(&from, &end, &mut |key, value| {
            rows += 1;
            if rows > PAGE_ROWS {
                next = Some(T::encode_key(&key));
                return ControlFlow::Break(());
            }
            match change(&view, key, value) {
                Ok(more) => writes.extend(more),
                Err(error) => failure = Some(error),
            }
            if failure.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        scanned.and(failure.map_or(Ok(()), Err)).map_err(error::rows(partition))?;
        view.apply(writes);
        checkpoint(&mut view)?;
    }
    Ok(())
}

/// Moves the writes of `view` to its store.
pub(crate) fn checkpoint(view: &mut Overlay) -> Result<(), StorageError> {
    if let Some(checkpoint) = view.freeze() {
        view.base().write(checkpoint.writes())?;
        view.checkpointed();
    }
    Ok(())
}

pub(crate) fn put<T: Table>(key: &T::Key, value: &T::Value) -> Write {
    Write { key: T::encode_key(key), op: WriteOp::Put(T::encode_value(value)) }
}
