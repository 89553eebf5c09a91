//! The values of the tables.

use bytes::Bytes;
use prost::Message;

use crate::collection::CollectionRow;
use crate::command::{Form, Holder, Invoke, Next, Outcome, Priority, ScheduleDefinition, Sink, StateVersion, Target};
use crate::id::Millis;
use crate::key_wait::KeyWaiter;
use crate::permit::PermitClaim;
use crate::protocol::{Code, Failure, Header, NotificationId, PromiseResult, RawMessage};
use crate::trace::TraceRow;

/// The value of an index row.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Empty {}

/// How far the log is applied.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AppliedRow {
    /// Index of the last applied entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Log time, in ms since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub log_time: u64,
    /// Term of the last leader that began.
    #[prost(uint64, tag = "4")]
    pub leader_term: u64,
    /// XXH3-64 chained over all writes so far, in order.
    #[prost(fixed64, tag = "5")]
    pub state_hash: u64,
    /// Voters of the partition's group at this index (rule P8).
    #[prost(uint64, repeated, tag = "6")]
    pub voters: Vec<u64>,
    /// Learners of the partition's group at this index.
    #[prost(uint64, repeated, tag = "7")]
    pub learners: Vec<u64>,
    /// The last assigned [`InvocationRow::incarnation`].
    #[prost(uint64, tag = "8")]
    pub last_incarnation: u64,
    /// Highest version of any removed state. Later writes to its object get higher versions, so a version never names
    /// two states.
    #[prost(uint64, tag = "9")]
    pub forgotten_version: u64,
    /// The previous voters during a joint configuration.
    #[prost(uint64, repeated, tag = "10")]
    pub voters_outgoing: Vec<u64>,
    /// Voters that become learners when the joint configuration ends.
    #[prost(uint64, repeated, tag = "11")]
    pub learners_next: Vec<u64>,
    /// Whether the joint configuration ends automatically.
    #[prost(bool, tag = "12")]
    pub auto_leave: bool,
    /// The last cut that has begun. A cut is a consistent set of states, one per partition: every applied message was
    /// sent, and every removed message was applied. Messages between partitions carry the number, as in Chandy and
    /// Lamport, "Distributed Snapshots" (1985).
    #[prost(uint64, tag = "13")]
    pub cut: u64,
    /// Whether [`super::Listings`] and [`super::Counts`] have every invocation: they are kept from then on.
    #[prost(bool, tag = "14")]
    pub listed: bool,
    /// The highest version of the applied entries. It is 0 in rows of builds that did not record it.
    #[prost(uint32, tag = "15")]
    pub entry_version: u32,
    /// Index of the last entry with an order to purge an invocation, or 0.
    #[prost(uint64, tag = "16")]
    pub last_purge: u64,
}

