//! An ordered map for keys that mostly arrive in ascending order, such as the numbers of operations.
//!
//! A flow usually has one or two such entries at a time, but a join has thousands and removes them in any order. The
//! entries therefore stay in one sorted queue, and a removal leaves a gap instead of moving its neighbours.

use std::cmp::Ordering;
use std::collections::VecDeque;

pub(super) struct AscendingMap<K, V> {
    /// Sorted by key. Neither end is a gap, and at most half of the slots are gaps.
    slots: VecDeque<(K, Option<V>)>,
    len: usize,
}

impl<K, V> Default for AscendingMap<K, V> {
    fn default() -> Self {
        Self { slots: VecDeque::new(), len: 0 }
    }
}

impl<K: Copy + Ord, V> AscendingMap<K, V> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn get(&self, key: K) -> Option<&V> {
        self.slots[self.search(key).ok()?].1.as_ref()
    }

    pub(super) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        let slot = self.search(key).ok()?;
        self.slots[slot].1.as_mut()
    }

    /// Replaces an earlier value of `key`. A key in the middle moves the entries on its shorter side.
    #[inline]
    pub(super) fn insert(&mut self, key: K, value: V) {
        match self.search(key) {
            Ok(slot) => self.len += usize::from(self.slots[slot].1.replace(value).is_none()),
            Err(slot) => {
                self.len += 1;
                if slot == self.slots.len() {
                    self.slots.push_back((key, Some(value)));
                } else {
                    self.slots.insert(slot, (key, Some(value)));
                }
            }
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, key: K) -> Option<V> {
        let slot = self.search(key).ok()?;
        let value = self.slots[slot].1.take()?;
        self.len -= 1;
        self.close_gaps();
        Some(value)
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (K, &V)> {
        self.slots.iter().filter_map(entry)
    }

    /// Iterates over the entries whose key is at least `first`.
    pub(super) fn iter_from(&self, first: K) -> impl Iterator<Item = (K, &V)> {
        let (Ok(slot) | Err(slot)) = self.search(first);
        self.slots.range(slot..).filter_map(entry)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.slots.iter_mut().filter_map(|(_, value)| value.as_mut())
    }

    /// Returns the slot of `key`, or else the slot at which it belongs.
    #[inline]
    fn search(&self, key: K) -> Result<usize, usize> {
        let Some((last, _)) = self.slots.back() else { return Err(0) };
        match key.cmp(last) {
            Ordering::Greater => Err(self.slots.len()),
            Ordering::Equal => Ok(self.slots.len() - 1),
            Ordering::Less => self.slots.binary_search_by_key(&key, |(key, _)| *key),
        }
    }

    fn close_gaps(&mut self) {
        let is_gap = |(_, value): &(K, Option<V>)| value.is_none();
        while self.slots.back().is_some_and(is_gap) {
            self.slots.pop_back();
        }
        while self.slots.front().is_some_and(is_gap) {
            self.slots.pop_front();
        }
        if self.slots.len() > 2 * self.len {
            self.slots.retain(|slot| !is_gap(slot));
        }
    }
}

fn entry<K: Copy, V>((key, value): &(K, Option<V>)) -> Option<(K, &V)> {
    Some((*key, value.as_ref()?))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::random::Random;

    #[test]
    fn random_changes_match_a_tree_and_leave_few_gaps() {
        let mut random = Random::new(1);
        let mut map = AscendingMap::default();
        let mut tree = BTreeMap::new();
        for round in 0..5_000 {
            let key = random.u64() % 64;
            // The map grows and shrinks in turn.
            let insertions_in_ten = if round / 500 % 2 == 0 { 8 } else { 1 };
            if random.u64() % 10 < insertions_in_ten {
                map.insert(key, round);
                tree.insert(key, round);
            } else {
                assert_eq!(map.remove(key), tree.remove(&key));
            }

            let probe = random.u64() % 64;
            assert_eq!(map.get(probe), tree.get(&probe));
            assert!(map.iter_from(probe).eq(tree.range(probe..).map(|(key, value)| (*key, value))));
            assert_eq!(map.len(), tree.len());
            assert!(map.slots.len() <= 2 * tree.len());
        }
    }
}
