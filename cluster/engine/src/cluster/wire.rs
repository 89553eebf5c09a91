//! Messages between nodes. Each travels in the versioned envelope of [`abide_model::codec`]. Field numbers must agree
//! across all builds that can run in one cluster.

use abide_host::{Completion, Refusal};
use abide_model::command::{Command, Invoke, Outcome};
use abide_model::effect::Answer;
use abide_model::feed::{FeedScan, FeedSlice};
use abide_model::hold::{Hold, HoldCommand, SlowCall};
use abide_model::id::{InvocationId, Millis, NodeId};
use abide_model::index::ScanResult;
use abide_model::protocol::Failure;
use abide_model::table::Awaiting;
use bytes::Bytes;
use prost::Message;

mod backup;
mod compaction;
mod delegation;
mod full;
mod index;
mod link;
mod presence;
mod quota;
mod watch;

pub use backup::{BackupStatus, CutUploads, GapStatus, LogMark, RangeStatus};
pub(crate) use compaction::{CompactRound, RoundOutcome};
pub(crate) use delegation::{
    AttemptCommands, AttemptEvents, CodeStatus, DelegatedVersion, WireAttempt, WireAttemptEvent,
};
pub use full::FullStatus;
pub(crate) use index::{DeclaredIndexes, PartitionScan};
pub use link::{LinkReport, LinkStatus};
pub(crate) use presence::{
    MemberEvent, MemberReport, MemberState, MemberUpdate, PresenceAction, PresenceReply, PresenceRequest, RoomChanges,
    RoomKey, SessionId,
};
pub use quota::QuotaStatus;
pub(crate) use watch::{ChangePoll, ChangePosition, ChangeReport};

use crate::activity::HandlerActivity;
use crate::request::Accepted;

/// A one-way message. Frames arrive in order but may be lost.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Frame {
    #[prost(message, repeated, tag = "1")]
    pub(crate) letters: Vec<RaftMessage>,
    /// Commands for the log of a partition that the receiver leads.
    #[prost(message, repeated, tag = "2")]
    pub(crate) proposals: Vec<Proposal>,
    #[prost(message, optional, tag = "3")]
    pub(crate) status: Option<NodeStatus>,
    /// Changes requested for groups that the receiver leads.
    #[prost(message, repeated, tag = "4")]
    pub(crate) group_changes: Vec<GroupChange>,
}

/// A message between two replicas of a partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RaftMessage {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) message: Option<abide_partition::Message>,
}

/// A delivery or acknowledgement from another partition. The sender repeats lost ones.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Proposal {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) command: Option<Command>,
}

/// A membership change or leadership transfer. Only the group's leader applies it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct GroupChange {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// Wanted voters; empty for a transfer.
    #[prost(uint64, repeated, tag = "2")]
    pub voters: Vec<u64>,
    /// Wanted learners; empty for a transfer.
    #[prost(uint64, repeated, tag = "3")]
    pub learners: Vec<u64>,
    /// The next leader, or 0 for a membership change.
    #[prost(uint64, tag = "4")]
    pub transfer_to: u64,
    /// The applied index of the members that the change starts from; `None` for a transfer.
    #[prost(uint64, optional, tag = "5")]
    pub planned_at: Option<u64>,
}

