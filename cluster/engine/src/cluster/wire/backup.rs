//! The part of a node's status that describes its backups.

use std::collections::BTreeMap;

use abide_model::id::Millis;
use prost::Message;

use crate::clock;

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
    /// The window of the continuous backup that applies to this node, in ms; 0 if it is off.
    #[prost(uint64, tag = "11")]
    pub window_ms: u64,
    /// Whether the node uploads no log, because `snapshot.key` is empty and the cluster has not accepted a plain log.
    #[prost(bool, tag = "12")]
    pub lacks_key: bool,
    /// The known end of each group's log in the store. Replicas keep the later entries.
    #[prost(btree_map = "uint32, message", tag = "13")]
    pub log_marks: BTreeMap<u32, LogMark>,
    /// The restorable periods as of the last listing, oldest first.
    #[prost(message, repeated, tag = "14")]
    pub log_ranges: Vec<RangeStatus>,
    /// The time since which this process has had a window.
    #[prost(uint64, optional, tag = "15")]
    pub window_since: Option<u64>,
    /// The node's uploads for the latest cut that it knows, and since then.
    #[prost(message, optional, tag = "16")]
    pub cut_uploads: Option<CutUploads>,
    /// The node's `snapshot.window` in ms.
    #[prost(uint64, tag = "17")]
    pub configured_window_ms: u64,
    /// The lowest [`abide_snapshot::SegmentTime::order`] for the next segment of any node.
    #[prost(uint64, tag = "18")]
    pub segment_order: u64,
    /// The number of the newest whole cut when `log_ranges` were listed.
    #[prost(uint64, tag = "19")]
    pub listed_cut: u64,
    /// The last gap that this process has found, which may not be in the store yet.
    #[prost(message, optional, tag = "20")]
    pub last_gap: Option<GapStatus>,
    /// Whether `snapshot.key` is `plain`.
    #[prost(bool, tag = "21")]
    pub accepts_plain: bool,
}

/// See [`abide_snapshot::LogGap`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct GapStatus {
    #[prost(uint64, tag = "1")]
    pub from: u64,
    #[prost(uint64, tag = "2")]
    pub cut: u64,
}

/// The uploads that belong to one cut.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CutUploads {
    /// The number of the cut.
    #[prost(uint64, tag = "1")]
    pub cut: u64,
    /// Its saved snapshots.
    #[prost(uint64, tag = "2")]
    pub snapshots: u64,
    /// Bytes of their new parts.
    #[prost(uint64, tag = "3")]
    pub snapshot_bytes: u64,
    /// Bytes of the segments since the cut began.
    #[prost(uint64, tag = "4")]
    pub log_bytes: u64,
}

impl CutUploads {
    /// Adds `other`. Only the uploads of the later cut count if the cuts differ.
    pub(crate) fn add(&mut self, other: Self) {
        if other.cut > self.cut {
            *self = other;
        } else if other.cut == self.cut {
            self.snapshots = self.snapshots.saturating_add(other.snapshots);
            self.snapshot_bytes = self.snapshot_bytes.saturating_add(other.snapshot_bytes);
            self.log_bytes = self.log_bytes.saturating_add(other.log_bytes);
        }
    }
}

/// The end of one group's log in the store.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LogMark {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The time through which the segments show that they are complete.
    #[prost(uint64, tag = "2")]
    pub complete_at: u64,
    /// The last time at which the store lacked nothing. It also advances while an idle cluster uploads no segments.
    #[prost(uint64, tag = "3")]
    pub current_at: u64,
}

impl LogMark {
    pub(crate) fn merge(&mut self, other: Self) {
        self.index = self.index.max(other.index);
        self.complete_at = clock::later_of(Millis(self.complete_at), Millis(other.complete_at)).0;
        self.current_at = clock::later_of(Millis(self.current_at), Millis(other.current_at)).0;
    }
}

/// See [`abide_snapshot::LogRange`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RangeStatus {
    #[prost(uint64, tag = "1")]
    pub from: u64,
    #[prost(uint64, tag = "2")]
    pub until: u64,
    #[prost(bool, tag = "3")]
    pub is_open: bool,
}
