//! Views of one object's collections, for the thread that runs its handlers.
//!
//! Each layer keeps a second copy of its rows of [`Entries`] in a persistent map per object. A view shares those maps,
//! so its cost does not depend on the number of entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use abide_model::collection::{CollectionId, EntryView, EntryVisitor, object_prefix, row_key};
use abide_model::id::ObjectId;
use abide_model::view::{ReadError, RowKey};
use bytes::Bytes;
use rpds::RedBlackTreeMapSync;
use xxhash_rust::xxh3::xxh3_64;

use super::gaps::ViewGaps;
use super::scan::{LayeredScan, SLOW_STEP, SlowStep};
use super::{Overlay, read_error, with_prefix};
use crate::{StateSnapshot, StateStore};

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
    /// The start of each key of the object.
    object: RowKey,
    /// Newest first.
    layers: Vec<WrittenEntries>,
    /// One for each layer.
    filters: Vec<KeyFilter>,
    base: EntryBase,
    gaps: ViewGaps,
    slow_step: SlowStep,
}

impl Overlay {
    /// Returns the current entries of `object`. Drop the view soon, because it keeps replaced files on disk.
    ///
    /// # Errors
    /// [`ReadError`] when the store has failed.
    pub fn entries(&self, object: &ObjectId) -> Result<Box<dyn EntryView>, ReadError> {
        let base = EntryBase::Pinned(self.base.snapshot().map_err(read_error)?);
        Ok(Box::new(self.entries_over(object, base)))
    }

    /// Like [`Overlay::entries`], but the view may live for long, and it may also show later writes.
    #[must_use]
    pub fn live_entries(&self, object: &ObjectId) -> Box<dyn EntryView> {
        Box::new(self.entries_over(object, EntryBase::Live(Arc::clone(&self.base))))
    }

    fn entries_over(&self, object: &ObjectId, base: EntryBase) -> ObjectEntries {
        let object = RowKey::from(object_prefix(&row_key(object, CollectionId::default(), &[])));
        let shared = self.layers().into_iter().flatten().filter_map(|layer| layer.entries.share(&object));
        let (filters, layers) = shared.unzip();
        let gaps = self.entry_gaps.view_of_prefix(&object);
        ObjectEntries { prefix: self.prefix, object, layers, filters, base, gaps, slow_step: SLOW_STEP }
    }
}

impl EntryView for ObjectEntries {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        let mut candidates = self.filters.iter().zip(&self.layers).filter(|(filter, _)| filter.may_contain(key));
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
        // The layers lack the rows of other objects, so a wider scan would report false gaps.
        assert!(from.starts_with(&self.object) && to.starts_with(&self.object), "a view scans only its own object");
        if from >= to {
            return Ok(());
        }

        // A live store may lack a row that was deleted after the view's moment. A gap there is still right: the row is
        // gone, or it was written again and the tracker knows that write.
        let current;
        let base = match &self.base {
            EntryBase::Pinned(snapshot) => snapshot.as_ref(),
            EntryBase::Live(store) => {
                current = store.snapshot().map_err(read_error)?;
                current.as_ref()
            }
        };
        let scan = LayeredScan { prefix: self.prefix, layers: &self.layers, base, backward, slow_step: self.slow_step };
        scan.run((from, to), &self.gaps, visit)
    }
}

#[cfg(test)]
mod tests;
