//! Snapshots of the tables of indexes, for queries on other threads.
//!
//! Each layer keeps a second copy of these rows in a persistent map, so the cost of a snapshot does not depend on the
//! number of recent writes.

use std::ops::{Bound, ControlFlow, Range};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use abide_model::collection::{EntryView, EntryVisitor, scan_layered};
use abide_model::table::{IndexCounts, IndexDefinitions, Table as _};
use abide_model::view::{ReadError, RowKey};
use bytes::Bytes;

use super::entries::{WrittenEntries, scan_stored};
use super::gaps::{GapSet, GapTracker, successor};
use super::{Overlay, read_error, with_prefix};
use crate::{StateSnapshot, StorageError};

/// A scan reports a gap if the next row takes this long. The store does not reveal how many tombstones it has passed.
const SLOW_STEP: Duration = Duration::from_micros(100);
/// Maximum gaps between recent rows that one slow step of the store reports.
const PIECES_MAX: usize = 8;

/// Returns whether `key` belongs to a table of indexes.
pub(super) fn is_index_key(key: &[u8]) -> bool {
    matches!(key.first(), Some(IndexDefinitions::TAG..=IndexCounts::TAG))
}

fn lock(gaps: &Mutex<GapTracker>) -> MutexGuard<'_, GapTracker> {
    gaps.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The indexes of a partition at one moment.
pub struct IndexSnapshot {
    prefix: [u8; 2],
    /// Newest first.
    layers: Vec<WrittenEntries>,
    base: Box<dyn StateSnapshot>,
    gaps: GapSet,
    tracker: Arc<Mutex<GapTracker>>,
    slow_step: Duration,
}

impl Overlay {
    pub(super) fn note_index_row(&self, key: &RowKey) {
        let mut gaps = lock(&self.gaps);
        let has_snapshots = Arc::strong_count(&self.gaps) > 1;
        if !has_snapshots {
            gaps.forget_writes();
        }
        gaps.note_write(key);
    }

    /// Returns a snapshot of the indexes. Drop it soon, because it keeps overwritten rows on disk.
    ///
    /// # Errors
    /// [`ReadError`] when the store has failed.
    pub fn indexes(&self) -> Result<IndexSnapshot, ReadError> {
        Ok(IndexSnapshot {
            prefix: self.prefix,
            layers: self.layers().into_iter().flatten().filter_map(|layer| layer.indexes.clone()).collect(),
            base: self.base.snapshot().map_err(read_error)?,
            gaps: lock(&self.gaps).current(),
            tracker: Arc::clone(&self.gaps),
            slow_step: SLOW_STEP,
        })
    }
}

impl IndexSnapshot {
    fn scan_from(
        &self,
        layer: usize,
        range: &Range<RowKey>,
        backward: bool,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StorageError> {
        let Some(written) = self.layers.get(layer) else {
            return self.scan_store(range, backward, visit);
        };
        let upper = written.range::<[u8], _>((Bound::Included(&*range.start), Bound::Excluded(&*range.end)));
        scan_layered(upper, backward, visit, |visit| self.scan_from(layer + 1, range, backward, visit))
    }

    /// The merge reads the store's next row before it yields a recent one. The store can therefore pass tombstones that
    /// lie beyond the page, and only its own steps reveal them.
    fn scan_store(
        &self,
        range: &Range<RowKey>,
        backward: bool,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StorageError> {
        let mut steps = ScanSteps::new(&range.start, &range.end, backward, self.slow_step);
        let mut flow = ControlFlow::Continue(());
        scan_stored(self.base.as_ref(), self.prefix, &range.start, &range.end, backward, &mut |key, value| {
            if let Some(passed) = steps.end(Some(key)) {
                self.report_around_recent_rows(passed, backward);
            }
            flow = visit(key, value);
            steps.begin(key);
            flow
        })?;
        if let Some(passed) = steps.end(None).filter(|_| flow.is_continue()) {
            self.report_around_recent_rows(passed, backward);
        }
        Ok(())
    }

    /// Reports the gaps of a range without stored rows: the first ones in the direction of the scan, and the last one.
    fn report_around_recent_rows(&self, range: Range<RowKey>, backward: bool) {
        let bounds = (Bound::Included(&*range.start), Bound::Excluded(&*range.end));
        let written = self.layers.iter().flat_map(|written| written.range::<[u8], _>(bounds));
        let mut rows: Vec<&[u8]> = written.filter(|(_, value)| value.is_some()).map(|(key, _)| &**key).collect();
        rows.sort_unstable();
        for number in (0..rows.len().min(PIECES_MAX)).chain([rows.len()]) {
            let piece = if backward { rows.len() - number } else { number };
            let start = piece.checked_sub(1).map_or_else(|| range.start.clone(), |row| successor(rows[row]));
            let end = rows.get(piece).map_or_else(|| range.end.clone(), |row| RowKey::from(*row));
            lock(&self.tracker).report(&self.gaps, start..end);
        }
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
        let mut steps = ScanSteps::new(from, to, backward, self.slow_step);
        let mut flow = ControlFlow::Continue(());
        for segment in self.gaps.segments(RowKey::from(from)..RowKey::from(to), backward) {
            let scanned = self.scan_from(0, &segment, backward, &mut |key, value| {
                if let Some(passed) = steps.end(Some(key)) {
                    lock(&self.tracker).report(&self.gaps, passed);
                }
                flow = visit(key, value);
                steps.begin(key);
                flow
            });
            scanned.map_err(read_error)?;
            if flow.is_break() {
                return Ok(());
            }
        }
        if let Some(passed) = steps.end(None) {
            lock(&self.tracker).report(&self.gaps, passed);
        }
        Ok(())
    }
}

/// Times the steps of a scan from one row to the next.
struct ScanSteps<'a> {
    from: &'a [u8],
    to: &'a [u8],
    backward: bool,
    slow_step: Duration,
    begun: Instant,
    /// Empty before the first row.
    last_row: Vec<u8>,
}

impl<'a> ScanSteps<'a> {
    fn new(from: &'a [u8], to: &'a [u8], backward: bool, slow_step: Duration) -> Self {
        Self { from, to, backward, slow_step, begun: Instant::now(), last_row: Vec::new() }
    }

    fn begin(&mut self, row: &[u8]) {
        row.clone_into(&mut self.last_row);
        self.begun = Instant::now();
    }

    /// Ends a step at `next_row`, or at the end of the scan. Returns the passed range if the step was slow.
    fn end(&self, next_row: Option<&[u8]>) -> Option<Range<RowKey>> {
        if self.begun.elapsed() < self.slow_step {
            return None;
        }
        let last_row = (!self.last_row.is_empty()).then_some(&*self.last_row);
        let lower = if self.backward { next_row } else { last_row };
        let upper = if self.backward { last_row } else { next_row };
        let passed = lower.map_or_else(|| RowKey::from(self.from), successor)..RowKey::from(upper.unwrap_or(self.to));
        (!passed.is_empty()).then_some(passed)
    }
}

#[cfg(test)]
mod tests;
