//! The feature level at which each rule takes effect.
//!
//! Old and new builds must apply an entry identically, so a changed rule compares the entry's level with a constant.
//! The constants never change, because old logs contain entries of every level. [`crate::codec`] lists the releases.

use crate::codec::{LEVEL_8, LEVEL_9, LEVEL_10, LEVEL_11, LEVEL_12, LEVEL_13, LEVEL_14, LEVEL_15, LEVEL_16};
use crate::error::BUILD_TOO_OLD;
use crate::protocol::Failure;

/// The feature level that is in force, so every node has its rules.
#[derive(Clone, Copy, Debug)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    #[inline]
    #[must_use]
    pub fn has(self, needed: u8) -> bool {
        self.0 >= u32::from(needed)
    }

    /// Fails with status 503 below `needed`. `lack` describes the older build, such as "without feeds".
    #[inline]
    pub fn require(self, needed: u8, lack: &str) -> Result<(), Failure> {
        self.require_with(needed, 503, format_args!("some nodes run a build {lack}: upgrade them first"))
    }

    /// Like [`Self::require`], for refusals that were released with another status or text.
    #[inline]
    pub fn require_with(self, needed: u8, status: u32, text: impl ToString) -> Result<(), Failure> {
        if self.has(needed) { Ok(()) } else { Err(Failure::coded(status, BUILD_TOO_OLD, text.to_string())) }
    }
}

/// An awakeable is completed only with its token.
pub const AWAKEABLE_TOKENS: u8 = LEVEL_8;
/// An invocation's row stores the start of its first attempt.
pub const START_TIMES: u8 = LEVEL_8;
/// The journal stores the duration of each step.
pub const STEP_DURATIONS: u8 = LEVEL_8;
/// The machine indexes invocations by status ([`crate::table::Listings`]).
pub const INVOCATION_INDEX: u8 = LEVEL_8;
/// Turns can cancel invocations, and a cancellation ends a back-off.
pub const PROMPT_CANCELLATION: u8 = LEVEL_8;
/// Deployments can be registered and changed.
pub const DEPLOYMENTS: u8 = LEVEL_8;
/// An object's row holds its fields while they are small.
pub const INLINE_STATE: u8 = LEVEL_8;
/// A full journal fails its flow. Before, it only failed the attempt.
pub const FULL_JOURNAL_FAILS: u8 = LEVEL_8;
/// A workflow's run that fails by itself keeps its result and leaves no dead letter.
pub const FAILED_RUNS_KEPT: u8 = LEVEL_8;

/// Quotas limit sizes in bytes, and committed messages are never dropped.
pub const QUOTAS: u8 = LEVEL_9;
/// Values, keys and commands have larger [`crate::limits::SizeLimits`].
pub const LARGER_SIZES: u8 = LEVEL_9;
/// Keys can have a scope.
pub const SCOPES: u8 = LEVEL_9;
/// Every replica checks the conditions of schedule edits.
pub const CONDITIONAL_SCHEDULE_EDITS: u8 = LEVEL_9;
/// A delayed invocation's row stores the time that it was accepted for.
pub const EXECUTION_TIMES: u8 = LEVEL_9;
/// An invocation without a journal takes the form that its handler has when it starts.
pub const FORM_CHANGES: u8 = LEVEL_9;
/// A deployment's call may queue for a key that one of its callers holds.
pub const QUEUED_CYCLIC_CALLS: u8 = LEVEL_9;
/// Credentials leave the journal on success, and can be withheld from deployments.
pub const CREDENTIAL_REMOVAL: u8 = LEVEL_9;
/// Nodes report their level in their status, and data folders store it as their format.
pub const REPORTED_LEVELS: u8 = LEVEL_9;

/// Awakeable ids may end with base64 padding.
pub const PADDED_AWAKEABLE_IDS: u8 = LEVEL_10;

