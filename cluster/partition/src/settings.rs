//! Settings of a partition's replica.

use abide_model::id::PartitionId;
use abide_model::limits::RAFT_MESSAGE_BYTES_MAX;

/// Bytes of entries per append. A larger entry is sent alone.
const MESSAGE_BYTES: usize = 256 << 10;
/// Maximum bytes in flight to one node from all groups: the capacity of its queue.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Bounds on a group's appends in flight to one replica.
const IN_FLIGHT_APPENDS_MIN: usize = 8;
const IN_FLIGHT_APPENDS_MAX: usize = 256;
/// Bytes of uncommitted entries at which a leader stops proposing.
pub(crate) const UNCOMMITTED_BYTES_SOFT_MAX: usize = 64 << 20;

/// Default number of log bytes kept for a lagging follower.
pub const TAIL_BYTES: u64 = 256 << 20;
/// The [`PartitionSettings::expiry_pause_ms`] of a real node.
pub const EXPIRY_PAUSE_MS: u64 = 250;
/// Default range of the election timeout, in ticks.
pub const ELECTION_TICKS: (usize, usize) = (8, 14);

/// The identity of a replica and the settings of its group. Group settings are the same on all nodes.
#[derive(Clone, Debug)]
pub struct PartitionSettings {
    pub partition: PartitionId,
    /// Fixed when the data directory is created.
    pub partitions: u32,
    /// Raft id of this replica, at least 1.
    pub replica: u64,
    /// The voters before the first log entry. They must match on all replicas, because a new one may replay the whole
    /// log.
    pub bootstrap_voters: Vec<u64>,
    /// Minimum and maximum election timeout, in ticks. raft-rs draws randomly from this range, so deterministic runs
    /// need equal bounds.
    pub election_ticks: (usize, usize),
    /// Entries kept after a checkpoint for lagging followers, in a group of several replicas.
    pub tail_entries: u64,
    /// A follower that lags by more bytes gets a snapshot. The limit grows by the bytes of state sent to it.
    pub tail_bytes_max: u64,
    /// Most bytes of applied entries that are kept in memory for slow followers.
    pub entry_cache_bytes: usize,
    pub bounds: Bounds,
    /// Capacity of the cache of finished flows; 0 disables it.
    pub finished_bytes: usize,
    /// The time by which results and journals may expire late, so that many share one log entry.
    pub expiry_pause_ms: u64,
    /// The fingerprint of this node's handlers, or 0 if it has none.
    pub build: u64,
}

/// Size limits for outgoing messages. Only simulations change them.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Most bytes of entries that one message to a follower carries, unless a single entry is larger. Followers refuse
    /// more than [`RAFT_MESSAGE_BYTES_MAX`].
    pub append: usize,
    /// Bytes per retransmission window, and bytes at which a frame to another node is full.
    pub window: usize,
}

impl Bounds {
    pub const REAL: Self = Self { append: RAFT_MESSAGE_BYTES_MAX, window: 1 << 20 };
}

impl PartitionSettings {
    /// A partition with one voter, this one.
    #[must_use]
    pub fn single(partition: PartitionId, partitions: u32) -> Self {
        Self {
            partition,
            partitions,
            replica: 1,
            bootstrap_voters: vec![1],
            election_ticks: ELECTION_TICKS,
            tail_entries: 256,
            tail_bytes_max: TAIL_BYTES,
            entry_cache_bytes: 256 << 10,
            bounds: Bounds::REAL,
            finished_bytes: 1 << 20,
            expiry_pause_ms: 0,
            build: 0,
        }
    }

    /// Returns the precision of log size estimates.
    pub(crate) fn run_bytes(&self) -> u64 {
        self.tail_bytes_max >> 8
    }

    /// Returns the raft configuration. It overrides these defaults of raft-rs (row B.2): one entry per message,
    /// unlimited sizes, no pre-vote and no quorum check.
    pub(crate) fn raft(&self, applied: u64) -> raft::Config {
        raft::Config {
            id: self.replica,
            election_tick: self.election_ticks.0,
            heartbeat_tick: 2,
            min_election_tick: self.election_ticks.0,
            max_election_tick: self.election_ticks.1.max(self.election_ticks.0) + 1,
            applied,
            max_size_per_msg: MESSAGE_BYTES as u64,
            max_inflight_msgs: appends_in_flight(self.partitions),
            check_quorum: true,
            // The commit index goes with the next append or heartbeat. A broadcast would double the messages for a
            // single command.
            skip_bcast_commit: true,
            pre_vote: true,
            // Leases count ticks, and a stopped process does not tick: reads go through the quorum.
            read_only_option: raft::ReadOnlyOption::Safe,
            max_uncommitted_size: UNCOMMITTED_BYTES_SOFT_MAX as u64,
            max_committed_size_per_ready: 4 << 20,
            // Entries that are proposed together share one message. `max_size_per_msg` does not limit such a batch.
            batch_append: true,
            ..raft::Config::default()
        }
    }
}

/// Returns how many unacknowledged appends a leader may have in flight to one replica. The appends of all groups must
/// fit into the queue to a node. Overflow is dropped and resent, which would reduce the throughput of an overloaded
/// cluster.
fn appends_in_flight(partitions: u32) -> usize {
    // One more group, meta.
    let groups = usize::try_from(partitions).unwrap_or(usize::MAX).saturating_add(1);
    (IN_FLIGHT_BYTES_MAX / MESSAGE_BYTES / groups).clamp(IN_FLIGHT_APPENDS_MIN, IN_FLIGHT_APPENDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_in_flight_fit_peer_queue() {
        assert_eq!([1, 8, 24, 1_000].map(appends_in_flight), [128, 28, 10, 8]);
        assert!(
            (1..=31).all(|partitions| (partitions as usize + 1) * appends_in_flight(partitions) * MESSAGE_BYTES <= 64 << 20)
        );
    }

    /// Row B.2.
    #[test]
    fn raft_config_overrides_unsuitable_defaults() {
        let config = PartitionSettings::single(PartitionId(0), 8).raft(0);
        config.validate().unwrap();
        assert!(config.check_quorum && config.pre_vote);
        assert_eq!(config.read_only_option, raft::ReadOnlyOption::Safe);
        assert!(config.max_size_per_msg > 0);
        assert!(config.max_uncommitted_size < u64::MAX && config.max_committed_size_per_ready < u64::MAX);
        let drawn = PartitionSettings { election_ticks: (9, 9), ..PartitionSettings::single(PartitionId(0), 8) };
        let config = drawn.raft(0);
        assert_eq!((config.min_election_tick, config.max_election_tick), (9, 10), "no choice is left");
    }
}
