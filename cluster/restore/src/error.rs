//! Errors of restores and copies.

use std::path::{Path, PathBuf};

use abide_model::erasure::ErasureId;
use abide_model::id::{Millis, PartitionId};
use abide_model::limits::PARTITIONS_MAX;
use abide_model::view::ReadError;
use abide_partition::PartitionError;
use abide_snapshot::{LogRange, SnapshotError, SnapshotId, StoreError};
use abide_storage::{DataDirError, StorageError};

use crate::replay::LogHole;

/// A newer snapshot that was unusable.
#[derive(Clone, Debug)]
pub struct PassedOver {
    pub id: SnapshotId,
    pub code: &'static str,
    pub reason: String,
}

/// A restore or copy failed. A failed restore removes its files.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// There is something in the folder already. Nothing was changed.
    #[error("`{}` is not empty: {reason}; restore into an empty or a new folder", path.display())]
    NotEmpty { path: PathBuf, reason: String },
    #[error(
        "{partition} has no snapshot that can be restored: {reason}. To restore the other partitions, add \
         `--without-partition {partition}`"
    )]
    NothingSound { partition: PartitionId, reason: String, passed: Vec<PassedOver> },
    /// `times` lists the values of `--as-of` that work, oldest first. Nothing was changed.
    #[error("no backup is as old as {as_of}; `--as-of` can restore {}", describe_times(.times, .ranges))]
    TooEarly { as_of: Millis, times: Vec<Millis>, ranges: Vec<LogRange> },
    /// `next` is the time of the next cut. Nothing was changed.
    #[error(
        "{as_of} cannot be restored, because {hole}. `--as-of` can restore the times up to {}{}, and `--without-log` \
         restores the last snapshots before a time",
        .hole.after,
        .next.map(|next| format!(" and from {next}")).unwrap_or_default()
    )]
    Hole { as_of: Millis, hole: LogHole, next: Option<Millis> },
    /// `earliest` is the time of the next cut, and `passed` has the damaged snapshots of the earlier ones.
    #[error("{}", describe_no_cut(*.earliest, .passed))]
    NoCut { earliest: Option<Millis>, passed: Vec<PassedOver> },
    #[error(
        "the replay of {partition} differs from the cluster's own result by entry {index}, at {time}. This is a bug; \
         please report it. An earlier time or `--without-log` avoids the entry"
    )]
    Diverged { partition: PartitionId, index: u64, time: Millis },
    #[error("a record of erasures is unusable, so erased data could return: {0}. `--undo-erasure all` accepts that")]
    ErasureRecord(#[source] SnapshotError),
    #[error(
        "the backup names later erasures ({count}) but lacks their keys, so erased data would return. If this store is a \
         copy, add the cluster's folder `erasures/` from the original. Otherwise pass `--undo-erasure {named}`, and \
         erase the keys again"
    )]
    UnrecordedErasure { named: String, count: usize },
    /// `clusters` names each cluster with its first erasures.
    #[error(
        "related clusters have erasures that this restore lacks: {clusters}. Pass `--repeat-erasures-of CLUSTER` for each \
         one that served your users, and `--ignore-erasures-of CLUSTER` for each drill"
    )]
    UndecidedErasures { clusters: String },
    #[error("the backup has no record of the erasure {0}")]
    UnknownErasure(ErasureId),
    #[error("too many erasures follow that time; choose a later time or fewer keys")]
    TooManyErasures,
    #[error("cluster {cluster} is not restored automatically, because {reason}; use `abide cluster restore`")]
    NeedsOperator { cluster: String, reason: &'static str },
    #[error(
        "{place} has the backups of {clusters}. If a disk was lost, run `abide cluster restore`, or let a single node \
         restore itself with `snapshot.restore = \"if-empty\"`"
    )]
    HasBackups { place: String, clusters: String },
    #[error("{reason}")]
    WhichCluster { reason: String },
    #[error("the snapshots need feature level {found}, but this program has {known}; use the newer version")]
    NewerFeatures { found: u32, known: u32 },
    #[error("the state of {partition} is invalid: {source}")]
    Rows { partition: PartitionId, source: ReadError },
    #[error(
        "the last {entries} entries in the log of {partition} cannot be applied, so a copy would lack them: {source}. \
         `--allow-incomplete` copies the tables without them"
    )]
    Incomplete { partition: PartitionId, entries: u64, source: Box<PartitionError> },
    #[error("the folder's list of erasures is unusable: {0}. `--allow-incomplete` copies the tables without it")]
    UnsavedErasures(#[source] SnapshotError),
    #[error("`{}` is not the data folder of a node", path.display())]
    NoNode { path: PathBuf },
    /// A partition to leave out does not exist, or none would remain.
    #[error("`--without-partition` takes partitions from p0 to {last}, and at least one must remain")]
    InvalidLeftOut { last: PartitionId },
    #[error(
        "the snapshots have {saved} partitions, so `--partitions` takes a multiple of {saved} up to \
         {PARTITIONS_MAX}, not {wanted}"
    )]
    InvalidPartitionCount { saved: u32, wanted: u32 },
    #[error("`{flag}` cannot be combined with more partitions")]
    SplitConflict { flag: &'static str },
    #[error(
        "more partitions need snapshots of one moment, but these disagree on {messages} messages. Restore \
         without `--partitions`, and then restore a snapshot of the new cluster with it"
    )]
    InconsistentSplit { messages: u64 },
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Folder(#[from] DataDirError),
}

