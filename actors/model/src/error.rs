//! The stable codes of public errors. `ops/manual/src/reference/errors.md` has a line for each; a test compares the
//! two.

use std::fmt;

/// A stable code, printed as `AB0404`. Codes are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ErrorCode(pub u16);

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AB{:04}", self.0)
    }
}

/// All codes with their short names.
pub const CODES: &[(ErrorCode, &str)] = &[
    (INVALID_REQUEST, "invalid request"),
    (UNAUTHENTICATED, "no valid token"),
    (NOT_PERMITTED, "not permitted for this identity"),
    (NOT_AUTHORIZED, "not authorized by the application"),
    (RESULT_WITHHELD, "result withheld"),
    (KEY_REUSED, "idempotency key reused"),
    (ALREADY_REPEATED, "invocation already repeated"),
    (FORBIDDEN, "not for this web page or host name"),
    (NOT_FOUND, "service, handler, invocation or node not found"),
    (TOO_SLOW, "request too slow"),
    (TOO_LARGE, "request too large"),
    (WRONG_CONTENT_TYPE, "content type not accepted"),
    (OVERLOADED, "overloaded"),
    (MAILBOX_FULL, "mailbox full"),
    (SHUTTING_DOWN, "shutting down"),
    (OUTCOME_UNKNOWN, "outcome unknown"),
    (CANCELLED, "invocation cancelled"),
    (KILLED, "invocation killed"),
    (JOURNAL_MISMATCH, "journal mismatch"),
    (HANDLER_PANIC, "handler panicked"),
    (STATE_MISMATCH, "state does not fit the struct"),
    (CONFLICT, "not possible in this state"),
    (JOURNAL_GONE, "journal is gone"),
    (ERASED, "invocation erased"),
    (UNSUPPORTED, "not possible for this kind of invocation"),
    (NOT_STARTED, "invocation has not started"),
    (DISK_FULL, "disk almost full"),
    (DEADLOCK, "deadlock"),
    (RATE_LIMITED, "rate limit reached"),
    (QUOTA_EXCEEDED, "quota exceeded"),
    (NO_CODE, "no code of the pinned version"),
    (NOT_READY, "no result yet"),
    (NO_LEADER, "no leader"),
    (SNAPSHOT_STORE, "store of snapshots failed"),
    (NO_DEPLOYMENT, "deployment does not answer"),
    (NO_BROKER, "Kafka cluster failed"),
    (NOT_COMPACTED, "some nodes were not compacted"),
    (INDEX_NOT_READY, "index not ready"),
    (KEY_BUSY, "key busy"),
    (VALUE_TAKEN, "unique value taken"),
    (FEED_POSITION_EXPIRED, "position in a feed expired"),
    (FEED_POSITION_FOREIGN, "position of another cluster"),
    (FEED_UNAVAILABLE, "feed or projection unavailable"),
    (NOT_A_TURN, "operation not possible in a turn"),
    (RESULT_OMITTED, "result omitted"),
    (RETRY_TOO_LATE, "retry too late"),
    (HELD_BACK, "item held back"),
    (HANDLER_HELD, "handler paused, quarantined or stuck"),
    (ON_SOURCE, "still on Restate"),
    (NODE_REMOVED, "node removed"),
    (BUILD_TOO_OLD, "build too old for the cluster"),
];

