//! Snapshots of partitions outside of the nodes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// What to save.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotBody {
    /// One partition; all when absent.
    pub partition: Option<String>,
}

/// What was saved.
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
    /// Its name.
    pub id: String,
    /// Of which partition.
    pub partition: String,
    /// The log index that it is the state of.
    pub index: u64,
    /// When it was made.
    pub created_at: Time,
    /// The node that made it.
    pub node: String,
    /// Rows in it.
    pub rows: u64,
    /// Parts in it.
    pub parts: u64,
    /// As it is stored.
    pub bytes: u64,
    /// Parts that were new.
    pub uploaded_parts: u64,
    /// Their bytes.
    pub uploaded_bytes: u64,
    /// Parts that were there already.
    pub reused_parts: u64,
}

/// A partition that was not saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotFailed {
    /// Which.
    pub partition: String,
    /// Why.
    pub error: String,
}

/// What is in the store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Snapshots {
    /// The cluster whose they are.
    pub cluster_id: String,
    /// Where the store is.
    pub place: String,
    /// They, the newest first.
    pub snapshots: Vec<Snapshot>,
}

/// A snapshot. One that cannot be read has a fault, and only what its name says.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Snapshot {
    /// Its name.
    pub id: String,
    /// Of which partition.
    pub partition: String,
    /// The log index that it is the state of.
    pub index: u64,
    /// What its manifest says.
    #[serde(flatten)]
    pub manifest: Option<SnapshotManifest>,
    /// Why its manifest cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<SnapshotFault>,
}

/// What the manifest of a snapshot says.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotManifest {
    /// The term of that entry.
    pub term: u64,
    /// When it was made.
    pub created_at: Time,
    /// The time of the log.
    pub log_time: Time,
    /// The node that made it.
    pub node: String,
    /// Rows in it.
    pub rows: u64,
    /// Parts in it.
    pub parts: usize,
    /// As it is stored.
    pub bytes: u64,
    /// As it is in a node.
    pub state_bytes: u64,
}

/// Something that is wrong with a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotFault {
    /// A stable code.
    pub code: String,
    /// In words.
    pub message: String,
}

/// What to check.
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

/// What a check found.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Verified {
    /// The snapshot.
    pub id: String,
    /// Whether all of it was read.
    pub deep: bool,
    /// Whether nothing is wrong.
    pub sound: bool,
    /// What is wrong.
    pub faults: Vec<SnapshotFault>,
    /// The snapshot, when its manifest can be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Snapshot>,
}