/// A node's periodic status report.
#[derive(Clone, PartialEq, Eq, Message)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent fields of a wire format")]
pub struct NodeStatus {
    /// Distinguishes this process from earlier ones of the node.
    #[prost(uint64, tag = "1")]
    pub boot: u64,
    #[prost(message, repeated, tag = "2")]
    pub replicas: Vec<ReplicaStatus>,
    /// Whether it is stopping and transferring its leaderships.
    #[prost(bool, tag = "3")]
    pub stopping: bool,
    #[prost(message, repeated, tag = "5")]
    pub code: Vec<CodeStatus>,
    /// Duration of log syncs while the disk is slow. It is 0 for a healthy disk.
    #[prost(uint64, tag = "4")]
    pub disk_delay_ms: u64,
    /// Its system time in ms since the Unix epoch.
    #[prost(uint64, tag = "6")]
    pub clock: u64,
    /// Lead of its log time over the time of day.
    #[prost(uint64, tag = "7")]
    pub logs_ahead_ms: u64,
    /// Its own address, and other addresses that the meta tables lack.
    #[prost(message, repeated, tag = "8")]
    pub addresses: Vec<NodeAddress>,
    /// The latest cut that it knows.
    #[prost(uint64, tag = "9")]
    pub cut: u64,
    /// Its outgoing queues that were recently full.
    #[prost(message, repeated, tag = "10")]
    pub full: Vec<FullStatus>,
    /// Whether its disk has less free space than its reserve.
    #[prost(bool, tag = "11")]
    pub disk_low: bool,
    /// The latest version of the access policy that it knows, or 0 if that version requires no tokens.
    #[prost(uint64, tag = "40")]
    pub tokens_required_version: u64,
    /// Whether its own settings have `auth.required`.
    #[prost(bool, tag = "41")]
    pub tokens_configured: bool,
    /// The highest feature level of its build.
    #[prost(uint32, tag = "20")]
    pub features: u32,
    /// The state of its backups.
    #[prost(message, optional, tag = "21")]
    pub backup: Option<BackupStatus>,
    /// Its usage of quotas; `None` while the cluster has none.
    #[prost(message, optional, tag = "30")]
    pub quotas: Option<QuotaStatus>,
    /// Free bytes on the file system of its data folder.
    #[prost(uint64, tag = "22")]
    pub disk_free: u64,
    /// Size of that file system in bytes; 0 if unknown.
    #[prost(uint64, tag = "23")]
    pub disk_total: u64,
    /// The expiry of each listener's certificate, in ms since the Unix epoch.
    #[prost(btree_map = "string, uint64", tag = "24")]
    pub certificates: std::collections::BTreeMap<String, u64>,
    /// The partitions whose objects its clients watch.
    #[prost(uint32, repeated, tag = "25")]
    pub watched: Vec<u32>,
    /// The hashes of the names that its program defines ([`super::CodeName`]), in ascending order.
    #[prost(fixed64, repeated, tag = "26")]
    pub names: Vec<u64>,
    /// The recent peak of each driver's invocations in flight.
    #[prost(uint32, repeated, tag = "27")]
    pub driver_loads: Vec<u32>,
    /// The holds that only this node has.
    #[prost(message, repeated, tag = "50")]
    pub holds: Vec<Hold>,
    #[prost(message, repeated, tag = "51")]
    pub slow_calls: Vec<SlowCall>,
    /// The fingerprint of its program.
    #[prost(fixed64, tag = "52")]
    pub build: u64,
    // Tag 60 is retired.
    /// The access rules of its program.
    #[prost(message, optional, tag = "62")]
    pub access_rules: Option<abide_host::peer_rules::CallerRules>,
    /// See [`crate::driver::DriverSettings::build`].
    #[prost(fixed64, tag = "63")]
    pub handlers_build: u64,
    /// Its setting `upgrade.hold_level`, or `lifted_level` if that is higher. 0 if it holds no level.
    #[prost(uint32, tag = "64")]
    pub held_level: u32,
    /// Whether it is stopping, and needs a quorum for the results of its steps.
    #[prost(bool, tag = "65")]
    pub awaits_steps: bool,
    #[prost(bool, tag = "66")]
    pub has_just_restarted: bool,
    /// Whether it closes its ingress for a removal.
    #[prost(bool, tag = "68")]
    pub is_leaving: bool,
    #[prost(message, optional, tag = "67")]
    pub links: Option<LinkReport>,
    /// The level to which an operator has lifted all holds; 0 if it knows of no such order.
    #[prost(uint32, tag = "80")]
    pub lifted_level: u32,
    /// The age of its process; `None` in its first process.
    #[prost(uint64, optional, tag = "81")]
    pub since_restart_ms: Option<u64>,
    /// Whether the cluster has yet to accept the stored types of its build.
    #[prost(bool, tag = "82")]
    pub awaits_admission: bool,
    /// The time for which it has had each [`super::Symptom`].
    #[prost(btree_map = "int32, uint64", tag = "83")]
    pub symptom_ages_ms: std::collections::BTreeMap<i32, u64>,
}

