//! A reader's place in one particular log.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::LogPage;

/// The index of the next entry to read, together with the identity of its log.
///
/// Store a position instead of an index. After a deletion or an expiry, a new log counts from 0 again, so an old index
/// would skip its first entries. See [`Request::follow_from`](crate::client::Request::follow_from).
///
/// Its text and its JSON are one opaque string. A plain index also parses and converts. It names no log, so it applies
/// to the current one. The default is the index 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogPosition {
    index: u64,
    history: Option<LogHistory>,
}

/// Identifies the entries before a position. See the fields and methods of [`LogPage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct LogHistory {
    created_at: u64,
    tag: u64,
    epoch: u64,
}

impl LogPosition {
    /// Returns the index of the next entry.
    #[must_use]
    pub fn index(self) -> u64 {
        self.index
    }
}

impl<T> LogPage<T> {
    /// Returns the position after the last entry of this page.
    #[must_use]
    pub fn next_position(&self) -> LogPosition {
        self.position_at(self.start + self.entries.len() as u64)
    }

    pub(crate) fn position_at(&self, index: u64) -> LogPosition {
        let history = LogHistory { created_at: self.created_at, tag: self.tag, epoch: self.epoch_at(index) };
        LogPosition { index, history: Some(history) }
    }

    /// Returns whether the log of `position` was deleted or replaced, or has expired.
    pub(crate) fn replaces_log_of(&self, position: LogPosition) -> bool {
        // A log gets its identity at its first write, so an earlier position belongs to any log.
        let Some(history) = position.history.filter(|history| history.created_at != 0) else { return false };
        let has_other_tag = history.tag != self.tag && history.tag != 0 && self.tag != 0;
        history.created_at != self.created_at || has_other_tag
    }

    /// Returns whether this log has written every entry before `position`. A restore can lose some.
    pub(crate) fn has_reached(&self, position: LogPosition) -> bool {
        let has_same_epoch = position.history.is_none_or(|history| history.epoch == self.epoch_at(position.index));
        has_same_epoch && position.index <= self.end
    }
}

impl From<u64> for LogPosition {
    fn from(index: u64) -> Self {
        Self { index, history: None }
    }
}

/// Readers store this text, so it must never change.
impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.history {
            Some(LogHistory { created_at, tag, epoch }) => write!(f, "{}.{created_at}.{tag}.{epoch}", self.index),
            None => write!(f, "{}", self.index),
        }
    }
}

/// The error for a text that is no [`LogPosition`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the text of a `LogPosition`, or the index of an entry")]
#[non_exhaustive]
pub struct ParsePositionError;

impl FromStr for LogPosition {
    type Err = ParsePositionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers: Result<Vec<u64>, _> = text.splitn(4, '.').map(str::parse).collect();
        match numbers.as_deref() {
            Ok(&[index]) => Ok(index.into()),
            Ok(&[index, created_at, tag, epoch]) => {
                Ok(Self { index, history: Some(LogHistory { created_at, tag, epoch }) })
            }
            _ => Err(ParsePositionError),
        }
    }
}

impl Serialize for LogPosition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Accepts a number too, so that a stored `u64` can become a position.
impl<'de> Deserialize<'de> for LogPosition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(PositionVisitor)
        } else {
            deserializer.deserialize_str(PositionVisitor)
        }
    }
}

struct PositionVisitor;

impl Visitor<'_> for PositionVisitor {
    type Value = LogPosition;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a position in a log, or an index")
    }

    fn visit_u64<E: de::Error>(self, index: u64) -> Result<LogPosition, E> {
        Ok(index.into())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<LogPosition, E> {
        text.parse().map_err(E::custom)
    }
}

impl JsonSchema for LogPosition {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "LogPosition".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": ["string", "integer"], "description": "A position in a log, or an index" })
    }
}
