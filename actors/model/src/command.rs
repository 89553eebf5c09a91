//! The commands of a partition's log. Each raft entry carries one batch of them, an [`Entry`].

mod entry;
mod meta;
mod order;
mod priority;
mod schedule;

use bytes::Bytes;
use prost::Message;

use crate::active_build::ActiveBuildRow;
use crate::authorization::ResultOwner;
pub use crate::cluster::NodeInfo;
use crate::collection::CollectionChange;
use crate::erasure::{ErasureCommand, ErasureMessage, Removal};
use crate::error::CANCELLED;
use crate::feed::FeedCommand;
use crate::handover::{AttemptYield, Handover, Relay};
use crate::id::{ActivationId, AwakeableId, InvocationId, Millis, ObjectId, PartitionId, PartitionKey};
use crate::import::ImportCommand;
use crate::index::claim::ClaimMessage;
use crate::index::{IndexCommand, IndexDefinition};
pub use crate::occupancy::Occupy;
use crate::permit::PermitMessage;
use crate::protocol::{Code, Failure, Header, RawMessage, SignalId, SignalResult};
use crate::quota::Quotas;
use crate::subscription::Ingest;
use crate::transaction::PartLink;
pub use meta::{
    AnnounceNode, Deploy, FoundCluster, JoinNode, MetaAction, MetaCommand, PinLeader, PlaceReplicas, RaiseFeatures,
    RecordType, SetNodeState, SetSetting, Undeploy,
};
pub use order::{Control, LetterCommand, Receipt, Verb};
pub use priority::{Priority, UnknownPriority};
pub use schedule::{
    CatchUp, Overlap, ScheduleAction, ScheduleCommand, ScheduleDefinition, ScheduleEdit, ScheduleFire, ScheduleNext,
};

/// The data of one raft entry.
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    /// The leader's clock when it proposed, in ms since the Unix epoch. Log time is the running maximum of these.
    #[prost(uint64, tag = "1")]
    pub proposed_at: u64,
    /// In the order in which they take effect.
    #[prost(message, repeated, tag = "2")]
    pub commands: Vec<Command>,
    /// Number of the cut that this entry begins, or 0 for none. Has no effect if that cut has already begun. For a cut,
    /// the partition saves its state before the entry ([`AppliedRow::cut`](crate::table::AppliedRow::cut)).
    #[prost(uint64, tag = "3")]
    pub cut: u64,
    /// The limits for these commands; absent for [`Quotas::IMPLIED`], and before level 9.
    #[prost(message, optional, tag = "4")]
    pub quotas: Option<Quotas>,
    /// The leader's time of day if `proposed_at` is well ahead of it, else 0. Only backups read it.
    #[prost(uint64, tag = "5")]
    pub date: u64,
}

/// A command and the request that waits for its answer.
#[derive(Clone, PartialEq, Message)]
pub struct Command {
    /// The number that the proposing node uses to find the waiting caller; 0 if there is none.
    #[prost(uint64, tag = "1")]
    pub request: u64,
    #[prost(
        oneof = "Body",
        tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 20, 21, 25, 26, 27, 28, 29, 35, 36, 37"
    )]
    pub body: Option<Body>,
}

impl Command {
    /// Creates a command without a waiting caller.
    #[must_use]
    pub fn new(body: Body) -> Self {
        Self { request: 0, body: Some(body) }
    }
}