/// The meta group stores tokens and the audit log.
pub const ACCESS_TOKENS: u8 = LEVEL_11;
/// Invocations store their verified caller.
pub const CALLERS: u8 = LEVEL_11;
/// Tokens and services can have quotas.
pub const NAMED_QUOTAS: u8 = LEVEL_11;
/// Sampled invocations store their trace context.
pub const TRACES: u8 = LEVEL_11;
/// Orders can have an idempotency key.
pub const RECEIPTS: u8 = LEVEL_11;
/// Invocations and schedules store the time of their first failure.
pub const FIRST_FAILURE_TIMES: u8 = LEVEL_11;
/// A node answers its peers' requests for its share of the handlers' activity.
pub const ACTIVITY_SHARES: u8 = LEVEL_11;

/// Objects can have `Map` and `Log` fields.
pub const COLLECTIONS: u8 = LEVEL_12;
/// Flows can hold permits of limits for the whole cluster.
pub const SHARED_LIMITS: u8 = LEVEL_12;
/// Flows can send the messages for collections, permits and the output of running steps.
pub const NATIVE_MESSAGES: u8 = LEVEL_12;
/// An invocation that replaces another one under the same id gets its own listing.
pub const RELISTED_REPLACEMENTS: u8 = LEVEL_12;

/// Targets, schedules and states carry the marks that changes of code need.
pub const CODE_MARKS: u8 = LEVEL_13;
/// Collections support changes of code and operators' edits: tags, partial conversions and delegations.
pub const COLLECTION_CHANGES: u8 = LEVEL_13;
/// The numbers and the window of a limit can change with the code.
pub const LIMIT_CHANGES: u8 = LEVEL_13;
/// Requests for permits are repeated, unused permits are returned, and operators can release them.
pub const PERMIT_RECOVERY: u8 = LEVEL_13;
/// A restarted flow stores its origin, and is checked against the entries that it keeps.
pub const RESTART_ORIGINS: u8 = LEVEL_13;
/// An invocation keeps signals that arrive before it starts, whatever its form.
pub const EARLY_SIGNALS: u8 = LEVEL_13;
/// A new leader takes over its backlog in chunks.
pub const CHUNKED_TAKEOVER: u8 = LEVEL_13;
/// The kill of a large call tree continues in later commands.
pub const CHUNKED_KILLS: u8 = LEVEL_13;
/// Handlers can delete their object, and keys can be erased. Nodes check this level before they create such a command.
pub const ERASURE: u8 = LEVEL_13;
/// A joining node can replace the member that had its address.
pub const NODE_REPLACEMENT: u8 = LEVEL_13;
/// The tokens of proxies and those in queries also leave the journal on success.
pub const PROXY_TOKEN_REMOVAL: u8 = LEVEL_13;
/// The meta group stores the sessions of the web UI that signed out.
pub const SIGN_OUTS: u8 = LEVEL_13;
/// Requests pass the `authorize` function of their handler, and results name the caller that they belong to.
pub const AUTHORIZATION: u8 = LEVEL_13;
/// A watched handler reports the headers that it reads, so watches can share evaluations although other headers differ.
pub const HEADER_READS: u8 = LEVEL_13;
/// Erased keys are removed from earlier audit entries.
pub const AUDIT_REDACTION: u8 = LEVEL_13;
/// Objects can be indexed by their fields. Nodes check this level before they add an index.
pub const INDEXES: u8 = LEVEL_13;
/// Services can have feeds of their changes. Nodes check this level before they create one.
pub const FEEDS: u8 = LEVEL_13;
/// A small retained journal is stored in its completion row.
pub const PACKED_JOURNALS: u8 = LEVEL_13;
/// Turns can be prepared, for transactions and unique fields. Nodes check this level before they create such a command.
pub const TRANSACTIONS: u8 = LEVEL_13;
/// Handlers of deployments can be turns. Below this level, nodes run them as flows.
pub const DEPLOYED_TURNS: u8 = LEVEL_13;
/// The first attempt of an exclusive turn gets a number if it fails.
pub const FIRST_TURN_ATTEMPTS: u8 = LEVEL_13;
/// After a restore, the numbers of new dead letters skip those of the lost period.
pub const RESTORED_LETTER_NUMBERS: u8 = LEVEL_13;
/// New snapshots avoid the names of parts that a collector has marked.
pub const PART_MARKS: u8 = LEVEL_13;

