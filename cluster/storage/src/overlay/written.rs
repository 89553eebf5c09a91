//! The parts of the key space that saw a write, in bounded memory.
//!
//! Each table has buckets of neighbouring keys, which double in size whenever there are too many. An answer may
//! therefore report a write that did not happen, but never misses one.

use std::collections::{BTreeMap, BTreeSet};

/// Buckets of one table. A partition of 4 GB has about as many parts in its snapshot.
const BUCKETS_MAX: usize = 2_048;

/// The keys that were written between two exports. See [`super::Export::written_since`].
#[derive(Debug, Default)]
pub struct WrittenKeys {
    /// By the tag of the table.
    tables: BTreeMap<u8, WrittenBuckets>,
}

#[derive(Debug, Default)]
struct WrittenBuckets {
    /// The low bits of an offset that its bucket ignores.
    shift: u32,
    buckets: BTreeSet<u64>,
    /// The bucket of the last write. Keys arrive in order, so most of them need no search.
    last: Option<u64>,
}

/// The first nine bytes of a key, padded with zeros. A greater key never has a smaller position.
#[derive(Clone, Copy)]
struct KeyPosition {
    tag: u8,
    offset: u64,
}

impl KeyPosition {
    const END: Self = Self { tag: u8::MAX, offset: u64::MAX };

    fn of(key: &[u8]) -> Self {
        let mut padded = [0; 9];
        let len = key.len().min(padded.len());
        padded[..len].copy_from_slice(&key[..len]);
        let [tag, offset @ ..] = padded;
        Self { tag, offset: u64::from_be_bytes(offset) }
    }
}

impl WrittenKeys {
    pub(super) fn insert(&mut self, key: &[u8]) {
        let KeyPosition { tag, offset } = KeyPosition::of(key);
        self.tables.entry(tag).or_default().insert(offset);
    }

    /// Returns `false` only if no key from `from` up to `until` was written. `None` is the end of the key space.
    #[must_use]
    pub fn may_touch(&self, from: &[u8], until: Option<&[u8]>) -> bool {
        let from = KeyPosition::of(from);
        let until = until.map_or(KeyPosition::END, KeyPosition::of);
        self.tables.iter().filter(|(tag, _)| (from.tag..=until.tag).contains(*tag)).any(|(tag, table)| {
            let low = if *tag == from.tag { from.offset } else { 0 };
            let high = if *tag == until.tag { until.offset } else { u64::MAX };
            table.has_between(low, high)
        })
    }
}

impl WrittenBuckets {
    fn insert(&mut self, offset: u64) {
        let bucket = offset >> self.shift;
        if self.last.replace(bucket) == Some(bucket) {
            return;
        }
        self.buckets.insert(bucket);
        while self.buckets.len() > BUCKETS_MAX {
            self.shift += 1;
            self.buckets = self.buckets.iter().map(|bucket| bucket >> 1).collect();
            self.last = None;
        }
    }

    /// Both offsets are included.
    fn has_between(&self, low: u64, high: u64) -> bool {
        let first = self.buckets.range(low >> self.shift..).next();
        first.is_some_and(|first| *first <= high >> self.shift)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(tag: u8, offset: u64) -> Vec<u8> {
        [&[tag][..], &offset.to_be_bytes(), b"id"].concat()
    }

    #[test]
    fn range_without_a_write_is_untouched() {
        let mut written = WrittenKeys::default();
        assert!(!written.may_touch(b"", None));
        written.insert(&key(5, 100));
        assert!(written.may_touch(b"", None));
        assert!(written.may_touch(&key(4, 200), Some(&key(6, 0))));
        assert!(written.may_touch(&key(5, 100), Some(&key(5, 101))));
        assert!(!written.may_touch(b"", Some(&key(5, 99))));
        assert!(!written.may_touch(&key(5, 101), None));
    }

    #[test]
    fn many_writes_stay_bounded_and_spare_the_range_between_them() {
        const DAY_MS: u64 = 86_400_000;
        let mut written = WrittenKeys::default();
        // Results expire at one end for an hour, and enter at the other.
        let times = Vec::from_iter((0..3_600_000).step_by(100).flat_map(|time| [time, DAY_MS + time]));
        for time in &times {
            written.insert(&key(5, *time));
            written.insert(&key(4, time.wrapping_mul(0x9E37_79B9_7F4A_7C15)));
        }
        assert!(written.tables.values().all(|table| table.buckets.len() <= BUCKETS_MAX));
        assert!(times.iter().all(|time| written.may_touch(&key(5, *time), Some(&key(5, *time)))));
        assert!(!written.may_touch(&key(5, 3_610_000), Some(&key(5, DAY_MS - 10_000))));
    }
}
