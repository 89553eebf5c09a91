//! The rows of a partition at one moment, for reading on another thread.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;

use super::generation::{end, join, key_after};
use super::layer::{LAYERS, Layer, MergedLayers};
use super::written::WrittenKeys;
use crate::{StateSnapshot, StorageError};

/// The rows of a partition at one moment. See [`super::Overlay::export`].
pub struct Export {
    pub(super) prefix: [u8; 2],
    /// The layers above the base, newest first.
    pub(super) layers: [Option<Arc<Layer>>; LAYERS],
    pub(super) base: Box<dyn StateSnapshot>,
    pub(super) id: ExportId,
    /// `None` for the first export of an overlay.
    pub(super) since_previous: Option<WritesSince>,
}

/// Identifies one export within the process, without keeping its rows.
#[derive(Clone, Debug)]
pub struct ExportId(Arc<()>);

impl ExportId {
    pub(super) fn new() -> Self {
        Self(Arc::new(()))
    }
}

/// The writes that follow an export.
pub(super) struct WritesSince {
    pub(super) export: ExportId,
    pub(super) keys: WrittenKeys,
}

/// Rows with their keys, without the partition's prefix.
pub type ExportedRows = Vec<(Bytes, Bytes)>;

impl Export {
    #[must_use]
    pub fn id(&self) -> ExportId {
        self.id.clone()
    }

    /// Returns the keys whose rows may differ from those of `earlier`. They are known only if `earlier` was the previous
    /// export of the same overlay and generation.
    #[must_use]
    pub fn written_since(&self, earlier: &ExportId) -> Option<&WrittenKeys> {
        let writes = self.since_previous.as_ref()?;
        Arc::ptr_eq(&writes.export.0, &earlier.0).then_some(&writes.keys)
    }

    /// Returns about `bytes` of rows following the key `after`, at least one. An empty page marks the end.
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    pub fn page(&self, after: Option<&[u8]>, bytes: usize) -> Result<ExportedRows, StorageError> {
        self.page_from(&after.map_or_else(Vec::new, key_after), bytes)
    }

    /// Like [`Export::page`], but includes the key `from`.
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    pub fn page_from(&self, from: &[u8], bytes: usize) -> Result<ExportedRows, StorageError> {
        let layers = self.layers.each_ref().map(Option::as_deref);
        let mut upper = MergedLayers::of(layers, from, Bound::Unbounded);
        let mut rows = ExportedRows::new();
        let mut taken = 0;
        let mut take = |key: &[u8], value: &Bytes| {
            taken += key.len() + value.len();
            rows.push((Bytes::copy_from_slice(key), value.clone()));
            if taken < bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let mut flow = ControlFlow::Continue(());
        self.base.scan(&join(self.prefix, from), &end(self.prefix), &mut |full, value| {
            let key = full.get(self.prefix.len()..).unwrap_or_default();
            flow = upper.visit_below(key, &mut take);
            if flow.is_continue() && !upper.take_hidden(key, &mut take, &mut flow) {
                flow = take(key, value);
            }
            flow
        })?;
        if flow.is_continue() {
            let _ = upper.visit_rest(&mut take);
        }
        Ok(rows)
    }
}

/// Iterates over the rows from `page`, which behaves like [`Export::page`]. Stops after an error.
pub fn paged_rows(
    mut page: impl FnMut(Option<&[u8]>) -> Result<ExportedRows, StorageError>,
) -> impl Iterator<Item = Result<(Bytes, Bytes), StorageError>> {
    let mut rows = Vec::new().into_iter();
    let mut after = None::<Bytes>;
    let mut is_over = false;
    std::iter::from_fn(move || {
        if rows.len() == 0 && !is_over {
            match page(after.as_deref()) {
                Ok(next) => {
                    after = next.last().map(|(key, _)| key.clone());
                    is_over = next.is_empty();
                    rows = next.into_iter();
                }
                Err(error) => {
                    is_over = true;
                    return Some(Err(error));
                }
            }
        }
        rows.next().map(Ok)
    })
}