/// The command types. The machine has one file for each.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Body {
    /// Begins a leadership and restarts all due work.
    #[prost(message, tag = "2")]
    LeaderStart(LeaderStart),
    #[prost(message, boxed, tag = "3")]
    Invoke(Box<Invoke>),
    #[prost(message, tag = "4")]
    Turn(Turn),
    #[prost(message, tag = "5")]
    Append(Append),
    #[prost(message, tag = "6")]
    AttemptFailed(AttemptFailed),
    #[prost(message, tag = "7")]
    Signal(Signal),
    #[prost(message, tag = "8")]
    Control(Control),
    /// Fires the due timers.
    #[prost(message, tag = "9")]
    FireTimers(FireTimers),
    #[prost(message, tag = "10")]
    Deliver(Deliver),
    #[prost(message, tag = "11")]
    OutboxAck(OutboxAck),
    /// An operator's command about a dead letter.
    #[prost(message, tag = "12")]
    Letter(LetterCommand),
    /// A change of a schedule, or its firing.
    #[prost(message, boxed, tag = "13")]
    Schedule(Box<ScheduleCommand>),
    /// Changes the cluster. Only [`PartitionId::META`] accepts it.
    #[prost(message, tag = "14")]
    Meta(MetaCommand),
    /// Since level 13.
    #[prost(message, boxed, tag = "15")]
    Erasure(Box<ErasureCommand>),
    /// Since level 13.
    #[prost(message, boxed, tag = "16")]
    Index(Box<IndexCommand>),
    /// Since level 13.
    #[prost(message, tag = "20")]
    Feed(FeedCommand),
    /// Since level 14.
    #[prost(message, boxed, tag = "21")]
    Ingest(Box<Ingest>),
    /// Since level 14.
    #[prost(message, tag = "25")]
    Import(ImportCommand),
    /// Since level 15, like the next two.
    #[prost(message, tag = "26")]
    Handover(Handover),
    #[prost(message, boxed, tag = "27")]
    Relay(Box<Relay>),
    #[prost(message, boxed, tag = "28")]
    Yield(Box<AttemptYield>),
    /// Since level 15.
    #[prost(message, tag = "29")]
    Activate(ActiveBuildRow),
    /// Since level 17.
    #[prost(message, boxed, tag = "35")]
    TimerRun(Box<crate::timer::TimerRun>),
    /// Since level 17.
    #[prost(message, boxed, tag = "36")]
    Occupy(Box<Occupy>),
    /// Since level 17.
    #[prost(message, tag = "37")]
    NameBuild(crate::active_build::NameBuild),
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LeaderStart {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The leader's build. Unless [`ActiveBuildRow::admits`] it, no work starts. A sole voter names none.
    #[prost(fixed64, optional, tag = "2")]
    pub build: Option<u64>,
    /// The build that becomes the [`crate::active_build::StartedBuildRow`], or 0. A sole voter names it too. Since
    /// level 17.
    #[prost(fixed64, tag = "3")]
    pub started_build: u64,
}

/// Determines which handlers may run concurrently on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Access {
    /// Concurrent, read-only; also every handler of an un-keyed service.
    Shared = 0,
    /// One at a time per key, in order.
    Exclusive = 1,
    /// The `run` handler of a workflow: once per key, beside shared handlers; it may change the workflow's state.
    Workflow = 2,
}

/// How a handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Form {
    /// Runs to completion without waiting, in one commit.
    Turn = 0,
    /// Runs in journaled steps.
    Flow = 1,
    /// An operator's [`StateEdit`], which the machine applies at the front of the mailbox.
    Edit = 2,
}

/// The service, handler and key that an invocation addresses.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Target {
    /// Service, object or workflow.
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(string, tag = "2")]
    pub handler: String,
    /// Key of objects; absent for un-keyed services.
    #[prost(string, optional, tag = "3")]
    pub key: Option<String>,
    /// Fixed when the invocation is accepted.
    #[prost(enumeration = "Access", tag = "4")]
    pub access: i32,
    /// Fixed when the invocation is accepted.
    #[prost(enumeration = "Form", tag = "5")]
    pub form: i32,
    /// Whether the service is a workflow: its handlers may use the promises of their key, and none of them queues.
    /// Target resolution sets this for every workflow handler and for edits of a workflow's state. [`Access::Workflow`]
    /// implies it.
    #[prost(bool, tag = "6")]
    pub workflow: bool,
    /// The priority class in the mailbox. Target resolution sets it, and it is fixed at acceptance. Ignored for
    /// invocations that do not queue.
    #[prost(enumeration = "Priority", tag = "7")]
    pub priority: i32,
    /// Whether the invocation waits for other code if its argument does not decode, instead of failing. Target
    /// resolution sets this for a message whose argument the accepting code could read, because its sender cannot
    /// correct it later. The rules ignore it. Never set before level 13.
    #[prost(bool, tag = "8")]
    pub waits_for_code: bool,
    /// Set for the parts of a transaction.
    #[prost(message, optional, boxed, tag = "9")]
    pub part: Option<Box<PartLink>>,
}

impl Target {
    /// Returns the priority class in the mailbox. The mailbox sets that of an edit.
    #[must_use]
    pub fn class(&self) -> Priority {
        self.priority()
    }

