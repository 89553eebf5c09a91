//! Snapshots of the tables of indexes, for queries on other threads.
//!
//! Each layer keeps a second copy of these rows in a persistent map, so the cost of a snapshot does not depend on the
//! number of recent writes.

use abide_model::collection::{EntryView, EntryVisitor};
use abide_model::table::{IndexCounts, IndexDefinitions, Table as _};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::entries::WrittenEntries;
use super::gaps::ViewGaps;
use super::scan::{LayeredScan, SLOW_STEP, SlowStep};
use super::{Overlay, read_error, with_prefix};
use crate::StateSnapshot;

/// Returns whether `key` belongs to a table of indexes.
pub(super) fn is_index_key(key: &[u8]) -> bool {
    matches!(key.first(), Some(IndexDefinitions::TAG..=IndexCounts::TAG))
}

/// The indexes of a partition at one moment.
pub struct IndexSnapshot {
    prefix: [u8; 2],
    /// Newest first.
    layers: Vec<WrittenEntries>,
    base: Box<dyn StateSnapshot>,
    gaps: ViewGaps,
    slow_step: SlowStep,
}

impl Overlay {
    /// Returns a snapshot of the indexes. Drop it soon, because it keeps overwritten rows on disk.
    ///
    /// # Errors
    /// [`ReadError`] when the store has failed.
    pub fn indexes(&self) -> Result<IndexSnapshot, ReadError> {
        Ok(IndexSnapshot {
            prefix: self.prefix,
            layers: self.layers().into_iter().flatten().filter_map(|layer| layer.indexes.clone()).collect(),
            base: self.base.snapshot().map_err(read_error)?,
            gaps: self.index_gaps.view(),
            slow_step: SLOW_STEP,
        })
    }
}

impl EntryView for IndexSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        match self.layers.iter().find_map(|written| written.get(key)) {
            Some(value) => Ok(value.clone()),
            None => with_prefix(self.prefix, key, |full| self.base.get(full)).map_err(read_error),
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], backward: bool, visit: &mut EntryVisitor<'_>) -> Result<(), ReadError> {
        let base = self.base.as_ref();
        let scan = LayeredScan { prefix: self.prefix, layers: &self.layers, base, backward, slow_step: self.slow_step };
        scan.run((from, to), &self.gaps, visit)
    }
}

#[cfg(test)]
mod tests;
