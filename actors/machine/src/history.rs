//! The rules that changed in earlier releases, and the level from which each one applies.
//!
//! The log stores commands and not their writes (decision 0032), so the old rules are part of its format. Nodes propose
//! only at [`FLOOR`](abide_model::codec::FLOOR) or above. The log of an old folder or backup can still hold entries of
//! any level, and each must produce the same bytes as in the release that wrote it. Never change or remove a gate here.
//!
//! The module is private, because no other crate needs to tell these levels apart. A new gate begins in
//! [`abide_model::level`]. It moves here when the floor reaches its level, if a rule of the machine uses it.

use abide_model::limits::{ORDERED_PACKED_JOURNAL_BYTES_MAX, PACKED_JOURNAL_BYTES_MAX, SizeLimits};
use abide_model::table::FIELDS_HERE_BYTES_MAX;

use crate::txn::Txn;

// Level 8, released in `5a508b6`.

/// An awakeable is completed only with its token.
pub(crate) const AWAKEABLE_TOKENS: u8 = 8;
/// An invocation's row stores the start of its first attempt.
pub(crate) const START_TIMES: u8 = 8;
/// The journal stores the duration of each step.
pub(crate) const STEP_DURATIONS: u8 = 8;
/// The machine indexes invocations by status ([`abide_model::table::Listings`]).
pub(crate) const INVOCATION_INDEX: u8 = 8;
/// Turns can cancel invocations, and a cancellation ends a back-off.
pub(crate) const PROMPT_CANCELLATION: u8 = 8;
/// Deployments can be registered and changed.
pub(crate) const DEPLOYMENTS: u8 = 8;
/// An object's row holds its fields while they are small.
pub(crate) const INLINE_STATE: u8 = 8;
/// A full journal fails its flow. Before, it only failed the attempt.
pub(crate) const FULL_JOURNAL_FAILS: u8 = 8;
/// A workflow's run that fails by itself keeps its result and leaves no dead letter.
pub(crate) const FAILED_RUNS_KEPT: u8 = 8;

// Level 9, released in `de7fa5a`.

/// Quotas limit sizes in bytes, and committed messages are never dropped.
pub(crate) const QUOTAS: u8 = 9;
/// Values, keys and commands have larger [`SizeLimits`].
pub(crate) const LARGER_SIZES: u8 = 9;
/// Every replica checks the conditions of schedule edits.
pub(crate) const CONDITIONAL_SCHEDULE_EDITS: u8 = 9;
/// A delayed invocation's row stores the time that it was accepted for.
pub(crate) const EXECUTION_TIMES: u8 = 9;
/// An invocation without a journal takes the form that its handler has when it starts.
pub(crate) const FORM_CHANGES: u8 = 9;
/// A deployment's call may queue for a key that one of its callers holds.
pub(crate) const QUEUED_CYCLIC_CALLS: u8 = 9;
/// Credentials leave the journal on success, and can be withheld from deployments.
pub(crate) const CREDENTIAL_REMOVAL: u8 = 9;

// Level 10, released in `fc3c317`.

/// Awakeable ids may end with base64 padding.
pub(crate) const PADDED_AWAKEABLE_IDS: u8 = 10;

// Level 11, released in `bd092dc`.

/// The meta group stores tokens and the audit log.
pub(crate) const ACCESS_TOKENS: u8 = 11;
/// Invocations store their verified caller.
pub(crate) const CALLERS: u8 = 11;
/// Tokens and services can have quotas.
pub(crate) const NAMED_QUOTAS: u8 = 11;
/// Sampled invocations store their trace context.
pub(crate) const TRACES: u8 = 11;
/// Orders can have an idempotency key.
pub(crate) const RECEIPTS: u8 = 11;
/// Invocations and schedules store the time of their first failure.
pub(crate) const FIRST_FAILURE_TIMES: u8 = 11;

// Level 12, released in `be8915ac`.

