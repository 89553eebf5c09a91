//! The durable append-only list.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use abide_model::collection::{CollectionHead, index_key};
use abide_model::error::CONFLICT;
use abide_model::protocol::Failure;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::cursor::EntryCursor;
use super::defaults::read_entry;
use super::fit::check_log_entry;
use super::handle::{CollectionHandle, FieldEntries};
use super::inline::{self, PendingEntries};
use crate::state::nan;

/// An append-only list that stores each entry in a row of its own, for use as a field of an object or workflow.
///
/// Entries are numbered from 0 and keep their index when older ones are trimmed. Commits, replay, limits and panics are
/// those of [`crate::Map`]. A field that was stored as a `Vec` or `VecDeque` converts like a plain map.
///
/// A read handler that returns `&Log<T>` or `Result<&Log<T>, E>` publishes the log as a stream. The ingress serves it
/// with the read side of the Durable Streams protocol, and typed clients read it as [`crate::LogPage`]s.
///
/// ```
/// # extern crate abide_sdk as abide;
/// use abide::Log;
/// use abide::prelude::*;
///
/// #[object]
/// struct Room {
///     messages: Log<String>,
/// }
///
/// #[handlers]
/// impl Room {
///     fn say(&mut self, _cx: &mut Turn, text: String) -> u64 {
///         self.messages.push(text)
///     }
///
///     /// `GET /Room/lobby/messages?offset=-1&live=sse`
///     fn messages(&self, _cx: &Read) -> &Log<String> {
///         &self.messages
///     }
/// }
/// # fn main() {}
/// ```
pub struct Log<T> {
    pub(crate) handle: CollectionHandle,
    entries: PhantomData<fn() -> T>,
}

fn key(index: u64) -> Bytes {
    Bytes::copy_from_slice(&index_key(index))
}

impl<T> Log<T> {
    /// Creates an empty log.
    #[must_use]
    pub fn new() -> Self {
        Self { handle: CollectionHandle::new(true), entries: PhantomData }
    }

    /// Returns the number of entries that are not trimmed.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.head().len
    }

    /// Returns whether the log has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !CollectionHandle::is_saving() && self.len() == 0
    }

    /// Returns the index that the next entry gets.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.head().end()
    }

    /// Removes the entries below index `before`. This counts as one change, and many rows are deleted in the
    /// background.
    pub fn trim(&mut self, before: u64) {
        let mut state = self.handle.lock();
        let head = state.head();
        let first = before.min(head.end());
        if first > head.first {
            state.discard_below(&index_key(first));
            state.set_head(CollectionHead { first, len: head.end() - first, ..head });
        }
    }

    /// Ends the log, so that readers of its stream stop after the last entry.
    pub fn close(&mut self) {
        let mut state = self.handle.lock();
        let head = state.head();
        if !head.closed {
            state.set_head(CollectionHead { closed: true, ..head });
        }
    }

    /// Drops the unsaved changes of this log, like [`crate::Map::revert`]. The next entry gets the index of the first
    /// dropped one.
    pub fn revert(&mut self) {
        self.handle.lock().revert();
    }

    /// Returns whether [`Log::close`] was called.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.head().closed
    }

    pub(super) fn head(&self) -> CollectionHead {
        self.handle.current().lock().head()
    }

    /// Returns the stored entries from index `from` up to `to`.
    pub(super) fn cursor(&self, from: u64, to: u64) -> EntryCursor<'_> {
        let head = self.head();
        EntryCursor::new(&self.handle, key(from.max(head.first)), key(to.min(head.end())))
    }
}

impl<T: Serialize + DeserializeOwned> Log<T> {
    /// Appends an entry and returns its index. On a closed log, the invocation fails with 409.
    pub fn push(&mut self, entry: T) -> u64 {
        let value = self.handle.encode(&entry);
        let mut state = self.handle.lock();
        let head = state.head();
        if head.closed {
            state.refuse(Failure::coded(409, CONFLICT, "the log is closed"));
        } else if value.is_some() {
            state.replace(key(head.end()), value);
        }
        head.end()
    }

    /// Returns the entry at `index`, unless it is trimmed or not written yet.
    #[must_use]
    pub fn get(&self, index: u64) -> Option<T> {
        let head = self.head();
        let value =
            (head.first..head.end()).contains(&index).then(|| self.handle.current().lock().get(&key(index)))??;
        Some(read_entry(&value))
    }

    /// Iterates over the entries in a range of indices, reading them as it goes. Use `rev` to start at the newest.
    pub fn range<R: RangeBounds<u64>>(&self, range: R) -> impl DoubleEndedIterator<Item = T> + use<'_, T, R> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.cursor(from, to).map(|(_, value)| read_entry(&value))
    }

    /// Iterates over all entries, like [`Log::range`].
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = T> {
        self.range(..)
    }
}

impl<T> Default for Log<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// Shows no entries, because a read would change the journal of a flow.
impl<T> fmt::Debug for Log<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log").finish_non_exhaustive()
    }
}

impl<T: Serialize + DeserializeOwned> Extend<T> for Log<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, entries: I) {
        for entry in entries {
            self.push(entry);
        }
    }
}

/// Fails unless the log is saved as a field of its object.
impl<T> Serialize for Log<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.handle.save(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Log<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let handle = CollectionHandle::load(deserializer, true, check_log_entry::<T>, read_entries::<T>)
            .inspect_err(|_| crate::shape::saw_log::<T>())?;
        Ok(Self { handle, entries: PhantomData })
    }
}

fn read_entries<T: DeserializeOwned>(entries: FieldEntries<'_>) -> serde_json::Result<PendingEntries> {
    read_checked(entries, |json| nan::from_slice::<T>(json).map(drop))
}

fn read_checked(
    entries: FieldEntries<'_>,
    check: fn(&[u8]) -> serde_json::Result<()>,
) -> serde_json::Result<PendingEntries> {
    match entries {
        FieldEntries::Rest(rest) => inline::read_runs(rest),
        FieldEntries::Plain(list) => {
            let values = serde_json::from_str::<Vec<&RawValue>>(list)?;
            values.iter().try_for_each(|value| check(value.get().as_bytes()))?;
            Ok((0..).zip(values).map(inline::log_entry(list)).collect())
        }
    }
}