/// An invocation that is not completed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InvocationRow {
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    #[prost(oneof = "Status", tags = "2, 3, 4, 5, 6, 7")]
    pub status: Option<Status>,
    /// Number of attempts that were started.
    #[prost(uint32, tag = "8")]
    pub attempt: u32,
    /// Log time of acceptance.
    #[prost(uint64, tag = "9")]
    pub created_at: u64,
    /// Log time of the last change.
    #[prost(uint64, tag = "10")]
    pub modified_at: u64,
    /// Number of journal entries.
    #[prost(uint32, tag = "11")]
    pub journal_len: u32,
    /// Invocations that wait for the result.
    #[prost(message, repeated, tag = "12")]
    pub sinks: Vec<Sink>,
    /// Binary id of the invoking invocation; empty for the ingress.
    #[prost(bytes = "bytes", tag = "13")]
    pub invoked_by: Bytes,
    /// As in [`crate::command::Invoke::idempotency_key`].
    #[prost(string, optional, tag = "14")]
    pub idempotency_key: Option<String>,
    /// How long the result is kept, in ms.
    #[prost(uint64, tag = "15")]
    pub retention_ms: u64,
    /// Failed attempts since the last stored command.
    #[prost(uint32, tag = "16")]
    pub failures: u32,
    #[prost(message, optional, tag = "17")]
    pub last_failure: Option<Failure>,
    /// The sequence number of an exclusive invocation in its mailbox lane ([`Target::class`]).
    #[prost(uint64, optional, tag = "18")]
    pub mailbox_seq: Option<u64>,
    /// Sleeps whose timers are set.
    #[prost(uint32, tag = "19")]
    pub open_sleeps: u32,
    /// Distinguishes reuses of the same id. Starts at 1; rows of older builds have 0.
    #[prost(uint64, tag = "20")]
    pub incarnation: u64,
    /// The callers that hold a key while they wait for this invocation.
    #[prost(message, repeated, tag = "21")]
    pub chain: Vec<Holder>,
    /// How long the journal is kept, in ms.
    #[prost(uint64, tag = "22")]
    pub journal_retention_ms: u64,
    /// The object's state expires when it was not changed for this long, in ms; 0 means never.
    #[prost(uint64, tag = "23")]
    pub state_ttl_ms: u64,
    /// Whether the sender ignores the result. A failure then becomes a dead letter.
    #[prost(bool, tag = "24")]
    pub one_way: bool,
    /// The version of the code it is pinned to; absent before its first entry, and for code without versions.
    #[prost(string, optional, tag = "25")]
    pub version: Option<String>,
    /// Name of the schedule that invoked it; empty for others.
    #[prost(string, tag = "26")]
    pub schedule: String,
    /// Binary id of the invocation that this one repeats; empty for others.
    #[prost(bytes = "bytes", tag = "27")]
    pub restarted_from: Bytes,
    /// Whether it has a row in [`super::Failures`].
    #[prost(bool, tag = "28")]
    pub has_failures: bool,
    /// Log time of the first attempt; 0 before it, and in rows from before level 8.
    #[prost(uint64, tag = "29")]
    pub started_at: u64,
    /// Whether it was cancelled because its journal is full.
    #[prost(bool, tag = "30")]
    pub full: bool,
    /// Size of the journal, as counted by [`crate::quota::journal_entry_bytes`]. 0 for turns, and for flows that were
    /// accepted before level 9: those keep their limit in entries.
    #[prost(uint64, tag = "31")]
    pub journal_bytes: u64,
    /// The value of `journal_bytes` when `full` was set. The room for compensation counts from there.
    #[prost(uint64, tag = "32")]
    pub full_at_bytes: u64,
    /// The name of the verified caller, or empty. Since level 11.
    #[prost(string, tag = "60")]
    pub caller: String,
    /// The time that a delayed invocation was accepted for, in ms since the Unix epoch; otherwise 0. Repeated requests
    /// return it. Since level 9.
    #[prost(uint64, tag = "40")]
    pub execute_at: u64,
    /// Present if its trace is sampled. Since level 11.
    #[prost(message, optional, boxed, tag = "50")]
    pub trace: Option<Box<TraceRow>>,
    /// The permits that it holds or waits for. Since level 12.
    #[prost(message, repeated, tag = "33")]
    pub permits: Vec<PermitClaim>,
    /// Whether it changed an object that has collections, so that some may be left without a field.
    #[prost(bool, tag = "34")]
    pub moves_collections: bool,
    /// As [`Invoke::is_timer`].
    #[prost(bool, tag = "35")]
    pub is_timer: bool,
    /// Whether a named timer has run no code of a flow, even if its attempt is due. Since level 15.
    #[prost(bool, tag = "36")]
    pub is_withdrawable: bool,
    /// As [`Invoke::timer_rule`]. Since level 17.
    #[prost(message, optional, boxed, tag = "55")]
    pub timer_rule: Option<Box<crate::timer::TimerRule>>,
    /// Whether it backs off because its leader lacked the code. A new leader starts it at once. Since level 15.
    #[prost(bool, tag = "37")]
    pub awaits_code: bool,
    /// The number of its first attempts that a planned move of the leader replaced before they began. Since level 16.
    #[prost(uint32, tag = "38")]
    pub skipped_attempts: u32,
    /// If not 0, the flow runs no step until its journal has a notification from this index on. Since level 16.
    #[prost(uint32, tag = "39")]
    pub idle_from: u32,
    /// Since level 14.
    #[prost(message, optional, boxed, tag = "45")]
    pub retries: Option<Box<crate::retries::StepRetries>>,
    /// The [`Outcome::owner`] of a flow's result. Since level 13.
    #[prost(message, optional, boxed, tag = "70")]
    pub owner: Option<Box<crate::authorization::ResultOwner>>,
    /// A message with the same id, which runs if this request is refused or ends at an obstacle. Since level 14.
    #[prost(message, optional, boxed, tag = "71")]
    pub standby: Option<Box<Invoke>>,
    /// See [`InvocationRow::checksum_of`]. 0 without an idempotency key, and before level 14.
    #[prost(uint32, tag = "72")]
    pub input_checksum: u32,
    /// The first [`ObjectRow::life`] in which a signal arrived while `owner` was unknown, or 0. Since level 14.
    #[prost(fixed64, tag = "73")]
    pub signal_life: u64,
    /// As [`Invoke::digest`]. Since level 17.
    #[prost(fixed64, tag = "74")]
    pub digest: u64,
    /// The length of the journal whose results the flow's code had handled when it last stopped to wait, or 0. Code
    /// that a later attempt runs for these results is a replay. Since level 16.
    #[prost(uint32, tag = "46")]
    pub handled_len: u32,
    /// The length of the journal when the flow last lost an attempt, or 0. A step that these entries lead to may have
    /// had its effect without a result. Since level 17.
    #[prost(uint32, tag = "47")]
    pub lost_len: u32,
    /// Whether no attempt was due or running at the latest cancellation, so no later one has started a step that it
    /// interrupts. Since level 17.
    #[prost(bool, tag = "48")]
    pub is_cancelled_at_rest: bool,
    /// As [`Invoke::awaited_ms`].
    #[prost(uint64, tag = "65")]
    pub awaited_ms: u64,
    /// Whether this restart has removed a dead letter, so it must leave one if it cannot continue. Since level 17.
    #[prost(bool, tag = "66")]
    pub replaces_letter: bool,
    /// Whether it is among the [`ObjectRow::waiters`] of its object. Since level 17.
    #[prost(bool, tag = "49")]
    pub is_key_waiter: bool,
    /// The [`crate::active_build::StartedBuildRow::mark`] when it last freed its key, or suspended for a permit. Since
    /// level 17.
    #[prost(fixed64, tag = "75")]
    pub waiting_build: u64,
    /// Since level 14.
    #[prost(enumeration = "crate::import::Absence", tag = "80")]
    pub absence: i32,
}