/// The request cannot be understood.
pub const INVALID_REQUEST: ErrorCode = ErrorCode(400);
/// The request has no token, or its token is unknown, expired or revoked.
pub const UNAUTHENTICATED: ErrorCode = ErrorCode(401);
/// The caller lacks the role or claim, or the target is outside its services and keys. The HTTP status is 403.
pub const NOT_PERMITTED: ErrorCode = ErrorCode(433);
/// The `authorize` function refused the caller, or an attach names a foreign result. The HTTP status is 403.
pub const NOT_AUTHORIZED: ErrorCode = ErrorCode(434);
/// The invocation has run or is running, but this caller may not receive its result. The HTTP status is 410.
pub const RESULT_WITHHELD: ErrorCode = ErrorCode(435);
/// An earlier request used the idempotency key with another argument. The HTTP status is 422.
pub const KEY_REUSED: ErrorCode = ErrorCode(436);
/// An operator has already run the invocation again, and the order does not confirm that. The HTTP status is 409.
pub const ALREADY_REPEATED: ErrorCode = ErrorCode(439);
/// A browser sent the request for a page of an origin that may not use the node, or under a name that is not the
/// node's.
pub const FORBIDDEN: ErrorCode = ErrorCode(403);
/// The body did not arrive in time.
pub const TOO_SLOW: ErrorCode = ErrorCode(408);
/// No such service, handler, invocation, node or partition.
pub const NOT_FOUND: ErrorCode = ErrorCode(404);
/// Body, key, header or journal above its limit.
pub const TOO_LARGE: ErrorCode = ErrorCode(413);
/// The handler does not take this content type.
pub const WRONG_CONTENT_TYPE: ErrorCode = ErrorCode(415);
/// A bound of the node is reached; nothing was accepted.
pub const OVERLOADED: ErrorCode = ErrorCode(429);
/// The object's mailbox is at its limit.
pub const MAILBOX_FULL: ErrorCode = ErrorCode(430);
/// The node is stopping; nothing was accepted.
pub const SHUTTING_DOWN: ErrorCode = ErrorCode(503);
/// The node lost leadership while the request was in flight. The request may or may not have been executed.
pub const OUTCOME_UNKNOWN: ErrorCode = ErrorCode(504);
/// Ended by a cancellation.
pub const CANCELLED: ErrorCode = ErrorCode(409);
/// Ended by a kill.
pub const KILLED: ErrorCode = ErrorCode(410);
/// A replayed handler diverged from its journal.
pub const JOURNAL_MISMATCH: ErrorCode = ErrorCode(570);
/// The handler's code panicked.
pub const HANDLER_PANIC: ErrorCode = ErrorCode(501);
/// Stored fields cannot be read into the struct.
pub const STATE_MISMATCH: ErrorCode = ErrorCode(502);
/// The order does not apply in the current state.
pub const CONFLICT: ErrorCode = ErrorCode(419);
/// The journal that the order needs is not kept any more.
pub const JOURNAL_GONE: ErrorCode = ErrorCode(411);
/// The invocation was erased with its key.
pub const ERASED: ErrorCode = ErrorCode(412);
/// The order does not exist for this kind of invocation.
pub const UNSUPPORTED: ErrorCode = ErrorCode(422);
/// The invocation has not started, so the order has no meaning yet.
pub const NOT_STARTED: ErrorCode = ErrorCode(425);
/// A node that the partition needs has less free disk space than its reserve; nothing was accepted.
pub const DISK_FULL: ErrorCode = ErrorCode(507);
/// A call would wait for itself.
pub const DEADLOCK: ErrorCode = ErrorCode(508);
/// A rate limit of the service, handler or key is reached; nothing was accepted.
pub const RATE_LIMITED: ErrorCode = ErrorCode(431);
/// The quota of a token or service is used up; nothing was accepted.
pub const QUOTA_EXCEEDED: ErrorCode = ErrorCode(432);
/// This build has no code of the version that the invocation is pinned to.
pub const NO_CODE: ErrorCode = ErrorCode(572);
/// The request's partition has no leader, or this node is not its leader. The request was not accepted.
pub const NO_LEADER: ErrorCode = ErrorCode(521);
/// The invocation exists and has no result yet.
pub const NOT_READY: ErrorCode = ErrorCode(470);
/// The snapshot store failed. The message includes its own code.
pub const SNAPSHOT_STORE: ErrorCode = ErrorCode(522);
/// The address of a deployment is unreachable, or its server does not respond as a deployment.
pub const NO_DEPLOYMENT: ErrorCode = ErrorCode(523);
/// A Kafka cluster is unreachable, or refuses the node. The HTTP status is 502.
pub const NO_BROKER: ErrorCode = ErrorCode(549);
/// A compaction failed on some nodes, which may still hold erased bytes.
pub const NOT_COMPACTED: ErrorCode = ErrorCode(525);
/// Some partitions are still building the index, or lack it. The HTTP status is 503.
pub const INDEX_NOT_READY: ErrorCode = ErrorCode(526);
/// A part of a transaction did not get its key in time, so nothing was changed. The HTTP status is 409.
pub const KEY_BUSY: ErrorCode = ErrorCode(527);
/// Another object has the value of a unique field. The HTTP status is 409.
pub const VALUE_TAKEN: ErrorCode = ErrorCode(528);
/// The reader of a feed may have missed a removal. The HTTP status is 410.
pub const FEED_POSITION_EXPIRED: ErrorCode = ErrorCode(535);
/// A position in a feed is from another cluster, or from before a restore. The HTTP status is 409.
pub const FEED_POSITION_FOREIGN: ErrorCode = ErrorCode(536);
/// Some partitions lack a feed or cannot read it, or the destination of a projection failed. The HTTP status is 503.
pub const FEED_UNAVAILABLE: ErrorCode = ErrorCode(537);
/// A call in a batch succeeded, but the response cannot hold its result.
pub const RESULT_OMITTED: ErrorCode = ErrorCode(545);
/// The result of an earlier attempt may have expired, so the retry was not accepted. The HTTP status is 412.
pub const RETRY_TOO_LATE: ErrorCode = ErrorCode(546);
/// An earlier item of the batch for the same object needs a retry, so this one was not accepted. The status is 429.
pub const HELD_BACK: ErrorCode = ErrorCode(547);
/// A hold covers the handler or its key. Nothing was accepted. The HTTP status is 503.
pub const HANDLER_HELD: ErrorCode = ErrorCode(548);
/// An import has not moved the key or the invocation yet. Nothing was accepted. The HTTP status is 503.
pub const ON_SOURCE: ErrorCode = ErrorCode(560);
/// A deployment's handler is declared as a turn, but used an operation of flows. The HTTP status is 500.
pub const NOT_A_TURN: ErrorCode = ErrorCode(541);
/// The node or its data directory was permanently removed from the cluster.
pub const NODE_REMOVED: ErrorCode = ErrorCode(480);
/// The node's build does not support the cluster's feature level.
pub const BUILD_TOO_OLD: ErrorCode = ErrorCode(481);
