//! Remembers ranges of index rows that hold only tombstones.
//!
//! An index on a status is a queue: rows enter at one end and are deleted at the other. The store keeps their
//! tombstones until a compaction, and every query for the oldest rows would pass all of them. A scan that has passed
//! such a range reports it as a *gap*, and later scans jump over it. Gaps affect only speed, and live only in memory.

use std::collections::VecDeque;
use std::ops::{Bound, Range};

use abide_model::view::RowKey;
use rpds::RedBlackTreeMapSync;

/// Gaps of one partition. Beyond that, all are forgotten, and scans find those again that still matter.
const GAPS_MAX: usize = 4_096;
/// Written keys that are kept to correct the reports of running scans.
const RECENT_KEYS_MAX: usize = 16_384;
/// Number of times that writes may split a gap. Each piece costs a scan one seek, so small ones must disappear.
const SPLITS_MAX: u8 = 2;

#[derive(Clone, Debug)]
struct Gap {
    end: RowKey,
    splits_left: u8,
}

/// Disjoint ranges without rows at one moment. Clones share their memory.
#[derive(Clone, Debug, Default)]
pub(super) struct GapSet {
    by_start: RedBlackTreeMapSync<RowKey, Gap>,
    /// The number of writes before that moment.
    writes: u64,
}

impl GapSet {
    /// Returns the parts of `range` outside of the gaps, in the direction of a scan.
    pub(super) fn segments(&self, mut range: Range<RowKey>, backward: bool) -> impl Iterator<Item = Range<RowKey>> {
        std::iter::from_fn(move || {
            while !range.is_empty() {
                let mut segment = range.clone();
                match self.nearest(&range, backward) {
                    None => range.start = range.end.clone(),
                    Some(gap) if backward => {
                        segment.start = gap.end;
                        range.end = gap.start;
                    }
                    Some(gap) => {
                        segment.end = gap.start;
                        range.start = gap.end;
                    }
                }
                if !segment.is_empty() {
                    return Some(segment);
                }
            }
            None
        })
    }

    /// Returns the first gap that a scan of `range` meets.
    fn nearest(&self, range: &Range<RowKey>, backward: bool) -> Option<Range<RowKey>> {
        let mut inside = self.by_start.range(range.clone());
        let at_start = || self.around(&range.start);
        let found = if backward { inside.next_back().or_else(at_start) } else { at_start().or_else(|| inside.next()) };
        found.map(|(start, gap)| start.clone()..gap.end.clone())
    }

    fn around(&self, key: &RowKey) -> Option<(&RowKey, &Gap)> {
        let mut earlier = self.by_start.range::<RowKey, _>((Bound::Unbounded, Bound::Included(key.clone())));
        earlier.next_back().filter(|(_, gap)| *key < gap.end)
    }

    fn insert(&mut self, range: Range<RowKey>, splits_left: u8) {
        if self.by_start.size() >= GAPS_MAX {
            self.by_start = RedBlackTreeMapSync::default();
        }
        if !range.is_empty() {
            self.by_start.insert_mut(range.start, Gap { end: range.end, splits_left });
        }
    }

    fn split_at(&mut self, key: &RowKey) {
        let Some((start, gap)) = self.around(key).map(|(start, gap)| (start.clone(), gap.clone())) else { return };
        self.by_start.remove_mut(&start);
        if let Some(splits_left) = gap.splits_left.checked_sub(1) {
            self.insert(start..key.clone(), splits_left);
            self.insert(successor(key)..gap.end, splits_left);
        }
    }
}

/// The current gaps of a partition. The driver notes its writes, and scans report from other threads.
#[derive(Debug, Default)]
pub(super) struct GapTracker {
    current: GapSet,
    recent_keys: VecDeque<RowKey>,
}

impl GapTracker {
    pub(super) fn current(&self) -> GapSet {
        self.current.clone()
    }

    /// Call it while no snapshot exists, because only their reports need earlier writes.
    pub(super) fn forget_writes(&mut self) {
        self.recent_keys.clear();
    }

    /// Notes that a row exists at `key`.
    pub(super) fn note_write(&mut self, key: &RowKey) {
        self.current.writes += 1;
        if self.recent_keys.len() == RECENT_KEYS_MAX {
            self.recent_keys.pop_front();
        }
        self.recent_keys.push_back(key.clone());
        if !self.current.by_start.is_empty() {
            self.current.split_at(key);
        }
    }

    /// Adds a range that had no rows at the moment of `seen`.
    pub(super) fn report(&mut self, seen: &GapSet, range: Range<RowKey>) {
        let missed = usize::try_from(self.current.writes - seen.writes).unwrap_or(usize::MAX);
        let Some(first_missed) = self.recent_keys.len().checked_sub(missed) else { return };
        if range.is_empty() {
            return;
        }
        let mut merged = range.clone();
        while let Some(known) = self.current.nearest(&range, false) {
            self.current.by_start.remove_mut(&known.start);
            merged = merged.start.min(known.start)..merged.end.max(known.end);
        }
        self.current.insert(merged, SPLITS_MAX);
        for key in self.recent_keys.range(first_missed..).filter(|key| range.contains(*key)) {
            self.current.split_at(key);
        }
    }
}

/// Returns the next possible key.
pub(super) fn successor(key: &[u8]) -> RowKey {
    RowKey::from(&*[key, &[0]].concat())
}