/// The part of a node's status that describes one replica.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReplicaStatus {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// Encoded by [`abide_model::id::ReplicaId::to_u64`].
    #[prost(uint64, tag = "2")]
    pub replica: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
    #[prost(bool, tag = "4")]
    pub leads: bool,
    /// Index of the first entry of its log.
    #[prost(uint64, tag = "5")]
    pub first: u64,
    /// Index of the last entry of its log.
    #[prost(uint64, tag = "6")]
    pub last: u64,
    #[prost(uint64, tag = "7")]
    pub committed: u64,
    #[prost(uint64, tag = "8")]
    pub applied: u64,
    /// Applied index that is synced in the tables.
    #[prost(uint64, tag = "9")]
    pub durable: u64,
    /// The members as of `applied`. Only leaders report them.
    #[prost(message, optional, tag = "10")]
    pub members: Option<abide_partition::Members>,
    /// Only leaders report it.
    #[prost(message, repeated, tag = "11")]
    pub progress: Vec<FollowerStatus>,
    /// The last points at which state hashes can be compared.
    #[prost(message, repeated, tag = "12")]
    pub hashes: Vec<HashPoint>,
    #[prost(uint64, tag = "13")]
    pub leads_for_ms: u64,
    /// The newest known snapshot in the snapshot store.
    #[prost(message, optional, tag = "14")]
    pub saved: Option<SavedStatus>,
    /// The replica whose snapshot it was built from, until it has applied entries on which all voters agree.
    #[prost(uint64, optional, tag = "20")]
    pub copy_of: Option<u64>,
    /// The [`abide_model::active_build::ActiveBuildRow::build`] as of `applied`.
    #[prost(fixed64, tag = "21")]
    pub active_build: u64,
    /// Whether its node has draining attempts, which need the replica for their events.
    #[prost(bool, tag = "22")]
    pub has_draining_attempts: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SavedStatus {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    /// In ms since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub created_at: u64,
    /// Stored bytes of its parts.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
}

/// A leader's view of a follower's progress.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FollowerStatus {
    /// As [`ReplicaStatus::replica`].
    #[prost(uint64, tag = "1")]
    pub replica: u64,
    /// The highest index that matches the leader's log.
    #[prost(uint64, tag = "2")]
    pub matched: u64,
    /// Whether it responded recently.
    #[prost(bool, tag = "3")]
    pub active: bool,
    /// Whether it is receiving a snapshot.
    #[prost(bool, tag = "4")]
    pub snapshot: bool,
}

