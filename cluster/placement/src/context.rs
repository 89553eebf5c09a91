//! Queries about the cluster that all planning steps share.

use std::collections::BTreeSet;

use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::setting::{REPLACE_AFTER, REPLICATION_FACTOR};
use abide_model::table::NodeState;

use crate::{GroupSeen, PlanLimits, Seen, Wanted};

pub(crate) struct PlanContext<'a> {
    pub(crate) wanted: &'a Wanted,
    pub(crate) seen: &'a Seen,
    pub(crate) limits: &'a PlanLimits,
    /// The replication factor.
    pub(crate) factor: usize,
    replace_after_ms: u64,
}

impl<'a> PlanContext<'a> {
    pub(crate) fn new(wanted: &'a Wanted, seen: &'a Seen, limits: &'a PlanLimits) -> Self {
        Self { wanted, seen, limits, factor: factor(wanted), replace_after_ms: wanted.number(&REPLACE_AFTER) }
    }

    pub(crate) fn state(&self, node: NodeId) -> NodeState {
        self.wanted.nodes.get(&node).map_or(NodeState::Removed, |row| row.state())
    }

    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        self.seen.alive.get(&node).is_some_and(|liveness| liveness.alive)
    }

    /// Returns whether the node may keep its replicas.
    pub(crate) fn is_usable(&self, node: NodeId) -> bool {
        let silent_ms =
            self.seen.alive.get(&node).map_or(0, |liveness| if liveness.alive { 0 } else { liveness.silent_ms });
        self.state(node) == NodeState::Active && silent_ms < self.replace_after_ms
    }

    /// Returns whether the node may receive replicas and leaders.
    pub(crate) fn is_open(&self, node: NodeId) -> bool {
        self.state(node) == NodeState::Active && self.is_alive(node)
    }

    /// Returns whether the node may still exit because of its stored types, so that no group may come to need it.
    pub(crate) fn awaits_admission(&self, node: NodeId) -> bool {
        self.seen.alive.get(&node).is_some_and(|liveness| liveness.awaits_admission)
    }

    pub(crate) fn zone(&self, node: NodeId) -> &'a str {
        self.wanted.nodes.get(&node).map_or("", |row| row.zone())
    }

    /// Returns the group and its leader, if it has one and no membership change is in progress.
    pub(crate) fn led(&self, partition: PartitionId) -> Option<(&'a GroupSeen, ReplicaId)> {
        let group = self.seen.groups.get(&partition)?;
        let leader = group.leader.filter(|leader| group.voters.contains(leader) && self.is_alive(leader.node))?;
        (!group.joint).then_some((group, leader))
    }

    /// Returns whether a replica is in contact with its leader.
    pub(crate) fn is_responsive(&self, group: &GroupSeen, replica: ReplicaId) -> bool {
        let active = || group.progress.get(&replica).is_some_and(|progress| progress.active);
        self.is_alive(replica.node) && (group.leader == Some(replica) || active())
    }

    pub(crate) fn is_caught_up(&self, group: &GroupSeen, replica: ReplicaId) -> bool {
        let near = group.is_near(replica, self.limits.caught_up_entries);
        self.is_responsive(group, replica) && group.contains(replica) && near
    }

    pub(crate) fn has_quorum(&self, group: &GroupSeen, voters: &BTreeSet<ReplicaId>) -> bool {
        voters.iter().filter(|voter| self.is_responsive(group, **voter)).count() > voters.len() / 2
    }

    pub(crate) fn is_slow(&self, node: NodeId) -> bool {
        self.seen.alive.get(&node).is_some_and(|liveness| liveness.slow)
    }

    pub(crate) fn has_active_build(&self, partition: PartitionId, node: NodeId) -> bool {
        let active = self.seen.groups.get(&partition).map_or(0, |group| group.active_build);
        active == 0 || self.seen.alive.get(&node).is_some_and(|liveness| liveness.build == active)
    }

    pub(crate) fn can_lead(&self, group: &GroupSeen, replica: ReplicaId) -> bool {
        group.voters.contains(&replica) && self.is_open(replica.node) && self.is_caught_up(group, replica)
    }
}

/// Returns the replication factor.
pub(crate) fn factor(wanted: &Wanted) -> usize {
    usize::try_from(wanted.number(&REPLICATION_FACTOR)).unwrap_or(usize::MAX).max(1)
}

/// Rounds down to an odd number; 0 stays 0.
pub(crate) fn odd(number: usize) -> usize {
    number - usize::from(number.is_multiple_of(2) && number > 0)
}