/// Objects can have `Map` and `Log` fields.
pub(crate) const COLLECTIONS: u8 = 12;
/// Flows can send the messages for collections, permits and the output of running steps.
pub(crate) const NATIVE_MESSAGES: u8 = 12;
/// An invocation that replaces another one under the same id gets its own listing.
pub(crate) const RELISTED_REPLACEMENTS: u8 = 12;

// Level 13, released in `80b251e5`.

/// Collections support changes of code and operators' edits: tags, partial conversions and delegations.
pub(crate) const COLLECTION_CHANGES: u8 = 13;
/// The numbers and the window of a limit can change with the code.
pub(crate) const LIMIT_CHANGES: u8 = 13;
/// Requests for permits are repeated, unused permits are returned, and operators can release them.
pub(crate) const PERMIT_RECOVERY: u8 = 13;
/// A restarted flow stores its origin, and is checked against the entries that it keeps.
pub(crate) const RESTART_ORIGINS: u8 = 13;
/// An invocation keeps signals that arrive before it starts, whatever its form.
pub(crate) const EARLY_SIGNALS: u8 = 13;
/// A new leader takes over its backlog in chunks.
pub(crate) const CHUNKED_TAKEOVER: u8 = 13;
/// The kill of a large call tree continues in later commands.
pub(crate) const CHUNKED_KILLS: u8 = 13;
/// The tokens of proxies and those in queries also leave the journal on success.
pub(crate) const PROXY_TOKEN_REMOVAL: u8 = 13;
/// The meta group stores the sessions of the web UI that signed out.
pub(crate) const SIGN_OUTS: u8 = 13;
/// Requests pass the `authorize` function of their handler, and results name the caller that they belong to.
pub(crate) const AUTHORIZATION: u8 = 13;
/// Erased keys are removed from earlier audit entries.
pub(crate) const AUDIT_REDACTION: u8 = 13;
/// A small retained journal is stored in its completion row.
pub(crate) const PACKED_JOURNALS: u8 = 13;
/// The first attempt of an exclusive turn gets a number if it fails.
pub(crate) const FIRST_TURN_ATTEMPTS: u8 = 13;
/// After a restore, the numbers of new dead letters skip those of the lost period.
pub(crate) const RESTORED_LETTER_NUMBERS: u8 = 13;

// Level 14, released in `ce7490c0`.

