//! Decides from the status reports whether requests to this node would succeed. It sends no messages, so it never
//! waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide_model::id::{NodeId, PartitionId};
use abide_partition::Members;
use tokio::time::Instant;

use super::wire::NodeStatus;
use super::{Cluster, Route, SILENCE_MAX, node_of};

/// Time for which a partition with a quorum may lack a leader. Requests wait through an election, and a failover must
/// not take every node out of its load balancer.
const ELECTION_MAX: Duration = Duration::from_secs(5);
/// Time for which the node's disk or its copy of meta may stand still.
const STALL_MAX: Duration = Duration::from_secs(3);

/// The latest report of each partition's leader.
#[derive(Default)]
pub(super) struct LeaderReports(Mutex<BTreeMap<PartitionId, LeaderReport>>);

struct LeaderReport {
    node: NodeId,
    term: u64,
    members: Members,
    at: Instant,
}

impl LeaderReports {
    fn all(&self) -> MutexGuard<'_, BTreeMap<PartitionId, LeaderReport>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, node: NodeId, status: &NodeStatus, at: Instant) {
        let mut all = self.all();
        for replica in status.replicas.iter().filter(|replica| replica.leads) {
            let partition = PartitionId(replica.partition);
            if all.get(&partition).is_none_or(|known| known.term <= replica.term) {
                let members = replica.members.clone().unwrap_or_default();
                all.insert(partition, LeaderReport { node, term: replica.term, members, at });
            }
        }
    }
}

/// The state of a partition, as one node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// Whether the partition has a reachable leader, or is about to elect one.
    pub serves: bool,
    /// The number of voters that the last leader reported.
    pub voters: usize,
    /// The number of those voters on live nodes.
    pub reachable: usize,
    /// The time since a leader last reported, if one ever did.
    pub leader_silent: Option<Duration>,
}

/// The partitions that a ready node must serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadyScope {
    All,
    /// Those with a quorum, and at least one. The node must also reach meta, which shows that it is with the majority.
    Partial,
}

/// The reason why requests to a node would fail. It names no nodes, because probes need no credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotReady {
    #[error("no leader with a quorum is reachable for {stopped} of {partitions} partitions")]
    NoQuorum { stopped: usize, partitions: u32 },
    #[error("a full disk stops new invocations in {full} of {partitions} partitions")]
    DiskFull { full: usize, partitions: u32 },
    #[error("the node has not received the cluster's tables yet")]
    NoTables,
    #[error("the node is catching up in {waiting} of {groups} raft groups; keep the other nodes running")]
    CatchingUp { waiting: usize, groups: u32 },
    #[error("the node has paused its handlers for a short time, after repeated crashes outside of any handler")]
    PausedAfterCrashes,
    #[error("the node has not compared its stored types with those of the cluster yet")]
    Unadmitted,
    #[error("the node's disk or its copy of the cluster's tables makes no progress")]
    Stalled,
}

impl Cluster {
    /// Returns the availability of each given partition.
    pub fn availability(&self, partitions: impl Iterator<Item = PartitionId>) -> Vec<(PartitionId, Availability)> {
        let now = Instant::now();
        let mut alive = BTreeSet::from([self.node()]);
        alive.extend(self.all_statuses().iter().filter(|(_, report)| report.is_alive(now)).map(|(node, _)| *node));
        let reachable = |voters: &[u64]| voters.iter().filter(|voter| alive.contains(&node_of(**voter))).count();
        let has_quorum = |voters: &[u64]| voters.is_empty() || reachable(voters) > voters.len() / 2;
        let cut_off_from = self.cut_off_from();
        let assess = |leader: &LeaderReport| {
            let members = &leader.members;
            let silent = now.saturating_duration_since(leader.at);
            // Another leader may reach voters that this node cannot. It steps down if it loses its quorum.
            let is_led_elsewhere = leader.node != self.node() && alive.contains(&leader.node) && silent < SILENCE_MAX;
            let can_commit = has_quorum(&members.voters) && has_quorum(&members.voters_outgoing);
            // No election replaces a leader that only this node misses.
            let awaits_election = silent < ELECTION_MAX && cut_off_from != Some(leader.node);
            Availability {
                serves: is_led_elsewhere || (can_commit && awaits_election),
                voters: members.voters.len(),
                reachable: reachable(&members.voters),
                leader_silent: Some(silent),
            }
        };
        // A new leader serves before its first report, and an engine without a cluster never reports.
        let unreported = |id| Availability { serves: self.route(id) == Route::Here, ..Availability::default() };
        let leaders = self.0.leader_reports.all();
        partitions.map(|id| (id, leaders.get(&id).map_or_else(|| unreported(id), assess))).collect()
    }

