//! Remembers ranges of keys that hold only tombstones.
//!
//! A map or an index can serve as a queue: rows enter at one end and are deleted at the other. Each layer of writes
//! keeps tombstones for the deleted rows, so every read of the oldest row would pass all of them. A scan that has passed
//! such a range reports it as a *gap*, and later scans jump over it. Gaps live only in memory.
//!
//! A wrong gap would hide rows. The owner of a [`GapSet`] must therefore call [`GapSet::split_at`] for every row that
//! it writes.

use std::cell::Cell;
use std::cmp::Reverse;
use std::mem;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;

use super::EntryVisitor;
use crate::raw::RowKey;

/// Maximum gaps of one set. Beyond that, the set forgets the half with the fewest tombstones.
const GAPS_MAX: usize = 4_096;
/// Maximum gaps that one scan reports. The next scan finds the others.
const GAPS_PER_SCAN_MAX: usize = 64;

/// The first key of a range, and the key after its end.
pub type KeyBounds<'a> = (&'a [u8], &'a [u8]);

/// A range in which a scan has found no row.
#[derive(Clone, Debug)]
pub struct Gap {
    pub keys: Range<RowKey>,
    /// An estimate of the tombstones that the scan has passed there. It affects only speed.
    pub tombstones: u64,
}

#[derive(Debug)]
struct KnownGap {
    keys: Range<RowKey>,
    tombstones: u64,
    /// Present in the pieces of a split gap.
    anchor: Option<GapAnchor>,
}

/// The side of a piece that faces away from the write that has split its gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GapAnchor {
    Start,
    End,
}

/// Ranges without rows. A scan reports a gap once it passes `TOMBSTONES_MIN` tombstones between two rows.
///
/// Choose that number so that a jump over a gap costs less than its tombstones.
#[derive(Clone, Debug, Default)]
pub struct GapSet<const TOMBSTONES_MIN: u64> {
    /// In ascending order. No gap is empty, and no two of them touch.
    gaps: Vec<Arc<KnownGap>>,
}

impl<const TOMBSTONES_MIN: u64> GapSet<TOMBSTONES_MIN> {
    /// Each piece costs a scan one jump, so a split must leave enough tombstones to both.
    const SPLIT_TOMBSTONES_MIN: u64 = 4 * TOMBSTONES_MIN;