/// The meta group stores pauses and quarantines. Nodes check this level before they create such a command.
pub const HOLDS: u8 = LEVEL_14;
/// Objects record which code can read them, flows store defaults, and a migration may set unique fields. An edit
/// overtakes a turn that cannot read the state.
pub const STATE_READERS: u8 = LEVEL_14;
/// A turn's sends and cancellations keep their order. Nodes check this level before they record the order.
pub const ORDERED_CANCELS: u8 = LEVEL_14;
/// Indexes of operators read more formats of times. Nodes check this level before they order such an index.
pub const LENIENT_TIMES: u8 = LEVEL_14;
/// Objects can have named timers. Nodes check this level before they set one.
pub const NAMED_TIMERS: u8 = LEVEL_14;
/// A turn that commits with its request retains a journal like any other invocation.
pub const DIRECT_TURN_JOURNALS: u8 = LEVEL_14;
/// A schedule does not count a cancelled run as failed.
pub const CANCELLED_RUNS: u8 = LEVEL_14;
/// A call back to the key of an earlier caller fails only if that caller has not ended.
pub const LATE_CALLS_BACK: u8 = LEVEL_14;
/// Each step of a new native flow has its own random numbers.
pub const STEP_RANDOM: u8 = LEVEL_14;
/// Each failed step has its own due time, and the flow's other operations wake it meanwhile.
pub const STEP_RETRIES: u8 = LEVEL_14;
/// Transactions and turns with unique values try again after an [`Obstacle`](crate::transaction::Obstacle).
pub const POSTPONED_TURNS: u8 = LEVEL_14;
/// The session key can be replaced, and no node writes it into a snapshot.
pub const SESSION_KEY_ROTATION: u8 = LEVEL_14;
/// A sign-out beyond the limit ends the oldest sessions instead of failing.
pub const SIGN_OUT_EVICTION: u8 = LEVEL_14;
/// An audit entry can precede its change, and receive its status later. Nodes check this level before they begin one.
pub const EARLY_AUDIT: u8 = LEVEL_14;
/// Names of state fields and promises can be longer, manifests larger, and deployments more numerous.
pub const LARGER_DEPLOYMENTS: u8 = LEVEL_14;
/// A deployment's flow that can change state pauses at the limit of its state or journal.
pub const PAUSES_AT_LIMITS: u8 = LEVEL_14;
/// The reference to a new collection never takes a native flow past the limit of its state.
pub const FREE_REFERENCES: u8 = LEVEL_14;
/// A schedule stores the offset of its zone at its due time.
pub const ZONE_OFFSETS: u8 = LEVEL_14;
/// The first command of a deployment's flow names its protocol version. Older builds would send that to the SDK.
pub const KEPT_PROTOCOLS: u8 = LEVEL_14;
/// A deployment can be an AWS Lambda function. Nodes check this level before they register one.
pub const LAMBDA_DEPLOYMENTS: u8 = LEVEL_14;
/// Handlers can subscribe to Kafka topics. Nodes check this level before they store a definition.
pub const SUBSCRIPTIONS: u8 = LEVEL_14;
/// The cluster counts the changes of its deployments.
pub const COUNTED_DEPLOYS: u8 = LEVEL_14;
/// A feed records whether it belongs to a projection.
pub const PROJECTED_FEEDS: u8 = LEVEL_14;
/// A schedule can queue its missed runs. Leaders check this level before they queue one.
pub const QUEUED_RUNS: u8 = LEVEL_14;
/// No dead letter is dropped before [`crate::limits::LETTER_RETENTION_MS`].
pub const RETAINED_LETTERS: u8 = LEVEL_14;
/// A delegated shared flow receives the new versions of its object. Leaders check the level of the delegate.
pub const DELEGATED_VERSIONS: u8 = LEVEL_14;
/// The cancellation or kill of a native flow spares the invocations that it only joined.
pub const JOINED_CALLS: u8 = LEVEL_14;
/// Results can belong to a life of their key. Nodes check this level before they request that.
pub const KEY_LIVES: u8 = LEVEL_14;
/// A trusted send replaces the refused request that it has joined.
pub const STANDBY_SENDS: u8 = LEVEL_14;
/// An invocation with an idempotency key stores a checksum of its argument.
pub const INPUT_CHECKSUMS: u8 = LEVEL_14;
/// Erasures cover the results of transactions and, if a handler starts them, the messages in flight.
pub const COMPLETE_ERASURES: u8 = LEVEL_14;
/// An object that was never written loses its row when its mailbox is empty.
pub const NO_EMPTY_OBJECTS: u8 = LEVEL_14;
/// An edit cannot remove a collection of a running workflow.
pub const GUARDED_RUN_COLLECTIONS: u8 = LEVEL_14;
/// Nodes obey the access rules that other nodes report.
pub const PEER_RULES: u8 = LEVEL_14;
/// The cluster has the setting `snapshot_retention`.
pub const SNAPSHOT_RETENTION: u8 = LEVEL_14;
/// Nodes upload their logs and erasures, and the cluster has the setting `snapshot_window`. Older nodes would trim
/// the entries and remove the cuts that a replay needs.
pub const CONTINUOUS_BACKUP: u8 = LEVEL_14;
/// The state store compresses large rows. Each node checks the format of its own folder.
pub const COMPRESSED_ROWS: u8 = LEVEL_14;
/// An edit can restore the whole state of an object.
pub const STATE_RESTORES: u8 = LEVEL_14;
/// Leaders compress large log entries.
pub const COMPRESSED_ENTRIES: u8 = LEVEL_14;
/// An object's row holds some kilobytes of state.
pub const LARGER_INLINE_STATE: u8 = LEVEL_14;
/// No node moves the evaluation of a deployment's watch into the log.
pub const DEPLOYED_WATCHES: u8 = LEVEL_14;
/// Scopes and limit keys have concurrency rules. Nodes check this level before they store one.
pub const SCOPE_RULES: u8 = LEVEL_14;
/// Data can be imported from Restate. Nodes check this level before they create such a command.
pub const IMPORTS: u8 = LEVEL_14;
/// Sent transactions on the same keys wait for a postponed one.
pub const ORDERED_TRANSACTIONS: u8 = LEVEL_15;
/// A leader reports a later part whose code is held, and its transaction frees the earlier keys.
pub const HELD_PARTS: u8 = LEVEL_15;
/// A named timer can be withdrawn until its leader confirms the start.
pub const TIMER_STARTS: u8 = LEVEL_15;
/// Running attempts stay on a leader that hands over. Nodes check this level before they create such a command.
pub const HANDOVERS: u8 = LEVEL_15;
/// A partition can admit only one build. Nodes check this level before they create such a command.
pub const ACTIVE_BUILDS: u8 = LEVEL_15;
/// A new leader starts the work that waits for code.
pub const CODE_WAKES: u8 = LEVEL_15;
/// A sent transaction tries again soon after an obstacle that is usually brief.
pub const BRIEF_OBSTACLES: u8 = LEVEL_16;
/// A success also removes the credentials among the headers of a Kafka record.
pub const RECORD_CREDENTIAL_REMOVAL: u8 = LEVEL_16;
/// A flow that stops to wait records which results its code has handled.
pub const HANDLED_ENTRIES: u8 = LEVEL_16;
/// A claim of a permit records the time of its request.
pub const PERMIT_WAIT_TIMES: u8 = LEVEL_16;
/// The end of a delay counts as a change of its invocation, so a wait for the key begins then.
pub const DELAY_END_TIMES: u8 = LEVEL_16;
/// A result and a dead letter keep the failure that their outcome would hide.
pub const LAST_FAILURES: u8 = LEVEL_16;
/// A leader ends a cancelled flow that has never had a slot. Leaders check this level before they create such a command.
pub const UNSTARTED_CANCELS: u8 = LEVEL_16;
/// A flow's row shows that it only waits, so the loss of its leader reports no step.
pub const IDLE_MARKS: u8 = LEVEL_16;
/// A continuous backup postpones its cuts. Older nodes would report them as overdue.
pub const POSTPONED_CUTS: u8 = LEVEL_16;
/// A flow's journal decides whether it ended as cancelled, and the dead letter of a cancelled flow cannot be redriven.
pub const RECEIVED_CANCELS: u8 = LEVEL_16;
/// Results are stored in the order of their expiry, and their packed journals may be larger.
pub const ORDERED_RESULTS: u8 = LEVEL_16;