    /// Returns the object whose mailbox an exclusive invocation queues in; `None` for shared handlers, workflows and
    /// un-keyed services.
    #[must_use]
    pub fn exclusive_object(&self) -> Option<ObjectId> {
        (self.access() == Access::Exclusive && !self.workflow).then(|| self.object()).flatten()
    }

    /// Returns the workflow whose promises the invocation may use; `None` for other services.
    #[must_use]
    pub fn workflow_object(&self) -> Option<ObjectId> {
        (self.workflow || self.access() == Access::Workflow).then(|| self.object()).flatten()
    }

    /// Returns the workflow if this is its `run` handler, and `None` for an edit.
    #[must_use]
    pub fn run_object(&self) -> Option<ObjectId> {
        (self.access() == Access::Workflow && self.form() != Form::Edit).then(|| self.object()).flatten()
    }

    /// Returns the object whose state the invocation may change: of exclusive handlers and of a workflow's `run`.
    #[must_use]
    pub fn writable_object(&self) -> Option<ObjectId> {
        matches!(self.access(), Access::Exclusive | Access::Workflow).then(|| self.object()).flatten()
    }

    /// Returns the object of a keyed target.
    #[must_use]
    pub fn object(&self) -> Option<ObjectId> {
        self.key.as_ref().map(|key| ObjectId { service: self.service.clone(), key: key.clone() })
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.key {
            Some(key) => write!(f, "{}/{key}/{}", self.service, self.handler),
            None => write!(f, "{}/{}", self.service, self.handler),
        }
    }
}

/// The journal command that receives a call's result.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Sink {
    /// Binary id of the waiting invocation.
    #[prost(bytes = "bytes", tag = "1")]
    pub caller: Bytes,
    /// The completion it waits for.
    #[prost(uint32, tag = "2")]
    pub completion: u32,
    /// Code of the notification it expects (CallCompletion, AttachInvocationCompletion, …), or
    /// [`Code::SCHEDULED_RUN_DONE`] when a schedule waits.
    #[prost(uint32, tag = "3")]
    pub code: u32,
    /// The incarnation of `caller` that waits ([`Append::incarnation`]). A later one with the same id is not notified.
    #[prost(uint64, tag = "4")]
    pub incarnation: u64,
}

impl Sink {
    #[must_use]
    pub fn new(caller: InvocationId, incarnation: u64, completion: u32, code: Code) -> Self {
        Self { caller: Bytes::copy_from_slice(&caller.to_bytes()), completion, code: u32::from(code.0), incarnation }
    }
}

/// A direct or indirect caller that holds a key while it waits.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Holder {
    /// Service of the object whose key it holds.
    #[prost(string, tag = "1")]
    pub service: String,
    /// The key it holds.
    #[prost(string, tag = "2")]
    pub key: String,
    /// Binary id of the holding invocation.
    #[prost(bytes = "bytes", tag = "3")]
    pub invocation: Bytes,
}

