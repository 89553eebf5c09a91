//! Reads a range of a map whose key type does not sort like its stored keys.
//!
//! Each pass reads whole groups and sorts them. A group that exceeds the memory of a pass takes several passes.
//!
//! A pass holds up to 32 MiB of entries.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, RangeBounds};

use abide_model::collection::KEY_END;
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::cursor::EntryCursor;
use super::handle::{CollectionHandle, decode_key};
use super::key;
use super::order::{Grouping, disorder};

/// Maximum memory of the entries that one pass keeps, in bytes.
const PASS_BYTES_MAX: usize = 32 << 20;
/// Approximate memory of an entry without its key and value, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 128;
/// A pass ends after the group that reaches this number of entries. It starts small, because many callers take only a
/// few.
const PASS_ENTRIES_MIN: usize = 4;
const PASS_ENTRIES_MAX: usize = 4_096;

/// Keys that `Ord` takes for equal sort by their stored forms.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SortKey<K> {
    key: K,
    stored: Bytes,
}

impl<K: DeserializeOwned> SortKey<K> {
    fn new(stored: Bytes) -> Self {
        Self { key: decode_key(&stored), stored }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Front,
    Back,
}

impl End {
    /// Returns whether an iteration from this end yields `first` before `second`.
    fn precedes<T: Ord>(self, first: &T, second: &T) -> bool {
        if self == Self::Front { first < second } else { first > second }
    }
}

/// The entries that were read from one end.
struct Progress<K> {
    /// In the order of iteration.
    entries: VecDeque<(K, Bytes)>,
    last: Option<SortKey<K>>,
}

/// Yields keys with their encoded values.
pub(super) struct SortedCursor<'a, K> {
    rows: EntryCursor<'a>,
    grouping: Grouping,
    bounds: (Bound<K>, Bound<K>),
    /// The stored keys of the groups that are not read to their end; `to` is exclusive.
    from: Bytes,
    to: Bytes,
    front: Progress<K>,
    back: Progress<K>,
    pass_entries: usize,
    pass_bytes_max: usize,
}

impl<'a, K: Ord + DeserializeOwned> SortedCursor<'a, K> {
    /// `start` and `end` are encoded keys.
    pub(super) fn new(map: &'a CollectionHandle, grouping: Grouping, start: Bound<Bytes>, end: Bound<Bytes>) -> Self {
        let decode = |bound: &Bound<Bytes>| {
            let key = |stored: &Bytes| {
                key::decode_as(stored).unwrap_or_else(|why| {
                    panic!("the bound of a range is not a valid key: {why}; use a valid one, or `Map::stored_order`")
                })
            };
            bound.as_ref().map(key)
        };
        let mut cursor = Self {
            rows: EntryCursor::new(map, Bytes::new(), Bytes::new()),
            grouping,
            bounds: (decode(&start), decode(&end)),
            from: Bytes::new(),
            to: Bytes::from_static(KEY_END),
            front: Progress { entries: VecDeque::new(), last: None },
            back: Progress { entries: VecDeque::new(), last: None },
            pass_entries: PASS_ENTRIES_MIN,
            pass_bytes_max: PASS_BYTES_MAX,
        };
        for (side, bound) in [(End::Front, start), (End::Back, end)] {
            if let Bound::Included(stored) | Bound::Excluded(stored) = bound {
                cursor.continue_at(side, &cursor.group_of(&stored));
            }
        }
        cursor
    }

    fn group_of(&self, stored: &Bytes) -> Bytes {
        stored.slice(..key::prefix_len(stored, self.grouping.elements))
    }

    fn scans_backward(&self, end: End) -> bool {
        (end == End::Back) != self.grouping.is_reversed
    }

    /// Skips the groups between `end` and `group`.
    fn continue_at(&mut self, end: End, group: &Bytes) {
        if self.scans_backward(end) {
            self.to = self.to.clone().min([group, KEY_END].concat().into());
        } else {
            self.from = self.from.clone().max(group.clone());
        }
    }

    /// Returns whether `key` is in the range, and was not read from either end.
    fn is_unread(&self, key: &SortKey<K>, end: End) -> bool {
        let (near, far) = if end == End::Front { (&self.front, &self.back) } else { (&self.back, &self.front) };
        if let Some(last) = near.last.as_ref().filter(|last| !end.precedes(*last, key)) {
            if self.group_of(&last.stored) != self.group_of(&key.stored) {
                disorder::<K>(&key.stored);
            }
            return false;
        }
        self.bounds.contains(&key.key) && far.last.as_ref().is_none_or(|last| end.precedes(key, last))
    }