    /// Checks that the cluster's `partitions` would accept a new invocation from this node, and that the node has caught
    /// up since its start.
    pub fn check_readiness(&self, partitions: u32, scope: ReadyScope) -> Result<(), NotReady> {
        let excused = self.check_serving(partitions, scope)?;
        self.check_caught_up(partitions, &excused)?;
        self.check_progress()
    }

    /// Tokens, deployments and reads need this node's own replicas, even if it leads nothing. A stall of all disks does not
    /// count, because no other node would serve better.
    fn check_progress(&self) -> Result<(), NotReady> {
        let now = Instant::now();
        let reports = self.all_statuses();
        let Some(own) = reports.get(&self.node()) else { return Ok(()) };
        let has_healthy_disk = reports.values().any(|report| report.is_alive(now) && report.status.disk_delay_ms == 0);
        let disk_hangs = has_healthy_disk && Duration::from_millis(own.status.disk_delay_ms) >= STALL_MAX;
        if disk_hangs || own.stalled_for(PartitionId::META) >= STALL_MAX { Err(NotReady::Stalled) } else { Ok(()) }
    }

    /// Returns the stopped partitions that `scope` excuses.
    fn check_serving(&self, partitions: u32, scope: ReadyScope) -> Result<Vec<PartitionId>, NotReady> {
        let all = || (0..partitions).map(PartitionId);
        let stopped = self.availability(all()).into_iter().filter(|(_, state)| !state.serves);
        let stopped: Vec<PartitionId> = stopped.map(|(id, _)| id).collect();
        let is_excused = || {
            stopped.len() < all().len()
                && stopped.iter().all(|id| self.lacks_quorum(*id))
                && self.availability([PartitionId::META].into_iter()).iter().all(|(_, meta)| meta.serves)
        };
        if !(stopped.is_empty() || scope == ReadyScope::Partial && is_excused()) {
            return Err(NotReady::NoQuorum { stopped: stopped.len(), partitions });
        }
        match all().filter(|id| self.full_node(*id).is_some()).count() {
            0 => Ok(stopped),
            full => Err(NotReady::DiskFull { full, partitions }),
        }
    }

