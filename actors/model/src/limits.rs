//! Every limit of the platform by name, with its unit and its reason. Related limits are asserted at compile time.

mod sizes;

pub use sizes::{REPEATED_ARGUMENT_BYTES_MAX, SizeLimits};

/// Largest request body or handler input, in bytes.
pub const BODY_BYTES_MAX: usize = 32 << 20;
/// Longest object key, in bytes of UTF-8. Far below the 65,535 bytes that the store accepts for a whole key.
pub const KEY_BYTES_MAX: usize = 4 << 10;
/// Longest idempotency key, in bytes of UTF-8.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 4 << 10;
/// Longest service or handler name, in bytes.
pub const NAME_BYTES_MAX: usize = 256;
/// Longest name of a state field or a promise, in bytes. Deployments use data as names, such as URLs.
pub const STATE_NAME_BYTES_MAX: usize = 4 << 10;
/// Largest value of one state field, in bytes.
pub const STATE_VALUE_BYTES_MAX: usize = 32 << 20;
/// Largest value of one entry of a collection, in bytes of JSON.
pub const ENTRY_BYTES_MAX: usize = 1 << 20;
/// Longest encoded key of a map, in bytes.
pub const ENTRY_KEY_BYTES_MAX: usize = 1 << 10;
/// Maximum indexes that a type declares.
pub const INDEXES_PER_TYPE_MAX: usize = 8;
/// Maximum stored indexes of a service. It leaves room for three versions of each declared one.
pub const INDEX_VERSIONS_PER_SERVICE_MAX: usize = 3 * INDEXES_PER_TYPE_MAX;
/// Maximum stored indexes of all services.
pub const INDEX_VERSIONS_MAX: usize = 512;
/// Maximum fields of an index.
pub const INDEX_FIELDS_MAX: usize = 4;
/// Largest encoded definition of an index, in bytes.
pub const INDEX_DEFINITION_BYTES_MAX: usize = 16 << 10;
/// Bytes of a string that an index holds. A query's value may not be longer.
pub const INDEX_VALUE_BYTES_MAX: usize = 256;
/// Hits of a page whose query has no limit.
pub const INDEX_HITS_DEFAULT: u32 = 100;
/// Maximum hits of a page.
pub const INDEX_HITS_MAX: u32 = 1_000;
/// Rows that one count reads, divided evenly among the partitions.
pub const INDEX_COUNTED_ROWS_MAX: u32 = 128_000;
/// Maximum feeds of a cluster.
pub const FEEDS_MAX: usize = 64;
/// Maximum locations of projections that a feed remembers.
pub const FEED_LOCATIONS_MAX: usize = 16;
/// Maximum changes in a page of a feed, or in a batch of a projection.
pub const FEED_PAGE_CHANGES_MAX: usize = 1_000;
/// The scan of a partition's feed ends after the change with which it reaches this many bytes.
pub const FEED_PAGE_BYTES_SOFT_MAX: usize = 4 << 20;
/// Time for which a feed reports a removal, in ms.
pub const FEED_MARK_RETENTION_MS: u64 = 7 * 24 * 60 * 60 * 1_000;
/// Maximum calls or sends in one batch.
pub const BATCH_ITEMS_MAX: usize = 1_000;
/// Maximum bytes of the results and failures in the response to a batch. The node buffers them all.
pub const BATCH_RESULTS_BYTES_MAX: usize = RESULT_BYTES_MAX;
/// Minimum parts of a transaction.
pub const PARTS_MIN: usize = 2;
/// Maximum parts of a transaction. Each one holds its key until all later ones have run.
pub const PARTS_MAX: usize = 16;
/// Largest argument or result of a part, in bytes of JSON.
pub const PART_BYTES_MAX: usize = 1 << 20;
/// Time that a part waits for its key while earlier parts hold theirs, in ms.
pub const PART_WAIT_MS: u64 = 5_000;
/// Age of a flow from which a part stops waiting for its key, in ms, until others overtake the transaction.
pub const PART_FLOW_WAIT_MS: u64 = 250;
/// Maximum entries that one turn changes, or a flow between two awaits. Converting a stored field does not count.
pub const ENTRY_CHANGES_MAX: usize = 10_000;
/// Maximum collections of one object, including those that a running flow has replaced.
pub const COLLECTIONS_PER_OBJECT_MAX: usize = 256;
/// Time for which the staged entries of a restore are kept after the last chunk, in ms.
pub const STAGED_ENTRIES_RETENTION_MS: u64 = 60 * 60 * 1_000;
/// Maximum bytes that one execution of a step streams to a log. Its attempt keeps them in memory.
pub const STEP_OUTPUT_BYTES_MAX: usize = 16 << 20;
/// Maximum permits of a cluster-wide limit.
pub const LIMIT_PERMITS_MAX: u32 = 1_000_000;
/// Maximum permits that one invocation holds or waits for.
pub const PERMITS_PER_INVOCATION_MAX: usize = 1_024;
/// Maximum limits of one step.
pub const LIMITS_PER_STEP_MAX: usize = 4;
/// Largest result of a watched handler, in bytes. Each watcher may buffer a copy.
pub const WATCHED_BYTES_MAX: usize = 2 << 20;
/// Journal entries at which a flow that was accepted before level 9 is cancelled. Later flows have
/// [`crate::quota::JOURNAL_BYTES`] instead.
pub const JOURNAL_ENTRIES_MAX: u32 = 10_000;
/// Additional journal entries that a cancelled flow may use for compensation before it fails.
pub const JOURNAL_ENTRIES_TO_END: u32 = 1_000;
/// Journal entries reserved for the flow itself. External signals cannot use them.
pub const JOURNAL_ENTRIES_FOR_FLOW: u32 = 1_000;
/// Maximum size of a journal that is stored in its completion row, as counted by [`crate::journal::packed_bytes`]. It
/// fits a journal that reads and writes a state of 16 KiB.
pub const ORDERED_PACKED_JOURNAL_BYTES_MAX: u64 = 48 << 10;
/// The same in log entries before level 16.
pub const PACKED_JOURNAL_BYTES_MAX: u64 = 16 << 10;
/// Maximum consecutive steps of a flow with `eager_steps` that have started and lack a committed result.
pub const UNCOMMITTED_STEPS_MAX: usize = 16;
/// Maximum bytes of uncommitted results beside which such a step starts.
pub const UNCOMMITTED_STEP_BYTES_MAX: usize = 64 << 10;
/// Default of [`crate::quota::MAILBOX`], in invocations of all classes together.
pub const MAILBOX_MAX: u64 = 100_000;
/// Maximum messages that one turn may send.
pub const SENDS_PER_TURN_MAX: usize = 1_000;
/// Maximum bytes of a turn's input, changed fields, messages and result together.
pub const TURN_BYTES_MAX: usize = 33 << 20;
/// Largest result of a step, and of a handler, in bytes.
pub const RESULT_BYTES_MAX: usize = 32 << 20;
/// Maximum size of one command, in bytes. Every message that carries commands between nodes has room for it
/// (`abide-node` asserts this). The size is checked when a command is created, and again before it enters the log.
pub const COMMAND_BYTES_MAX: usize = 35 << 20;
/// Bytes that a flow's command reserves for the fields other than its messages.
pub const APPEND_HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum commands in one log entry. Larger batches did not improve throughput.
pub const COMMANDS_PER_ENTRY_MAX: usize = 512;
/// An entry is closed once its commands reach this many bytes.
pub const ENTRY_BYTES_SOFT_MAX: usize = 128 << 10;
/// Bytes of entries at which a log write is closed, so that it does not delay other partitions for long.
pub const WRITE_BYTES_SOFT_MAX: usize = 4 << 20;
/// Maximum bytes of entries that one message to a follower carries, unless a single entry is larger.
pub const RAFT_MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum results of plain calls that a replica remembers, for requests that are repeated after a failover.
pub const RECENT_RESULTS_MAX: usize = 16_384;
/// Maximum bytes of these results.
pub const RECENT_RESULT_BYTES_MAX: usize = 2 << 20;
/// Maximum timers that one command fires; more due ones follow in further commands.
pub const TIMERS_PER_COMMAND_MAX: usize = 256;
/// Maximum outbox messages that travel in one delivery.
pub const DELIVERY_MESSAGES_MAX: usize = 256;
/// Maximum headers of a request. The HTTP/1 parser refuses more than 100 without naming a limit.
pub const HEADERS_MAX: usize = 96;
/// Request headers: bytes of all names and values together.
pub const HEADER_BYTES_MAX: usize = 32 << 10;
/// Maximum bytes of a caller's claims together, with one byte between them. Each of its requests stores them.
pub const CLAIMS_BYTES_MAX: usize = 16 << 10;
/// Longest request path with query, in bytes.
pub const URL_BYTES_MAX: usize = 16 << 10;
/// How long the result of an invocation with an idempotency key, or of a send, is kept by default, in ms.
pub const RETENTION_DEFAULT_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum failed attempts of an invocation that are kept for display.
pub const FAILURES_KEPT: usize = 10;
/// Number of newest dead letters that a partition keeps for a service. Older ones expire, unless a handler sent them.
pub const LETTERS_MAX: u64 = 1_000;
/// Time for which every dead letter is kept, in ms.
pub const LETTER_RETENTION_MS: u64 = 14 * 24 * 60 * 60 * 1000;
/// State versions and numbers of dead letters that a restore skips at least. No partition uses this many between two
/// snapshots.
pub const NUMBERS_SKIPPED_MIN: u64 = 1 << 32;
/// Maximum key holders in a call chain. A deeper chain is treated as runaway recursion.
pub const CALL_CHAIN_MAX: usize = 64;
/// Maximum invocations that wait for one result, or for one promise.
pub const SINKS_MAX: usize = 10_000;
/// Maximum flows of one object that have freed its key for a condition. Each change of the object evaluates them all.
pub const KEY_WAITERS_MAX: usize = 128;
/// Maximum expiries that one command carries out; more due ones follow in further commands.
pub const EXPIRIES_PER_COMMAND_MAX: usize = 256;
/// Maximum rows that one command of expiries removes: a journal alone may have [`JOURNAL_ENTRIES_MAX`].
pub const EXPIRED_ROWS_PER_COMMAND_SOFT_MAX: usize = 4_096;
/// Bytes of stored values after which a command leaves its remaining timers, expiries or wake-ups to the next one.
pub const SCANNED_BYTES_PER_COMMAND_SOFT_MAX: usize = 4 << 20;
/// Delay after which a scheduled run counts as missed and the catch-up policy applies, in ms.
pub const SCHEDULE_LATE_MS: u64 = 10_000;
/// Maximum runs of one firing. A schedule that has missed more fires again.
pub const SCHEDULE_CATCH_UP_MAX: usize = 100;
/// Maximum queued runs of a schedule. The leader queues the next chunk once it fits.
pub const SCHEDULE_QUEUED_MAX: usize = 2 * SCHEDULE_CATCH_UP_MAX;
/// Maximum tracked runs of a schedule. Older runs continue untracked.
pub const SCHEDULE_ACTIVE_MAX: usize = 64;
/// Cancelled runs in a row at which a schedule that cancels its earlier runs reports a fault.
pub const SCHEDULE_CANCELLED_MAX: u32 = 3;
/// Longest schedule expression, in bytes.
pub const SCHEDULE_SPEC_BYTES_MAX: usize = 256;
/// Shortest period of a schedule, in ms: each run is an invocation in the log.
pub const SCHEDULE_PERIOD_MS_MIN: u64 = 1_000;
/// Largest input of a schedule, in bytes: [`SCHEDULE_CATCH_UP_MAX`] runs with it enter the log at once.
pub const SCHEDULE_INPUT_BYTES_MAX: usize = 64 << 10;
/// Maximum repeating timers of one object. The command that deletes the object ends them all.
pub const REPEATING_TIMERS_MAX: usize = 100;
/// Maximum bytes of a schedule's last fault that are kept for display.
pub const SCHEDULE_FAULT_BYTES_MAX: usize = 512;
/// Maximum partitions of a cluster. The next id belongs to [`crate::id::PartitionId::META`].
pub const PARTITIONS_MAX: u32 = 1023;
/// Maximum nodes of a cluster, excluding removed ones. Each node has a meta replica.
pub const NODES_MAX: usize = 256;
/// Longest peer, ingress or admin address of a node, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 256;
/// Longest zone, build text, cluster id or id of a data directory, in bytes.
pub const NODE_TEXT_BYTES_MAX: usize = 128;
/// Maximum deployments that are registered at a time.
pub const DEPLOYMENTS_MAX: usize = 4_096;
/// Maximum bytes of a deployment's manifest.
pub const MANIFEST_BYTES_MAX: usize = 8 << 20;
/// Maximum bytes of all manifests together, because every node keeps them in memory.
pub const ALL_MANIFESTS_BYTES_MAX: usize = 128 << 20;
/// Maximum bytes of a failure message that are kept.
pub const FAILURE_MESSAGE_BYTES_MAX: usize = 16 << 10;

