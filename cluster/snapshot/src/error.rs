//! Snapshot errors. Codes are stable, and the runbooks list each one.

use crate::{BackupKeyError, PartHash, SnapshotId, Tag};

/// An object store operation failed. No variant carries credentials.
///
/// [`RetryingStore`](crate::RetryingStore) retries only [`Unavailable`](Self::Unavailable) and
/// [`Throttled`](Self::Throttled).
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    #[error("there is no object `{key}`")]
    NotFound { key: String },

    /// The condition of a write was not met, so this attempt wrote nothing.
    #[error("object `{key}` was changed by another writer")]
    PreconditionFailed { key: String },

    /// The store is unreachable or overloaded. A write may still have succeeded.
    #[error("cannot {action} `{key}`: {reason}; the store is unavailable, check the network and the service")]
    Unavailable { action: &'static str, key: String, reason: String },

    /// The store has answered 429, so a retry must wait for its limit.
    #[error("cannot {action} `{key}`: {reason}; the store limits the rate of requests")]
    Throttled { action: &'static str, key: String, reason: String },

    /// Authentication or authorization failed.
    #[error(
        "cannot {action} `{key}`: {reason}; check the credentials, their rights on the bucket, and the node's clock"
    )]
    Denied { action: &'static str, key: String, reason: String },

    /// The store cannot write conditionally, without which two nodes could undo each other's snapshots.
    #[error(
        "the store does not support conditional writes ({reason}); use one that does: S3, Google Cloud Storage with \
         `gs://`, Azure, or a store like S3 that honours `If-None-Match` and `If-Match` of PUT"
    )]
    Unsupported { reason: String },

    /// The store's response is inconsistent or exceeds the limit for this kind of object.
    #[error("object `{key}` is corrupt: {reason}")]
    Corrupt { key: String, reason: String },

    /// The request can never succeed: a missing bucket, a wrong region, an impossible key.
    #[error("cannot {action} `{key}`: {reason}; correct the location of the snapshots in the configuration")]
    Rejected { action: &'static str, key: String, reason: String },

    #[error(transparent)]
    Key(#[from] BackupKeyError),

    /// An object in an encrypted location does not decrypt. A writer can replace the version `tag`.
    #[error("object `{key}` fails authentication: it is damaged, was moved, or was written without the key")]
    Unauthentic { key: String, tag: Tag },
}

impl StoreError {
    /// The stable code of the error, as used in logs, alerts and runbooks.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotFound { .. } => "SN001",
            Self::PreconditionFailed { .. } => "SN002",
            Self::Unavailable { .. } | Self::Throttled { .. } => "SN003",
            Self::Denied { .. } => "SN004",
            Self::Unsupported { .. } => "SN005",
            Self::Corrupt { .. } => "SN006",
            Self::Rejected { .. } => "SN007",
            Self::Key(error) => error.code(),
            Self::Unauthentic { .. } => "SN035",
        }
    }

    /// Whether the same request may succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::Throttled { .. })
    }
}

#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "`{text}` is not a location of snapshots: {reason}; write `s3://bucket/prefix?region=…`, `gs://bucket/prefix`, \
     `az://container/prefix?account=…`, `file:///folder` or the path of a folder"
)]
pub struct LocationError {
    /// The text, without its query.
    pub text: String,
    pub reason: String,
}

impl LocationError {
    /// The stable code of the error, as used in logs, alerts and runbooks.
    #[must_use]
    pub fn code(&self) -> &'static str {
        "SN010"
    }
}

/// Building or reading a part failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PartError {
    #[error("part `{hash}` is damaged: {reason}")]
    Damaged { hash: PartHash, reason: String },

    #[error(
        "part `{hash}` has format version {found}, this build reads version {known}; run the newer version of the program"
    )]
    UnknownFormat { hash: PartHash, found: u8, known: u8 },

    #[error("row {row} of the state is out of order; this is a bug, please report it")]
    Unordered {
        /// Number of the row in the stream, from 0.
        row: u64,
    },

    #[error("row {row} of the state has {bytes} bytes, but the limit is {max}; this is a bug, please report it")]
    RowTooLarge {
        /// Number of the row in the stream, from 0.
        row: u64,
        /// Bytes of key and value.
        bytes: u64,
        max: u64,
    },

    /// The compressor failed, usually for want of memory.
    #[error("cannot compress a part: {reason}")]
    Compressor { reason: String },
}

impl PartError {
    /// The stable code of the error, as used in logs, alerts and runbooks.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Damaged { .. } => "SN011",
            Self::UnknownFormat { .. } => "SN012",
            Self::Unordered { .. } => "SN013",
            Self::RowTooLarge { .. } => "SN014",
            Self::Compressor { .. } => "SN015",
        }
    }
}

/// Creating, reading or removing a snapshot failed. The newest sound snapshot is unaffected.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    #[error(transparent)]
    Store(#[from] StoreError),

    #[error(transparent)]
    Part(#[from] PartError),

    /// An object other than a part does not decode, or contradicts itself.
    #[error("`{object}` is damaged: {reason}")]
    Damaged { object: String, reason: String },

    #[error(
        "`{object}` has format version {found}, this build reads version {known}; run the newer version of the program"
    )]
    UnknownFormat { object: String, found: u8, known: u8 },

    /// An object belongs to another cluster, partition or snapshot.
    #[error(
        "`{object}` has {what} `{found}`, expected `{expected}`; correct the cluster or the location of the \
         snapshots"
    )]
    Foreign { object: String, what: &'static str, found: String, expected: String },

    #[error("there are no snapshots of cluster `{cluster}` here; check the location and the cluster id")]
    NoCluster { cluster: String },

    #[error("cannot read the state to be written: {reason}")]
    Rows { reason: String },

    #[error("the snapshot at index {index} is superseded by `{newest}`")]
    Superseded { index: u64, newest: SnapshotId },

    #[error("the snapshot has {found} {what}, but the limit is {max}; use more partitions")]
    LimitExceeded { what: &'static str, found: u64, max: u64 },

    #[error("invalid {what}: {reason}")]
    Invalid { what: &'static str, reason: String },

    /// A worker thread panicked, or the runtime is shutting down.
    #[error("work on a snapshot was interrupted: {reason}")]
    Interrupted { reason: String },
}

impl SnapshotError {
    /// The stable code of the error, as used in logs, alerts and runbooks.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Store(error) => error.code(),
            Self::Part(error) => error.code(),
            Self::Damaged { .. } => "SN016",
            Self::UnknownFormat { .. } => "SN017",
            Self::Foreign { .. } => "SN018",
            Self::NoCluster { .. } => "SN019",
            Self::Rows { .. } => "SN020",
            Self::Superseded { .. } => "SN021",
            Self::LimitExceeded { .. } => "SN022",
            Self::Invalid { .. } => "SN023",
            Self::Interrupted { .. } => "SN024",
        }
    }

    /// Returns whether the failure is transient.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_retryable())
    }

    /// Returns whether the error affects only one snapshot, so that another may still be usable.
    #[must_use]
    pub fn is_about_snapshot(&self) -> bool {
        match self {
            Self::Store(error) => matches!(
                error,
                StoreError::NotFound { .. } | StoreError::Corrupt { .. } | StoreError::Unauthentic { .. }
            ),
            Self::Part(_) | Self::Damaged { .. } | Self::UnknownFormat { .. } | Self::Foreign { .. } => true,
            _ => false,
        }
    }
}
