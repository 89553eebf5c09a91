//! Views of one object's collections, for the thread that runs its handlers.
//!
//! Each layer keeps a second copy of its rows of [`Entries`] in a persistent map per object. A view shares those maps,
//! so its cost does not depend on the number of entries.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use abide_model::collection::{CollectionId, EntryView, EntryVisitor, object_prefix, row_key, scan_layered};
use abide_model::id::ObjectId;
use abide_model::view::ReadError;
use bytes::Bytes;
use rpds::RedBlackTreeMapSync;
use xxhash_rust::xxh3::xxh3_64;

use super::generation::join;
use super::{Overlay, read_error, with_prefix};
use crate::{StateSnapshot, StateStore, StorageError};

pub(super) type WrittenEntries = RedBlackTreeMapSync<Box<[u8]>, Option<Bytes>>;

/// Words of a [`KeyFilter`]. These 64 KiB give about 5 % false positives at 60,000 keys.
const FILTER_WORDS: usize = 8_192;

/// A Bloom filter of a layer's keys. It spares most reads of a large map the cache misses of a search in the layer.
///
/// Views share it with the layer. Later keys only add false positives.
#[derive(Clone, Debug)]
struct KeyFilter(Arc<[AtomicU64]>);

impl KeyFilter {
    fn new() -> Self {
        Self((0..FILTER_WORDS).map(|_| AtomicU64::new(0)).collect())
    }

    fn bits(&self, key: &[u8]) -> (&AtomicU64, u64) {
        let hash = xxh3_64(key);
        (&self.0[(hash >> 32) as usize % FILTER_WORDS], 1 << (hash & 63) | 1 << (hash >> 6 & 63))
    }

    fn insert(&self, key: &[u8]) {
        let (word, bits) = self.bits(key);
        word.fetch_or(bits, Ordering::Relaxed);
    }

    fn may_contain(&self, key: &[u8]) -> bool {
        let (word, bits) = self.bits(key);
        word.load(Ordering::Relaxed) & bits == bits
    }
}

/// The rows of [`abide_model::table::Entries`] in one layer.
#[derive(Debug, Default)]
pub(super) struct EntryWrites {
    objects: BTreeMap<Box<[u8]>, WrittenEntries>,
    filter: Option<KeyFilter>,
}

impl EntryWrites {
    /// Returns whether the key is new.
    pub(super) fn apply(&mut self, key: &[u8], value: Option<Bytes>) -> bool {
        self.filter.get_or_insert_with(KeyFilter::new).insert(key);
        let object = object_prefix(key);
        if !self.objects.contains_key(object) {
            self.objects.insert(object.into(), WrittenEntries::new_sync());
        }
        self.objects.get_mut(object).is_some_and(|written| {
            let before = written.size();
            written.insert_mut(key.into(), value);
            written.size() > before
        })
    }

    fn share(&self, object: &[u8]) -> Option<(KeyFilter, WrittenEntries)> {
        let written = self.objects.get(object)?.clone();
        Some((self.filter.clone()?, written))
    }
}

enum EntryBase {
    Pinned(Box<dyn StateSnapshot>),
    Live(Arc<dyn StateStore>),
}

struct ObjectEntries {
    prefix: [u8; 2],
    /// Newest first.
    layers: Vec<(KeyFilter, WrittenEntries)>,
    base: EntryBase,
}

impl Overlay {
    /// Returns the current entries of `object`. Drop the view soon, because it keeps replaced files on disk.
    ///
    /// # Errors
    /// [`ReadError`] when the store has failed.
    pub fn entries(&self, object: &ObjectId) -> Result<Box<dyn EntryView>, ReadError> {
        Ok(self.entries_over(object, EntryBase::Pinned(self.base.snapshot().map_err(read_error)?)))
    }

    /// Like [`Overlay::entries`], but the view may live for long, and it may also show later writes.
    #[must_use]
    pub fn live_entries(&self, object: &ObjectId) -> Box<dyn EntryView> {
        self.entries_over(object, EntryBase::Live(Arc::clone(&self.base)))
    }

    fn entries_over(&self, object: &ObjectId, base: EntryBase) -> Box<dyn EntryView> {
        let key = row_key(object, CollectionId::default(), &[]);
        let layers = self.layers().into_iter().flatten().filter_map(|layer| layer.entries.share(object_prefix(&key)));
        Box::new(ObjectEntries { prefix: self.prefix, layers: layers.collect(), base })
    }
}

