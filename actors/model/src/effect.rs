//! Actions that the leader performs after a command is committed and applied.
//!
//! A new leader derives pending work from the tables, so none is lost. Answers to clients that are connected elsewhere
//! are dropped.

use bytes::Bytes;

use crate::command::{OutboxMessage, Outcome, Target};
use crate::erasure::Erasure;
use crate::handover::InterruptedSteps;
use crate::id::{ActivationId, InvocationId, Millis, NodeId, ObjectId, PartitionId, ScheduleId};
use crate::protocol::{Code, Failure, Header, Input};
use crate::raw::ReadError;
use crate::table::{InvocationRow, JournalRow, ScheduleRow};
use crate::trace::Span;

#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// An exclusive invocation entered a mailbox. Turns may run in this order, while flows wait for [`Effect::Start`].
    /// So does a turn for which [`Effect::AttemptStopped`] follows. The effect repeats for a new leader, for a turn
    /// that failed before it held the key, and for a turn that receives the key other than through a turn's record.
    Enqueued {
        object: ObjectId,
        work: Work,
    },
    /// A turn from before this leadership holds its key. The host ignores this if it has loaded the object meanwhile,
    /// because the turn's record may then be in flight.
    StillQueued {
        object: ObjectId,
        work: Work,
    },
    /// An attempt is due for a flow, a non-exclusive turn or a turn that failed before.
    Start {
        invocation: InvocationId,
    },
    /// Delivers a notification to a running attempt. Entries arrive in journal order.
    Notify {
        invocation: InvocationId,
        attempt: u32,
        index: u32,
        entry: JournalRow,
    },
    /// The entries that an attempt appended are durable.
    Appended {
        invocation: InvocationId,
        attempt: u32,
    },
    /// A running attempt must stop: it is ended, superseded or paused.
    ///
    /// With an object, the activation's speculative state is invalid, and answers that depend on it must not be sent.
    /// This happens when an invocation leaves the mailbox without a turn's record; a record still in flight is then
    /// ignored. It also happens after a workflow's run, after an edit, and when a turn that ran ahead must run again.
    Abort {
        invocation: InvocationId,
        /// The object whose mailbox the invocation left, or whose state it changed.
        object: Option<ObjectId>,
    },
    /// An attempt stopped because its invocation is suspended, backing off or paused.
    AttemptStopped {
        invocation: InvocationId,
    },
    /// An attempt has failed, or a step of an attempt that continues.
    AttemptFailed {
        invocation: InvocationId,
        service: String,
        handler: String,
    },
    /// A step has ended after long. The leader learns from it how long the steps of a handler may be silent.
    LongStep {
        service: String,
        handler: String,
        took_ms: u32,
    },
    /// An invocation has begun or ended a wait for a permit, or is about to be retried.
    WaitChanged {
        invocation: InvocationId,
    },
    /// A turn ran on outdated state, was out of order, repeated a request or exceeded a limit, so its activation is
    /// invalid. The invocation is in the mailbox unless it ended.
    TurnRejected {
        object: ObjectId,
        /// The activation that ran it.
        activation: ActivationId,
    },
    /// An object's state was changed by something other than an activation's turn.
    StateChanged {
        object: ObjectId,
    },
    /// An erasure changed an object or its mailbox, so answers from its earlier activations must not be sent.
    StateVoided {
        object: ObjectId,
    },
    /// An invocation was accepted, or was known already.
    Accepted {
        /// The command's request number.
        request: u64,
        invocation: InvocationId,
        /// Whether an earlier request created it.
        known: bool,
        /// The start time of a delayed invocation.
        execute_at: Option<Millis>,
    },
    /// An invocation ended, or a request found it ended.
    Completed {
        invocation: InvocationId,
        /// The handler that ran.
        target: Target,
        outcome: Outcome,
        /// The result's expiry time. Set only if a request was answered from the record.
        expires_at: Option<Millis>,
        /// Empty if a request was answered from the record.
        origin: Box<Origin>,
    },
    /// A failed invocation, or a message that its target refused, is stored as a dead letter.
    DeadLetter {
        invocation: InvocationId,
        target: Box<Target>,
        /// The code of its failure.
        code: u32,
    },
    /// The answer to a signal, a control command or a refused invocation.
    Answered {
        /// The command's request number.
        request: u64,
        answer: Answer,
    },
    /// A message for another partition is in the outbox.
    Ship {
        to: PartitionId,
        seq: u64,
        message: OutboxMessage,
    },
    /// The outbox holds the messages `first..=last` for another partition. A new leader reads them as the target
    /// acknowledges earlier ones.
    ShipStored {
        to: PartitionId,
        first: u64,
        last: u64,
    },
    /// Acknowledges another partition's messages, so that it can remove them.
    Acknowledge {
        to: PartitionId,
        /// Inclusive.
        up_to: u64,
    },
    /// A schedule is due. The leader computes its runs and proposes [`crate::command::ScheduleAction::Fire`]. Repeated
    /// for a new leader.
    ScheduleDue {
        schedule: ScheduleId,
        row: Box<ScheduleRow>,
    },
    /// A repeating timer is due. The leader proposes a [`crate::timer::TimerRun`]. Repeated until one is applied.
    RepeatingTimerDue {
        timer: InvocationId,
        /// The log time.
        at: Millis,
    },
    TimerFired {
        due: Millis,
        /// Log time at which it fired.
        at: Millis,
    },
    /// A timer was set, possibly before the leader's next wake-up.
    TimerSet {
        due: Millis,
    },
    Warn(Box<RuleWarning>),
    /// The next attempt repeats steps of the last one.
    InterruptedSteps(Box<InterruptedSteps>),
    /// A span of a sampled invocation ended. A new leader does not repeat it.
    SpanEnded(Box<Span>),
    /// This partition has begun its share of an erasure, which may now be acknowledged. Every replica reports it to
    /// the backup.
    ErasureBegan {
        erasure: Box<Erasure>,
    },
    /// The tables hold no more data of these keys. Every replica must drop the copies in its memory.
    Erased {
        erasure: Box<Erasure>,
    },
}