impl InvocationRow {
    /// Returns a row with the request fields that every invocation keeps, including a turn that completes when it is
    /// accepted.
    #[must_use]
    pub fn accepted(invoke: &Invoke, now: Millis) -> Self {
        Self {
            created_at: now.0,
            retention_ms: invoke.retention_ms,
            journal_retention_ms: invoke.journal_retention_ms,
            state_ttl_ms: invoke.state_ttl_ms,
            one_way: invoke.one_way,
            awaited_ms: invoke.awaited_ms,
            is_timer: invoke.is_timer,
            timer_rule: invoke.timer_rule.clone(),
            schedule: invoke.schedule.clone(),
            idempotency_key: invoke.idempotency_key.clone(),
            invoked_by: invoke.invoked_by.clone(),
            ..Self::default()
        }
    }

    /// Returns the rule of a [repeating timer](crate::timer), or `None` for any other invocation.
    #[must_use]
    pub fn repeating_rule(&self) -> Option<&crate::timer::TimerRule> {
        self.timer_rule.as_deref().filter(|rule| rule.repeats)
    }

    /// Returns the record of this invocation's completion at `now`, without a journal or an expiry.
    #[must_use]
    pub fn completion(&self, target: Option<Target>, outcome: Outcome, now: Millis) -> CompletionRow {
        CompletionRow {
            target,
            outcome: Some(outcome),
            completed_at: now.0,
            created_at: self.created_at,
            idempotency_key: self.idempotency_key.clone(),
            invoked_by: self.invoked_by.clone(),
            attempt: self.attempt,
            caller: self.caller.clone(),
            version: self.version.clone().unwrap_or_default(),
            schedule: self.schedule.clone(),
            restarted_from: self.restarted_from.clone(),
            state_ttl_ms: self.state_ttl_ms,
            retention_ms: self.retention_ms,
            journal_retention_ms: self.journal_retention_ms,
            one_way: self.one_way,
            awaited_ms: self.awaited_ms,
            started_at: self.started_at,
            execute_at: self.execute_at,
            input_checksum: self.input_checksum,
            digest: self.digest,
            trace: self.trace.as_ref().map(|trace| TraceRow::boxed(trace.context)),
            ..CompletionRow::default()
        }
    }

    /// Returns a number other than 0 for an argument. It has only 16 bits, because it outlives the argument.
    #[must_use]
    pub fn checksum_of(input: &[u8]) -> u32 {
        let [low, high, ..] = xxhash_rust::xxh3::xxh3_64(input).to_le_bytes();
        u16::from_le_bytes([low, high]).max(1).into()
    }

    /// Returns the events that start this flow although it backs off or is paused.
    #[must_use]
    pub fn retry_wake(&self) -> Option<&crate::retries::RetryWake> {
        self.retries.as_ref()?.wake.as_ref()
    }

    /// Returns whether it has a row in [`super::Prepared`]. No other turn or edit is ever suspended.
    #[inline]
    #[must_use]
    pub fn is_prepared(&self) -> bool {
        matches!(self.status, Some(Status::Suspended(_)))
            && self.target.as_ref().is_some_and(|target| target.form() != Form::Flow)
    }