    /// Returns whether too many voters are down or have a hung disk.
    fn lacks_quorum(&self, partition: PartitionId) -> bool {
        let reported = self.0.leader_reports.all().get(&partition).map(|leader| leader.members.voters.clone());
        // A node that starts during the outage hears of no leader.
        let placed = || self.wanted().placements.get(&partition).map(|row| row.replicas.clone());
        let Some(voters) = reported.or_else(placed) else { return false };
        let now = Instant::now();
        let reports = self.all_statuses();
        let can_vote = |voter: &&u64| {
            let report = reports.get(&node_of(**voter)).filter(|report| report.is_alive(now));
            report.is_some_and(|report| Duration::from_millis(report.status.disk_delay_ms) < STALL_MAX)
        };
        voters.iter().filter(can_vote).count() <= voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::DiskSpace;
    use crate::cluster::wire::ReplicaStatus;

    fn report(cluster: &Cluster, node: u32, leads: bool) {
        let members = leads.then(|| Members { voters: vec![1, 2, 3], ..Members::default() });
        let replicas = vec![ReplicaStatus { term: 1, leads, members, ..ReplicaStatus::default() }];
        cluster.record_status(NodeId(node), NodeStatus { replicas, ..NodeStatus::default() });
    }

    /// Returns the view of n1 in a cluster of three nodes with one partition.
    fn led_by(leader: u32) -> Cluster {
        let cluster = Cluster::new(NodeId(1));
        assert!(cluster.check_serving(1, ReadyScope::All).is_err());
        (1..=3).for_each(|node| report(&cluster, node, node == leader));
        cluster
    }

    #[tokio::test(start_paused = true)]
    async fn readiness_without_quorum_ends_at_once() {
        for leader in 1..=3 {
            let cluster = led_by(leader);
            cluster.silent(NodeId(2));
            assert_eq!(cluster.check_serving(1, ReadyScope::All), Ok(Vec::new()));
            cluster.silent(NodeId(3));
            assert!(cluster.check_serving(1, ReadyScope::All).unwrap_err().to_string().contains("1 of 1 partitions"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn partial_readiness_excuses_only_partitions_without_a_quorum() {
        let cluster = Cluster::new(NodeId(1));
        let lead = |node, groups: &[(u32, &[u64])]| {
            let replicas = groups.iter().map(|(partition, voters)| {
                let members = Some(Members { voters: voters.to_vec(), ..Members::default() });
                ReplicaStatus { partition: *partition, term: 1, leads: true, members, ..ReplicaStatus::default() }
            });
            cluster.record_status(NodeId(node), NodeStatus { replicas: replicas.collect(), ..NodeStatus::default() });
        };
        let passes = |scope| cluster.check_serving(2, scope).is_ok();
        lead(1, &[(0, &[1, 2, 4]), (PartitionId::META.0, &[1, 2, 3, 4, 5])]);
        lead(4, &[(1, &[3, 4, 5])]);
        [2, 3, 5].into_iter().for_each(|node| lead(node, &[]));

        tokio::time::advance(ELECTION_MAX).await;
        lead(1, &[(0, &[1, 2, 4]), (PartitionId::META.0, &[1, 2, 3, 4, 5])]);
        [2, 3, 5].into_iter().for_each(|node| lead(node, &[]));
        assert!(!passes(ReadyScope::Partial), "other nodes may reach the leader");
        cluster.silent(NodeId(5));
        assert!(passes(ReadyScope::Partial) && !passes(ReadyScope::All));
        cluster.silent(NodeId(3));
        assert!(!passes(ReadyScope::Partial), "this node is with the minority");
    }

    #[tokio::test(start_paused = true)]
    async fn readiness_during_election_lasts_for_a_limited_time() {
        let cluster = led_by(2);
        for is_ready in [true, false] {
            tokio::time::advance(ELECTION_MAX / 2).await;
            report(&cluster, 3, false);
            assert_eq!(cluster.check_serving(1, ReadyScope::All).is_ok(), is_ready);
        }
        report(&cluster, 3, true);
        assert_eq!(cluster.check_serving(1, ReadyScope::All), Ok(Vec::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn readiness_with_hung_disk_ends_only_if_another_disk_works() {
        let cluster = led_by(2);
        for (node, is_ready) in [(1, false), (2, false), (3, true)] {
            cluster.record_status(NodeId(node), NodeStatus { disk_delay_ms: 3_000, ..NodeStatus::default() });
            assert_eq!(cluster.check_progress().is_ok(), is_ready);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn readiness_with_stalled_meta_ends_until_it_applies_again() {
        let cluster = led_by(2);
        let report_meta = |node, applied| {
            let replicas = vec![ReplicaStatus { partition: PartitionId::META.0, applied, ..ReplicaStatus::default() }];
            cluster.record_status(NodeId(node), NodeStatus { replicas, ..NodeStatus::default() });
        };
        report_meta(2, 9);
        for second in 0..=STALL_MAX.as_secs() {
            report_meta(1, 5);
            assert_eq!(cluster.check_progress().is_ok(), second < STALL_MAX.as_secs());
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        report_meta(1, 6);
        assert_eq!(cluster.check_progress(), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn readiness_with_full_disk_ends_only_if_the_partition_needs_it() {
        for (leader, is_ready) in [(1, false), (2, true)] {
            let cluster = led_by(leader);
            cluster.set_space(DiskSpace { free: 1, reserve: 100, total: 400 });
            assert_eq!(cluster.check_serving(1, ReadyScope::All).is_ok(), is_ready);
        }
    }
}
