//! Compares the local replicas with the status reports of other nodes.
//!
//! * **Divergence.** Replicas chain a hash over their writes, so equal indexes have equal hashes (invariant I9). A
//!   replica that a majority of voters contradicts stops, saves evidence and is rebuilt, unless the quorum needs it.
//!   Without such a majority an alarm rises and no replica is removed. A snapshot carries the faults of its source, so
//!   a copy and its source count as one witness until the copy has applied entries on which all voters agree.
//! * **Missed removal.** A group stops sending to a removed replica, so the replica may never apply its own removal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_partition::Members;
use tokio::time::Instant;

use super::{Replicas, evidence};
use crate::cluster::wire::ReplicaStatus;
use crate::cluster::{LastStatus, Symptom, node_of};
use crate::driver::disk::Disk;
use crate::driver::fatal::Fatal;

pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// Time before a new replica can count as removed. It exceeds the lifetime of a status report.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// Consecutive differing comparisons before a dispute is reported. The deciding replica may not have reported yet.
const DISPUTES_MIN: u32 = 3;
/// The number of log entries saved from a diverged replica.
const EVIDENCE_ENTRIES: u64 = 1_024;

/// The result of comparing the local replica's hashes with those of its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HashVerdict {
    Sound,
    /// At this index a majority has another hash.
    Wrong {
        index: u64,
        own: u64,
        others: u64,
    },
    /// Another replica has a different hash at this index, and neither hash has a majority.
    Disputed {
        index: u64,
    },
}

/// The action that the review of a replica requires.
#[derive(PartialEq, Eq)]
pub(crate) enum Review {
    Keep,
    /// Fail the replica's requests. A later review saves its evidence and removes it.
    Suspend,
    Remove,
}

impl Replicas {
    /// Returns the reports of all nodes if a review is due.
    pub(crate) fn begin_review(&mut self) -> Option<BTreeMap<NodeId, LastStatus>> {
        (self.settings.meta && self.review.take(Instant::now())).then(|| self.cluster.statuses())
    }

    pub(crate) fn review(
        &mut self,
        id: PartitionId,
        reports: &BTreeMap<NodeId, LastStatus>,
        disk: &mut Disk,
    ) -> Result<Review, Fatal> {
        let now = Instant::now();
        let mut others: Vec<&ReplicaStatus> = reports
            .iter()
            .filter(|(node, _)| **node != self.settings.node)
            .flat_map(|(_, report)| &report.status.replicas)
            .filter(|replica| replica.partition == id.0)
            .collect();
        self.confirm_copy(id, &others);
        others.retain(|other| reports.get(&node_of(other.replica)).is_some_and(|report| report.connected));
        let stays = |replica| {
            reports.get(&node_of(replica)).is_some_and(|report| report.is_alive(now) && !report.status.stopping)
        };
        let review = match self.compare(id, &others, stays) {
            Some(index) => self.quarantine(id, index, disk)?,
            None => Review::Keep,
        };
        if review != Review::Remove && self.is_forgotten(id, &others) {
            tracing::info!(partition = %id, "the group has removed this replica");
            return Ok(Review::Remove);
        }
        Ok(review)
    }

    /// Records that a replica has installed its leader's snapshot.
    pub(crate) fn note_copy(&mut self, id: PartitionId) {
        let Some(local) = self.open.get_mut(&id) else { return };
        let statuses = self.cluster.statuses();
        local.copy_of = local.partition.leader().map(|leader| {
            let mut replicas = statuses.values().flat_map(|report| &report.status.replicas);
            replicas.find(|other| (other.partition, other.replica) == (id.0, leader)).map_or(leader, witness)
        });
    }

    /// Makes a copy a witness of its own once every other voter shares a hash that the copy computed itself.
    fn confirm_copy(&mut self, id: PartitionId, others: &[&ReplicaStatus]) {
        let Some(local) = self.open.get_mut(&id).filter(|local| local.copy_of.is_some()) else { return };
        let own = local.partition.hash_points();
        let agrees = |voter: &u64| {
            let mut points = others.iter().filter(|other| other.replica == *voter).flat_map(|other| &other.hashes);
            *voter == local.partition.replica() || points.any(|point| own.contains(&(point.index, point.hash)))
        };
        if local.partition.members().voters.iter().all(agrees) {
            local.copy_of = None;
        }
    }