    /// Returns whether it is an exclusive flow that has freed its key, and must get it back before its next attempt.
    #[inline]
    #[must_use]
    pub fn has_freed_key(&self) -> bool {
        self.is_key_waiter && self.mailbox_seq.is_none()
    }

    /// Returns whether it may have done work, so a restore of its object must not overtake it. Any started flow may
    /// have, because a step enters the journal only when it ends.
    #[must_use]
    pub fn may_have_worked(&self) -> bool {
        let is_flow = self.target.as_ref().is_some_and(|target| target.form() == Form::Flow);
        self.journal_len > 1 || self.is_prepared() || (is_flow && self.attempt > 0)
    }

    /// Returns whether no attempt before the current one has run code. Only its leader knows whether that one has.
    #[must_use]
    pub fn has_no_earlier_run(&self) -> bool {
        self.is_withdrawable || self.attempt == self.skipped_attempts + 1
    }

    /// Returns whether `incarnation` is that of this row. Commands and sinks of older builds carry 0, which always
    /// matches.
    #[must_use]
    pub fn is_incarnation(&self, incarnation: u64) -> bool {
        incarnation == 0 || incarnation == self.incarnation
    }
}

/// The status of an unfinished invocation.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Status {
    /// Waits for its start time (ms since the Unix epoch).
    #[prost(uint64, tag = "2")]
    Scheduled(u64),
    /// In the mailbox, after others.
    #[prost(message, tag = "3")]
    Queued(Empty),
    /// Its attempt is due or running.
    #[prost(message, tag = "4")]
    Running(Empty),
    /// Waits for its next attempt (ms since the Unix epoch).
    #[prost(uint64, tag = "5")]
    BackingOff(u64),
    /// Waits for notifications, without an attempt.
    #[prost(message, tag = "6")]
    Suspended(Awaiting),
    /// Waits for an operator.
    #[prost(message, tag = "7")]
    Paused(Empty),
}

/// The notifications that a suspended invocation awaits. Any one of them resumes it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Awaiting {
    #[prost(uint32, repeated, tag = "1")]
    pub completions: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    pub signals: Vec<u32>,
    #[prost(string, repeated, tag = "3")]
    pub names: Vec<String>,
}

impl Awaiting {
    /// Returns whether a notification with this id ends the wait.
    #[must_use]
    pub fn includes(&self, id: &NotificationId) -> bool {
        match id {
            NotificationId::Completion(id) => self.completions.contains(id),
            NotificationId::SignalIndex(index) => self.signals.contains(index),
            NotificationId::SignalName(name) => self.names.contains(name),
        }
    }
}

/// A retained result.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CompletionRow {
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    #[prost(message, optional, tag = "2")]
    pub outcome: Option<Outcome>,
    /// Log time of acceptance.
    #[prost(uint64, tag = "3")]
    pub created_at: u64,
    /// Log time of completion.
    #[prost(uint64, tag = "4")]
    pub completed_at: u64,
    /// Log time at which it is removed.
    #[prost(uint64, tag = "5")]
    pub expires_at: u64,
    /// As in [`crate::command::Invoke::idempotency_key`].
    #[prost(string, optional, tag = "6")]
    pub idempotency_key: Option<String>,
    /// Binary id of the invoking invocation; empty for the ingress.
    #[prost(bytes = "bytes", tag = "7")]
    pub invoked_by: Bytes,
    /// Number of journal entries that are kept; 0 once the journal is gone.
    #[prost(uint32, tag = "8")]
    pub journal_len: u32,
    /// Log time at which the journal is removed, when that is before the result.
    #[prost(uint64, tag = "9")]
    pub journal_expires_at: u64,
    /// Attempts that were started.
    #[prost(uint32, tag = "10")]
    pub attempt: u32,
    /// The version of the code it ran on; empty for code without versions.
    #[prost(string, tag = "11")]
    pub version: String,
    /// Name of the schedule that invoked it; empty for others.
    #[prost(string, tag = "12")]
    pub schedule: String,
    /// Binary id of the invocation that this one repeated; empty for others.
    #[prost(bytes = "bytes", tag = "13")]
    pub restarted_from: Bytes,
    /// The object's state expires when it was not changed for this long, in ms; kept for a restart.
    #[prost(uint64, tag = "14")]
    pub state_ttl_ms: u64,
    /// How long the result was to be kept, in ms; kept for a restart.
    #[prost(uint64, tag = "15")]
    pub retention_ms: u64,
    /// How long the journal was to be kept, in ms; kept for a restart.
    #[prost(uint64, tag = "16")]
    pub journal_retention_ms: u64,
    /// Whether the sender ignored the result.
    #[prost(bool, tag = "17")]
    pub one_way: bool,
    /// Whether the journal is only in a replica's cache. Never stored.
    #[prost(bool, tag = "18")]
    pub remembered: bool,
    /// As [`InvocationRow::caller`].
    #[prost(string, tag = "60")]
    pub caller: String,
    /// As [`InvocationRow::started_at`].
    #[prost(uint64, tag = "19")]
    pub started_at: u64,
    /// As [`InvocationRow::execute_at`].
    #[prost(uint64, tag = "40")]
    pub execute_at: u64,
    /// As [`InvocationRow::trace`], without open spans.
    #[prost(message, optional, boxed, tag = "50")]
    pub trace: Option<Box<TraceRow>>,
    /// The [packed](crate::journal) entries, or empty if they are gone or in [`super::Journals`]. Since level 13.
    #[prost(bytes = "bytes", tag = "20")]
    pub packed_journal: Bytes,
    /// Whether a call ended at a [`crate::transaction::Obstacle`], so that a send with its id still runs. Since
    /// level 14.
    #[prost(bool, tag = "71")]
    pub was_obstructed: bool,
    /// As [`InvocationRow::input_checksum`].
    #[prost(uint32, tag = "72")]
    pub input_checksum: u32,
    /// As [`InvocationRow::digest`].
    #[prost(fixed64, tag = "74")]
    pub digest: u64,
    /// The failure of a step or an attempt that the invocation did not overcome, unless `outcome` repeats it. Since
    /// level 16.
    #[prost(message, optional, boxed, tag = "21")]
    pub last_failure: Option<Box<Failure>>,
    /// As [`Invoke::awaited_ms`]; kept for a restart.
    #[prost(uint64, tag = "65")]
    pub awaited_ms: u64,
    /// Binary id of the invocation that last [repeated](crate::repeat) this one; empty for others. Since level 17.
    #[prost(bytes = "bytes", tag = "66")]
    pub repeated_as: Bytes,
}