/// The chained hash of all writes up to an index.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct HashPoint {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(fixed64, tag = "2")]
    pub hash: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Request {
    #[prost(
        oneof = "PeerRequest",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 14, 15, 16, 17, 25, 26, 30, 31, 32, 36, 37, 38, 50, 51, 60, 61"
    )]
    pub(crate) ask: Option<PeerRequest>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum PeerRequest {
    #[prost(message, tag = "1")]
    Join(Join),
    /// Invokes a handler and waits for the result.
    #[prost(message, tag = "2")]
    Call(Forwarded),
    /// Invokes a handler and waits until the invocation is accepted.
    #[prost(message, tag = "3")]
    Send(Forwarded),
    /// Waits for a result.
    #[prost(message, tag = "4")]
    Attach(InvocationRef),
    /// Reads a result without waiting.
    #[prost(message, tag = "5")]
    Output(InvocationRef),
    /// Applies a signal or an operator's order.
    #[prost(message, tag = "6")]
    Control(Proposal),
    #[prost(message, tag = "7")]
    Rows(Rows),
    #[prost(message, tag = "8")]
    Save(Save),
    /// Runs a delegated attempt. The response follows when the attempt ends.
    #[prost(message, tag = "9")]
    Run(WireAttempt),
    /// Delivers events to a delegated attempt.
    #[prost(message, tag = "10")]
    AttemptEvent(AttemptEvents),
    /// Proposes the commands of a delegated attempt.
    #[prost(message, tag = "11")]
    AttemptCommands(AttemptCommands),
    /// Exchanges node addresses, including the sender's.
    #[prost(message, tag = "14")]
    Meet(Addresses),
    /// Retries a send that may have been accepted and whose result is not retained.
    #[prost(message, tag = "15")]
    SendAgain(Forwarded),
    /// Queries the events that a running flow awaits.
    #[prost(message, tag = "16")]
    Waiting(InvocationRef),
    /// Queries recent handler statistics.
    #[prost(bool, tag = "17")]
    Activity(bool),
    /// Queries data in the node's memory.
    #[prost(bytes = "bytes", tag = "25")]
    Share(Bytes),
    /// Waits for changes of a partition's objects.
    #[prost(message, tag = "26")]
    Changes(ChangePoll),
    /// Performs a round of a compaction.
    #[prost(message, tag = "30")]
    Compact(CompactRound),
    /// Reads an index of one partition.
    #[prost(message, tag = "31")]
    Scan(PartitionScan),
    #[prost(bool, tag = "32")]
    DeclaredIndexes(bool),
    /// Reads a feed in one partition.
    #[prost(message, tag = "36")]
    Feed(FeedScan),
    #[prost(bool, tag = "37")]
    Projections(bool),
    /// Resets the projection of this service.
    #[prost(string, tag = "38")]
    ResetProjection(String),
    /// Follows a change of the holds. The answer comes once the node obeys it.
    #[prost(message, tag = "50")]
    HoldsChanged(Box<HoldCommand>),
    /// Requests the limit at which an attempt waits for a slot.
    #[prost(message, tag = "51")]
    SlotWait(InvocationRef),
    /// Announces the node's removal. The answer comes once its requests in flight have ended.
    #[prost(bool, tag = "60")]
    Leave(bool),
    /// Since [`abide_model::level::PRESENCE`].
    #[prost(message, tag = "61")]
    Presence(Box<PresenceRequest>),
}

/// A request to join the cluster.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Join {
    /// The id of the node's data folder.
    #[prost(string, tag = "1")]
    pub store_uuid: String,
    #[prost(string, tag = "2")]
    pub address: String,
    #[prost(string, tag = "3")]
    pub zone: String,
    #[prost(string, tag = "4")]
    pub build: String,
    /// The highest feature level of the node's build.
    #[prost(uint32, tag = "5")]
    pub features: u32,
}

/// An invocation forwarded to its partition's leader.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Forwarded {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) invoke: Option<Invoke>,
    /// Whether it was sent before, and may have been executed.
    #[prost(bool, tag = "3")]
    pub(crate) repeated: bool,
    /// An applied index from before it was first sent.
    #[prost(uint64, tag = "4")]
    pub(crate) since: u64,
    /// Whether this call waits for a deployment, which may be absent for long. It selects the sender's queue.
    #[prost(bool, tag = "5")]
    pub(crate) is_deployed: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct InvocationRef {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) id: Bytes,
}

/// A linearizable read of a partition's rows.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Rows {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    /// First key.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) from: Bytes,
    /// Exclusive end of the range. If empty, only the row at `from` is read.
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) to: Bytes,
    #[prost(uint32, tag = "4")]
    pub(crate) limit: u32,
}

/// A request to save snapshots of partitions that the receiver leads.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Save {
    #[prost(uint32, repeated, tag = "1")]
    pub(crate) partitions: Vec<u32>,
    /// The lowest acceptable cut.
    #[prost(uint64, tag = "2")]
    pub(crate) cut: u64,
}

/// The outcomes of a request to save partitions.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SavedAll {
    #[prost(message, repeated, tag = "1")]
    pub(crate) partitions: Vec<SavedPartition>,
}

