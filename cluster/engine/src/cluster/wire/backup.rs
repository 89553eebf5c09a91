//! The part of a node's status that describes its backups.

use prost::Message;

/// A node's view of the snapshot store. Times are in ms since the Unix epoch.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BackupStatus {
    /// When this process began to save snapshots; `None` if `snapshot.to` is not set.
    #[prost(uint64, optional, tag = "1")]
    pub saves_since: Option<u64>,
    /// The time of the newest cut that the store has for every partition.
    #[prost(uint64, optional, tag = "2")]
    pub whole_cut_at: Option<u64>,
    /// Partitions that the node leads and whose last full check found damage.
    #[prost(uint32, repeated, tag = "3")]
    pub damaged: Vec<u32>,
    /// The time since which the node has failed to save snapshots or to read the store.
    #[prost(uint64, optional, tag = "4")]
    pub failing_since: Option<u64>,
    /// Describes the earlier clusters in the store, beside which this node founded an empty one.
    #[prost(string, optional, tag = "5")]
    pub abandoned: Option<String>,
    /// Whether `snapshot.key` is set.
    #[prost(bool, tag = "10")]
    pub encrypts: bool,
}
