//! The gates of the rules that this release adds.
//!
//! During a rolling upgrade, this build shares a cluster with the previous release. A rule that the previous release
//! lacks therefore waits until the cluster's feature level reaches its gate, which is a constant in this module.
//!
//! Every gate here is above [`FLOOR`](crate::codec::FLOOR), and `tests/tidy` checks that. When the floor reaches a
//! gate, delete the gate and its fallback. Only a gate that decides how a stored entry applies stays, in the machine's
//! private module `history`.
//!
//! Prefer a new field to a new gate in the machine. If the leader writes its decision into the command, old entries
//! lack the field and apply as before. Only the leader then needs a gate, and only for one release.

use crate::codec::LEVEL_17;

/// The feature level that is in force, so every node has its rules.
#[derive(Clone, Copy, Debug)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    #[inline]
    #[must_use]
    pub fn has(self, needed: u8) -> bool {
        self.0 >= u32::from(needed)
    }
}

/// A node gives each request a [`crate::command::Invoke::random_secret`]. The previous release would drop it, and then
/// store other rows and draw other numbers.
pub const RANDOM_SECRETS: u8 = LEVEL_17;

/// In a cluster that requires tokens, every peer needs a credential. The previous release may have none.
pub const AUTHENTICATED_PEERS: u8 = LEVEL_17;
/// The cluster stores [`crate::setting::NODES_WINDOW`] and [`crate::setting::NODES_PLAIN`]. The previous release would
/// refuse them.
pub const STORED_BACKUP_WINDOW: u8 = LEVEL_17;
/// Entries may carry a [`crate::command::Entry::date`]. A backup of the previous release would ignore it.
pub const DATED_ENTRIES: u8 = LEVEL_17;

/// An unset `partition_builds` means `one`. Below this level it means `mixed`, because all leaders must agree.
pub const ONE_BUILD_BY_DEFAULT: u8 = LEVEL_17;
/// The meta group records the stored types of each build, and a starting node compares its own with them.
pub const TYPE_HISTORIES: u8 = LEVEL_17;
/// A client's request with an idempotency key stores its [digest](crate::idempotency::RequestDigest).
pub const REQUEST_DIGESTS: u8 = LEVEL_17;
/// A request that a client may retry keeps its result if it is cancelled or killed before its start.
pub const RETAINED_CANCELLATIONS: u8 = LEVEL_17;
/// The promises of a workflow key without a run expire.
pub const EARLY_PROMISE_EXPIRY: u8 = LEVEL_17;
/// A named timer has its [cron expression](crate::timer::TimerRule), and can repeat.
pub const TIMER_RULES: u8 = LEVEL_17;
/// A turn can complete [awakeables](crate::command::Turn::awakeables). The previous release would drop them.
pub const TURN_AWAKEABLES: u8 = LEVEL_17;
/// A flow that completes an awakeable id with a reserved number sends no signal. The previous release would send that
/// signal, such as a cancellation.
pub const RESERVED_SIGNALS: u8 = LEVEL_17;
/// The result of a transaction keeps the white space after the value of every part.
pub const SPACED_RESULTS: u8 = LEVEL_17;
/// A command's timers, expiries and wake-ups end at [`crate::limits::SCANNED_BYTES_PER_COMMAND_SOFT_MAX`].
pub const SCANS_LIMITED_IN_BYTES: u8 = LEVEL_17;
/// An operator's order that runs an invocation again records this [repeat](crate::repeat).
pub const RECORDED_REPEATS: u8 = LEVEL_17;
/// An operator's request whose result is awaited has [`crate::command::Invoke::awaited_ms`]. A dead
/// letter records whether its result was awaited.
pub const AWAITED_SENDS: u8 = LEVEL_17;
/// An ended invocation ignores the [mark](crate::concealment::REPORTED_PREFIX) of a deployment's error when it compares
/// that error with its outcome.
pub const MARKED_ERRORS: u8 = LEVEL_17;

/// A cancelled flow first learns the outcomes of its awaited calls, and of the steps of a lost attempt. The previous
/// release would replay such a journal on another path.
pub const SETTLED_CANCELS: u8 = LEVEL_17;
/// A flow can [free its key](crate::key_wait). The previous release would keep it in the mailbox.
pub const KEY_WAITS: u8 = LEVEL_17;
/// Clients can join an object, and the leader reports its [occupancy](crate::occupancy). The previous release lacks
/// the requests and the command.
pub const PRESENCE: u8 = LEVEL_17;
/// A step's retry records [when the step last asked for one](crate::retries::StepRetry::polls).
pub const REQUESTED_WAITS: u8 = LEVEL_17;
/// The leader compresses log entries of every size. The previous release refuses to decompress more than 1 MiB.
pub const COMPRESSED_LARGE_ENTRIES: u8 = LEVEL_17;
/// A new native flow continues the branches that its own code has woken before it sees the next result. The previous
/// release would replay its commands in another order.
pub const WOKEN_BRANCHES: u8 = LEVEL_17;