/// The outcome of saving one partition: a snapshot, or the reason for the failure.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SavedPartition {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    /// Empty on success.
    #[prost(string, tag = "2")]
    pub failure: String,
    #[prost(string, tag = "3")]
    pub id: String,
    #[prost(uint64, tag = "4")]
    pub index: u64,
    /// In ms since the Unix epoch.
    #[prost(uint64, tag = "5")]
    pub created_at: u64,
    #[prost(uint64, tag = "6")]
    pub rows: u64,
    /// Stored bytes of its parts.
    #[prost(uint64, tag = "7")]
    pub bytes: u64,
    #[prost(uint64, tag = "8")]
    pub uploaded_bytes: u64,
    #[prost(uint64, tag = "9")]
    pub uploaded_parts: u64,
    #[prost(uint64, tag = "10")]
    pub reused_parts: u64,
    #[prost(uint32, tag = "11")]
    pub node: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Reply {
    #[prost(
        oneof = "PeerResponse",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 14, 15, 16, 25, 26, 30, 31, 32, 36, 37, 38, 51, 61"
    )]
    pub(crate) response: Option<PeerResponse>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum PeerResponse {
    #[prost(message, tag = "1")]
    Joined(Joined),
    #[prost(message, tag = "2")]
    Completed(WireCompletion),
    #[prost(message, tag = "3")]
    Accepted(WireAccepted),
    /// There is no result yet.
    #[prost(bool, tag = "4")]
    NoResult(bool),
    #[prost(message, tag = "5")]
    Answered(WireAnswer),
    #[prost(message, tag = "6")]
    Rows(RowsFound),
    #[prost(message, tag = "7")]
    Refused(WireRefusal),
    /// The outcome of saving each partition.
    #[prost(message, tag = "8")]
    Saved(SavedAll),
    /// The leader rejected a first copy that a retry may have overtaken. The sender starts over from this index.
    #[prost(uint64, tag = "9")]
    Overtaken(u64),
    /// Acknowledges a request that has no result.
    #[prost(bool, tag = "10")]
    Noted(bool),
    /// The response to [`PeerRequest::Meet`].
    #[prost(message, tag = "14")]
    Met(Addresses),
    /// The events that a flow's code awaits.
    #[prost(message, tag = "15")]
    Waits(Awaiting),
    /// Recent handler statistics.
    #[prost(message, tag = "16")]
    Activity(Activities),
    /// The response to [`PeerRequest::Share`].
    #[prost(bytes = "bytes", tag = "25")]
    Share(Bytes),
    #[prost(message, tag = "26")]
    Changes(ChangeReport),
    #[prost(message, tag = "30")]
    Compacted(RoundOutcome),
    #[prost(message, tag = "31")]
    Scanned(ScanResult),
    #[prost(message, tag = "32")]
    DeclaredIndexes(DeclaredIndexes),
    #[prost(message, tag = "36")]
    Feed(FeedSlice),
    /// The progress of a node's projections, as JSON.
    #[prost(bytes = "bytes", tag = "37")]
    Projections(Bytes),
    #[prost(bool, tag = "38")]
    ProjectionReset(bool),
    /// The name of the full limit.
    #[prost(string, tag = "51")]
    SlotWait(String),
    #[prost(message, tag = "61")]
    Presence(PresenceReply),
}

/// Recent statistics of a node's handlers.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Activities {
    #[prost(message, repeated, tag = "1")]
    pub(crate) handlers: Vec<HandlerActivity>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) silent: Vec<abide_remote::SilentHandler>,
    /// The ids of the deployments on which the node runs attempts.
    #[prost(string, repeated, tag = "3")]
    pub(crate) busy_deployments: Vec<String>,
    // Earlier releases send the tag 4.
    #[prost(message, repeated, tag = "5")]
    pub(crate) interruptions: Vec<abide_host::containment::InterruptionReport>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) unfinished: Vec<crate::activity::UnfinishedReport>,
    #[prost(message, repeated, tag = "7")]
    pub(crate) requests: Vec<crate::activity::RequestReport>,
    #[prost(message, repeated, tag = "8")]
    pub(crate) habits: Vec<crate::activity::HabitsReport>,
    /// Whether the node leads a partition that `unfinished` does not cover yet.
    #[prost(bool, tag = "9")]
    pub(crate) is_counting: bool,
}