impl CompletionRow {
    #[must_use]
    pub fn without_journal(self) -> Self {
        Self { journal_len: 0, journal_expires_at: 0, packed_journal: Bytes::new(), ..self }
    }
}

/// A promise of a workflow.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PromiseRow {
    /// The result, once the promise is completed.
    #[prost(oneof = "PromiseResult", tags = "2, 3")]
    pub result: Option<PromiseResult>,
    /// Invocations that wait for it; empty once it is completed.
    #[prost(message, repeated, tag = "4")]
    pub listeners: Vec<Sink>,
    /// Log time of completion.
    #[prost(uint64, tag = "5")]
    pub completed_at: u64,
    /// The time of its entry in [`super::Expiries`], or 0 if it expires with a run's result. Since level 17.
    #[prost(uint64, tag = "6")]
    pub expires_at: u64,
    /// The [`crate::command::Append::early_promise_ms`] that gave `expires_at`.
    #[prost(uint64, tag = "7")]
    pub retention_ms: u64,
}

/// The last failed attempts of an invocation, oldest first; at most [`crate::limits::FAILURES_KEPT`].
#[derive(Clone, PartialEq, Message)]
pub struct FailuresRow {
    #[prost(message, repeated, tag = "1")]
    pub attempts: Vec<FailedAttempt>,
    /// Total failed attempts, including those no longer kept.
    #[prost(uint32, tag = "2")]
    pub total: u32,
    /// Log time of the first failure, once `attempts` has dropped it; otherwise 0. Since level 11.
    #[prost(uint64, tag = "3")]
    pub first_at: u64,
}