    /// Reports differing hashes. Returns the index of the divergence if the replica must be rebuilt.
    fn compare(&mut self, id: PartitionId, others: &[&ReplicaStatus], stays: impl Fn(u64) -> bool) -> Option<u64> {
        let local = self.open.get_mut(&id)?;
        let members = local.partition.members();
        let replica = local.partition.replica();
        let points = local.partition.hash_points().iter().copied();
        let verdict = judge(replica, local.copy_of.unwrap_or(replica), points, others, &members);
        local.disputes =
            if matches!(verdict, HashVerdict::Disputed { .. }) { local.disputes.saturating_add(1) } else { 0 };
        match verdict {
            HashVerdict::Disputed { .. } if local.disputes < DISPUTES_MIN => None,
            HashVerdict::Sound => None,
            HashVerdict::Disputed { index } => {
                self.metrics.diverged(id);
                self.cluster.observe(Symptom::Divergence);
                tracing::error!(
                    partition = %id, index,
                    "replicas differ, and no hash has a majority; compare them before trusting either"
                );
                None
            }
            HashVerdict::Wrong { index, .. } if is_needed(replica, &members, others, stays) => {
                self.metrics.diverged(id);
                self.cluster.observe(Symptom::Divergence);
                tracing::error!(partition = %id, index, "this replica has diverged, and is kept while the quorum needs it");
                None
            }
            HashVerdict::Wrong { index, own, others } => {
                tracing::error!(
                    partition = %id, replica = %ReplicaId::from_u64(replica), index, own, others,
                    "this replica differs from the majority and will be rebuilt"
                );
                self.metrics.diverged(id);
                self.cluster.observe(Symptom::Divergence);
                Some(index)
            }
        }
    }

    /// Saves the evidence of a diverged replica. The controller replaces the replica after its removal.
    fn quarantine(&mut self, id: PartitionId, index: u64, disk: &mut Disk) -> Result<Review, Fatal> {
        let Some(local) = self.open.get_mut(&id) else { return Ok(Review::Keep) };
        let replica = ReplicaId::from_u64(local.partition.replica());
        let Some(taken) = local.partition.export()? else {
            // Saving evidence must wait for the checkpoint in flight. The replica answers no requests meanwhile.
            local.condemned = true;
            return Ok(Review::Suspend);
        };
        let first =
            local.partition.applied_index().saturating_sub(EVIDENCE_ENTRIES).max(local.partition.log_start()) + 1;
        let last = local.partition.applied_index();
        let entries = disk.store()?.entries(id.0, first, last + 1, u64::MAX)?;
        let name = format!("{id}-{replica}-{index}");
        evidence::save(self.settings.evidence.as_deref(), &name, taken.rows, entries);
        Ok(Review::Remove)
    }

    /// Returns whether the group continues without the local replica and the placement no longer includes it.
    fn is_forgotten(&self, id: PartitionId, others: &[&ReplicaStatus]) -> bool {
        let Some(local) = self.open.get(&id) else { return false };
        let stats = local.partition.stats();
        let own = LocalProgress {
            replica: local.partition.replica(),
            term: stats.term,
            applied: stats.applied,
            open_for: local.opened.elapsed(),
        };
        let wanted = self.cluster.wanted();
        own.is_forgotten(wanted.placements.get(&id).map(|row| row.replicas.as_slice()), others)
    }
}

struct LocalProgress {
    replica: u64,
    term: u64,
    applied: u64,
    open_for: Duration,
}

impl LocalProgress {
    /// Returns whether a leader reports a group without this replica, and `wanted` excludes it too.
    fn is_forgotten(&self, wanted: Option<&[u64]>, others: &[&ReplicaStatus]) -> bool {
        // Ignore reports from before the group added this replica.
        if self.open_for < GRACE_PERIOD {
            return false;
        }
        // Keep the replica if it is wanted, or while the wanted placement is unknown.
        if wanted.is_none_or(|wanted| wanted.contains(&self.replica)) {
            return false;
        }
        others.iter().any(|leader| {
            leader.leads
                && leader.term >= self.term
                && leader.applied > self.applied
                && leader.members.as_ref().is_some_and(|members| !members.contains(self.replica))
        })
    }
}

