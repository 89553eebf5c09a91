//! Scans the layers and the store for a view of entries or indexes, and finds the gaps among their rows.
//!
//! A scan counts the tombstones of the layers. The store does not reveal how many tombstones it has passed, so the scan
//! measures the time from one stored row to the next.

use std::cell::RefCell;
use std::mem;
use std::ops::{Bound, ControlFlow, Range};
use std::time::{Duration, Instant};

use abide_model::collection::gaps::{Gap, KeyBounds, ScanSteps, TombstoneCount, successor};
use abide_model::collection::{EntryVisitor, scan_layered};
use abide_model::view::{ReadError, RowKey};

use super::entries::WrittenEntries;
use super::gaps::ViewGaps;
use super::generation::join;
use super::read_error;
use crate::{StateSnapshot, StorageError};

/// Maximum slow steps that one scan of the store examines.
const SLOW_STEPS_MAX: usize = 64;
/// The approximate time in which the store passes one tombstone, in nanoseconds.
const TOMBSTONE_NANOS: u128 = 200;
/// Maximum gaps between recent rows that one slow step of the store reports, beside the last one.
const PIECES_MAX: usize = 8;

/// A step of the store has passed many tombstones if it reaches both of these limits.
#[derive(Clone, Copy)]
pub(super) struct SlowStep {
    pub(super) time: Duration,
    /// A multiple of the time of one seek. A seek alone can exceed `time` in a large store or an unoptimised build.
    pub(super) seeks: u32,
}

pub(super) const SLOW_STEP: SlowStep = SlowStep { time: Duration::from_micros(100), seeks: 4 };

#[cfg(test)]
impl SlowStep {
    /// Reports every range between two stored rows.
    pub(super) const ANY: Self = Self { time: Duration::ZERO, seeks: 0 };
    pub(super) const NONE: Self = Self { time: Duration::MAX, seeks: 0 };
}

pub(super) struct LayeredScan<'a> {
    /// Precedes each key of the partition in `base`. The bounds and the visited keys lack it.
    pub(super) prefix: [u8; 2],
    /// Newest first.
    pub(super) layers: &'a [WrittenEntries],
    pub(super) base: &'a dyn StateSnapshot,
    pub(super) backward: bool,
    /// [`SLOW_STEP`], except in tests.
    pub(super) slow_step: SlowStep,
}

/// The tombstones that one scan has met so far.
struct ScanFindings<'a> {
    in_layers: &'a TombstoneCount,
    in_store: &'a RefCell<Vec<Gap>>,
}