/// Accepts an invocation: from the ingress, from a turn, from a flow, or from another partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Invoke {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(message, optional, tag = "2")]
    pub target: Option<Target>,
    #[prost(bytes = "bytes", tag = "3")]
    pub input: Bytes,
    /// Headers of the Input entry.
    #[prost(message, repeated, tag = "4")]
    pub headers: Vec<Header>,
    /// Earliest start, in ms since the Unix epoch; 0 means now.
    #[prost(uint64, tag = "5")]
    pub execute_at: u64,
    /// How long the result is kept after completion, in ms; 0 keeps nothing.
    #[prost(uint64, tag = "6")]
    pub retention_ms: u64,
    /// The idempotency key, for display; the id already depends on it. All calls of a workflow's `run` share one id, so
    /// the engine generates a key per call to recognise its retries.
    #[prost(string, optional, tag = "7")]
    pub idempotency_key: Option<String>,
    /// The recipient of the result inside the cluster. Only the ingress node tracks waiting clients.
    #[prost(message, optional, tag = "8")]
    pub sink: Option<Sink>,
    /// Binary id of the invoking invocation, or the [id of a subscription](crate::subscription::as_id); empty for the
    /// ingress.
    #[prost(bytes = "bytes", tag = "9")]
    pub invoked_by: Bytes,
    /// The callers that hold a key while they wait for this invocation, outermost first. Calling one of these keys
    /// would deadlock.
    #[prost(message, repeated, tag = "10")]
    pub chain: Vec<Holder>,
    /// How long the journal is kept after completion, in ms; 0 keeps nothing.
    #[prost(uint64, tag = "11")]
    pub journal_retention_ms: u64,
    /// The state of the object expires when it was not changed for this long, in ms; 0 means never.
    #[prost(uint64, tag = "12")]
    pub state_ttl_ms: u64,
    /// Whether the sender ignores the result. A failure then becomes a dead letter.
    #[prost(bool, tag = "13")]
    pub one_way: bool,
    /// Name of the schedule that invokes it; empty for others.
    #[prost(string, tag = "14")]
    pub schedule: String,
    /// Binary id of the invocation that this one repeats by an operator's order; empty for others.
    #[prost(bytes = "bytes", tag = "15")]
    pub restarted_from: Bytes,
    /// The token in the invocation's awakeable ids ([`AwakeableId::token`]); empty for handlers without awakeables.
    /// Ignored in log entries before level 8, because the builds that wrote those do not read it.
    #[prost(bytes = "bytes", tag = "16")]
    pub awakeable_token: Bytes,
    /// The requests of the [later parts](PartLink::later), without their headers and links.
    #[prost(message, repeated, tag = "17")]
    pub parts: Vec<Invoke>,
    /// For one of [`Turn::sends`], the number of [`Turn::cancels`] that precede it. Never set before level 14.
    #[prost(uint32, tag = "18")]
    pub earlier_cancels: u32,
    /// Whether this is a [named timer](crate::timer). `idempotency_key` then holds its name, and the id is fresh. The
    /// run of a repeating timer has no name. Never set before level 14.
    #[prost(bool, tag = "19")]
    pub is_timer: bool,
    /// Present for a named timer with a cron expression.
    #[prost(message, optional, boxed, tag = "30")]
    pub timer_rule: Option<Box<crate::timer::TimerRule>>,
    /// Random number that all copies of one client request share, where other requests can have the same id; 0
    /// otherwise. The rules ignore it.
    #[prost(fixed64, tag = "20")]
    pub request_token: u64,
    /// The [`RequestDigest`](crate::idempotency::RequestDigest) of a client's request with an idempotency key; 0
    /// otherwise. Ignored before level 17.
    #[prost(fixed64, tag = "21")]
    pub digest: u64,
    /// Becomes [`crate::protocol::Input::random_secret`]. It is 0 below [`crate::level::RANDOM_SECRETS`].
    #[prost(fixed64, tag = "40")]
    pub random_secret: u64,
    /// The time for which an operator waits for the result of this one-way request, in ms; 0 otherwise. The request
    /// leaves no dead letter if it fails in that time. It is 0 below [`crate::level::AWAITED_SENDS`].
    #[prost(uint64, tag = "65")]
    pub awaited_ms: u64,
    /// The repeat to check and record, if an operator runs an invocation again with another input. It is absent below
    /// [`crate::level::RECORDED_REPEATS`].
    #[prost(message, optional, boxed, tag = "66")]
    pub repeat: Option<Box<crate::repeat::Repeat>>,
    /// Whether the receiving node's code has an `authorize` function for this outside request. A leader without one
    /// refuses a direct call. The rules ignore it.
    #[prost(bool, tag = "70")]
    pub needs_authorize: bool,
    /// If set, only the `authorize` function runs, for this [`crate::authorization::AccessOperation`]. A probe never
    /// enters the log.
    #[prost(int32, optional, tag = "71")]
    pub probe: Option<i32>,
}

impl Invoke {
    /// Returns the typed id, or `None` if the command is malformed.
    #[must_use]
    pub fn id(&self) -> Option<InvocationId> {
        InvocationId::from_bytes(&self.id)
    }
}

/// Identifies a state of an object. The version grows with every change, even across a removal of the object. The
/// writer distinguishes speculative states of the same version.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StateVersion {
    /// Grows with each applied change, and may skip numbers after states were removed.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The activation that made the last change; 0 for a flow or an operator.
    #[prost(uint64, tag = "2")]
    pub writer: u64,
}