    /// Returns the gaps that start at a key with `prefix`.
    #[must_use]
    pub fn with_prefix(&self, prefix: &[u8]) -> Self {
        let first = self.gaps.partition_point(|gap| *gap.keys.start < *prefix);
        let gaps = self.gaps[first..].iter().take_while(|gap| gap.keys.start.starts_with(prefix));
        Self { gaps: gaps.cloned().collect() }
    }

    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.place_of(key).is_some()
    }

    /// Returns the far side of the gap in which a scan of `bounds` begins, if there is one. It may lie outside `bounds`.
    #[must_use]
    pub fn skip(&self, (from, to): KeyBounds<'_>, backward: bool) -> Option<&[u8]> {
        let gaps = self.overlapping((from, to));
        if backward {
            let keys = &gaps.last()?.keys;
            (*keys.end >= *to).then_some(&*keys.start)
        } else {
            let keys = &gaps.first()?.keys;
            (*keys.start <= *from).then_some(&*keys.end)
        }
    }

    /// Adds a range that has no rows now, and merges it with the gaps that it touches.
    pub fn insert(&mut self, Gap { keys, tombstones }: Gap) {
        if keys.is_empty() {
            return;
        }
        let first = self.gaps.partition_point(|gap| gap.keys.end < keys.start);
        let end = self.gaps.partition_point(|gap| gap.keys.start <= keys.end);

        let mut merged = KnownGap { keys, tombstones, anchor: None };
        for gap in &self.gaps[first..end] {
            merged.keys = merged.keys.start.min(gap.keys.start.clone())..merged.keys.end.max(gap.keys.end.clone());
            merged.tombstones = merged.tombstones.saturating_add(gap.tombstones);
            merged.anchor = merged.anchor.or(gap.anchor);
        }
        self.replace(first..end, vec![merged]);
    }

    /// Notes that a row exists at `key`.
    ///
    /// The two pieces of a gap share its tombstones evenly, because their places are unknown. A piece that is too small
    /// for another split shrinks towards its anchor. A stack or a deque writes at one edge of a gap again and again, and
    /// so it keeps the piece that really has the tombstones.
    pub fn split_at(&mut self, key: &[u8]) {
        let Some(place) = self.place_of(key) else { return };
        let gap = &self.gaps[place];
        let sides = [
            (GapAnchor::Start, gap.keys.start.clone()..RowKey::from(key)),
            (GapAnchor::End, successor(key)..gap.keys.end.clone()),
        ];

        let keeps_both = gap.tombstones >= Self::SPLIT_TOMBSTONES_MIN;
        let mut kept = Vec::from(sides);
        kept.retain(|(anchor, keys)| !keys.is_empty() && (keeps_both || gap.anchor == Some(*anchor)));

        let tombstones = if kept.len() == 2 { gap.tombstones.div_ceil(2) } else { gap.tombstones };
        let pieces = kept.into_iter().map(|(anchor, keys)| KnownGap { keys, tombstones, anchor: Some(anchor) });
        self.replace(place..place + 1, pieces.collect());
    }

    /// Visits the rows in `bounds`, and returns the new gaps that it has passed.
    ///
    /// `scan_segment` visits the rows of one part of `bounds` that lies between gaps, in the direction of the scan.
    ///
    /// # Errors
    /// The error of `scan_segment`.
    pub fn scan<E>(
        &self,
        bounds: KeyBounds<'_>,
        backward: bool,
        visit: &mut EntryVisitor<'_>,
        mut scan_segment: impl FnMut(KeyBounds<'_>, &TombstoneCount, &mut EntryVisitor<'_>) -> Result<(), E>,
    ) -> Result<Vec<Gap>, E> {
        let count = TombstoneCount::default();
        let mut steps = ScanSteps::new(bounds, backward);
        let mut found = Vec::new();
        let mut end_step = |next_row: Option<&[u8]>, jumps: usize| {
            let tombstones = count.0.take();
            // Two gaps without a row between them should become one.
            let is_costly = tombstones >= TOMBSTONES_MIN || jumps >= 2;
            if is_costly && found.len() < GAPS_PER_SCAN_MAX {
                let keys = steps.passed(next_row);
                if !keys.is_empty() && !self.covers(&keys) {
                    found.push(Gap { keys, tombstones });
                }
            }
            if let Some(row) = next_row {
                steps.reach(row);
            }
        };

        let mut jumps = 0;
        let mut flow = ControlFlow::Continue(());
        for (from, to) in self.segments(bounds, backward) {
            if from < to {
                scan_segment((from, to), &count, &mut |key, value| {
                    end_step(Some(key), mem::take(&mut jumps));
                    flow = visit(key, value);
                    flow
                })?;
            }
            if flow.is_break() {
                return Ok(found);
            }
            jumps += 1;
        }

        // No gap follows the last segment.
        end_step(None, jumps - 1);
        Ok(found)
    }

    /// Returns the ranges before, between and after the gaps in `bounds`. The first and the last one may be empty.
    fn segments<'a>(&'a self, (from, to): KeyBounds<'a>, backward: bool) -> impl Iterator<Item = KeyBounds<'a>> {
        let gaps = self.overlapping((from, to));
        (0..=gaps.len()).map(move |number| {
            let place = if backward { gaps.len() - number } else { number };
            let start = if place == 0 { from } else { &*gaps[place - 1].keys.end };
            let end = if place == gaps.len() { to } else { &*gaps[place].keys.start };
            (start, end)
        })
    }

    fn overlapping(&self, (from, to): KeyBounds<'_>) -> &[Arc<KnownGap>] {
        let later = &self.gaps[self.gaps.partition_point(|gap| *gap.keys.end <= *from)..];
        &later[..later.partition_point(|gap| *gap.keys.start < *to)]
    }

    fn place_of(&self, key: &[u8]) -> Option<usize> {
        let place = self.gaps.partition_point(|gap| *gap.keys.end <= *key);
        (*self.gaps.get(place)?.keys.start <= *key).then_some(place)
    }

    fn covers(&self, keys: &Range<RowKey>) -> bool {
        self.place_of(&keys.start).is_some_and(|place| keys.end <= self.gaps[place].keys.end)
    }

    fn replace(&mut self, places: Range<usize>, gaps: Vec<KnownGap>) {
        self.gaps.splice(places, gaps.into_iter().map(Arc::new));
        if self.gaps.len() > GAPS_MAX {
            self.gaps.sort_by_key(|gap| Reverse(gap.tombstones));
            self.gaps.truncate(GAPS_MAX / 2);
            self.gaps.sort_by(|one, other| one.keys.start.cmp(&other.keys.start));
        }
    }
}

/// The tombstones that a scan has passed since its last row.
#[derive(Debug, Default)]
pub struct TombstoneCount(Cell<u64>);

impl TombstoneCount {
    /// Returns the writes of a layer unchanged, and counts each tombstone that the scan takes from them.
    pub fn counting<'a, K: 'a>(
        &self,
        writes: impl DoubleEndedIterator<Item = (&'a K, &'a Option<Bytes>)>,
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a Option<Bytes>)> {
        writes.inspect(|(_, value)| self.0.update(|count| count + u64::from(value.is_none())))
    }
}

/// Follows a scan from one row to the next.
#[derive(Debug)]
pub struct ScanSteps<'a> {
    bounds: KeyBounds<'a>,
    backward: bool,
    last_row: Option<Vec<u8>>,
}

impl<'a> ScanSteps<'a> {
    #[must_use]
    pub fn new(bounds: KeyBounds<'a>, backward: bool) -> Self {
        Self { bounds, backward, last_row: None }
    }

    pub fn reach(&mut self, row: &[u8]) {
        row.clone_into(self.last_row.get_or_insert_default());
    }

    /// Returns the keys between the last row and `next_row`. `None` stands for the end of the scan.
    #[must_use]
    pub fn passed(&self, next_row: Option<&[u8]>) -> Range<RowKey> {
        let (from, to) = self.bounds;
        let last_row = self.last_row.as_deref();
        let (lower, upper) = if self.backward { (next_row, last_row) } else { (last_row, next_row) };
        lower.map_or_else(|| RowKey::from(from), successor)..RowKey::from(upper.unwrap_or(to))
    }
}

/// Returns the next possible key.
#[must_use]
pub fn successor(key: &[u8]) -> RowKey {
    let mut next = RowKey::from(key);
    next.extend(&[0]);
    next
}

#[cfg(test)]
mod tests;