    fn read_pass(&mut self, end: End) {
        let size = |stored: &Bytes, value: &Bytes| 2 * stored.len() + value.len() + ENTRY_OVERHEAD_BYTES;
        let backward = self.scans_backward(end);
        self.rows.restart(self.from.clone(), self.to.clone());
        let mut kept = BTreeMap::new();
        let mut bytes = 0;
        // The nearest key that did not fit in memory.
        let mut cutoff: Option<SortKey<K>> = None;
        let mut group = None;
        let mut next_group = None;
        while let Some((stored, value)) = if backward { self.rows.next_back() } else { self.rows.next() } {
            let own_group = Some(self.group_of(&stored));
            if own_group != group && (kept.len() >= self.pass_entries || cutoff.is_some()) {
                next_group = own_group;
                break;
            }
            group = own_group;
            let key = SortKey::new(stored);
            if !self.is_unread(&key, end) || cutoff.as_ref().is_some_and(|cutoff| end.precedes(cutoff, &key)) {
                continue;
            }
            bytes += size(&key.stored, &value);
            kept.insert(key, value);
            while bytes > self.pass_bytes_max && kept.len() > 1 {
                let farthest = if end == End::Front { kept.pop_last() } else { kept.pop_first() };
                let (key, value) = farthest.expect("more than one entry is kept");
                bytes -= size(&key.stored, &value);
                cutoff = Some(key);
            }
        }
        match cutoff.map(|cutoff| self.group_of(&cutoff.stored)).or(next_group) {
            Some(group) => self.continue_at(end, &group),
            None => self.from = self.to.clone(),
        }
        self.pass_entries = (self.pass_entries * 4).min(PASS_ENTRIES_MAX);
        let mut entries = Vec::from_iter(kept);
        if end == End::Back {
            entries.reverse();
        }
        let progress = if end == End::Front { &mut self.front } else { &mut self.back };
        if let Some((last, _)) = entries.last() {
            progress.last = Some(SortKey::new(last.stored.clone()));
        }
        progress.entries.extend(entries.into_iter().map(|(sorted, value)| (sorted.key, value)));
    }
}

impl<K: Ord + DeserializeOwned> Iterator for SortedCursor<'_, K> {
    type Item = (K, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        while self.front.entries.is_empty() && self.from < self.to {
            self.read_pass(End::Front);
        }
        self.front.entries.pop_front().or_else(|| self.back.entries.pop_back())
    }
}

impl<K: Ord + DeserializeOwned> DoubleEndedIterator for SortedCursor<'_, K> {
    fn next_back(&mut self) -> Option<Self::Item> {
        while self.back.entries.is_empty() && self.from < self.to {
            self.read_pass(End::Back);
        }
        self.back.entries.pop_front().or_else(|| self.front.entries.pop_back())
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BTreeSet;
    use std::fmt::Debug;
    use std::net::Ipv4Addr;

    use serde::Serialize;

    use super::*;
    use crate::collection::Map;
    use crate::collection::order::KeyOrder;
    use crate::random::Random;

    /// Compares random ranges, read from both ends, with those of a `BTreeSet`.
    fn compare<K: Ord + Clone + Debug + Serialize + DeserializeOwned>(make: fn(u8, u8) -> K) {
        let KeyOrder::Grouped(grouping) = KeyOrder::of::<K>() else { panic!("the type sorts like its JSON") };
        for seed in 0..150 {
            let mut random = Random::new(seed);
            let mut below = |end: u64| u8::try_from(random.u64() % end).unwrap();
            let keys: BTreeSet<K> = (0..below(60)).map(|_| make(below(12), below(12))).collect();
            let mut map = Map::new();
            map.extend(keys.iter().map(|key| (key.clone(), ())));
            let bounds = [(); 2].map(|()| match (below(3), make(below(12), below(12))) {
                (0, key) => Bound::Included(key),
                (1, key) => Bound::Excluded(key),
                _ => Bound::Unbounded,
            });
            let [start, end] = bounds.each_ref().map(|bound| bound.as_ref().map(|key| key::encode(key).unwrap()));
            let mut cursor = SortedCursor::<K>::new(&map.handle, grouping, start, end);
            cursor.pass_bytes_max = [1, 5 * ENTRY_OVERHEAD_BYTES, PASS_BYTES_MAX][usize::from(below(3))];
            let bounds: (Bound<K>, Bound<K>) = bounds.into();
            let mut expected = keys.into_iter().filter(|key| bounds.contains(key));
            loop {
                let (read, wanted) = if below(2) == 0 {
                    (cursor.next(), expected.next())
                } else {
                    (cursor.next_back(), expected.next_back())
                };
                assert_eq!(read.map(|(key, _)| key), wanted, "seed {seed}");
                if wanted.is_none() {
                    break;
                }
            }
        }
    }

    #[test]
    fn range_from_both_ends_with_any_memory_equals_that_of_a_sorted_set() {
        compare(|first, second| (Reverse(first), second.to_string()));
        compare(|first, second| (first.to_string(), Reverse(second)));
        compare(|first, second| Reverse((first, second)));
        compare(|first, second| Ipv4Addr::new(10, 0, first, second));
    }
}