impl StateVersion {
    /// Returns the version after `activation` changes this state.
    #[must_use]
    pub fn next(self, activation: ActivationId) -> Self {
        Self { version: self.version + 1, writer: activation.0 }
    }
}

/// One changed field of an object's state.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FieldChange {
    #[prost(string, tag = "1")]
    pub field: String,
    /// New value; absent removes the field.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// The result of a turn: input (when nothing was in the log before), changes, messages and outcome in one record.
#[derive(Clone, PartialEq, Message)]
pub struct Turn {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// The request, unless it is in the mailbox already.
    #[prost(message, optional, boxed, tag = "2")]
    pub accept: Option<Box<Invoke>>,
    /// The activation it ran in; 0 for un-keyed services.
    #[prost(uint64, tag = "3")]
    pub activation: u64,
    /// The state it ran on; absent for un-keyed services and shared handlers.
    #[prost(message, optional, tag = "4")]
    pub base: Option<StateVersion>,
    #[prost(message, repeated, tag = "5")]
    pub changes: Vec<FieldChange>,
    /// Invocations it sent.
    #[prost(message, repeated, tag = "6")]
    pub sends: Vec<Invoke>,
    #[prost(message, optional, tag = "7")]
    pub outcome: Option<Outcome>,
    /// As [`crate::table::InvocationRow::incarnation`]; ignored with `accept`.
    #[prost(uint64, tag = "8")]
    pub incarnation: u64,
    /// Binary ids of the invocations to cancel. Ignored before level 8.
    #[prost(bytes = "bytes", repeated, tag = "9")]
    pub cancels: Vec<Bytes>,
    /// Since level 12.
    #[prost(message, repeated, tag = "10")]
    pub collections: Vec<CollectionChange>,
    /// Since level 13.
    #[prost(message, optional, boxed, tag = "11")]
    pub removal: Option<Box<Removal>>,
    /// The unique indexes whose fields the turn sets. Since level 13.
    #[prost(message, repeated, tag = "12")]
    pub unique: Vec<IndexDefinition>,
    /// The waits whose conditions are false after this turn. Since level 17.
    #[prost(message, repeated, tag = "13")]
    pub still_waiting: Vec<crate::key_wait::WaitId>,
    /// In the handler's order. Since level 17.
    #[prost(message, repeated, tag = "14")]
    pub awakeables: Vec<AwakeableCompletion>,
}

/// A turn's completion of an awakeable.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AwakeableCompletion {
    #[prost(message, required, tag = "1")]
    pub signal: Signal,
    /// The number of [`Turn::sends`] and [`Turn::cancels`] that precede it.
    #[prost(uint32, tag = "2")]
    pub earlier_messages: u32,
}

/// An operator's change to an object's state.
///
/// Its protobuf encoding is the input of an invocation of [`Form::Edit`]. The invocation has [`Access::Exclusive`] for
/// objects and [`Access::Workflow`] for workflows.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StateEdit {
    /// If set, the edit fails with 409 unless the state has this version.
    #[prost(message, optional, tag = "1")]
    pub expected: Option<StateVersion>,
    /// Whether fields that are not named are removed.
    #[prost(bool, tag = "2")]
    pub replace: bool,
    #[prost(message, repeated, tag = "3")]
    pub changes: Vec<FieldChange>,
}

/// Marks a [`StateEdit`] that `migrate` has computed. Its encoding follows that of the edit.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MigrationMark {
    /// Whether new unique values are recorded without a check. Since level 14.
    #[prost(bool, tag = "6")]
    pub is_migration: bool,
}

/// The end of an invocation.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Outcome {
    #[prost(oneof = "OutcomeKind", tags = "1, 2")]
    pub kind: Option<OutcomeKind>,
    /// Set if the handler authorizes or has read its caller. Since level 13.
    #[prost(message, optional, boxed, tag = "70")]
    pub owner: Option<Box<ResultOwner>>,
    /// Whether the failure is a flow's own wording of the cancellation that it received. Since level 16.
    #[prost(bool, tag = "71")]
    pub is_reworded_cancellation: bool,
    /// Whether a read handler has read the time, so that a watch must repeat it. Never set in a stored result.
    #[prost(bool, tag = "72")]
    pub depends_on_time: bool,
}