/// The meta group stores pauses and quarantines.
pub(crate) const HOLDS: u8 = 14;
/// Objects record which code can read them, flows store defaults, and a migration may set unique fields. An edit
/// overtakes a turn that cannot read the state.
pub(crate) const STATE_READERS: u8 = 14;
/// A turn that commits with its request retains a journal like any other invocation.
pub(crate) const DIRECT_TURN_JOURNALS: u8 = 14;
/// A schedule does not count a cancelled run as failed.
pub(crate) const CANCELLED_RUNS: u8 = 14;
/// A call back to the key of an earlier caller fails only if that caller has not ended.
pub(crate) const LATE_CALLS_BACK: u8 = 14;
/// Each step of a new native flow has its own random numbers.
pub(crate) const STEP_RANDOM: u8 = 14;
/// Each failed step has its own due time, and the flow's other operations wake it meanwhile.
pub(crate) const STEP_RETRIES: u8 = 14;
/// Transactions and turns with unique values try again after an [`Obstacle`](abide_model::transaction::Obstacle).
pub(crate) const POSTPONED_TURNS: u8 = 14;
/// The session key can be replaced, and no node writes it into a snapshot.
pub(crate) const SESSION_KEY_ROTATION: u8 = 14;
/// A sign-out beyond the limit ends the oldest sessions instead of failing.
pub(crate) const SIGN_OUT_EVICTION: u8 = 14;
/// An audit entry can precede its change, and receive its status later.
pub(crate) const EARLY_AUDIT: u8 = 14;
/// Names of state fields and promises can be longer, manifests larger, and deployments more numerous.
pub(crate) const LARGER_DEPLOYMENTS: u8 = 14;
/// A deployment's flow that can change state pauses at the limit of its state or journal.
pub(crate) const PAUSES_AT_LIMITS: u8 = 14;
/// The reference to a new collection never takes a native flow past the limit of its state.
pub(crate) const FREE_REFERENCES: u8 = 14;
/// A schedule stores the offset of its zone at its due time.
pub(crate) const ZONE_OFFSETS: u8 = 14;
/// Handlers can subscribe to Kafka topics.
pub(crate) const SUBSCRIPTIONS: u8 = 14;
/// The cluster counts the changes of its deployments.
pub(crate) const COUNTED_DEPLOYS: u8 = 14;
/// A feed records whether it belongs to a projection.
pub(crate) const PROJECTED_FEEDS: u8 = 14;
/// No dead letter is dropped before [`abide_model::limits::LETTER_RETENTION_MS`].
pub(crate) const RETAINED_LETTERS: u8 = 14;
/// The cancellation or kill of a native flow spares the invocations that it only joined.
pub(crate) const JOINED_CALLS: u8 = 14;
/// Results can belong to a life of their key.
pub(crate) const KEY_LIVES: u8 = 14;
/// A trusted send replaces the refused request that it has joined.
pub(crate) const STANDBY_SENDS: u8 = 14;
/// An invocation with an idempotency key stores a checksum of its argument.
pub(crate) const INPUT_CHECKSUMS: u8 = 14;
/// Erasures cover the results of transactions and, if a handler starts them, the messages in flight.
pub(crate) const COMPLETE_ERASURES: u8 = 14;
/// An object that was never written loses its row when its mailbox is empty.
pub(crate) const NO_EMPTY_OBJECTS: u8 = 14;
/// An edit cannot remove a collection of a running workflow.
pub(crate) const GUARDED_RUN_COLLECTIONS: u8 = 14;
/// The cluster has the setting `snapshot_retention`.
pub(crate) const SNAPSHOT_RETENTION: u8 = 14;
/// Nodes upload their logs and erasures, and the cluster has the setting `snapshot_window`.
pub(crate) const CONTINUOUS_BACKUP: u8 = 14;
/// An edit can restore the whole state of an object.
pub(crate) const STATE_RESTORES: u8 = 14;
/// An object's row holds some kilobytes of state.
pub(crate) const LARGER_INLINE_STATE: u8 = 14;
/// Scopes and limit keys have concurrency rules.
pub(crate) const SCOPE_RULES: u8 = 14;
/// Data can be imported from Restate.
pub(crate) const IMPORTS: u8 = 14;

// Level 15, released in `be1b82d6`.

/// Sent transactions on the same keys wait for a postponed one.
pub(crate) const ORDERED_TRANSACTIONS: u8 = 15;
/// A leader reports a later part whose code is held, and its transaction frees the earlier keys.
pub(crate) const HELD_PARTS: u8 = 15;
/// A named timer can be withdrawn until its leader confirms the start.
pub(crate) const TIMER_STARTS: u8 = 15;
/// Running attempts stay on a leader that hands over.
pub(crate) const HANDOVERS: u8 = 15;
/// A partition can admit only one build.
pub(crate) const ACTIVE_BUILDS: u8 = 15;
/// A new leader starts the work that waits for code.
pub(crate) const CODE_WAKES: u8 = 15;

// Level 16, released in `1021b54f`.

/// A sent transaction tries again soon after an obstacle that is usually brief.
pub(crate) const BRIEF_OBSTACLES: u8 = 16;
/// A success also removes the credentials among the headers of a Kafka record.
pub(crate) const RECORD_CREDENTIAL_REMOVAL: u8 = 16;
/// A flow that stops to wait records which results its code has handled.
pub(crate) const HANDLED_ENTRIES: u8 = 16;
/// A claim of a permit records the time of its request.
pub(crate) const PERMIT_WAIT_TIMES: u8 = 16;
/// The end of a delay counts as a change of its invocation, so a wait for the key begins then.
pub(crate) const DELAY_END_TIMES: u8 = 16;
/// A result and a dead letter keep the failure that their outcome would hide.
pub(crate) const LAST_FAILURES: u8 = 16;
/// A leader ends a cancelled flow that has never had a slot.
pub(crate) const UNSTARTED_CANCELS: u8 = 16;
/// A flow's row shows that it only waits, so the loss of its leader reports no step.
pub(crate) const IDLE_MARKS: u8 = 16;
/// A flow's journal decides whether it ended as cancelled, and the dead letter of a cancelled flow cannot be redriven.
pub(crate) const RECEIVED_CANCELS: u8 = 16;
/// Results are stored in the order of their expiry, and their packed journals may be larger.
pub(crate) const ORDERED_RESULTS: u8 = 16;