impl LayeredScan<'_> {
    /// Visits the rows in `bounds`. `gaps` must belong to the same view as the layers.
    pub(super) fn run(
        &self,
        bounds: KeyBounds<'_>,
        gaps: &ViewGaps,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), ReadError> {
        let in_store = RefCell::default();
        let scanned = gaps.known().scan(bounds, self.backward, visit, |segment, in_layers, visit| {
            self.scan_from(0, segment, &ScanFindings { in_layers, in_store: &in_store }, visit)
        });

        let mut found = scanned.map_err(read_error)?;
        found.extend(in_store.into_inner());
        gaps.report(&found);
        Ok(())
    }

    fn scan_from(
        &self,
        layer: usize,
        (from, to): KeyBounds<'_>,
        findings: &ScanFindings<'_>,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StorageError> {
        let Some(written) = self.layers.get(layer) else {
            return self.scan_store_timed((from, to), findings.in_store, visit);
        };
        let upper = written.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        scan_layered(findings.in_layers.counting(upper), self.backward, visit, |visit| {
            self.scan_from(layer + 1, (from, to), findings, visit)
        })
    }

    /// The merge reads the store's next row before it yields a recent one. The store can therefore pass tombstones that
    /// lie beyond the page, and only its own steps reveal them.
    fn scan_store_timed(
        &self,
        bounds: KeyBounds<'_>,
        found: &RefCell<Vec<Gap>>,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StorageError> {
        let mut steps = ScanSteps::new(bounds, self.backward);
        let mut slow_steps = Vec::new();
        let mut begun = Instant::now();
        let mut end_step = |next_row: Option<&[u8]>| {
            let now = Instant::now();
            let elapsed = now - mem::replace(&mut begun, now);
            if elapsed >= self.slow_step.time && slow_steps.len() < SLOW_STEPS_MAX {
                slow_steps.push((steps.passed(next_row), elapsed));
            }
            if let Some(row) = next_row {
                steps.reach(row);
            }
        };

        let mut flow = ControlFlow::Continue(());
        self.scan_store(bounds, &mut |key, value| {
            end_step(Some(key));
            flow = visit(key, value);
            flow
        })?;
        if flow.is_continue() {
            end_step(None);
        }

        for (passed, elapsed) in slow_steps {
            if let Some(tombstones) = self.estimate_tombstones(&passed, elapsed)? {
                found.borrow_mut().extend(self.gaps_around_recent_rows(&passed, tombstones));
            }
        }
        Ok(())
    }

    /// Returns the tombstones in a range without stored rows, if they explain why its step took `elapsed`.
    ///
    /// A disk read, a busy processor or the visitor can also make a step slow, and a needless gap would cost each later
    /// scan a seek. Only tombstones make the same step slow twice.
    fn estimate_tombstones(&self, range: &Range<RowKey>, elapsed: Duration) -> Result<Option<u64>, StorageError> {
        if range.is_empty() {
            return Ok(None);
        }
        let time_up_to = |end: &[u8]| {
            let begun = Instant::now();
            self.scan_store((&range.start, end), &mut |_, _| ControlFlow::Break(())).map(|()| begun.elapsed())
        };

        let seek = time_up_to(&successor(&range.start))?;
        let limit = self.slow_step.time.max(seek * self.slow_step.seeks);
        if elapsed < limit {
            return Ok(None);
        }

        let repeated = time_up_to(&range.end)?;
        let tombstones = u64::try_from(repeated.as_nanos() / TOMBSTONE_NANOS).unwrap_or(u64::MAX);
        Ok((repeated >= limit).then_some(tombstones))
    }

    fn scan_store(&self, (from, to): KeyBounds<'_>, visit: &mut EntryVisitor<'_>) -> Result<(), StorageError> {
        let from = join(self.prefix, from);
        let to = join(self.prefix, to);
        let visit: &mut EntryVisitor<'_> = &mut |key, value| visit(&key[self.prefix.len()..], value);
        if self.backward { self.base.scan_backward(&from, &to, visit) } else { self.base.scan(&from, &to, visit) }
    }

    /// Returns the gaps of a range without stored rows: the first ones in the direction of the scan, and the last one.
    fn gaps_around_recent_rows(&self, range: &Range<RowKey>, tombstones: u64) -> Vec<Gap> {
        // The rows between the first and the last ones of a layer border on none of these gaps.
        let mut rows: Vec<&[u8]> = Vec::new();
        for written in self.layers {
            let writes = written.range::<[u8], _>((Bound::Included(&*range.start), Bound::Excluded(&*range.end)));
            let mut keys = writes.filter(|(_, value)| value.is_some()).map(|(key, _)| &**key);
            rows.extend(keys.by_ref().take(PIECES_MAX));
            rows.extend(keys.rev().take(PIECES_MAX));
        }
        rows.sort_unstable();

        let first_pieces = rows.len().min(PIECES_MAX);
        let tombstones = tombstones / (first_pieces as u64 + 1);
        let mut gaps = Vec::new();
        for number in (0..first_pieces).chain([rows.len()]) {
            let piece = if self.backward { rows.len() - number } else { number };
            let start = if piece == 0 { range.start.clone() } else { successor(rows[piece - 1]) };
            let end = rows.get(piece).map_or_else(|| range.end.clone(), |row| RowKey::from(*row));
            gaps.push(Gap { keys: start..end, tombstones });
        }
        gaps
    }
}