/// Bytes to which an ended invocation truncates the message of its last failure.
pub const LAST_FAILURE_BYTES_MAX: usize = 4 << 10;
/// Largest value of a step in a Postgres transaction, in bytes. The journal may wrap it, so it is below
/// [`RESULT_BYTES_MAX`].
pub const POSTGRES_STEP_BYTES_MAX: usize = 16 << 20;

// A turn must fit in one command, including its headers and names.
const _: () = assert!(TURN_BYTES_MAX + (1 << 20) < COMMAND_BYTES_MAX);
const _: () = assert!(RESULT_BYTES_MAX + (1 << 20) < COMMAND_BYTES_MAX);
// A flow's call must fit too. It carries its headers and a small argument twice.
const _: () = assert!(BODY_BYTES_MAX + 2 * HEADER_BYTES_MAX + (1 << 20) < COMMAND_BYTES_MAX);
const _: () = assert!(2 * REPEATED_ARGUMENT_BYTES_MAX <= BODY_BYTES_MAX);
const _: () = assert!(STATE_VALUE_BYTES_MAX < TURN_BYTES_MAX);
const _: () = assert!(JOURNAL_ENTRIES_FOR_FLOW < JOURNAL_ENTRIES_MAX);
const _: () = assert!(KEY_BYTES_MAX + NAME_BYTES_MAX + STATE_NAME_BYTES_MAX < 60_000);
const _: () = assert!(PARTITIONS_MAX == crate::id::PartitionId::META.0);
// An oversized response would be replaced with a failure, which would abort the earlier parts of a committed
// transaction.
const _: () = assert!((PARTS_MAX + 1) * PART_BYTES_MAX < RESULT_BYTES_MAX);

/// Time that a workflow without a retention keeps the promises of a key without a run, in ms.
pub const UNRETAINED_PROMISE_MS: u64 = 60_000;

/// Returns how long a workflow keeps the promises of a key without a run, in ms. It is never 0, because a webhook may
/// overtake the start of any run.
#[must_use]
pub fn early_promise_ms(retention_ms: u64) -> u64 {
    if retention_ms == 0 { UNRETAINED_PROMISE_MS } else { retention_ms }
}