impl FailuresRow {
    /// Returns the log time of the earliest known failure.
    #[must_use]
    pub fn since(&self) -> u64 {
        if self.first_at > 0 { self.first_at } else { self.attempts.first().map_or(0, |attempt| attempt.at) }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct FailedAttempt {
    #[prost(uint32, tag = "1")]
    pub attempt: u32,
    /// Log time of the failure.
    #[prost(uint64, tag = "2")]
    pub at: u64,
    #[prost(message, optional, tag = "3")]
    pub failure: Option<Failure>,
    /// Length of the journal at the failure.
    #[prost(uint32, tag = "4")]
    pub journal_len: u32,
    /// The action taken after the failure.
    #[prost(oneof = "Next", tags = "6, 7, 8")]
    pub next: Option<Next>,
}

/// A one-way invocation that failed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LetterRow {
    /// Binary id of the failed invocation.
    #[prost(bytes = "bytes", tag = "1")]
    pub invocation: Bytes,
    #[prost(message, optional, tag = "2")]
    pub target: Option<Target>,
    #[prost(bytes = "bytes", tag = "3")]
    pub input: Bytes,
    #[prost(message, repeated, tag = "4")]
    pub headers: Vec<Header>,
    #[prost(message, optional, tag = "5")]
    pub failure: Option<Failure>,
    /// Log time of acceptance.
    #[prost(uint64, tag = "6")]
    pub created_at: u64,
    /// Log time of the end.
    #[prost(uint64, tag = "7")]
    pub failed_at: u64,
    /// Attempts that were started.
    #[prost(uint32, tag = "8")]
    pub attempt: u32,
    /// Binary id of the invoking invocation; empty for the ingress.
    #[prost(bytes = "bytes", tag = "9")]
    pub invoked_by: Bytes,
    /// Result retention for a redrive, in ms.
    #[prost(uint64, tag = "10")]
    pub retention_ms: u64,
    /// Journal retention for a redrive, in ms.
    #[prost(uint64, tag = "11")]
    pub journal_retention_ms: u64,
    /// State TTL for a redrive, in ms.
    #[prost(uint64, tag = "12")]
    pub state_ttl_ms: u64,
    /// As [`Invoke::parts`].
    #[prost(message, repeated, tag = "13")]
    pub parts: Vec<Invoke>,
    /// As [`CompletionRow::last_failure`].
    #[prost(message, optional, boxed, tag = "14")]
    pub last_failure: Option<Box<Failure>>,
    /// Whether the flow failed after its cancellation, so it must not run again. Since level 16.
    #[prost(bool, tag = "15")]
    pub was_cancelled: bool,
    /// Whether a client or an operator asked for the result, and so may have repeated the call. It is false below
    /// [`crate::level::AWAITED_SENDS`].
    #[prost(bool, tag = "16")]
    pub was_awaited: bool,
}

/// The range of a service's dead letter numbers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LetterBoundsRow {
    /// Number of the next letter.
    #[prost(uint64, tag = "1")]
    pub next: u64,
    /// Number of stored letters.
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// Number of letters dropped at the limit.
    #[prost(uint64, tag = "3")]
    pub dropped: u64,
    /// The search for the next letter to drop starts at this number.
    #[prost(uint64, tag = "4")]
    pub oldest: u64,
    /// Number of letters below `oldest`. Handlers sent them, so only an operator removes them.
    #[prost(uint64, tag = "5")]
    pub kept: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScheduleRow {
    #[prost(message, optional, tag = "1")]
    pub definition: Option<ScheduleDefinition>,
    /// The due time, in ms since the Unix epoch; 0 means never again.
    #[prost(uint64, tag = "2")]
    pub due: u64,
    /// Whether the schedule is due and waits for the leader to compute its runs.
    #[prost(bool, tag = "3")]
    pub firing: bool,
    #[prost(bool, tag = "4")]
    pub paused: bool,
    /// Log time of creation.
    #[prost(uint64, tag = "5")]
    pub created_at: u64,
    /// Log time of the last change of the definition, pause or resumption.
    #[prost(uint64, tag = "6")]
    pub modified_at: u64,
    /// Runs that were started.
    #[prost(uint64, tag = "7")]
    pub runs: u64,
    /// Times that were skipped, by catch-up, by overlap, or because they could not be run.
    #[prost(uint64, tag = "8")]
    pub skipped: u64,
    /// Log time of the last start.
    #[prost(uint64, tag = "9")]
    pub last_run_at: u64,
    /// Binary id of the last run.
    #[prost(bytes = "bytes", tag = "10")]
    pub last_run: Bytes,
    /// Binary ids of the active runs, oldest first; at most [`crate::limits::SCHEDULE_ACTIVE_MAX`].
    #[prost(bytes = "bytes", repeated, tag = "11")]
    pub active: Vec<Bytes>,
    /// Runs that ended with a failure.
    #[prost(uint64, tag = "12")]
    pub failed: u64,
    /// The last failure of a run, or why nothing could be run.
    #[prost(string, tag = "13")]
    pub last_fault: String,
    /// The incarnation, which distinguishes schedules that reuse a name.
    #[prost(uint64, tag = "14")]
    pub incarnation: u64,
    /// Log time of the first fault after the last successful run; otherwise 0. Since level 11.
    #[prost(uint64, tag = "15")]
    pub failing_since: u64,
    /// The times of the missed runs that wait for earlier runs, oldest first; at most
    /// [`crate::limits::SCHEDULE_QUEUED_MAX`]. Since level 14.
    #[prost(uint64, repeated, tag = "16")]
    pub queued: Vec<u64>,
    /// The offset from UTC with which a cron expression gave `due`, in seconds. Since level 14.
    #[prost(sint32, optional, tag = "17")]
    pub zone_offset: Option<i32>,
    /// The end of a downtime whose times from `due` on are not queued yet. Since level 14.
    #[prost(uint64, optional, tag = "18")]
    pub missed_until: Option<u64>,
    /// The latest runs in a row that ended as cancelled under `CancelOther`. Since level 14.
    #[prost(uint32, tag = "19")]
    pub cancelled: u32,
}

impl ScheduleRow {
    /// Returns the time of the queued run that may start now.
    #[must_use]
    pub fn next_queued(&self) -> Option<Millis> {
        let time = Millis(*self.queued.first()?);
        let allows_overlap = self.definition.as_ref()?.overlap() != crate::command::Overlap::Skip;
        (self.active.is_empty() || allows_overlap).then_some(time)
    }

