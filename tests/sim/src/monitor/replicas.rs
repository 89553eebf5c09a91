//! Follows each replica after every pass of its driver: its applied entries, its hash, its tables and its group's
//! members.

use std::time::Duration;

use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_partition::{Members, Partition};
use abide_storage::{LogStore as _, MemLog};
use tokio::time::Instant;

use super::Observations;
use crate::model;
use crate::violation::{Check, Invariant, check};

/// The time between two comparisons of a replica with the model, per node of the cluster.
const COMPARE_INTERVAL: Duration = Duration::from_millis(700);
/// The longest time without a leader once the faults have stopped.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// The longest joint configuration once the faults have stopped.
const JOINT_MAX: Duration = Duration::from_secs(10);

pub(super) struct GroupProgress {
    members: Members,
    previous_members: Members,
    /// The index of the last change of members, or a slightly later one.
    changed_index: u64,
    changed_at: Instant,
    led_at: Instant,
}

#[derive(Default)]
pub(super) struct MonitoredReplica {
    replica: u64,
    generation: u8,
    applied: u64,
    /// The time of the last comparison with the model. `None` requests one.
    compared_at: Option<Instant>,
}

impl Observations {
    pub(super) fn observe_replicas(
        &mut self,
        place: usize,
        log: &MemLog,
        replicas: &[(PartitionId, &Partition)],
    ) -> Check {
        let now = Instant::now();
        for (id, partition) in replicas.iter().copied() {
            let progress = self.replicas.entry((place, id)).or_default();
            let replica = partition.replica();
            let generation = partition.generation();
            if (progress.replica, progress.generation) != (replica, generation) {
                self.counts.add("installed snapshots", u64::from(progress.replica == replica));
                self.consensus.locate(replica, place);
                *progress = MonitoredReplica { replica, generation, ..MonitoredReplica::default() };
            }
            let before = std::mem::replace(&mut progress.applied, partition.applied_index());
            let interval = COMPARE_INTERVAL * self.scenario.node_count as u32;
            // The model has only the latest state, and a failed store cannot be read.
            let compares = id != PartitionId::META
                && !self.scenario.is_mixed
                && progress.compared_at.is_none_or(|at| now - at >= interval)
                && progress.applied >= self.history.last_index(id)
                && !self.disks.has_failed(place);
            if compares {
                progress.compared_at = Some(now);
            }
            let is_first = partition.applied_index() > self.history.last_index(id);
            if before != partition.applied_index() {
                self.observe_entries(id, partition, log, before)?;
            }
            if (is_first || compares) && !self.disks.has_failed(place) {
                self.observe_indexes(id, partition)?;
            }
            if compares {
                self.counts.count("comparisons");
                model::compare(partition.view(), &self.history.model.parts[id.0 as usize])?;
            }
            if partition.leading().is_some()
                && let Some(group) = self.groups.get_mut(&id)
            {
                group.led_at = now;
            }
        }
        Ok(())
    }

    /// Checks unfinished indexes after each commit, because most backfills end between two regular comparisons.
    fn observe_indexes(&mut self, id: PartitionId, partition: &Partition) -> Check {
        if self.scenario.indexes.is_none() || id == PartitionId::META {
            return Ok(());
        }
        if !model::index::has_unfinished(partition.view())? {
            self.indexing.remove(&id);
            return Ok(());
        }
        self.indexing.insert(id);
        self.counts.count("unfinished indexes");
        model::index::compare(partition.view(), &self.history.model.parts[id.0 as usize])
    }