impl ObjectEntries {
    fn scan_from(
        &self,
        layer: usize,
        (from, to): (&[u8], &[u8]),
        backward: bool,
        visit: &mut EntryVisitor<'_>,
    ) -> Result<(), StorageError> {
        if let Some((_, written)) = self.layers.get(layer) {
            let upper = written.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
            return scan_layered(upper, backward, visit, |visit| {
                self.scan_from(layer + 1, (from, to), backward, visit)
            });
        }
        match &self.base {
            EntryBase::Pinned(snapshot) => scan_stored(snapshot.as_ref(), self.prefix, from, to, backward, visit),
            EntryBase::Live(store) => scan_stored(store.snapshot()?.as_ref(), self.prefix, from, to, backward, visit),
        }
    }
}

/// Scans the rows of the partition with `prefix`. The bounds and the visited keys lack that prefix.
pub(super) fn scan_stored(
    base: &dyn StateSnapshot,
    prefix: [u8; 2],
    from: &[u8],
    to: &[u8],
    backward: bool,
    visit: &mut EntryVisitor<'_>,
) -> Result<(), StorageError> {
    let from = join(prefix, from);
    let to = join(prefix, to);
    let visit: &mut EntryVisitor<'_> = &mut |key, value| visit(&key[prefix.len()..], value);
    if backward { base.scan_backward(&from, &to, visit) } else { base.scan(&from, &to, visit) }
}

impl EntryView for ObjectEntries {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let mut candidates = self.layers.iter().filter(|(filter, _)| filter.may_contain(key));
        if let Some(value) = candidates.find_map(|(_, written)| written.get(key)) {
            return Ok(value.clone());
        }
        let read = |key: &[u8]| match &self.base {
            EntryBase::Pinned(snapshot) => snapshot.get(key),
            EntryBase::Live(store) => store.get(key),
        };
        with_prefix(self.prefix, key, read).map_err(read_error)
    }

    fn scan(&self, from: &[u8], to: &[u8], backward: bool, visit: &mut EntryVisitor<'_>) -> Result<(), ReadError> {
        if from >= to { Ok(()) } else { self.scan_from(0, (from, to), backward, visit).map_err(read_error) }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use abide_model::view::{Write, WriteOp};

    use super::*;
    use crate::MemState;

    fn object() -> ObjectId {
        ObjectId { service: "Ledger".into(), key: "a".into() }
    }

    fn write(overlay: &mut Overlay, key: u8, value: Option<u8>) {
        let op = value.map_or(WriteOp::Delete, |value| WriteOp::Put(vec![value].into()));
        overlay.apply(vec![Write { key: row_key(&object(), CollectionId::default(), &[key]), op }]);
    }

    fn checkpoint(overlay: &mut Overlay) {
        let writes = overlay.freeze().unwrap().writes();
        overlay.base().write(writes).unwrap();
        overlay.checkpointed();
    }

    fn values(view: &dyn EntryView, backward: bool) -> Vec<u8> {
        let [from, to] = [0, 0xFF].map(|key| row_key(&object(), CollectionId::default(), &[key]));
        let mut seen = Vec::new();
        view.scan(&from, &to, backward, &mut |_, value| {
            seen.push(value[0]);
            ControlFlow::Continue(())
        })
        .unwrap();
        seen
    }

    #[test]
    fn entries_after_later_writes_and_checkpoints_are_unchanged() {
        let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
        (1..=3).for_each(|key| write(&mut overlay, key, Some(key)));
        checkpoint(&mut overlay);
        write(&mut overlay, 2, None);
        write(&mut overlay, 4, Some(4));
        let frozen = overlay.freeze().unwrap();
        write(&mut overlay, 4, Some(40));
        let view = overlay.entries(&object()).unwrap();

        overlay.base().write(frozen.writes()).unwrap();
        overlay.checkpointed();
        write(&mut overlay, 1, None);
        write(&mut overlay, 5, Some(5));
        checkpoint(&mut overlay);
        assert_eq!(values(view.as_ref(), false), [1, 3, 40]);
        assert_eq!(values(view.as_ref(), true), [40, 3, 1]);
        assert_eq!(values(overlay.live_entries(&object()).as_ref(), false), [3, 40, 5]);
    }
}
