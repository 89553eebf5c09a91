//! Named timers: delayed messages of which an object has at most one per name.
//!
//! Each setting of a timer is an invocation with a fresh id, so it has its own result and random numbers.
//! [`NamedTimers`](crate::table::NamedTimers) maps an alias, which derives from the name, to the latest one. A handler
//! cancels the timer by cancelling the alias.
//!
//! A *repeating* timer is a delayed invocation that never starts. At each due time, the leader builds a *run* with the
//! same request, and moves the timer to its next time. Operators, erasures and the check before a deploy therefore
//! treat it like any delayed message.

use bytes::Bytes;
use prost::Message;

use crate::command::Invoke;
use crate::protocol::RawMessage;

/// The header in which a send passes a timer's name to its host. HTTP does not allow this name, so a handler that
/// forwards the headers of its request sets no timer.
pub const NAME_HEADER: &str = ":timer";

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NamedTimerRow {
    /// Binary id of an unfinished invocation.
    #[prost(bytes = "bytes", tag = "1")]
    pub invocation: Bytes,
}

/// The cron expression of a named timer. Never set below [`crate::level::TIMER_RULES`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TimerRule {
    /// The expression and its zone, as in [`crate::command::ScheduleDefinition::spec`].
    #[prost(string, tag = "1")]
    pub spec: String,
    #[prost(bool, tag = "2")]
    pub repeats: bool,
    /// The time of the next run, in ms since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub due: u64,
    /// The offset from UTC with which the expression gave `due`, in seconds. `None` if an operator chose the time.
    #[prost(sint32, optional, tag = "4")]
    pub zone_offset: Option<i32>,
    /// Binary id of the latest run of a repeating timer; empty before the first.
    #[prost(bytes = "bytes", tag = "5")]
    pub last_run: Bytes,
}

/// The field that follows those of a flow's send.
///
/// A replay ignores it, so journals stay valid when the expression changes, and between builds with and without it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SendExtension {
    #[prost(message, optional, boxed, tag = "1100")]
    pub rule: Option<Box<TimerRule>>,
}

impl SendExtension {
    pub fn add(send: &mut RawMessage, rule: Box<TimerRule>) {
        let extension = Self { rule: Some(rule) }.encode_to_vec();
        send.payload = [&send.payload[..], &extension].concat().into();
    }
}

/// The repeating timers of one object.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RepeatingTimersRow {
    /// Binary ids of their invocations; at most [`crate::limits::REPEATING_TIMERS_MAX`].
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub timers: Vec<Bytes>,
}

/// The leader's decision for a due repeating timer. The machine evaluates no cron expressions or time zones.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TimerRun {
    /// Binary id of the timer's invocation.
    #[prost(bytes = "bytes", tag = "1")]
    pub timer: Bytes,
    /// The command is ignored if [`TimerRule::due`] has changed.
    #[prost(uint64, tag = "2")]
    pub due: u64,
    #[prost(message, required, tag = "3")]
    pub run: Invoke,
    /// The next [`TimerRule::due`].
    #[prost(uint64, tag = "4")]
    pub next: u64,
    /// The next [`TimerRule::zone_offset`].
    #[prost(sint32, optional, tag = "5")]
    pub zone_offset: Option<i32>,
}
