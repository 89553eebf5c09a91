//! The net writes of one command, ordered by key.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use abide_model::view::{RowKey, Write, WriteOp};
use bytes::Bytes;

/// Writes that stay in a sorted vector. Most commands have fewer, and a tree would cost them more.
const FEW_MAX: usize = 48;

/// At most one of the two containers has elements.
#[derive(Default)]
pub(super) struct PendingWrites {
    few: Vec<Write>,
    many: BTreeMap<RowKey, WriteOp>,
    /// A bit for each table that may have writes.
    tables: u64,
}

impl PendingWrites {
    /// Reuses the memory of `buffer`.
    pub(super) fn in_buffer(buffer: Vec<Write>) -> Self {
        debug_assert!(buffer.is_empty(), "the buffer holds the writes of an earlier command");
        Self { few: buffer, many: BTreeMap::new(), tables: 0 }
    }

    /// Returns `false` only if no write has a key that starts with `tag`.
    pub(super) fn may_touch(&self, tag: u8) -> bool {
        self.tables & bit(tag) != 0
    }

    pub(super) fn get(&self, key: &RowKey) -> Option<&WriteOp> {
        if !key.first().is_some_and(|tag| self.may_touch(*tag)) {
            return None;
        }
        if !self.many.is_empty() {
            return self.many.get(key);
        }
        self.position(key).ok().map(|at| &self.few[at].op)
    }

    /// Adds a write. Returns the row if the write deletes one that this command has inserted.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "a call would copy the key and the value once more")]
    pub(super) fn add(&mut self, key: RowKey, op: WriteOp) -> Option<(RowKey, Bytes)> {
        self.tables |= key.first().copied().map_or(0, bit);
        let is_last = self.few.last().map_or(self.many.is_empty(), |last| last.key < key);
        if is_last && self.few.len() < FEW_MAX {
            self.few.push(Write { key, op });
            return None;
        }
        self.add_in_order(key, op)
    }

    fn add_in_order(&mut self, key: RowKey, op: WriteOp) -> Option<(RowKey, Bytes)> {
        if self.few.len() == FEW_MAX {
            self.many = self.few.drain(..).map(|Write { key, op }| (key, op)).collect();
        }
        if !self.many.is_empty() {
            return self.add_to_many(key, op);
        }
        match self.position(&key) {
            Ok(at) => merge(&mut self.few[at].op, op).map(|inserted| (self.few.remove(at).key, inserted)),
            Err(at) => {
                self.few.insert(at, Write { key, op });
                None
            }
        }
    }

    /// Deletes `keys`, which must ascend. Adds the rows that this command has inserted to `cancelled`.
    ///
    /// Each search continues after the previous key, because the keys of a journal differ only in their last bytes.
    pub(super) fn delete_ascending(
        &mut self,
        keys: impl ExactSizeIterator<Item = RowKey>,
        cancelled: &mut Vec<(RowKey, Bytes)>,
    ) {
        if !self.many.is_empty() || self.few.len() + keys.len() > FEW_MAX {
            cancelled.extend(keys.filter_map(|key| self.add(key, WriteOp::Delete)));
            return;
        }

        let mut at = 0;
        for key in keys {
            debug_assert!(at == 0 || self.few[at - 1].key < key, "the keys do not ascend");
            self.tables |= key.first().copied().map_or(0, bit);
            let mut order = Ordering::Greater;
            while let Some(write) = self.few.get(at) {
                order = write.key.cmp(&key);
                if order.is_ge() {
                    break;
                }
                at += 1;
            }

            if order.is_ne() {
                self.few.insert(at, Write { key, op: WriteOp::Delete });
                at += 1;
            } else if let Some(inserted) = merge(&mut self.few[at].op, WriteOp::Delete) {
                cancelled.push((self.few.remove(at).key, inserted));
            }
        }
    }

    fn add_to_many(&mut self, key: RowKey, op: WriteOp) -> Option<(RowKey, Bytes)> {
        match self.many.entry(key) {
            Entry::Occupied(mut slot) => merge(slot.get_mut(), op).map(|inserted| (slot.remove_entry().0, inserted)),
            Entry::Vacant(slot) => {
                slot.insert(op);
                None
            }
        }
    }

