//! The page in which a log travels to its readers.

mod position;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::position::{LogPosition, ParsePositionError};

/// The result of a handler that returns `&Log<T>`. The handler's argument is the index of the first wanted entry.
///
/// A page has at most 1,000 entries or about 256 KiB. The next one starts at [`LogPage::next_position`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
    /// The time of the log's first write, in ms since the Unix epoch, or 0 before it. It changes when the log is
    /// replaced or expires.
    pub created_at: u64,
    /// Distinguishes the logs of one millisecond. It is 0 if unknown.
    #[serde(default)]
    pub(crate) tag: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) epochs: Vec<EpochStart>,
}

/// The first index that a log assigned after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct EpochStart {
    pub(crate) from: u64,
    pub(crate) epoch: u64,
}

impl<T> LogPage<T> {
    /// Returns a number that identifies the history of the entries below `index`. It is 0 if none of them follows a
    /// restore.
    ///
    /// After a restore from snapshots, new entries reuse the indices of lost ones. If a later page returns another
    /// number for the same index, some of the entries before it are lost. A [`LogPosition`] includes this number.
    #[must_use]
    pub fn epoch_at(&self, index: u64) -> u64 {
        self.epochs.iter().rfind(|start| start.from < index).map_or(0, |start| start.epoch)
    }
}