impl Outcome {
    #[must_use]
    pub fn success(value: Bytes) -> Self {
        Self {
            kind: Some(OutcomeKind::Success(value)),
            owner: None,
            is_reworded_cancellation: false,
            depends_on_time: false,
        }
    }

    #[must_use]
    pub fn failure(failure: Failure) -> Self {
        Self {
            kind: Some(OutcomeKind::Failure(failure)),
            owner: None,
            is_reworded_cancellation: false,
            depends_on_time: false,
        }
    }

    #[must_use]
    pub fn is_failure(&self) -> bool {
        matches!(self.kind, Some(OutcomeKind::Failure(_)))
    }

    /// Returns whether this failure is a fault of the program or of its dependencies. A 4xx code only refuses the
    /// caller. That includes 408, with which a flow ends at a timeout that it has set.
    #[inline]
    #[must_use]
    pub fn is_fault(&self) -> bool {
        let Some(OutcomeKind::Failure(failure)) = &self.kind else { return false };
        !matches!(failure.code, 400..=499)
    }

    /// Returns whether the invocation counts as cancelled instead of failed.
    #[inline]
    #[must_use]
    pub fn is_cancellation(&self) -> bool {
        self.is_reworded_cancellation || self.is_bare_cancellation()
    }

    /// Returns whether the failure has only the code and the word of a cancellation. The machine and the SDKs spell that
    /// word differently.
    #[inline]
    #[must_use]
    pub fn is_bare_cancellation(&self) -> bool {
        let Some(OutcomeKind::Failure(failure)) = &self.kind else { return false };
        failure.code == u32::from(CANCELLED.0)
            && ["cancelled", "canceled"].iter().any(|word| failure.message.eq_ignore_ascii_case(word))
    }
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum OutcomeKind {
    #[prost(bytes = "bytes", tag = "1")]
    Success(Bytes),
    #[prost(message, tag = "2")]
    Failure(Failure),
}

/// The messages that a flow's attempt sent since its last command. All are dropped if the attempt is outdated.
#[derive(Clone, PartialEq, Message)]
pub struct Append {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// Term of the leader that started the attempt.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint32, tag = "3")]
    pub attempt: u32,
    /// Messages of the service protocol, in order.
    #[prost(message, repeated, tag = "4")]
    pub messages: Vec<FlowMessage>,
    /// Number of journal entries that the attempt knew. An awaited signal in a later entry ends a suspension
    /// immediately.
    #[prost(uint32, tag = "5")]
    pub seen: u32,
    /// As [`crate::table::InvocationRow::incarnation`].
    #[prost(uint64, tag = "6")]
    pub incarnation: u64,
    /// The version of the code that the attempt runs. The first append pins the invocation to it. Empty for code that
    /// has no versions.
    #[prost(string, tag = "7")]
    pub version: String,
    /// The unique indexes that the code declares, if the messages set state. Since level 13.
    #[prost(message, repeated, tag = "8")]
    pub unique: Vec<IndexDefinition>,
    /// Whether the leader only clears [`crate::table::InvocationRow::is_withdrawable`], before it runs the attempt.
    #[prost(bool, tag = "9")]
    pub confirms_start: bool,
    /// Whether the leader ends the flow as cancelled, because it has not begun this attempt and never will. Since
    /// level 16.
    #[prost(bool, tag = "10")]
    pub ends_unstarted: bool,
    /// Whether the flow runs no step after these messages, until it receives a notification that it has not `seen`.
    /// Ignored before level 16.
    #[prost(bool, tag = "11")]
    pub is_idle: bool,
    /// How long the promises that the messages await or complete stay without a run, in ms; 0 means forever. Ignored
    /// before level 17.
    #[prost(uint64, tag = "12")]
    pub early_promise_ms: u64,
    /// The [`Outcome::owner`], as far as the attempt knows it. Ignored before level 13.
    #[prost(message, optional, boxed, tag = "70")]
    pub owner: Option<Box<ResultOwner>>,
}

/// One message of a flow.
#[derive(Clone, PartialEq, Message)]
pub struct FlowMessage {
    #[prost(uint32, tag = "1")]
    pub code: u32,
    /// Payload as sent.
    #[prost(bytes = "bytes", tag = "2")]
    pub payload: Bytes,
    /// For Call and OneWayCall: the callee that the leader resolved, without its sink.
    #[prost(message, optional, boxed, tag = "3")]
    pub callee: Option<Box<Invoke>>,
}

impl FlowMessage {
    #[must_use]
    pub fn code(&self) -> Code {
        Code::from_stored(self.code)
    }

