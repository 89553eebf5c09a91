//! Reads a range of entries in pages, from either end.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::ops::{Bound, ControlFlow};

use abide_model::collection::{CollectionId, EntryAnswer, EntryVisitor, QueryKind, index_key, scan_layered};
use abide_model::command::Next;
use abide_model::limits::ENTRY_KEY_BYTES_MAX;
use bytes::Bytes;

use super::handle::{CollectionHandle, CollectionState};
use crate::attempt::replay::entries_gone;
use crate::attempt::scope;

/// Entries of the first page. Pages start small, because many callers take only a few entries.
const PAGE_ENTRIES_MIN: u32 = 8;
const PAGE_ENTRIES_MAX: u32 = 512;

/// Yields encoded keys with their values.
pub(super) struct EntryCursor<'a> {
    collection: &'a CollectionHandle,
    /// The range that is not read yet; `to` is exclusive.
    from: Bytes,
    to: Bytes,
    /// Entries below `from`, ascending.
    front: VecDeque<(Bytes, Bytes)>,
    /// Entries from `to` on, descending.
    back: VecDeque<(Bytes, Bytes)>,
    page_entries: u32,
    /// The collection of the earlier pages. A shared flow may find another one in the field after a wait.
    id: Option<CollectionId>,
}

/// Returns the smallest key after `key`.
pub(super) fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

impl<'a> EntryCursor<'a> {
    pub(super) fn new(collection: &'a CollectionHandle, from: Bytes, to: Bytes) -> Self {
        let id = collection.current().lock().id;
        Self { collection, from, to, front: VecDeque::new(), back: VecDeque::new(), page_entries: PAGE_ENTRIES_MIN, id }
    }

    /// Continues with another range of the same collection.
    pub(super) fn restart(&mut self, from: Bytes, to: Bytes) {
        self.from = from;
        self.to = to;
        self.front.clear();
        self.back.clear();
    }

    /// Follows the changes during a wait of a shared flow. Returns `false` if the next page would skip entries without
    /// a trace.
    fn follow(&mut self, state: &CollectionState, backward: bool) -> bool {
        let previous = std::mem::replace(&mut self.id, state.id);
        if previous.is_some() && previous != state.id {
            return false;
        }
        let first = state.head.filter(|head| head.is_log).map(|head| index_key(head.first));
        let Some(first) = first.filter(|first| first[..] > self.from[..]) else { return true };
        self.from = Bytes::copy_from_slice(&first).min(self.to.clone());
        backward
    }

    fn read_page(&mut self, backward: bool) {
        let collection = self.collection.current();
        let state = collection.lock();
        if !self.follow(&state, backward) {
            self.from = self.to.clone();
            let failure = entries_gone(state.field.as_deref());
            let Some(replay) = scope::journaling() else { panic!("{}", failure.message) };
            return replay.borrow_mut().fail(failure, Some(Next::Fail(true)));
        }
        let kind = if backward { QueryKind::Backward } else { QueryKind::Forward };
        // A flow journals its bounds. The rest of a longer one cannot change its order relative to the key of a row.
        let [start, end] = [&self.from, &self.to].map(|bound| bound.slice(..bound.len().min(ENTRY_KEY_BYTES_MAX + 1)));
        let saved = if start < end { state.query(kind, start, end, self.page_entries) } else { EntryAnswer::default() };
        self.page_entries = (self.page_entries * 4).min(PAGE_ENTRIES_MAX);
        let mut from = self.from.clone();
        let mut to = self.to.clone();
        match saved.entries.last().filter(|_| saved.more) {
            Some(last) if backward => (from, self.to) = (last.key.clone(), last.key.clone()),
            Some(last) => (to, self.from) = (key_after(&last.key), key_after(&last.key)),
            None => self.from = self.to.clone(),
        }
        let page = if backward { &mut self.back } else { &mut self.front };
        let visit: &mut EntryVisitor<'_> = &mut |key, value| {
            page.push_back((Bytes::copy_from_slice(key), value.clone()));
            ControlFlow::Continue(())
        };
        let pending = state.pending.range::<[u8], _>((Bound::Included(&*from), Bound::Excluded(&*to)));
        let Ok(()) = scan_layered(pending, backward, visit, |visit| {
            let mut values = saved.entries.iter().filter_map(|entry| Some((&entry.key, entry.value.as_ref()?)));
            let _ = values.try_for_each(|(key, value)| visit(key, value));
            Ok::<_, Infallible>(())
        });
    }
}

impl Iterator for EntryCursor<'_> {
    type Item = (Bytes, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        while self.front.is_empty() && self.from < self.to {
            self.read_page(false);
        }
        self.front.pop_front().or_else(|| self.back.pop_back())
    }
}

impl DoubleEndedIterator for EntryCursor<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        while self.back.is_empty() && self.from < self.to {
            self.read_page(true);
        }
        self.back.pop_front().or_else(|| self.front.pop_back())
    }
}