/// The limits before [`LARGER_SIZES`].
const SIZES_BEFORE_LEVEL_9: SizeLimits = SizeLimits {
    body: 8 << 20,
    key: 1 << 10,
    idempotency_key: 256,
    state_value: 4 << 20,
    result: 16 << 20,
    turn: 16 << 20,
    command: 24 << 20,
    headers: 64,
    ..SIZES_BEFORE_LEVEL_14
};
/// The limits from [`LARGER_SIZES`] until [`LARGER_DEPLOYMENTS`].
const SIZES_BEFORE_LEVEL_14: SizeLimits =
    SizeLimits { state_name: 256, manifest: 256 << 10, deployments: 256, ..SizeLimits::NEWEST };
/// Maximum bytes of state in an object's row before [`LARGER_INLINE_STATE`].
const INLINE_STATE_BYTES_BEFORE_LEVEL_14: usize = 512;

impl Txn<'_> {
    /// Returns whether the invocation index is maintained. An existing index is maintained at every level, because a
    /// new leader may not have known the current level yet.
    pub(crate) fn lists(&self) -> bool {
        *self.listed || self.has_level(INVOCATION_INDEX)
    }

    /// Returns whether every replica checks the conditions of schedule edits.
    pub(crate) fn checks_schedule_edits(&self) -> bool {
        self.has_level(CONDITIONAL_SCHEDULE_EDITS)
    }

    /// Returns whether rows keep the time that a delayed invocation was accepted for.
    pub(crate) fn keeps_execution_times(&self) -> bool {
        self.has_level(EXECUTION_TIMES)
    }

    /// Returns whether the entry follows the rules that keep committed messages and limit sizes in bytes.
    pub(crate) fn has_quotas(&self) -> bool {
        self.has_level(QUOTAS)
    }

    /// Returns whether an invocation without a journal takes the form that its handler has now.
    pub(crate) fn changes_forms(&self) -> bool {
        self.has_level(FORM_CHANGES)
    }

    /// Returns whether a deployment's call may queue for a key that one of its callers holds.
    pub(crate) fn queues_cyclic_calls(&self) -> bool {
        self.has_level(QUEUED_CYCLIC_CALLS)
    }

    /// Returns whether the retained journal of a successful invocation loses the request's credentials.
    pub(crate) fn drops_credentials(&self) -> bool {
        self.has_level(CREDENTIAL_REMOVAL)
    }

    /// Returns the size limits of the entry's level.
    pub(crate) fn sizes(&self) -> &'static SizeLimits {
        if self.has_level(LARGER_DEPLOYMENTS) {
            &SizeLimits::NEWEST
        } else if self.has_level(LARGER_SIZES) {
            &SIZES_BEFORE_LEVEL_14
        } else {
            &SIZES_BEFORE_LEVEL_9
        }
    }

    /// Returns the maximum bytes of state that the entry stores in an object's row.
    pub(crate) fn inline_state_bytes_max(&self) -> usize {
        if self.has_level(LARGER_INLINE_STATE) { FIELDS_HERE_BYTES_MAX } else { INLINE_STATE_BYTES_BEFORE_LEVEL_14 }
    }

    /// Returns the maximum bytes of a journal that the entry packs into its result.
    pub(crate) fn packed_journal_bytes_max(&self) -> u64 {
        if self.has_level(ORDERED_RESULTS) { ORDERED_PACKED_JOURNAL_BYTES_MAX } else { PACKED_JOURNAL_BYTES_MAX }
    }
}

#[cfg(test)]
mod tests;
