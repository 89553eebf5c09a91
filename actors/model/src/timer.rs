//! Named timers: delayed messages of which an object has at most one per name.
//!
//! Each setting of a timer is an invocation with a fresh id, so it has its own result and random numbers.
//! [`NamedTimers`](crate::table::NamedTimers) maps an alias, which derives from the name, to the latest one. A handler
//! cancels the timer by cancelling the alias.

use bytes::Bytes;
use prost::Message;

/// The header in which a send passes a timer's name to its host. HTTP does not allow this name, so a handler that
/// forwards the headers of its request sets no timer.
pub const NAME_HEADER: &str = ":timer";

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NamedTimerRow {
    /// Binary id of an unfinished invocation.
    #[prost(bytes = "bytes", tag = "1")]
    pub invocation: Bytes,
}
