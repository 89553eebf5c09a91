//! Decides whether a node that has started does its share of the replication. A rollout stops the next node as soon as
//! this one is ready, so readiness must wait for that.
//!
//! The check concerns only this node's part. A node that is down must not make the others unready, or no node would get
//! requests. For the same reason, the check passes for good once it has passed.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::table::NodeState;
use abide_placement::PlanLimits;
use tokio::time::Instant;

use super::wire::{FollowerStatus, ReplicaStatus};
use super::{Cluster, NotReady, Route, node_of};

impl Cluster {
    /// Checks that this node holds the votes that the groups need from it, and that its voters have caught up. The
    /// `excused` groups have no quorum, so no replica can catch up in them.
    ///
    /// # Errors
    /// Returns the reason, which names no nodes.
    pub(crate) fn check_caught_up(&self, partitions: u32, excused: &[PartitionId]) -> Result<(), NotReady> {
        if self.0.has_caught_up.load(Ordering::Relaxed) {
            return Ok(());
        }
        let wanted = self.wanted();
        let Some(own) = wanted.nodes.get(&self.node()) else {
            // A node that has just joined leads nothing, unlike a founder or an engine without a cluster.
            let is_founder = self.route(PartitionId(0)) == Route::Here;
            return if is_founder { Ok(()) } else { Err(NotReady::NoTables) };
        };
        if !self.is_alone() {
            let nodes = || wanted.nodes.iter();
            let open = nodes().filter(|(node, row)| row.state() == NodeState::Active && self.is_alive(**node)).count();
            let predecessors = nodes().filter(|(node, row)| row.address() == own.address() && !self.is_alive(**node));
            let predecessors: Vec<NodeId> = predecessors.map(|(node, _)| *node).collect();
            let leaders = self.leader_statuses();
            let is_served = |partition: &PartitionId| {
                let voters_needed = abide_placement::voters_wanted(&wanted, *partition, open);
                leaders.get(partition).is_some_and(|leader| self.serves_group(leader, voters_needed, &predecessors))
            };
            let groups = (0..partitions).map(PartitionId).chain([PartitionId::META]);
            let waiting = groups.filter(|partition| !is_served(partition) && !excused.contains(partition)).count();
            if waiting > 0 {
                return Err(NotReady::CatchingUp { waiting, groups: partitions + 1 });
            }
        }
        self.0.has_caught_up.fetch_or(excused.is_empty(), Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether reads should go to the leader, because this node's replica of `partition` arrives or leaves.
    ///
    /// A new replica lacks many entries. The group stops answering one that leaves, some seconds before its node notices.
    pub(crate) fn has_moving_replica(&self, partition: PartitionId) -> bool {
        let is_leaving = self.wanted().placements.get(&partition).is_some_and(|row| row.on(self.node()).is_none());
        (is_leaving || self.is_catching_up(partition)) && matches!(self.route(partition), Route::There(_))
    }

    fn is_catching_up(&self, partition: PartitionId) -> bool {
        let is_new = self.0.new_replicas.read().unwrap_or_else(PoisonError::into_inner).contains(&partition);
        is_new && self.applied(partition) > PlanLimits::default().caught_up_entries
    }

    /// Notes which of this node's own `replicas` have caught up.
    pub(super) fn note_own_progress(&self, replicas: &[ReplicaStatus]) {
        let lag_max = PlanLimits::default().caught_up_entries;
        let mut new = self.0.new_replicas.write().unwrap_or_else(PoisonError::into_inner);
        for replica in replicas {
            let partition = PartitionId(replica.partition);
            if self.applied(partition).saturating_sub(replica.applied) <= lag_max {
                new.remove(&partition);
            }
        }
    }

    /// Returns the report of each group's live leader. The highest term wins.
    fn leader_statuses(&self) -> BTreeMap<PartitionId, ReplicaStatus> {
        let now = Instant::now();
        let reports = self.statuses();
        let alive = reports.values().filter(|report| report.is_alive(now));
        let mut leaders: Vec<_> =
            alive.flat_map(|report| &report.status.replicas).filter(|replica| replica.leads).collect();
        leaders.sort_by_key(|leader| leader.term);
        leaders.into_iter().map(|leader| (PartitionId(leader.partition), leader.clone())).collect()
    }

    /// Returns whether the group of `leader` waits for nothing from this node. `predecessors` are the dead nodes at its
    /// address.
    fn serves_group(&self, leader: &ReplicaStatus, voters_needed: usize, predecessors: &[NodeId]) -> bool {
        let Some(members) = leader.members.as_ref().filter(|members| !members.is_joint()) else { return false };
        let mut voters = members.voters.iter().copied().map(ReplicaId::from_u64);
        // The group may never replace a predecessor, so this node waits only while another stop would cost the quorum.
        let alive = voters.clone().filter(|voter| self.is_alive(voter.node)).count();
        let can_spare_voter = alive.saturating_sub(1) > members.voters.len() / 2;
        if !can_spare_voter && voters.clone().any(|voter| predecessors.contains(&voter.node)) {
            return false;
        }
        let Some(own) = voters.find(|voter| voter.node == self.node()) else {
            return members.voters.len() >= voters_needed;
        };
        let has_caught_up = |follower: &FollowerStatus| {
            let lag = leader.last.saturating_sub(follower.matched);
            let follows = follower.active && !follower.snapshot && follower.matched > 0;
            follower.replica == own.to_u64() && follows && lag <= PlanLimits::default().caught_up_entries
        };
        node_of(leader.replica) == self.node() || leader.progress.iter().any(has_caught_up)
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::NodeInfo;
    use abide_model::table::{NodeRow, PlacementRow};
    use abide_partition::Members;
    use abide_placement::Wanted;

    use super::*;
    use crate::cluster::wire::NodeStatus;

    /// Returns the view of the last node, with one address for each node. Only n1, n2 and the last node are alive.
    fn view(addresses: &[&str]) -> Cluster {
        let row = |address: &&str| NodeRow {
            info: Some(NodeInfo { address: (*address).into(), ..NodeInfo::default() }),
            ..NodeRow::default()
        };
        let cluster = Cluster::new(NodeId(addresses.len() as u32));
        assert!(cluster.check_caught_up(1, &[]).unwrap_err().to_string().contains("tables"));
        let nodes = (1..).map(NodeId).zip(addresses.iter().map(row)).collect();
        cluster.set_wanted(Wanted { nodes, ..Wanted::default() });
        cluster.record_status(NodeId(2), NodeStatus::default());
        cluster
    }

    /// Lets n1 report that it leads both groups with 5,000 entries.
    fn passes(cluster: &Cluster, voters: &[u64], matched: u64) -> bool {
        let follower = |replica: &u64| FollowerStatus { replica: *replica, matched, active: true, snapshot: false };
        let lead = |partition: PartitionId| ReplicaStatus {
            partition: partition.0,
            replica: 1,
            leads: true,
            last: 5_000,
            members: Some(Members { voters: voters.to_vec(), ..Members::default() }),
            progress: voters.iter().map(follower).collect(),
            ..ReplicaStatus::default()
        };
        let replicas = [PartitionId(0), PartitionId::META].map(lead).into();
        cluster.record_status(NodeId(1), NodeStatus { replicas, ..NodeStatus::default() });
        cluster.check_caught_up(1, &[]).is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn new_node_waits_for_its_votes_and_then_stays_ready() {
        let cluster = view(&["a", "b", "c"]);
        assert!(!passes(&cluster, &[1], 5_000));
        assert!(!passes(&cluster, &[1, 2, 3], 100));
        assert!(passes(&cluster, &[1, 2, 3], 4_900));
        assert!(passes(&cluster, &[1, 2, 3], 100));
    }

    #[tokio::test(start_paused = true)]
    async fn dead_voter_delays_only_the_node_at_its_address() {
        assert!(passes(&view(&["a", "b", "c", "d"]), &[1, 2, 3], 5_000));
        let successor = view(&["a", "b", "c", "c"]);
        assert!(!passes(&successor, &[1, 2, 3], 5_000));
        assert!(passes(&successor, &[1, 2, 4], 5_000));
    }

    #[tokio::test(start_paused = true)]
    async fn dead_voter_in_a_group_that_can_spare_another_delays_no_node() {
        let successor = view(&["a", "b", "c", "d", "d"]);
        assert!(!passes(&successor, &[1, 2, 3, 4, 5], 5_000), "n3 is down too");
        successor.record_status(NodeId(3), NodeStatus::default());
        assert!(passes(&successor, &[1, 2, 3, 4, 5], 5_000));
    }

    #[test]
    fn replica_without_a_place_moves_unless_it_leads() {
        let cluster = Cluster::new(NodeId(1));
        let partition = PartitionId(0);
        for (term, replicas, leader, moves) in [(1, [1, 2], 2, false), (2, [2, 3], 2, true), (3, [2, 3], 1, false)] {
            let row = PlacementRow { replicas: replicas.into(), ..PlacementRow::default() };
            cluster.set_wanted(Wanted { placements: [(partition, row)].into(), ..Wanted::default() });
            cluster.leads(partition, term, Some(NodeId(leader)));
            assert_eq!(cluster.has_moving_replica(partition), moves, "term {term}");
        }
    }

    #[test]
    fn new_replica_is_catching_up_until_it_has_been_near_once() {
        let cluster = Cluster::new(NodeId(1));
        let report = |node, applied| {
            let replicas = vec![ReplicaStatus { applied, ..ReplicaStatus::default() }];
            cluster.record_status(NodeId(node), NodeStatus { replicas, ..NodeStatus::default() });
            cluster.is_catching_up(PartitionId(0))
        };
        assert!(!report(2, 5_000));
        cluster.set_hosted(PartitionId(0), true);
        assert_eq!([report(2, 5_000), report(1, 100), report(1, 4_500), report(2, 9_000)], [true, true, false, false]);
    }
}
