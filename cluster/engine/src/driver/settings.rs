//! The configuration of the drivers.

use std::path::PathBuf;
use std::time::Duration;

use abide_model::id::NodeId;
use abide_partition::Bounds;

use crate::request::Retention;

/// The node that founds a cluster: the first voter of every group.
pub const FOUNDER: NodeId = NodeId(1);

/// Selects the threads that write to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// Background threads write, so the node stays responsive while its disk hangs.
    Threads,
    /// The driver's thread writes, so the order of operations is deterministic.
    InPlace,
}

/// The node's identity and the limits of all its drivers together.
#[derive(Clone, Debug)]
pub struct DriverSettings {
    pub partitions: u32,
    pub node: NodeId,
    /// A number that is unique to this start of the node.
    pub start: u64,
    /// Identifies the program and its release. 0 if it has no handlers of its own.
    pub build: u64,
    /// Whether the node runs the meta group, which it needs to have peers.
    pub meta: bool,
    /// Total overlay bytes at which checkpoints begin. Proposals stop at twice this size. Each driver has an equal
    /// share.
    pub overlay_bytes: usize,
    /// Longest time between two checkpoints of a partition with changes.
    pub checkpoint_interval: Duration,
    /// Bytes of log kept for a lagging follower. A follower that lags more receives a snapshot.
    pub tail_bytes: u64,
    /// Range of ticks without a leader before a replica campaigns. Each timeout is drawn at random.
    pub election_ticks: (usize, usize),
    /// Maximum number of running attempts of flows and retried turns.
    pub attempts: usize,
    /// The default retention of completed invocations.
    pub retention: Retention,
    pub writers: Writers,
    /// The folder for the rows and entries of a diverged replica.
    pub evidence: Option<PathBuf>,
    /// Size limits of messages to other nodes.
    pub bounds: Bounds,
    /// Bytes of finished flows' journals kept for inspection, across all partitions.
    pub finished_bytes: usize,
    /// The time by which results and journals may expire late. Tests on a virtual clock need 0, because they advance it
    /// by exactly a retention.
    pub expiry_pause_ms: u64,
}