    #[must_use]
    pub fn raw(&self) -> RawMessage {
        RawMessage::from_stored(self.code, &self.payload)
    }
}

impl From<RawMessage> for FlowMessage {
    fn from(message: RawMessage) -> Self {
        Self { code: u32::from(message.code.0), payload: message.payload, callee: None }
    }
}

/// An attempt ended without a result.
#[derive(Clone, PartialEq, Message)]
pub struct AttemptFailed {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// The request, when a turn that is not in the log yet failed: it is accepted by this command.
    #[prost(message, optional, boxed, tag = "2")]
    pub accept: Option<Box<Invoke>>,
    /// Term of the leader that started the attempt. Ignored for turns that run from the mailbox without a start.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// The attempt; ignored with `accept`.
    #[prost(uint32, tag = "4")]
    pub attempt: u32,
    #[prost(message, optional, tag = "5")]
    pub failure: Option<Failure>,
    /// The decision of the retry policy.
    #[prost(oneof = "Next", tags = "6, 7, 8")]
    pub next: Option<Next>,
    /// The invocation's incarnation; ignored with `accept`.
    #[prost(uint64, tag = "9")]
    pub incarnation: u64,
    /// Whether the handler's code was unavailable. The retry policy does not count such an attempt.
    #[prost(bool, tag = "10")]
    pub uncounted: bool,
    /// Set when the handler has changed its form. An invocation without a journal takes the new form instead of
    /// failing.
    #[prost(message, optional, boxed, tag = "11")]
    pub registered: Option<Box<HandlerForm>>,
    /// Set by native flows. With `uncounted`, no step has failed in this attempt. Since level 14.
    #[prost(message, optional, boxed, tag = "20")]
    pub retries: Option<Box<crate::retries::StepRetries>>,
}

/// The form in which a handler is registered.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HandlerForm {
    /// As [`Target::access`].
    #[prost(enumeration = "Access", tag = "1")]
    pub access: i32,
    /// As [`Target::form`].
    #[prost(enumeration = "Form", tag = "2")]
    pub form: i32,
    /// As [`Invoke::awakeable_token`]. A turn was accepted without one.
    #[prost(bytes = "bytes", tag = "3")]
    pub awakeable_token: Bytes,
}

/// The action to take after a failed attempt.
#[derive(Clone, Copy, PartialEq, Eq, prost::Oneof)]
pub enum Next {
    /// Another attempt after this many ms.
    #[prost(uint64, tag = "6")]
    RetryAfter(u64),
    /// Wait for an operator.
    #[prost(bool, tag = "7")]
    Pause(bool),
    /// The failure is the outcome.
    #[prost(bool, tag = "8")]
    Fail(bool),
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Signal {
    /// Binary id of the target.
    #[prost(bytes = "bytes", tag = "1")]
    pub target: Bytes,
    #[prost(oneof = "SignalId", tags = "2, 3")]
    pub signal: Option<SignalId>,
    #[prost(oneof = "SignalResult", tags = "4, 5, 6")]
    pub result: Option<SignalResult>,
    /// The token from an awakeable's id; empty if the id had none. Signals from before level 8 omit it and are not
    /// checked.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub awakeable_token: Option<Bytes>,
}

impl Signal {
    /// Creates the signal that completes an awakeable.
    ///
    /// An id with a reserved number yields no signal, so it is unknown like any other wrong id. Those signals need no token,
    /// and the sender of an id could otherwise cancel any invocation.
    #[must_use]
    pub fn completing(awakeable: AwakeableId, result: Option<SignalResult>) -> Self {
        let is_awakeable = awakeable.signal >= AwakeableId::FIRST_SIGNAL;
        Self {
            target: Bytes::copy_from_slice(&awakeable.invocation.to_bytes()),
            signal: is_awakeable.then_some(SignalId::Index(awakeable.signal)),
            result,
            awakeable_token: Some(awakeable.token_bytes()),
        }
    }
}

/// Fires up to [`crate::limits::TIMERS_PER_COMMAND_MAX`] timers that are due at log time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FireTimers {}

/// Messages of another partition, in its order.
#[derive(Clone, PartialEq, Message)]
pub struct Deliver {
    #[prost(uint32, tag = "1")]
    pub from: u32,
    /// Number of the first message; numbers start at 1 per pair of partitions.
    #[prost(uint64, tag = "2")]
    pub first: u64,
    /// Consecutive messages.
    #[prost(message, repeated, tag = "3")]
    pub messages: Vec<OutboxMessage>,
    /// The last cut that the sender has begun. The receiver begins it before it takes the messages.
    #[prost(uint64, tag = "4")]
    pub cut: u64,
}

impl Deliver {
    #[must_use]
    pub fn from_partition(&self) -> PartitionId {
        PartitionId(self.from)
    }
}

/// A message between two partitions.
#[derive(Clone, PartialEq, Message)]
pub struct OutboxMessage {
    #[prost(oneof = "OutboxBody", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9")]
    pub body: Option<OutboxBody>,
}

impl OutboxMessage {
    #[must_use]
    pub fn new(body: OutboxBody) -> Self {
        Self { body: Some(body) }
    }

