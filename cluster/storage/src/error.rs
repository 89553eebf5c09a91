//! Storage errors. Codes are stable, and the runbooks list each one.

use std::path::PathBuf;

/// A store operation failed.
///
/// Every variant except [`NotInLog`](Self::NotInLog) is fatal: the content of the disk is invalid or unknown, and only
/// a restart can verify it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The operating system failed a file operation while a store was opened. Nothing was acknowledged.
    #[error("cannot {action} `{}`: {source}; check the disk, its free space and the owner of the directory", path.display())]
    Io { action: &'static str, path: PathBuf, source: std::io::Error },

    /// The storage engine failed to open or to read. Includes checksum mismatches in its tables.
    #[error("the storage engine of the {store} at `{}` failed to {action}: {source}; do not delete files: {advice}", path.display())]
    Engine { store: &'static str, action: &'static str, path: PathBuf, advice: &'static str, source: Box<fjall::Error> },

    /// Synced data is unreadable. A crash cannot cause this.
    #[error(
        "journal `{}` is damaged at byte {offset}: {reason}; this replica may have lost acknowledged data: keep the \
         files, and replace a cluster member with an empty folder, or restore a single node from snapshots",
        path.display()
    )]
    JournalDamaged {
        path: PathBuf,
        /// Offset of the first byte of the batch that cannot be read.
        offset: u64,
        /// The defect, and the evidence that it is not an interrupted write.
        reason: String,
    },

    /// The journal files do not match the manifest.
    #[error(
        "journals of `{}` are not complete: {reason}; put the missing files back, or replace the replica",
        path.display()
    )]
    JournalMissing { path: PathBuf, reason: String },

    /// The log is readable, but lacks acknowledged writes.
    #[error(
        "the log of partition {partition} lost acknowledged data: the watermark records revision {acknowledged}, the log \
         holds revision {recovered}; this replica must not vote again under its identity: keep the files, and replace it"
    )]
    LostAcknowledged {
        partition: u32,
        /// Count of acknowledged changes of the partition's log, as the watermark recorded it.
        acknowledged: u64,
        /// The count that was recovered, 0 if the partition was not found at all.
        recovered: u64,
    },

    /// A file that proves a store complete is missing, does not parse, or contradicts the store.
    #[error(
        "`{}` cannot be trusted: {reason}; the store may have lost data, so keep the files, and \
         replace a cluster member with an empty folder, or restore a single node from snapshots",
        path.display()
    )]
    GuardDamaged { path: PathBuf, reason: String },

    /// The rows of a partition's log contradict each other.
    #[error("the log of partition {partition} is damaged: {reason}; keep the files, and replace the replica")]
    LogDamaged { partition: u32, reason: String },

    #[error(
        "row `{row}` has format version {found}, this build reads version {known}; run the newer version of the program"
    )]
    UnknownFormat { row: &'static str, found: u8, known: u8 },

    #[error("row `{row}` does not decode: {reason}; keep the files, and report this with the version of the program")]
    UndecodableRow { row: &'static str, reason: String },

    /// A commit failed after it may have reached the disk: it can be present or absent after a restart.
    ///
    /// The store refuses all further work. Never report the batch as "not executed".
    #[error(
        "a write to the {store} failed and it is unknown whether it is on disk: {reason}; stop the process, check the disk, \
         and start again"
    )]
    Indeterminate { store: &'static str, reason: String },

    #[error("the {store} refuses all work since an earlier write failed: stop the process and start it again")]
    Poisoned { store: &'static str },

    /// Another open handle, usually of another process, owns the directory. Nothing was changed.
    #[error("the {store} at `{}` is in use; stop the other process, or give this node its own directory", path.display())]
    InUse { store: &'static str, path: PathBuf },

    /// The write violates the log's invariants. Nothing was written, and the store is poisoned.
    #[error("invalid write to the log of partition {partition}: {reason}; this is a bug, please report it")]
    InvalidWrite { partition: u32, reason: String },

    /// The requested entries were trimmed. The store stays usable.
    #[error(
        "entry {index} of partition {partition} was trimmed: the log starts after {start}; send a snapshot instead"
    )]
    NotInLog {
        partition: u32,
        index: u64,
        /// Index of the last trimmed entry.
        start: u64,
    },
}

impl StorageError {
    /// The stable code of the error, as used in logs, alerts and runbooks.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Io { .. } => "ST001",
            Self::Engine { .. } => "ST002",
            Self::JournalDamaged { .. } => "ST003",
            Self::JournalMissing { .. } => "ST004",
            Self::LostAcknowledged { .. } => "ST005",
            Self::GuardDamaged { .. } => "ST006",
            Self::LogDamaged { .. } => "ST007",
            Self::UnknownFormat { .. } => "ST008",
            Self::UndecodableRow { .. } => "ST009",
            Self::Indeterminate { .. } => "ST010",
            Self::Poisoned { .. } => "ST011",
            Self::InvalidWrite { .. } => "ST012",
            Self::NotInLog { .. } => "ST013",
            Self::InUse { .. } => "ST014",
        }
    }

    pub(crate) fn io(action: &'static str, path: &std::path::Path, source: std::io::Error) -> Self {
        Self::Io { action, path: path.to_path_buf(), source }
    }
}