    /// Checks the entries after index `before` that `partition` has applied.
    fn observe_entries(&mut self, id: PartitionId, partition: &Partition, log: &MemLog, before: u64) -> Check {
        let stats = partition.stats();
        let committed = self.history.last_index(id);
        let entries = log.entries(id.0, stats.first.max(before + 1), stats.applied + 1, u64::MAX);
        for entry in entries.map_err(|error| Invariant::I14Snapshots.violation(error))? {
            self.history.applied(id, &entry)?;
        }
        check(stats.applied <= self.history.last_index(id), Invariant::I1NoLostWork, || {
            format!("{id}: entry {} was applied but is in no log", stats.applied)
        })?;
        self.history.check_hash(id, stats.applied, stats.state_hash)?;
        if let Some(term) = partition.leading() {
            self.consensus.leads(id.0, term, partition.replica())?;
        }
        if stats.applied <= committed {
            return Ok(());
        }
        self.counts.add("entries", stats.applied - committed);
        let now = Instant::now();
        let group = self.groups.entry(id).or_insert_with(|| GroupProgress {
            members: stats.members.clone(),
            previous_members: Members::default(),
            changed_index: 0,
            changed_at: now,
            led_at: now,
        });
        // Members change when an entry is applied, so the previous ones may have committed these entries.
        let candidates = [&stats.members, &group.members, &group.previous_members];
        let has_quorum = candidates.iter().any(|members| self.consensus.has_quorum(id.0, stats.applied, members));
        if group.members != stats.members {
            self.counts.count("member changes");
            group.previous_members = std::mem::replace(&mut group.members, stats.members);
            group.changed_index = stats.applied;
            group.changed_at = now;
        }
        check(has_quorum, Invariant::I1NoLostWork, || {
            format!("{id}: entry {} was applied before a majority synced it", stats.applied)
        })
    }

    fn progress(&self, id: PartitionId, replica: u64) -> Option<&MonitoredReplica> {
        self.replicas.iter().find(|((_, of), progress)| *of == id && progress.replica == replica).map(|(_, it)| it)
    }

    fn all_members(&self, holds: impl Fn(PartitionId, &GroupProgress, &MonitoredReplica) -> bool) -> bool {
        self.groups.iter().all(|(id, group)| {
            group
                .members
                .all()
                .into_iter()
                .all(|member| self.progress(*id, member).is_some_and(|it| holds(*id, group, it)))
        })
    }

    pub(crate) fn has_converged(&self) -> bool {
        self.all_members(|id, _, replica| replica.applied == self.history.last_index(id))
    }

    pub(crate) fn request_comparisons(&mut self) {
        self.replicas.values_mut().for_each(|replica| replica.compared_at = None);
    }

    pub(crate) fn are_all_compared(&self) -> bool {
        self.all_members(|id, _, replica| id == PartitionId::META || replica.compared_at.is_some())
    }

    /// Returns whether every group survives the loss of any one node. A member that has missed the last change could
    /// depend on the lost node, so all must have applied it.
    pub(crate) fn tolerates_loss(&self) -> bool {
        self.all_members(|_, group, replica| {
            let is_stable = !group.members.is_joint() && group.changed_at.elapsed() > Duration::from_secs(1);
            is_stable && group.members.voters.len() >= 3 && replica.applied >= group.changed_index
        })
    }

    /// Returns whether an earlier incarnation of `wanted` votes in the group.
    pub(crate) fn displaces_voter(&self, id: PartitionId, wanted: ReplicaId) -> bool {
        let voters = self.groups.get(&id).into_iter().flat_map(|group| &group.members.voters);
        voters.map(|voter| ReplicaId::from_u64(*voter)).any(|voter| voter.node == wanted.node && voter < wanted)
    }

    /// Returns whether `node` is a member of any group other than meta.
    pub(crate) fn holds_data(&self, node: NodeId) -> bool {
        let groups = self.groups.iter().filter(|(id, _)| **id != PartitionId::META);
        groups.flat_map(|(_, group)| group.members.all()).any(|member| ReplicaId::from_u64(member).node == node)
    }

    pub(crate) fn check_liveness(&self, calm_since: Instant) -> Check {
        for (id, group) in &self.groups {
            check(group.led_at.max(calm_since).elapsed() <= LEADERLESS_MAX, Invariant::L1Leaders, || {
                format!("{id} has no leader among {}", group.members)
            })?;
            let is_stuck = group.members.is_joint() && group.changed_at.max(calm_since).elapsed() > JOINT_MAX;
            check(!is_stuck, Invariant::L5NotJoint, || format!("{id} is still changing members: {}", group.members))?;
        }
        Ok(())
    }
}
