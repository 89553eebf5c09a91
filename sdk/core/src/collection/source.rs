//! The saved entries of one object: its rows as of the load, and the changes that were proposed since.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::collection::gaps::GapSet;
use abide_model::collection::{
    CollectionChange, CollectionHead, CollectionId, EntryAnswer, EntryChange, EntryQuery, EntryVisitor, QueryKind,
    StoredCollections, scan_layered,
};
use abide_model::table::RestoredLogRow;
use abide_model::view::ReadError;
use bytes::Bytes;

/// A page ends after the entry that reaches this size, in bytes.
const PAGE_BYTES_SOFT_MAX: usize = 256 << 10;
/// Approximate memory of a change without its key and value, in bytes.
const CHANGE_OVERHEAD_BYTES: usize = 128;
/// Removed entries in a row that cost more than a second scan of the stored rows, which a jump over them takes.
const GAP_TOMBSTONES_MIN: u64 = 32;

thread_local! {
    /// The source for the collections that this thread is deserializing.
    static LOADING: RefCell<Option<EntrySource>> = const { RefCell::new(None) };
}

/// Clones share the entries.
#[derive(Clone, Default)]
pub struct EntrySource(Arc<Mutex<SavedEntries>>);

#[derive(Default)]
struct SavedEntries {
    stored: Option<StoredCollections>,
    written: BTreeMap<CollectionId, WrittenCollection>,
    written_bytes: usize,
}

#[derive(Default)]
struct WrittenCollection {
    head: CollectionHead,
    entries: BTreeMap<Bytes, Option<Bytes>>,
    /// The ranges in which neither `entries` nor the stored rows below them show an entry.
    gaps: GapSet<GAP_TOMBSTONES_MIN>,
}

/// Restores the previous source, also when user code panics.
struct LoadingGuard(Option<EntrySource>);

impl Drop for LoadingGuard {
    fn drop(&mut self) {
        LOADING.set(self.0.take());
    }
}

impl EntrySource {
    /// Creates the source of an object that has stored collections.
    #[must_use]
    pub fn new(stored: StoredCollections) -> Self {
        Self(Arc::new(Mutex::new(SavedEntries { stored: Some(stored), ..SavedEntries::default() })))
    }

    /// Runs `load`, and connects the collections that it deserializes to `source`.
    pub fn attach<T>(source: Option<&Self>, load: impl FnOnce() -> T) -> T {
        let _guard = source.map(|source| LoadingGuard(LOADING.replace(Some(source.clone()))));
        load()
    }

    pub(super) fn loading() -> Option<Self> {
        LOADING.with_borrow(Clone::clone)
    }

    /// Returns whether this thread is loading an object that has the collection `id`.
    pub(crate) fn is_loading_owner_of(id: CollectionId) -> bool {
        Self::loading().is_some_and(|source| source.head(id).is_some())
    }

    /// Returns whether this thread is loading a workflow whose run has ended.
    pub(crate) fn is_loading_final() -> bool {
        let is_final = |source: &Self| source.lock().stored.as_ref().is_some_and(StoredCollections::is_final);
        LOADING.with_borrow(|source| source.as_ref().is_some_and(is_final))
    }

    /// Moves to a later version of the rows.
    pub(crate) fn replace(&self, stored: Option<StoredCollections>) {
        let mut saved = self.lock();
        saved.stored = stored;
        for written in saved.written.values_mut() {
            written.gaps = GapSet::default();
        }
    }

    /// Makes proposed changes visible to later reads.
    pub fn apply(&self, changes: &[CollectionChange]) {
        let mut saved = self.lock();
        for change in changes {
            let size = |entry: &EntryChange| entry.key.len() + entry.value.as_ref().map_or(0, Bytes::len);
            saved.written_bytes += change.entries.iter().map(size).sum::<usize>();
            saved.written_bytes += (1 + change.entries.len()) * CHANGE_OVERHEAD_BYTES;
            if change.removed {
                saved.written.remove(&change.id);
                continue;
            }
            let written = saved.written.entry(change.id).or_default();
            written.head = change.head;
            for EntryChange { key, value } in &change.entries {
                if value.is_some() {
                    written.gaps.split_at(key);
                }
                written.entries.insert(key.clone(), value.clone());
            }
        }
    }

    /// Returns an upper bound for the memory of the changes since the load, in bytes.
    #[must_use]
    pub fn written_bytes(&self) -> usize {
        self.lock().written_bytes
    }

    pub(crate) fn head(&self, id: CollectionId) -> Option<CollectionHead> {
        let saved = self.lock();
        saved.written.get(&id).map(|written| written.head).or_else(|| saved.stored.as_ref()?.head(id))
    }

    pub(super) fn restores(&self, id: CollectionId) -> Result<RestoredLogRow, ReadError> {
        self.lock().stored.as_ref().map_or_else(|| Ok(RestoredLogRow::default()), |stored| stored.restores(id))
    }

    pub(crate) fn answer(&self, query: &EntryQuery) -> Result<EntryAnswer, ReadError> {
        match query.kind() {
            QueryKind::Create | QueryKind::Head | QueryKind::Field => {
                Ok(EntryAnswer { head: self.head(query.id), ..EntryAnswer::default() })
            }
            QueryKind::Get => {
                let value = self.lock().get(query.id, &query.from)?;
                Ok(EntryAnswer { entries: vec![EntryChange { key: Bytes::new(), value }], ..EntryAnswer::default() })
            }
            QueryKind::Forward | QueryKind::Backward => self.lock().page(query),
        }
    }

    fn lock(&self) -> MutexGuard<'_, SavedEntries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SavedEntries {
    /// Returns the stored collections if they include `id`. The rows of a removed collection may linger.
    fn stored(&self, id: CollectionId) -> Option<&StoredCollections> {
        self.stored.as_ref().filter(|stored| stored.head(id).is_some())
    }

    fn get(&self, id: CollectionId, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        match self.written.get(&id).and_then(|written| written.entries.get(key)) {
            Some(value) => Ok(value.clone()),
            None => self.stored(id).map_or(Ok(None), |stored| stored.get(id, key)),
        }
    }

    fn page(&mut self, query: &EntryQuery) -> Result<EntryAnswer, ReadError> {
        let id = query.id;
        let bounds = (&*query.from, &*query.to);
        let backward = query.kind() == QueryKind::Backward;
        let mut answer = EntryAnswer::default();
        let mut bytes = 0;
        let visit: &mut EntryVisitor<'_> = &mut |key, value| {
            bytes += key.len() + value.len();
            answer.entries.push(EntryChange { key: Bytes::copy_from_slice(key), value: Some(value.clone()) });
            answer.more = answer.entries.len() >= query.limit as usize || bytes >= PAGE_BYTES_SOFT_MAX;
            if answer.more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };

        let stored = self.stored(id);
        let Some(written) = self.written.get(&id) else {
            stored.map_or(Ok(()), |stored| stored.scan(id, bounds, backward, visit))?;
            return Ok(answer);
        };
        let found = written.gaps.scan(bounds, backward, visit, |(from, to), tombstones, visit| {
            let upper = written.entries.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
            scan_layered(tombstones.counting(upper), backward, visit, |visit| {
                stored.map_or(Ok(()), |stored| stored.scan(id, (from, to), backward, visit))
            })
        })?;

        for gap in found {
            self.written.entry(id).or_default().gaps.insert(gap);
        }
        Ok(answer)
    }
}