impl RestoreError {
    /// Returns whether an object is damaged, forbidden or too new, so that another try would fail too.
    pub(crate) fn is_unreadable_backup(&self) -> bool {
        match self {
            Self::Snapshot(error) => !error.is_retryable(),
            other => matches!(other, Self::NewerFeatures { .. } | Self::Rows { .. }),
        }
    }

    /// The stable code of the error, as used in logs, alerts and runbooks.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotEmpty { .. } => "RS001",
            Self::NothingSound { .. } | Self::TooEarly { .. } | Self::NoCut { .. } => "RS002",
            Self::WhichCluster { .. } => "RS003",
            Self::NewerFeatures { .. } => "RS004",
            Self::Rows { .. } => "RS005",
            Self::Incomplete { .. } | Self::UnsavedErasures(_) => "RS006",
            Self::NoNode { .. } => "RS007",
            Self::InvalidLeftOut { .. } => "RS008",
            Self::InvalidPartitionCount { .. } | Self::SplitConflict { .. } => "RS009",
            Self::InconsistentSplit { .. } => "RS010",
            Self::NeedsOperator { .. } | Self::HasBackups { .. } => "RS011",
            Self::Hole { .. } => "RS012",
            Self::Diverged { .. } => "RS013",
            Self::ErasureRecord(_)
            | Self::UnrecordedErasure { .. }
            | Self::UndecidedErasures { .. }
            | Self::UnknownErasure(_)
            | Self::TooManyErasures => "RS014",
            Self::Snapshot(error) => error.code(),
            Self::Storage(error) => error.code(),
            Self::Folder(error) => error.code(),
        }
    }
}

impl From<StoreError> for RestoreError {
    fn from(error: StoreError) -> Self {
        Self::Snapshot(error.into())
    }
}

fn describe_times(times: &[Millis], ranges: &[LogRange]) -> String {
    let ranges = ranges.iter().map(|range| format!(", and every moment from {} to {}", range.from, range.until));
    let cuts = match times {
        [first, second, between @ .., last] if between.len() > 1 => {
            format!("{first}, {second}, {} more times, and {last}", between.len())
        }
        few => few.iter().map(Millis::to_string).collect::<Vec<_>>().join(", "),
    };
    ranges.fold(cuts, |text, range| text + &range)
}

/// Returns a function that wraps a read error of `partition`.
pub(crate) fn rows(partition: PartitionId) -> impl Fn(ReadError) -> RestoreError {
    move |source| RestoreError::Rows { partition, source }
}

fn describe_no_cut(earliest: Option<Millis>, passed: &[PassedOver]) -> String {
    let cause = match passed.first() {
        Some(first) => format!("no backup by that time is sound; `{}`: {}", first.id, first.reason),
        None => "no backup of all partitions is that old".to_owned(),
    };
    earliest.map_or_else(|| cause.clone(), |earliest| format!("{cause}; the next one is from {earliest}"))
}

pub(crate) fn temporary_file(folder: &Path, source: std::io::Error) -> StorageError {
    StorageError::Io { action: "use a temporary file in", path: folder.to_owned(), source }
}