/// Returns the replica whose state `status` vouches for.
fn witness(status: &ReplicaStatus) -> u64 {
    status.copy_of.unwrap_or(status.replica)
}

/// Returns whether `count` finds a majority of the voters, and of the outgoing voters during a change of members.
fn is_majority(members: &Members, count: impl Fn(&[u64]) -> usize) -> bool {
    let carries = |voters: &[u64]| count(voters) > voters.len() / 2;
    carries(&members.voters) && (!members.is_joint() || carries(&members.voters_outgoing))
}

/// Returns whether the group would lack a quorum without `replica`. The leader may know newer members than this
/// replica.
fn is_needed(replica: u64, members: &Members, others: &[&ReplicaStatus], stays: impl Fn(u64) -> bool) -> bool {
    let remain = |voters: &[u64]| {
        others
            .iter()
            .filter(|other| other.replica != replica && voters.contains(&other.replica) && stays(other.replica))
            .count()
    };
    let reported = others.iter().filter_map(|other| other.members.as_ref());
    !reported.chain([members]).all(|members| is_majority(members, remain))
}

/// Compares the hash points of `replica` with those of the other voters.
fn judge(
    replica: u64,
    own_witness: u64,
    points: impl Iterator<Item = (u64, u64)>,
    others: &[&ReplicaStatus],
    members: &Members,
) -> HashVerdict {
    let votes = |replica| members.voters.contains(&replica) || members.voters_outgoing.contains(&replica);
    let mut verdict = HashVerdict::Sound;
    for (index, own) in points {
        let hash_of =
            |other: &ReplicaStatus| other.hashes.iter().find(|point| point.index == index).map(|point| point.hash);
        let wins = |hash: u64| {
            is_majority(members, |voters| {
                let agreeing =
                    others.iter().filter(|other| voters.contains(&other.replica) && hash_of(other) == Some(hash));
                let this = (hash == own && voters.contains(&replica)).then_some(own_witness);
                agreeing.map(|other| witness(other)).chain(this).collect::<BTreeSet<_>>().len()
            })
        };
        let hashes = others.iter().filter(|other| votes(other.replica)).filter_map(|other| hash_of(other));
        for hash in hashes.filter(|hash| *hash != own) {
            if wins(hash) {
                return HashVerdict::Wrong { index, own, others: hash };
            }
            if !wins(own) {
                verdict = HashVerdict::Disputed { index };
            }
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::wire::HashPoint;

    fn replica(replica: u64, points: &[(u64, u64)]) -> ReplicaStatus {
        let hashes = points.iter().map(|(index, hash)| HashPoint { index: *index, hash: *hash }).collect();
        ReplicaStatus { replica, hashes, ..ReplicaStatus::default() }
    }

    /// Judges replica 1. The others are numbered from 2, and those above `voters` are learners.
    fn judged(own: &[(u64, u64)], others: &[&[(u64, u64)]], voters: u64) -> HashVerdict {
        let others: Vec<_> = (2..).zip(others).map(|(number, points)| replica(number, points)).collect();
        judge(1, 1, own.iter().copied(), &others.iter().collect::<Vec<_>>(), &Members::of(1..=voters))
    }

    #[test]
    fn learners_are_judged_and_do_not_judge() {
        assert_eq!(judged(&[(64, 1)], &[&[(64, 9)]], 1), HashVerdict::Sound);
        assert_eq!(judged(&[(64, 1)], &[&[], &[(64, 9)], &[(64, 9)]], 3), HashVerdict::Disputed { index: 64 });
        let learner = judge(2, 2, [(64, 9)].into_iter(), &[&replica(1, &[(64, 1)])], &Members::of([1]));
        assert_eq!(learner, HashVerdict::Wrong { index: 64, own: 9, others: 1 });
    }

    #[test]
    fn new_voters_do_not_outvote_the_only_outgoing_voter() {
        let members = Members { voters_outgoing: vec![1], ..Members::of([1, 2, 3]) };
        let others = [2, 3].map(|number| replica(number, &[(64, 9)]));
        assert_eq!(
            judge(1, 1, [(64, 1)].into_iter(), &others.each_ref(), &members),
            HashVerdict::Disputed { index: 64 }
        );
    }

    #[test]
    fn copies_of_one_snapshot_are_one_witness() {
        for sources in [[Some(1), Some(1)], [None, Some(2)]] {
            let others = [(2, sources[0]), (3, sources[1])]
                .map(|(number, copy_of)| ReplicaStatus { copy_of, ..replica(number, &[(64, 9)]) });
            let verdict = judge(1, 1, [(64, 1)].into_iter(), &others.each_ref(), &Members::of([1, 2, 3]));
            assert_eq!(verdict, HashVerdict::Disputed { index: 64 });
        }
    }

    #[test]
    fn replica_is_needed_unless_a_quorum_remains() {
        let members = Members::of([1, 2, 3]);
        let others = [2, 3].map(|number| replica(number, &[]));
        assert!(!is_needed(1, &members, &others.each_ref(), |_| true));
        assert!(is_needed(1, &members, &others.each_ref(), |replica| replica != 3));
        assert!(is_needed(1, &Members::of([1]), &others.each_ref(), |_| true));
        let leader = ReplicaStatus { members: Some(Members::of([1, 2])), ..replica(2, &[]) };
        assert!(is_needed(1, &Members::of([2]), &[&leader], |_| true), "it has not applied its promotion yet");
    }

    #[test]
    fn equal_or_incomparable_replicas_are_sound() {
        assert_eq!(judged(&[(64, 1)], &[&[(64, 1)], &[(64, 1)]], 3), HashVerdict::Sound);
        assert_eq!(judged(&[(64, 1)], &[&[(128, 7)], &[(192, 8)]], 3), HashVerdict::Sound);
        assert_eq!(judged(&[], &[&[(64, 1)]], 3), HashVerdict::Sound);
    }

    #[test]
    fn only_the_minority_replica_is_wrong() {
        let wrong = HashVerdict::Wrong { index: 64, own: 9, others: 1 };
        assert_eq!(judged(&[(64, 9)], &[&[(64, 1)], &[(64, 1)]], 3), wrong);
        assert_eq!(judged(&[(64, 1)], &[&[(64, 9)], &[(64, 1)]], 3), HashVerdict::Sound);
    }

    #[test]
    fn difference_without_a_majority_is_disputed() {
        assert_eq!(judged(&[(64, 1)], &[&[(64, 9)]], 3), HashVerdict::Disputed { index: 64 });
        assert_eq!(judged(&[(64, 1)], &[&[(64, 9)], &[(64, 8)]], 3), HashVerdict::Disputed { index: 64 });
    }

    /// A new replica that took an older report for its removal would leave its group stuck.
    #[test]
    fn replica_is_removed_only_if_group_and_placement_exclude_it() {
        let leader = |members: &[u64], term, applied| ReplicaStatus {
            leads: true,
            term,
            applied,
            members: Some(Members::of(members.iter().copied())),
            ..ReplicaStatus::default()
        };
        let own = LocalProgress { replica: 9, term: 3, applied: 50, open_for: GRACE_PERIOD };
        let without = leader(&[1, 2], 3, 60);
        assert!(own.is_forgotten(Some(&[1, 2]), &[&without]));
        assert!(!own.is_forgotten(Some(&[1, 2, 9]), &[&without]), "it is wanted");
        assert!(!own.is_forgotten(None, &[&without]), "the placement is unknown");
        let new = LocalProgress { open_for: GRACE_PERIOD - Duration::from_millis(1), ..own };
        assert!(!new.is_forgotten(Some(&[1, 2]), &[&without]), "the report may predate the replica");
        let own = LocalProgress { open_for: GRACE_PERIOD, ..new };
        for (other, why) in [
            (leader(&[1, 2, 9], 3, 60), "it belongs to the group"),
            (leader(&[1, 2], 2, 60), "an earlier leader"),
            (leader(&[1, 2], 3, 50), "it may not have applied the change that takes it in"),
            (ReplicaStatus { leads: false, ..leader(&[1, 2], 3, 60) }, "a follower"),
        ] {
            assert!(!own.is_forgotten(Some(&[1, 2]), &[&other]), "{why}");
        }
    }
}