    /// Returns a number that changes with every edit, pause and resumption, but not with runs.
    ///
    /// Replicas compare it with [`crate::command::ScheduleEdit::expected`], so the formula is part of the log format.
    #[must_use]
    pub fn version(&self) -> u64 {
        let mut bytes = self.definition.as_ref().map(Message::encode_to_vec).unwrap_or_default();
        for number in [self.incarnation, self.modified_at, self.paused.into()] {
            bytes.extend(number.to_le_bytes());
        }
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct JournalRow {
    #[prost(uint32, tag = "1")]
    pub code: u32,
    /// Payload, byte for byte as received.
    #[prost(bytes = "bytes", tag = "2")]
    pub payload: Bytes,
    /// Log time of the append.
    #[prost(uint64, tag = "3")]
    pub appended_at: u64,
    /// For a step's result, the time its code ran, in ms, if the host reported it. An input has no duration, and stores
    /// [`JournalRow::has_step_random`] and [`JournalRow::continues_woken_branches`] here.
    #[prost(uint32, tag = "4")]
    pub took_ms: u32,
}

impl JournalRow {
    #[must_use]
    pub fn new(message: RawMessage, at: Millis) -> Self {
        Self { code: u32::from(message.code.0), payload: message.payload, appended_at: at.0, took_ms: 0 }
    }

    /// Returns whether this input belongs to a flow that was accepted at or above level 14.
    #[must_use]
    pub fn has_step_random(&self) -> bool {
        self.took_ms != 0
    }

    /// Call it only on an input, before the flow's first attempt.
    pub fn set_step_random(&mut self) {
        self.took_ms = 1;
    }

    /// Returns whether this input belongs to a flow that was accepted at or above [`crate::level::WOKEN_BRANCHES`].
    #[must_use]
    pub fn continues_woken_branches(&self) -> bool {
        self.took_ms >= 2
    }

    /// Like [`JournalRow::set_step_random`], which it includes.
    pub fn set_woken_branches(&mut self) {
        self.took_ms = 2;
    }

    #[must_use]
    pub fn code(&self) -> Code {
        Code::from_stored(self.code)
    }

    #[must_use]
    pub fn message(&self) -> RawMessage {
        RawMessage::from_stored(self.code, &self.payload)
    }
}

/// The location of an object's fields.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum FieldsPlace {
    /// Inline. The fields stay encoded, because most readers of the row do not need them.
    #[prost(bytes = "bytes", tag = "10")]
    Here(Bytes),
    /// In [`super::States`].
    #[prost(message, tag = "11")]
    Apart(Empty),
}

/// An object's version, mailbox bounds, and its state while that is small.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ObjectRow {
    #[prost(message, optional, tag = "1")]
    pub state: Option<StateVersion>,
    /// Lane of normal priority: see [`Lane::head`].
    #[prost(uint64, tag = "2")]
    pub head: u64,
    /// Lane of normal priority: see [`Lane::tail`].
    #[prost(uint64, tag = "3")]
    pub tail: u64,
    /// Log time at which the state expires unless it is changed before; 0 means never.
    #[prost(uint64, tag = "4")]
    pub expires_at: u64,
    /// How long the state is kept after its last change, in ms; 0 means forever.
    #[prost(uint64, tag = "5")]
    pub state_ttl_ms: u64,
    /// Due time of the entry in the expiry index, or 0 if `expires_at` is 0. A state change moves only `expires_at`,
    /// and the entry catches up when it is due.
    #[prost(uint64, tag = "6")]
    pub expiry_due: u64,
    /// Lane of high priority; absent when nothing is in it.
    #[prost(message, optional, tag = "7")]
    pub high: Option<Lane>,
    /// Lane of low priority; absent when nothing is in it.
    #[prost(message, optional, tag = "8")]
    pub low: Option<Lane>,
    /// The lane whose head holds the key; the normal one when the object is idle.
    #[prost(enumeration = "Priority", tag = "9")]
    pub holding: i32,
    /// Absent if the object has no fields, or if they were written to [`super::States`] before level 8.
    #[prost(oneof = "FieldsPlace", tags = "10, 11")]
    pub fields: Option<FieldsPlace>,
    /// Whether the object has a row in [`super::CrowdedMailboxes`].
    #[prost(bool, tag = "12")]
    pub crowded: bool,
    /// The [hash](crate::protocol::caller::hash) of the last verified caller that changed the state, or 0. The state
    /// counts towards that caller's quota.
    #[prost(fixed64, tag = "20")]
    pub caller_hash: u64,
    /// Bytes of the names and values of its fields in [`super::States`]; 0 when there are none or they are not counted
    /// yet.
    #[prost(uint64, tag = "13")]
    pub state_bytes: u64,
    /// Since level 12.
    #[prost(message, repeated, tag = "14")]
    pub collections: Vec<CollectionRow>,
    /// Whether the object was deleted and has not changed since. The row goes once the mailbox is empty. Since
    /// level 13.
    #[prost(bool, tag = "15")]
    pub deleted: bool,
    /// Whether a prepared part has changes for the object. Reads wait, because its transaction may have committed.
    #[prost(bool, tag = "16")]
    pub holds_reads: bool,
    /// Identifies the state until its removal, or is 0 while no result names it. Since level 14.
    #[prost(fixed64, tag = "21")]
    pub life: u64,
    /// The flows that have freed the key for a condition, in the order of their waits. Since level 17.
    #[prost(message, repeated, tag = "22")]
    pub waiters: Vec<KeyWaiter>,
}

impl ObjectRow {
    /// Returns whether nothing is queued or running.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.head == self.tail && self.high.is_none() && self.low.is_none()
    }