    fn position(&self, key: &RowKey) -> Result<usize, usize> {
        self.few.binary_search_by(|write| write.key.cmp(key))
    }

    /// Returns the writes to the table with the tag `tag`.
    pub(super) fn of_table(&self, tag: u8) -> impl Iterator<Item = (&RowKey, &WriteOp)> {
        let all = self.few.iter().map(|write| (&write.key, &write.op)).chain(&self.many);
        all.filter(move |(key, _)| key.first() == Some(&tag))
    }

    pub(super) fn range<'a>(&'a self, from: &'a [u8], to: &'a [u8]) -> impl Iterator<Item = (&'a RowKey, &'a WriteOp)> {
        let few = self.few.iter().filter(move |write| (from..to).contains(&&*write.key));
        let many = self.many.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        few.map(|write| (&write.key, &write.op)).chain(many)
    }

    #[inline]
    pub(super) fn into_vec(self) -> Vec<Write> {
        if self.many.is_empty() { self.few } else { self.many.into_iter().map(|(key, op)| Write { key, op }).collect() }
    }
}

fn bit(tag: u8) -> u64 {
    1 << (tag % 64)
}

/// Replaces `earlier` by the net effect of both writes. Returns the inserted value if they cancel out.
fn merge(earlier: &mut WriteOp, later: WriteOp) -> Option<Bytes> {
    *earlier = match (&mut *earlier, later) {
        (WriteOp::Insert(inserted), WriteOp::Delete) => return Some(std::mem::take(inserted)),
        (WriteOp::Insert(_), WriteOp::Put(value)) => WriteOp::Insert(value),
        // The command has deleted the row, but the layers below still hold it.
        (_, WriteOp::Insert(value)) => WriteOp::Put(value),
        (_, later) => later,
    };
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ascending_deletes_equal_single_ones(
            earlier in prop::collection::vec((0..60_u8, 0..3_usize), 0..60),
            deleted in prop::collection::btree_set(0..60_u8, 0..20),
        ) {
            let key = |number: u8| RowKey::from(&[number / 20, number][..]);
            let [mut single, mut together] = [(); 2].map(|()| {
                let ops = [WriteOp::Insert("a".into()), WriteOp::Put("b".into()), WriteOp::Delete];
                let mut writes = PendingWrites::default();
                for (number, op) in &earlier {
                    writes.add(key(*number), ops[*op].clone());
                }
                writes
            });

            let delete = |number: &u8| single.add(key(*number), WriteOp::Delete);
            let expected = Vec::from_iter(deleted.iter().filter_map(delete));
            let mut cancelled = Vec::new();
            together.delete_ascending(deleted.iter().copied().map(key), &mut cancelled);

            prop_assert_eq!((cancelled, together.tables), (expected, single.tables));
            prop_assert_eq!(together.into_vec(), single.into_vec());
        }
    }

    #[test]
    fn writes_of_any_number_are_sorted_and_merged() {
        let key = |number: u8| RowKey::from(&[7, number][..]);
        for count in [4, 48, 49, 120] {
            let mut writes = PendingWrites::default();
            for number in (0..count).rev() {
                writes.add(key(number), if number == 3 { WriteOp::Delete } else { WriteOp::Insert("a".into()) });
            }
            assert_eq!(writes.add(key(0), WriteOp::Delete), Some((key(0), "a".into())));
            writes.add(key(1), WriteOp::Put("b".into()));
            writes.add(key(3), WriteOp::Insert("c".into()));
            assert_eq!((writes.get(&key(0)), writes.get(&key(1))), (None, Some(&WriteOp::Insert("b".into()))));
            assert_eq!(Vec::from_iter(writes.range(&[7, 3], &[7, 4])), [(&key(3), &WriteOp::Put("c".into()))]);
            assert_eq!((writes.of_table(7).count(), writes.of_table(8).count()), (usize::from(count) - 1, 0));
            assert!(writes.may_touch(7) && !writes.may_touch(8));
            assert!(writes.into_vec().into_iter().map(|write| write.key).eq((1..count).map(key)));
        }
    }
}
