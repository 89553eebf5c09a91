//! Reads a range of entries in pages, from either end.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::ops::{Bound, ControlFlow};

use abide_model::collection::{EntryAnswer, EntryVisitor, QueryKind, scan_layered};
use abide_model::limits::ENTRY_KEY_BYTES_MAX;
use bytes::Bytes;

use super::handle::CollectionHandle;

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
}

/// Returns the smallest key after `key`.
pub(super) fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

impl<'a> EntryCursor<'a> {
    pub(super) fn new(collection: &'a CollectionHandle, from: Bytes, to: Bytes) -> Self {
        Self { collection, from, to, front: VecDeque::new(), back: VecDeque::new(), page_entries: PAGE_ENTRIES_MIN }
    }

    fn read_page(&mut self, backward: bool) {
        let state = self.collection.lock();
        let kind = if backward { QueryKind::Backward } else { QueryKind::Forward };
        // The rest of a longer bound cannot change its order relative to the key of a row.
        let [start, end] = [&self.from, &self.to].map(|bound| bound.slice(..bound.len().min(ENTRY_KEY_BYTES_MAX + 1)));
        let saved = if start < end { state.query(kind, start, end, self.page_entries) } else { EntryAnswer::default() };
        self.page_entries = (self.page_entries * 4).min(PAGE_ENTRIES_MAX);
        let (mut from, mut to) = (self.from.clone(), self.to.clone());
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