/// An outcome that the rules allow, but that a program may not intend.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleWarning {
    #[error(
        "a request to {service}/{handler} repeats the idempotency key of {first} with another argument, which is \
         ignored: give each request its own key"
    )]
    ReusedKey { service: String, handler: String, first: InvocationId },
    #[error("{flow} has given up a failed step, for example after a timeout; its last error was {error:?}")]
    AbandonedStep { flow: InvocationId, error: String },
    #[error(
        "a request raises limit {name:?} from {from} to {to} while flows wait for it: if an old build or a kept \
         version sent it, pause its handler"
    )]
    RaisedLimit { name: String, from: u32, to: u32 },
    #[error("the audit log is full, and drops changes before their retention ends: see `abide audit` for the callers")]
    DisplacedAudit,
}

impl RuleWarning {
    /// Returns the name under which the log limits warnings of this kind.
    #[must_use]
    pub fn topic(&self) -> &'static str {
        match self {
            Self::ReusedKey { .. } => "reused key",
            Self::AbandonedStep { .. } => "abandoned step",
            Self::RaisedLimit { .. } => "raised limit",
            Self::DisplacedAudit => "displaced audit",
        }
    }
}

/// The request of an invocation that ended, for the leader's statistics. Times are log times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    pub created_at: u64,
    /// The start time of a delayed invocation, or 0.
    pub execute_at: u64,
    /// The time of the first attempt, or 0.
    pub started_at: u64,
    pub completed_at: u64,
    pub attempt: u32,
    pub one_way: bool,
    /// Whether the tables keep the result.
    pub retained: bool,
    /// Whether it was cancelled or killed before it started.
    pub withdrawn: bool,
    /// Whether its callers must wait until all partitions have begun its erasures.
    pub awaits_markers: bool,
    pub invoked_by: Bytes,
    pub schedule: String,
    /// `None` if the input would cost a read.
    pub input: Option<Bytes>,
    /// Empty without `input`.
    pub headers: Vec<Header>,
    /// As [`crate::table::CompletionRow::last_failure`].
    pub last_failure: Option<Box<Failure>>,
}

impl Origin {
    #[must_use]
    pub fn of(row: &InvocationRow, now: Millis) -> Self {
        Self {
            created_at: row.created_at,
            execute_at: row.execute_at,
            started_at: row.started_at,
            completed_at: now.0,
            attempt: row.attempt,
            one_way: row.one_way,
            retained: row.retention_ms > 0 || row.journal_retention_ms > 0,
            withdrawn: false,
            awaits_markers: false,
            invoked_by: row.invoked_by.clone(),
            schedule: row.schedule.clone(),
            input: None,
            headers: Vec::new(),
            last_failure: None,
        }
    }
}

/// An invocation with its input, ready to run.
#[derive(Clone, Debug, PartialEq)]
pub struct Work {
    pub id: InvocationId,
    pub target: Target,
    pub input: Bytes,
    pub headers: Vec<Header>,
    /// Failed attempts so far, for the retry policy.
    pub failures: u32,
    /// The [`crate::table::InvocationRow::incarnation`], which the host includes in its commands.
    pub incarnation: u64,
    /// Whether a caller waits for the result.
    pub awaited: bool,
    /// See [`Input::random_secret`].
    pub random_secret: u64,
}

impl Work {
    /// Reads an invocation's input from the first entry of its journal.
    ///
    /// # Errors
    /// [`ReadError`] when the entry is missing or does not decode.
    pub fn read(id: InvocationId, row: &InvocationRow, first: Option<&JournalRow>) -> Result<Self, ReadError> {
        let entry = first.ok_or_else(|| ReadError(format!("invocation {id} has no Input entry in its journal")))?;
        let message = entry.message();
        debug_assert_eq!(message.code, Code::INPUT);
        let input: Input = message.decode()?;
        Ok(Self {
            id,
            target: row.target.clone().unwrap_or_default(),
            input: input.value.map(|value| value.content).unwrap_or_default(),
            headers: input.headers,
            failures: row.failures,
            incarnation: row.incarnation,
            awaited: !row.one_way,
            random_secret: input.random_secret,
        })
    }
}

/// The result of a request that is not an invocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Done,
    /// Recorded; the invocation will see it.
    Appended,
    NotFound,
    AlreadyCompleted,
    /// The order created this invocation.
    Created(InvocationId),
    /// The node belongs to the cluster, under this id.
    Node(NodeId),
    /// Refused; nothing changed.
    Refused(Failure),
}
