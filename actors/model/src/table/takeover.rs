//! The rows that let a new leader take over a backlog in chunks.

use bytes::Bytes;
use prost::Message;

use crate::handover::LeaseRow;

/// An attempt that is due or running.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReadyRow {
    /// The term of the leader that started it. 0 before level 13.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Present while the attempt is kept. Since level 15.
    #[prost(message, optional, boxed, tag = "2")]
    pub lease: Option<Box<LeaseRow>>,
}

/// The encoded keys at which the next chunk begins. A table that is done has none.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TakeoverRow {
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub mailboxes: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub lanes: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub ready: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub schedules: Option<Bytes>,
    /// Whether the previous leader has announced its end, so only its draining attempts were running.
    #[prost(bool, tag = "5")]
    pub is_planned: bool,
    /// Whether the current leader has announced its end. Since level 15.
    #[prost(bool, tag = "6")]
    pub is_leaving: bool,
}

impl TakeoverRow {
    #[must_use]
    pub fn has_chunks(&self) -> bool {
        self.mailboxes.is_some() || self.lanes.is_some() || self.ready.is_some() || self.schedules.is_some()
    }
}
