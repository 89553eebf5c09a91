//! The steps of a plan, and the limits on them.

use abide_model::command::MetaCommand;
use abide_model::id::{NodeId, PartitionId, ReplicaId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Propose this in meta.
    Meta(MetaCommand),
    /// Have the leader of a group change its members.
    ChangeMembers {
        partition: PartitionId,
        leader: NodeId,
        /// The wanted voters, encoded with [`ReplicaId::to_u64`]. They include the leader.
        voters: Vec<u64>,
        /// The wanted learners.
        learners: Vec<u64>,
    },
    /// Have the leader of a group hand over.
    Transfer { partition: PartitionId, leader: NodeId, to: ReplicaId },
}

/// Limits on the work in one plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanLimits {
    /// Maximum number of partitions with a joining replica.
    pub joining_max: usize,
    /// A replica has caught up when it lacks at most this many entries.
    pub caught_up_entries: u64,
    /// Maximum non-urgent leadership transfers per plan.
    pub transfers_max: usize,
    /// Minimum age of a leadership before a non-urgent transfer.
    pub settle_ms: u64,
    /// Maximum age of a leadership at which a replica still stays for the running steps of its node.
    pub draining_attempts_ms: u64,
    /// Maximum placement changes per plan.
    pub places_max: usize,
}

impl Default for PlanLimits {
    fn default() -> Self {
        Self {
            joining_max: 2,
            caught_up_entries: 1_000,
            transfers_max: 2,
            settle_ms: 10_000,
            draining_attempts_ms: 600_000,
            places_max: 64,
        }
    }
}
