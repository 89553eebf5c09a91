//! Schedule definitions and the commands that act on them.

use bytes::Bytes;
use prost::Message;

use super::{Invoke, Receipt};
use crate::protocol::Header;

/// A command about a schedule, in the partition of its id.
#[derive(Clone, PartialEq, Message)]
pub struct ScheduleCommand {
    /// Binary [`crate::id::ScheduleId`].
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(oneof = "ScheduleAction", tags = "2, 3, 4, 5, 6, 7, 9")]
    pub action: Option<ScheduleAction>,
    /// Makes a put conditional. Ignored before level 9.
    #[prost(message, optional, tag = "8")]
    pub edit: Option<ScheduleEdit>,
    /// The [`crate::table::ScheduleRow::zone_offset`] of the due time that the action sets.
    #[prost(sint32, optional, tag = "10")]
    pub zone_offset: Option<i32>,
    /// Makes a trigger idempotent.
    #[prost(message, optional, boxed, tag = "20")]
    pub receipt: Option<Box<Receipt>>,
}

/// The condition and options of a put that was derived from the stored schedule.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ScheduleEdit {
    /// The [`crate::table::ScheduleRow::version`] that was read, or `None` if the schedule did not exist.
    #[prost(fixed64, optional, tag = "1")]
    pub expected: Option<u64>,
    /// Pauses or resumes the schedule in the same command.
    #[prost(bool, optional, tag = "2")]
    pub paused: Option<bool>,
}

/// An action on a schedule. The leader computes all times, so the machine evaluates no cron expressions or time zones.
#[derive(Clone, PartialEq, prost::Oneof)]
#[expect(clippy::large_enum_variant, reason = "there is one in a command")]
pub enum ScheduleAction {
    /// Create or replace it.
    #[prost(message, tag = "2")]
    Put(ScheduleDefinition),
    /// Skip everything that becomes due until it is resumed.
    #[prost(bool, tag = "3")]
    Pause(bool),
    #[prost(message, tag = "4")]
    Resume(ScheduleNext),
    /// Starts an extra run now.
    #[prost(message, tag = "5")]
    Trigger(Invoke),
    /// Deletes the schedule. Active runs continue.
    #[prost(bool, tag = "6")]
    Delete(bool),
    /// Starts the runs that are due.
    #[prost(message, tag = "7")]
    Fire(ScheduleFire),
    /// Starts the queued run whose time is [`ScheduleFire::due`]. Since level 14.
    #[prost(message, tag = "9")]
    Dequeue(ScheduleFire),
}

/// A schedule's next due time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ScheduleNext {
    /// In ms since the Unix epoch; 0 means never again.
    #[prost(uint64, tag = "1")]
    pub due: u64,
}

/// A schedule as its owner describes it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScheduleDefinition {
    /// Its name, unique in the cluster.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The schedule expression: `cron <expression> <zone>`, `every <period> from <time>` or `at <time>`.
    #[prost(string, tag = "2")]
    pub spec: String,
    #[prost(string, tag = "3")]
    pub service: String,
    #[prost(string, tag = "4")]
    pub handler: String,
    #[prost(string, optional, tag = "5")]
    pub key: Option<String>,
    #[prost(bytes = "bytes", tag = "6")]
    pub input: Bytes,
    /// Headers of the Input entry.
    #[prost(message, repeated, tag = "7")]
    pub headers: Vec<Header>,
    /// The policy for missed runs.
    #[prost(enumeration = "CatchUp", tag = "8")]
    pub catch_up: i32,
    /// The policy for a run that is due before an earlier one has ended.
    #[prost(enumeration = "Overlap", tag = "9")]
    pub overlap: i32,
    /// The first due time, in ms since the Unix epoch; 0 means never.
    #[prost(uint64, tag = "10")]
    pub first_due: u64,
    /// Whether to refuse an existing name instead of replacing its schedule.
    #[prost(bool, tag = "11")]
    pub create_only: bool,
    /// Created paused.
    #[prost(bool, tag = "12")]
    pub paused: bool,
    /// Whether a program declares the schedule in its code. Never set before level 13.
    #[prost(bool, tag = "13")]
    pub declared: bool,
    /// Whether some build could decode `input`. The runs then have [`super::Target::waits_for_code`]. Never set before
    /// level 13.
    #[prost(bool, tag = "14")]
    pub input_was_readable: bool,
}

/// The policy for runs that could not start on time. A run is missed when its time is more than
/// [`crate::limits::SCHEDULE_LATE_MS`] in the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum CatchUp {
    /// Skips the missed runs.
    Skip = 0,
    /// Starts one run in place of all missed ones.
    One = 1,
    /// Starts all missed runs, the oldest first.
    All = 2,
}

/// The policy for a run that is due before an earlier one has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Overlap {
    /// Allows concurrent runs.
    Allow = 0,
    /// Skips the new run. With [`CatchUp::All`], missed runs start one after the other.
    Skip = 1,
    /// Cancels the earlier run.
    CancelOther = 2,
}

/// The leader's decision for a due schedule: the runs to start and the next due time.
#[derive(Clone, PartialEq, Message)]
pub struct ScheduleFire {
    /// The due time. The command is ignored if the schedule's due time has changed.
    #[prost(uint64, tag = "1")]
    pub due: u64,
    /// The runs, without their sinks.
    #[prost(message, repeated, tag = "2")]
    pub runs: Vec<Invoke>,
    /// The next due time, in ms since the Unix epoch; 0 means never again.
    #[prost(uint64, tag = "3")]
    pub next: u64,
    /// Times that the catch-up policy skips.
    #[prost(uint64, tag = "4")]
    pub skipped: u64,
    /// The error that prevented the runs, for display; empty on success.
    #[prost(string, tag = "5")]
    pub fault: String,
    /// Times to add to [`crate::table::ScheduleRow::queued`]. Since level 14.
    #[prost(uint64, repeated, tag = "6")]
    pub queued: Vec<u64>,
    /// The next [`crate::table::ScheduleRow::missed_until`]. Since level 14.
    #[prost(uint64, optional, tag = "7")]
    pub missed_until: Option<u64>,
}
