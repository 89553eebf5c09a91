//! The two stores of a node: the raft log and the state that replaying it rebuilds.
//!
//! * [`LogStore`] holds the consensus logs of all partitions. Each [`LogBatch`] takes one `fsync`.
//!   Losing a synced batch is a safety bug, so the store refuses to open if it finds damage.
//! * [`StateStore`] holds ordered bytes. It is never synced per command; lost writes are replayed from the log.
//! * [`Overlay`] keeps the recent writes of one partition in memory above the shared state store.
//! * [`FjallLog`] and [`FjallState`] are the production stores, [`MemLog`] and [`MemState`] the models of their
//!   documented behaviour for simulation and tests. One conformance suite runs over both.
//! * [`DataDir`] makes sure that a directory belongs to this node, this cluster and one process.
//!
//! Nothing here reads a clock or draws a random number, and only the production stores have threads, which may sleep.
//! Every call may block on the disk, so callers run it on threads of their own.

mod compression;
mod error;
mod large_rows;
mod log;
mod starts;
mod state;

mod overlay;

mod memory;

mod fjall_log;
mod fjall_state;

mod compaction;
mod database;
mod files;
mod journal;
mod long_keys;
mod manifest;
mod preflight;
mod reclaim;
mod results;
mod row;
mod snapshots;
mod tuning;
mod watermark;

mod data_dir;
mod format_guard;
mod lineage;

pub use compaction::{Compaction, CompactionProgress};
pub use compression::{COMPRESSED_BYTES_MIN, compress, decompress, decompress_embedded};
pub use data_dir::{
    DataDir, DataDirError, Expected, IDENTITY_FORMAT, Identity, PendingDataDir, mark_second_cluster, raise_format,
};
pub use database::OPEN_FILES_MAX;
pub use error::StorageError;
pub use fjall_log::{FjallLog, FjallLogSettings};
pub use fjall_state::{FjallState, FjallStateSettings};
pub use format_guard::FormatGuard;
pub use lineage::FolderLineage;
pub use log::{
    EntryKind, GENERATIONS, HardState, LogBatch, LogEntry, LogPosition, LogReset, LogStore, LogWrite, Owner,
    PARTITIONS_MAX, RecoveredLog, STRETCH_BYTES, Stretch,
};
pub use memory::{CommitOutcome, MemLog, MemState};
pub use overlay::{
    Checkpoint, Export, ExportId, ExportedRows, IndexSnapshot, Overlay, SLOT_OVERHEAD_BYTES, SWEEP_ROWS, Sweep,
    TableSnapshot, WrittenKeys, drop_rows, generations, load_rows, paged_rows,
};
pub use starts::{DISTINCT_STARTS, next_start};
pub use state::{StateSnapshot, StateStore, StateWrite};
