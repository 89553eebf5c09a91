//! Reads a range of entries in pages, from either end.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::ops::{Bound, ControlFlow};

use abide_model::collection::gaps::{Gap, GapSet};
use abide_model::collection::{CollectionId, EntryAnswer, EntryVisitor, QueryKind, index_key, scan_layered};
use abide_model::command::Next;
use abide_model::limits::ENTRY_KEY_BYTES_MAX;
use bytes::Bytes;

use super::handle::{CollectionHandle, CollectionState};
use crate::attempt::replay::entries_gone;
use crate::attempt::scope;
use crate::polling;

/// Entries of the first page. Pages start small, because many callers take only a few entries.
const PAGE_ENTRIES_MIN: u32 = 8;
const PAGE_ENTRIES_MAX: u32 = 512;
/// A page with unsaved entries ends at this multiple of its size. The next page reads some saved entries again.
const MERGED_PAGE_FACTOR: usize = 4;

/// Gaps among the unsaved changes. One arises as soon as they hide a whole first page.
pub(super) type PendingGaps = GapSet<{ PAGE_ENTRIES_MIN as u64 }>;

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
        let mut state = collection.lock();
        if !self.follow(&state, backward) {
            self.from = self.to.clone();
            let failure = entries_gone(state.field.as_deref());
            let Some(replay) = scope::journaling() else { panic!("{}", failure.message) };
            return replay.borrow_mut().fail(failure, Some(Next::Fail(true)));
        }
        let saved = self.query_saved(&state, backward);
        let found = self.merge_page(&state, &saved, backward);
        self.page_entries = (self.page_entries * 4).min(PAGE_ENTRIES_MAX);

        // Gaps change the queries that a flow journals. A replay skips steps, so it would lack the gaps found in them.
        if !polling::is_in_step() {
            for gap in found {
                state.gaps.insert(gap);
            }
        }
    }

    /// Returns the next saved entries, starting after those that a known gap hides.
    fn query_saved(&self, state: &CollectionState, backward: bool) -> EntryAnswer {
        let (start, end) = match state.gaps.skip((&self.from, &self.to), backward).map(Bytes::copy_from_slice) {
            Some(gap_start) if backward => (self.from.clone(), gap_start),
            Some(gap_end) => (gap_end, self.to.clone()),
            None => (self.from.clone(), self.to.clone()),
        };

        // A flow journals its bounds. The rest of a longer one cannot change its order relative to the key of a row.
        let [start, end] = [start, end].map(|bound| bound.slice(..bound.len().min(ENTRY_KEY_BYTES_MAX + 1)));
        let kind = if backward { QueryKind::Backward } else { QueryKind::Forward };
        if start < end { state.query(kind, start, end, self.page_entries) } else { EntryAnswer::default() }
    }

    /// Applies the unsaved changes to `saved`, and moves the result from the unread range to one end of the cursor.
    fn merge_page(&mut self, state: &CollectionState, saved: &EntryAnswer, backward: bool) -> Vec<Gap> {
        let (from, to) = match saved.entries.last().filter(|_| saved.more) {
            Some(last) if backward => (last.key.clone(), self.to.clone()),
            Some(last) => (self.from.clone(), key_after(&last.key)),
            None => (self.from.clone(), self.to.clone()),
        };

        // A flow takes all unsaved entries at once. The replay of an earlier release's journal could not always answer
        // a further query, for example after the log was trimmed.
        let is_journaled = scope::journaling().is_some();
        let entries_max = if is_journaled { usize::MAX } else { MERGED_PAGE_FACTOR * self.page_entries as usize };
        let page = if backward { &mut self.back } else { &mut self.front };
        let visit: &mut EntryVisitor<'_> = &mut |key, value| {
            page.push_back((Bytes::copy_from_slice(key), value.clone()));
            if page.len() < entries_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };

        let Ok(found) = state.gaps.scan((&from, &to), backward, visit, |(from, to), tombstones, visit| {
            let pending = state.pending.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
            scan_layered(tombstones.counting(pending), backward, visit, |visit| {
                let entries = saved.entries.iter().filter(|entry| (from..to).contains(&&*entry.key));
                let mut values = entries.filter_map(|entry| Some((&entry.key, entry.value.as_ref()?)));
                let _ = values.try_for_each(|(key, value)| visit(key, value));
                Ok::<_, Infallible>(())
            })
        });

        let cut = page.back().filter(|_| page.len() >= entries_max).map(|(key, _)| key);
        if backward {
            self.to = cut.cloned().unwrap_or(from);
        } else {
            self.from = cut.map_or(to, |key| key_after(key));
        }
        found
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

#[cfg(test)]
mod tests;
