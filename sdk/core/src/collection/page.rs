//! Serves a log through the read handler that returns it.

use std::cell::Cell;

use abide_model::protocol::Failure;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::Log;
use crate::service::{HandlerResult, Options};

/// The key in [`Options::metadata`] that marks a handler as a stream.
pub const STREAM_METADATA: &str = "abide.stream";

const PAGE_ENTRIES_MAX: usize = 1_000;
/// A page ends after the entry that reaches this size, in bytes.
const PAGE_BYTES_SOFT_MAX: usize = 256 << 10;

thread_local! {
    static ARE_CLOSED: Cell<bool> = const { Cell::new(false) };
}

/// Makes this thread serve every log as closed, until it is dropped. It covers logs that have never had an entry.
pub(crate) struct ClosedStreams(());

impl ClosedStreams {
    /// Begins a read of a workflow whose run has ended.
    pub(crate) fn enter() -> Self {
        ARE_CLOSED.set(true);
        Self(())
    }
}

impl Drop for ClosedStreams {
    fn drop(&mut self) {
        ARE_CLOSED.set(false);
    }
}

/// The result of a handler that returns `&Log<T>`. The handler's argument is the index of the first wanted entry.
///
/// A page has at most 1,000 entries or about 256 KiB. The next one starts at `start + entries.len()`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LogPage<T> {
    /// The index of the first entry. It exceeds the requested index if that was trimmed, and never exceeds `end`.
    pub start: u64,
    /// Consecutive entries.
    pub entries: Vec<T>,
    /// The index that the log's next entry gets.
    pub end: u64,
    /// Whether no entry will follow, because the log is closed or the run of its workflow has ended.
    pub closed: bool,
    /// The time of the log's first write, in ms since the Unix epoch, or 0 before it. It changes when the log is replaced or expires.
    pub created_at: u64,
}

/// Adds the mark of a stream.
#[must_use]
pub fn as_stream(mut options: Options) -> Options {
    options.metadata.insert(STREAM_METADATA.to_owned(), "true".to_owned());
    options
}

/// Encodes the page that starts at `from`. Entries pass through as stored.
///
/// # Errors
/// A 500 if an entry is not JSON.
pub fn answer_page<T>(log: &Log<T>, from: Option<u64>) -> HandlerResult {
    let mut head = log.head();
    head.closed |= ARE_CLOSED.get();
    let start = from.unwrap_or(0).clamp(head.first, head.end());
    let (mut cursor, mut values, mut bytes) = (log.cursor(start, u64::MAX), Vec::new(), 0);
    while values.len() < PAGE_ENTRIES_MAX
        && bytes < PAGE_BYTES_SOFT_MAX
        && let Some((_, value)) = cursor.next()
    {
        bytes += value.len();
        values.push(value);
    }
    let created_at = log.handle.lock().id.map_or(0, |id| id.created_at);
    let entries: Result<Vec<&RawValue>, _> = values.iter().map(|value| serde_json::from_slice(value)).collect();
    let page =
        |entries| serde_json::to_vec(&LogPage { start, entries, end: head.end(), closed: head.closed, created_at });
    entries.and_then(page).map(Into::into).map_err(|error| Failure::new(500, format!("an entry of the log: {error}")))
}