    /// Returns the destination, or `None` if the message is malformed.
    #[must_use]
    pub fn partition_key(&self) -> Option<PartitionKey> {
        let id = match self.body.as_ref()? {
            OutboxBody::Invoke(invoke) => &invoke.id,
            OutboxBody::Response(response) => &response.sink.as_ref()?.caller,
            OutboxBody::Signal(signal) => &signal.target,
            OutboxBody::Control(control) => &control.target,
            OutboxBody::Attach(attach) | OutboxBody::Peek(attach) => &attach.target,
            OutboxBody::Permit(permit) => return permit.partition_key(),
            OutboxBody::Erase(message) => return Some(PartitionKey(message.to)),
            OutboxBody::Claim(claim) => return Some(claim.receiver()),
        };
        InvocationId::from_bytes(id).map(|id| id.partition_key)
    }
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum OutboxBody {
    #[prost(message, boxed, tag = "1")]
    Invoke(Box<Invoke>),
    /// The result of a call or attach.
    #[prost(message, tag = "2")]
    Response(Response),
    #[prost(message, tag = "3")]
    Signal(Signal),
    /// Cancel or kill, from a parent.
    #[prost(message, tag = "4")]
    Control(Control),
    /// Sends the target's result to the sink when it completes.
    #[prost(message, tag = "5")]
    Attach(Attach),
    /// Sends the target's result to the sink, or reports that it has none yet.
    #[prost(message, tag = "6")]
    Peek(Attach),
    /// Since level 12.
    #[prost(message, boxed, tag = "7")]
    Permit(Box<PermitMessage>),
    /// Since level 13.
    #[prost(message, boxed, tag = "8")]
    Erase(Box<ErasureMessage>),
    /// Since level 13.
    #[prost(message, boxed, tag = "9")]
    Claim(Box<ClaimMessage>),
}

/// A result on its way to the journal that waits for it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Response {
    /// The recipient of the outcome.
    #[prost(message, optional, tag = "1")]
    pub sink: Option<Sink>,
    /// The result; absent answers a peek at something unfinished.
    #[prost(message, optional, tag = "2")]
    pub outcome: Option<Outcome>,
    /// Binary id of the invocation whose result it is.
    #[prost(bytes = "bytes", tag = "3")]
    pub callee: Bytes,
}

/// A request for another invocation's result.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Attach {
    /// Binary invocation id.
    #[prost(bytes = "bytes", tag = "1")]
    pub target: Bytes,
    /// The recipient of the result.
    #[prost(message, optional, tag = "2")]
    pub sink: Option<Sink>,
}

/// Acknowledges that the partition `by` has applied all messages up to a number.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct OutboxAck {
    #[prost(uint32, tag = "1")]
    pub by: u32,
    /// Inclusive.
    #[prost(uint64, tag = "2")]
    pub up_to: u64,
    /// The last cut that the other partition has begun, as [`Deliver::cut`].
    #[prost(uint64, tag = "3")]
    pub cut: u64,
}

/// Log time: the running maximum of [`Entry::proposed_at`].
#[must_use]
pub fn log_time(previous: Millis, entry: &Entry) -> Millis {
    previous.max(Millis(entry.proposed_at))
}

#[cfg(test)]
mod tests;