/// The response to a successful [`Join`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Joined {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// The number of the new node.
    #[prost(uint32, tag = "2")]
    pub node: u32,
    #[prost(uint32, tag = "3")]
    pub partitions: u32,
    /// The other members.
    #[prost(message, repeated, tag = "4")]
    pub nodes: Vec<NodeAddress>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct NodeAddress {
    #[prost(uint32, tag = "1")]
    pub(crate) node: u32,
    #[prost(string, tag = "2")]
    pub(crate) address: String,
    /// The boot id of the reporting process, or 0 for an address from the meta tables.
    #[prost(fixed64, tag = "3")]
    pub(crate) boot: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Addresses {
    #[prost(message, repeated, tag = "1")]
    pub(crate) nodes: Vec<NodeAddress>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WireCompletion {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) id: Bytes,
    #[prost(message, optional, tag = "2")]
    pub(crate) outcome: Option<Outcome>,
    #[prost(uint64, optional, tag = "3")]
    pub(crate) expires_at: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WireAccepted {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) id: Bytes,
    #[prost(bool, tag = "2")]
    pub(crate) known: bool,
    #[prost(uint64, optional, tag = "3")]
    pub(crate) execute_at: Option<u64>,
}

/// The outcome of a command.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WireAnswer {
    /// 1 done, 2 appended, 3 not found, 4 already completed, 5 created `id`, 6 refused, 7 node.
    #[prost(uint32, tag = "1")]
    pub(crate) kind: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) id: Bytes,
    #[prost(message, optional, tag = "3")]
    pub(crate) failure: Option<Failure>,
    #[prost(uint32, tag = "4")]
    pub(crate) node: u32,
}

/// Rows that were found, without the partition's prefix.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RowsFound {
    #[prost(message, repeated, tag = "1")]
    pub(crate) rows: Vec<Row>,
    /// Whether more rows follow.
    #[prost(bool, tag = "2")]
    pub(crate) more: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Row {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WireRefusal {
    /// 1 overloaded, 2 mailbox full, 3 rate limited, 4 shutting down, 5 outcome unknown, 6 not leader, 7 not found,
    /// 8 invalid, 9 interrupted.
    #[prost(uint32, tag = "1")]
    pub(crate) kind: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) retry_after_ms: u64,
    #[prost(message, optional, tag = "3")]
    pub(crate) failure: Option<Failure>,
}

/// Precedes the rows of a snapshot in a stream.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SnapshotHeader {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    /// The raft message that announces the snapshot.
    #[prost(message, optional, tag = "2")]
    pub(crate) message: Option<abide_partition::Message>,
}

impl From<&Completion> for WireCompletion {
    fn from(completion: &Completion) -> Self {
        Self {
            id: Bytes::copy_from_slice(&completion.invocation.to_bytes()),
            outcome: Some(completion.outcome.clone()),
            expires_at: completion.expires_at.map(|at| at.0),
        }
    }
}

impl WireCompletion {
    pub(crate) fn read(self) -> Option<Completion> {
        Some(Completion {
            invocation: InvocationId::from_bytes(&self.id)?,
            outcome: self.outcome?,
            expires_at: self.expires_at.map(Millis),
        })
    }
}

impl From<&Accepted> for WireAccepted {
    fn from(accepted: &Accepted) -> Self {
        Self {
            id: Bytes::copy_from_slice(&accepted.invocation.to_bytes()),
            known: accepted.known,
            execute_at: accepted.execute_at.map(|at| at.0),
        }
    }
}

impl WireAccepted {
    pub(crate) fn read(self) -> Option<Accepted> {
        Some(Accepted {
            invocation: InvocationId::from_bytes(&self.id)?,
            known: self.known,
            execute_at: self.execute_at.map(Millis),
        })
    }
}

impl From<Answer> for WireAnswer {
    fn from(answer: Answer) -> Self {
        let of = |kind| Self { kind, ..Self::default() };
        match answer {
            Answer::Done => of(1),
            Answer::Appended => of(2),
            Answer::NotFound => of(3),
            Answer::AlreadyCompleted => of(4),
            Answer::Created(id) => Self { id: Bytes::copy_from_slice(&id.to_bytes()), ..of(5) },
            Answer::Refused(failure) => Self { failure: Some(failure), ..of(6) },
            Answer::Node(node) => Self { node: node.0, ..of(7) },
        }
    }
}