    /// Returns whether no unfinished exclusive invocation needs this row.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.is_idle() && self.waiters.is_empty()
    }

    /// Returns the first waiter that must get the key before the next message.
    #[inline]
    #[must_use]
    pub fn due_waiter(&self) -> Option<&KeyWaiter> {
        self.waiters.iter().find(|waiter| waiter.false_at != Some(self.version()))
    }

    #[must_use]
    pub fn lane(&self, class: Priority) -> Lane {
        match class {
            Priority::Normal => Lane { head: self.head, tail: self.tail },
            Priority::High => self.high.unwrap_or_default(),
            Priority::Low => self.low.unwrap_or_default(),
        }
    }

    /// Sets the lane of a class. Except in the normal lane, sequence numbers restart when the lane is empty.
    pub fn set_lane(&mut self, class: Priority, lane: Lane) {
        let used = (!lane.is_empty()).then_some(lane);
        match class {
            Priority::Normal => (self.head, self.tail) = (lane.head, lane.tail),
            Priority::High => self.high = used,
            Priority::Low => self.low = used,
        }
    }

    /// Returns the place of the invocation that holds the key, or `None` if the object is idle.
    #[must_use]
    pub fn holder(&self) -> Option<MailboxPosition> {
        let class = self.holding();
        (!self.is_idle()).then(|| MailboxPosition { class, seq: self.lane(class).head })
    }

    /// Returns the length of all lanes, including the holes that cancelled invocations left.
    #[must_use]
    pub fn queued(&self) -> u64 {
        Priority::ORDER.into_iter().map(|class| self.lane(class).len()).sum()
    }

    #[must_use]
    pub fn version(&self) -> StateVersion {
        self.state.unwrap_or_default()
    }
}

/// Bounds of the mailbox numbers of one class. `head == tail` when it is empty.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Lane {
    /// Number of the first unfinished invocation. Unless the lane holds the key, its first slots may be holes left by
    /// cancellations.
    #[prost(uint64, tag = "1")]
    pub head: u64,
    /// Number that the next invocation gets.
    #[prost(uint64, tag = "2")]
    pub tail: u64,
}

impl Lane {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.head == self.tail
    }

    #[must_use]
    pub fn len(&self) -> u64 {
        self.tail.saturating_sub(self.head)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MailboxPosition {
    pub class: Priority,
    pub seq: u64,
}

/// The value of a state field.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StateRow {
    /// The bytes the handler stored: JSON for native ones.
    #[prost(bytes = "bytes", tag = "1")]
    pub value: Bytes,
}

/// An invocation in a mailbox.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MailboxRow {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub invocation: Bytes,
}

/// The last number of a sequence.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SequenceRow {
    /// 0 before the first message.
    #[prost(uint64, tag = "1")]
    pub last: u64,
}
