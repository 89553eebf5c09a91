//! The observed cluster: node liveness and the reports of group leaders.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::id::{NodeId, PartitionId, ReplicaId};

/// The observed state of nodes and groups. It may be slightly stale, so the node that executes a step checks it again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// A missing node counts as briefly silent.
    pub alive: BTreeMap<NodeId, Liveness>,
    /// The reported groups, including meta.
    pub groups: BTreeMap<PartitionId, GroupSeen>,
    /// The replicas whose nodes still finish steps that they began as leaders.
    pub with_draining_attempts: BTreeSet<(PartitionId, ReplicaId)>,
    /// The nodes that flap or are distant.
    pub poorly_linked: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent facts")]
pub struct Liveness {
    pub alive: bool,
    /// Milliseconds since the last contact, capped at the time for which the observer has been listening.
    pub silent_ms: u64,
    /// The disk was slow recently, so the node should not lead.
    pub slow: bool,
    /// The number of its drivers, or 0 if it is unknown.
    pub drivers: usize,
    /// The fingerprint of its handlers, or 0.
    pub build: u64,
    /// Whether it is stopping, or has just stopped or restarted. The next node may follow.
    pub in_rollout: bool,
    /// Whether the cluster has yet to accept its stored types. A refusal ends the node.
    pub awaits_admission: bool,
}

/// A leader's report about its group. If several replicas claim leadership, the highest term wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupSeen {
    pub leader: Option<ReplicaId>,
    /// The age of the leadership.
    pub leader_since_ms: u64,
    pub term: u64,
    /// The voters. In a joint configuration, the incoming ones.
    pub voters: BTreeSet<ReplicaId>,
    /// Members that replicate the log but do not vote.
    pub learners: BTreeSet<ReplicaId>,
    /// Whether the group is in a joint configuration.
    pub joint: bool,
    /// First index that the leader's log still has.
    pub first_index: u64,
    /// Last index of the leader's log.
    pub last_index: u64,
    /// The leader's applied index, at which the group had these members.
    pub applied_index: u64,
    /// The only build that may lead without a pin, or 0 for any.
    pub active_build: u64,
    pub progress: BTreeMap<ReplicaId, ReplicaProgress>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// Last index it has acknowledged; 0 when it has acknowledged nothing yet.
    pub matched: u64,
    /// Whether it responded recently.
    pub active: bool,
    /// Whether it is being sent a snapshot.
    pub snapshot: bool,
}

impl GroupSeen {
    /// Returns the voters and learners.
    pub fn members(&self) -> impl Iterator<Item = ReplicaId> {
        self.voters.iter().chain(&self.learners).copied()
    }

    #[must_use]
    pub fn contains(&self, replica: ReplicaId) -> bool {
        self.voters.contains(&replica) || self.learners.contains(&replica)
    }

    /// Returns whether a replica lags by at most `entries` and needs no snapshot.
    #[must_use]
    pub fn is_near(&self, replica: ReplicaId, entries: u64) -> bool {
        let follows = |of: &ReplicaProgress| {
            let in_log = of.matched > 0 && of.matched.saturating_add(1) >= self.first_index;
            in_log && !of.snapshot && of.matched.saturating_add(entries) >= self.last_index
        };
        self.leader == Some(replica) || self.progress.get(&replica).is_some_and(follows)
    }

    #[must_use]
    pub fn on(&self, node: NodeId) -> Option<ReplicaId> {
        self.members().find(|replica| replica.node == node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_without_state_is_not_near() {
        let [leader, other] = [1, 2].map(|node| ReplicaId::first(NodeId(node)));
        let near = |first_index, progress| {
            let progress = BTreeMap::from([(other, progress)]);
            let group =
                GroupSeen { leader: Some(leader), first_index, last_index: 400, progress, ..GroupSeen::default() };
            assert!(group.is_near(leader, 1_000) && !group.is_near(ReplicaId::first(NodeId(3)), 1_000));
            group.is_near(other, 1_000)
        };
        let matched = |matched| ReplicaProgress { matched, active: true, snapshot: false };
        assert!(near(1, matched(1)) && near(301, matched(300)));
        assert!(!near(1, matched(0)), "it has acknowledged nothing");
        assert!(!near(302, matched(300)), "the log does not reach back to it");
        assert!(!near(1, ReplicaProgress { snapshot: true, ..matched(300) }), "a snapshot is on its way to it");
    }
}