impl WireAnswer {
    pub(crate) fn read(self) -> Option<Answer> {
        Some(match self.kind {
            1 => Answer::Done,
            2 => Answer::Appended,
            3 => Answer::NotFound,
            4 => Answer::AlreadyCompleted,
            5 => Answer::Created(InvocationId::from_bytes(&self.id)?),
            6 => Answer::Refused(self.failure?),
            7 => Answer::Node(NodeId(self.node)),
            _ => return None,
        })
    }
}

impl From<Refusal> for WireRefusal {
    fn from(refusal: Refusal) -> Self {
        let of = |kind| Self { kind, ..Self::default() };
        match refusal {
            Refusal::Overloaded => of(1),
            Refusal::MailboxFull => of(2),
            Refusal::RateLimited { retry_after } => Self { retry_after_ms: Millis::of(retry_after), ..of(3) },
            Refusal::ShuttingDown => of(4),
            Refusal::OutcomeUnknown => of(5),
            Refusal::NotLeader => of(6),
            Refusal::NotFound => of(7),
            Refusal::Invalid(failure) => Self { failure: Some(failure), ..of(8) },
            Refusal::Interrupted => of(9),
        }
    }
}

impl WireRefusal {
    /// Maps an unknown kind to [`Refusal::OutcomeUnknown`].
    pub(crate) fn read(self) -> Refusal {
        match self.kind {
            1 => Refusal::Overloaded,
            2 => Refusal::MailboxFull,
            3 => Refusal::RateLimited { retry_after: std::time::Duration::from_millis(self.retry_after_ms) },
            4 => Refusal::ShuttingDown,
            6 => Refusal::NotLeader,
            7 => Refusal::NotFound,
            8 => Refusal::Invalid(self.failure.unwrap_or_default()),
            9 => Refusal::Interrupted,
            _ => Refusal::OutcomeUnknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_model::codec;
    use abide_model::id::PartitionKey;

    const ADDRESS: [u8; 16] = [8, 2, 18, 3, b'a', b':', b'1', 25, 7, 0, 0, 0, 0, 0, 0, 0];

    fn address() -> NodeAddress {
        NodeAddress { node: 2, address: "a:1".into(), boot: 7 }
    }

    #[test]
    fn frames_are_golden() {
        let frame = Frame {
            letters: vec![RaftMessage {
                partition: 3,
                message: Some(abide_partition::Message { kind: 5, to: 2, ..abide_partition::Message::default() }),
            }],
            group_changes: vec![GroupChange {
                partition: 1,
                voters: vec![1, 2],
                learners: vec![],
                transfer_to: 7,
                planned_at: None,
            }],
            ..Frame::default()
        };
        let bytes = [1, 10, 8, 8, 3, 18, 4, 8, 5, 16, 2, 34, 8, 8, 1, 18, 2, 1, 2, 32, 7];
        assert_eq!(codec::encode(&frame), bytes[..]);
        let group_changes = vec![GroupChange { planned_at: Some(9), ..GroupChange::default() }];
        assert_eq!(codec::encode(&Frame { group_changes, ..Frame::default() }), [1, 34, 2, 40, 9][..]);
        let status = NodeStatus { boot: 9, stopping: true, ..NodeStatus::default() };
        assert_eq!(codec::encode(&Frame { status: Some(status), ..Frame::default() }), [1, 26, 4, 8, 9, 24, 1][..]);
        let status = NodeStatus { boot: 9, disk_delay_ms: 600, ..NodeStatus::default() };
        assert_eq!(
            codec::encode(&Frame { status: Some(status), ..Frame::default() }),
            [1, 26, 5, 8, 9, 32, 216, 4][..]
        );
        let status =
            NodeStatus { boot: 9, clock: 300, logs_ahead_ms: 7, addresses: vec![address()], ..NodeStatus::default() };
        let bytes = [&[1, 26, 25, 8, 9, 48, 172, 2, 56, 7, 66, 16][..], &ADDRESS].concat();
        assert_eq!(codec::encode(&Frame { status: Some(status), ..Frame::default() }), bytes);
        let status = NodeStatus { boot: 9, full: vec![FullStatus { node: 2, kind: 4 }], ..NodeStatus::default() };
        let bytes = [1, 26, 8, 8, 9, 82, 4, 8, 2, 16, 4];
        assert_eq!(codec::encode(&Frame { status: Some(status), ..Frame::default() }), bytes[..]);
    }

    #[test]
    fn requests_are_golden() {
        let ask = |ask| codec::encode(&Request { ask: Some(ask) });
        let join = Join { store_uuid: "u".into(), address: "a:1".into(), features: 2, ..Join::default() };
        assert_eq!(ask(PeerRequest::Join(join)), [1, 10, 10, 10, 1, b'u', 18, 3, b'a', b':', b'1', 40, 2][..]);
        let call = Forwarded { partition: 1, invoke: None, repeated: true, since: 5, is_deployed: false };
        assert_eq!(ask(PeerRequest::Call(call)), [1, 18, 6, 8, 1, 24, 1, 32, 5][..]);
        let send = Forwarded { partition: 1, invoke: None, repeated: true, since: 5, is_deployed: false };
        assert_eq!(ask(PeerRequest::SendAgain(send)), [1, 122, 6, 8, 1, 24, 1, 32, 5][..]);
        let rows = Rows { partition: 1, from: Bytes::from_static(b"a"), to: Bytes::new(), limit: 3 };
        let save = Save { partitions: vec![0, 3], cut: 0 };
        assert_eq!(ask(PeerRequest::Save(save)), [1, 66, 4, 10, 2, 0, 3][..]);
        assert_eq!(ask(PeerRequest::Rows(rows)), [1, 58, 7, 8, 1, 18, 1, b'a', 32, 3][..]);
        let known = InvocationRef { id: Bytes::from_static(&[7]) };
        assert_eq!(ask(PeerRequest::Waiting(known)), [1, 130, 1, 3, 10, 1, 7][..]);
        let meet = Addresses { nodes: vec![address()] };
        assert_eq!(ask(PeerRequest::Meet(meet)), [&[1, 114, 18, 10, 16][..], &ADDRESS].concat());
    }

    #[test]
    fn replies_are_golden_and_round_trip() {
        for (response, bytes) in [
            (PeerResponse::NoResult(true), &[1, 32, 1][..]),
            (PeerResponse::Refused(Refusal::NotLeader.into()), &[1, 58, 2, 8, 6]),
            (PeerResponse::Overtaken(300), &[1, 72, 172, 2]),
            (PeerResponse::Met(Addresses::default()), &[1, 114, 0]),
        ] {
            let reply = Reply { response: Some(response) };
            assert_eq!(codec::encode(&reply), bytes);
            assert_eq!(codec::decode::<Reply>("a reply", &codec::encode(&reply)).unwrap(), reply);
        }
    }

    #[test]
    fn answers_and_refusals_round_trip() {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 2 };
        for answer in [
            Answer::Done,
            Answer::Appended,
            Answer::NotFound,
            Answer::AlreadyCompleted,
            Answer::Created(id),
            Answer::Refused(Failure::new(400, "no")),
            Answer::Node(NodeId(3)),
        ] {
            assert_eq!(WireAnswer::from(answer.clone()).read(), Some(answer));
        }
        for refusal in [
            Refusal::Overloaded,
            Refusal::MailboxFull,
            Refusal::RateLimited { retry_after: std::time::Duration::from_millis(7) },
            Refusal::ShuttingDown,
            Refusal::OutcomeUnknown,
            Refusal::NotLeader,
            Refusal::Interrupted,
            Refusal::NotFound,
            Refusal::Invalid(Failure::new(422, "no")),
        ] {
            assert_eq!(WireRefusal::from(refusal.clone()).read(), refusal);
        }
        assert_eq!(WireRefusal { kind: 99, ..WireRefusal::default() }.read(), Refusal::OutcomeUnknown);
    }
}
