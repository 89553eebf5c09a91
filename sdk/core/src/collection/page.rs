//! Serves a log through the read handler that returns it.

use std::cell::Cell;

use abide_model::protocol::Failure;
use serde_json::value::RawValue;

use super::Log;
use crate::descriptor::{HandlerResult, Options};
use crate::log_page::{EpochStart, LogPage};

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

fn epochs<T>(log: &Log<T>) -> Result<Vec<EpochStart>, Failure> {
    let state = log.handle.lock();
    let (Some(id), Some(source)) = (state.id, &state.source) else { return Ok(Vec::new()) };
    let history = source.restores(id).map_err(|error| Failure::new(500, error.to_string()))?;
    Ok(history.restores.iter().map(|restore| EpochStart { from: restore.end, epoch: restore.epoch }).collect())
}

/// Adds the mark of a stream.
#[must_use]
pub fn as_stream(mut options: Options) -> Options {
    options.stream = true;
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
    let mut cursor = log.cursor(start, u64::MAX);
    let mut values = Vec::new();
    let mut bytes = 0;
    while values.len() < PAGE_ENTRIES_MAX
        && bytes < PAGE_BYTES_SOFT_MAX
        && let Some((_, value)) = cursor.next()
    {
        bytes += value.len();
        values.push(value);
    }
    let (created_at, tag) = log.handle.lock().id.map_or((0, 0), |id| (id.created_at, id.tag()));
    let epochs = epochs(log)?;
    let entries: Result<Vec<&RawValue>, _> = values.iter().map(|value| serde_json::from_slice(value)).collect();
    let page = |entries| {
        serde_json::to_vec(&LogPage { start, entries, end: head.end(), closed: head.closed, created_at, tag, epochs })
    };
    entries.and_then(page).map(Into::into).map_err(|error| Failure::new(500, format!("an entry of the log: {error}")))
}
