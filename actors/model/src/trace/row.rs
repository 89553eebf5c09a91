//! The stored part of a trace, from which any leader can end an invocation's spans.

use prost::Message;

use super::TraceContext;

/// Maximum concurrent steps, calls and sleeps of one flow whose duration is measured.
pub const OPEN_SPANS_MAX: usize = 128;

/// The open spans of a sampled invocation.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TraceRow {
    #[prost(message, required, tag = "1")]
    pub context: TraceContext,
    /// Log time at which the running attempt of a flow became due.
    #[prost(uint64, optional, tag = "2")]
    pub attempt_at: Option<u64>,
    #[prost(message, repeated, tag = "3")]
    pub open: Vec<OpenSpan>,
}

impl TraceRow {
    /// Returns a row without open spans.
    #[must_use]
    pub fn boxed(context: TraceContext) -> Box<Self> {
        Box::new(Self { context, attempt_at: None, open: Vec::new() })
    }
}

/// A step, call or sleep without a result.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OpenSpan {
    #[prost(uint32, tag = "1")]
    pub completion: u32,
    /// The [`Code`](crate::protocol::Code) of its command.
    #[prost(uint32, tag = "2")]
    pub code: u32,
    /// Log time.
    #[prost(uint64, tag = "3")]
    pub begun_at: u64,
    #[prost(string, tag = "4")]
    pub name: String,
}
