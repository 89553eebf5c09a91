//! Partition snapshots in the external store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// A request to create snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotBody {
    /// One partition; all when absent.
    pub partition: Option<String>,
}

/// The result of creating snapshots.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotsMade {
    /// One for each partition.
    pub snapshots: Vec<SnapshotMade>,
    /// Partitions that were not saved.
    pub failed: Vec<SnapshotFailed>,
}

/// A snapshot that was just made.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotMade {
    /// The snapshot id.
    pub id: String,
    /// The name of the partition.
    pub partition: String,
    /// The log index of the saved state.
    pub index: u64,
    /// The creation time.
    pub created_at: Time,
    /// The node that made it.
    pub node: String,
    /// The number of rows.
    pub rows: u64,
    /// The number of parts.
    pub parts: u64,
    /// The stored size, in bytes.
    pub bytes: u64,
    /// The number of uploaded parts.
    pub uploaded_parts: u64,
    /// The size of the uploaded parts, in bytes.
    pub uploaded_bytes: u64,
    /// The number of parts that the store already had.
    pub reused_parts: u64,
}

/// A partition that was not saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotFailed {
    /// The name of the partition.
    pub partition: String,
    /// The error message.
    pub error: String,
}

/// The snapshots in the store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Snapshots {
    /// The cluster id.
    pub cluster_id: String,
    /// The location of the store.
    pub place: String,
    /// The snapshots, newest first.
    pub snapshots: Vec<Snapshot>,
}

/// A snapshot. An unreadable snapshot has only a fault and the fields that its id contains.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Snapshot {
    /// The snapshot id.
    pub id: String,
    /// The name of the partition.
    pub partition: String,
    /// The log index of the saved state.
    pub index: u64,
    /// The summary of a snapshot's manifest.
    #[serde(flatten)]
    pub manifest: Option<SnapshotManifest>,
    /// Why its manifest cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<SnapshotFault>,
}

/// The summary of a snapshot's manifest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotManifest {
    /// The term of the entry at the snapshot's index.
    pub term: u64,
    /// The creation time.
    pub created_at: Time,
    /// The time of the log.
    pub log_time: Time,
    /// The node that made it.
    pub node: String,
    /// The number of rows.
    pub rows: u64,
    /// The number of parts.
    pub parts: usize,
    /// The stored size, in bytes.
    pub bytes: u64,
    /// The size of the state on a node, in bytes.
    pub state_bytes: u64,
}

/// A fault in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotFault {
    /// A stable code.
    pub code: String,
    /// A human-readable description.
    pub message: String,
}

/// A request to verify a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyBody {
    /// The snapshot.
    pub id: String,
    /// Whether to read every part. With `false`, only their presence and sizes are checked.
    #[serde(default = "deep_by_default")]
    pub deep: bool,
}

fn deep_by_default() -> bool {
    true
}

/// The result of verifying a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Verified {
    /// The snapshot.
    pub id: String,
    /// Whether all of it was read.
    pub deep: bool,
    /// Whether no fault was found.
    pub sound: bool,
    /// The faults that were found.
    pub faults: Vec<SnapshotFault>,
    /// The snapshot, when its manifest can be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Snapshot>,
}
