//! Compares the replicas of this node with what other nodes tell of theirs.
//!
//! * **Divergence.** Replicas chain a hash over their writes, so equal indexes have equal hashes (invariant I9). A replica that
//!   a majority of voters contradicts stops, saves evidence and is rebuilt, unless the quorum needs it. Without such a majority
//!   an alarm rises and no replica is removed. A snapshot carries the faults of its source, so a copy and its source count as
//!   one witness until the copy has applied entries on which all voters agree.
//! * **Forgotten.** A replica that was removed may never hear of it, because nobody speaks to it any more.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_model::id::{PartitionId, ReplicaId};
use abide_partition::Members;
use abide_storage::{LogStore, StateStore};
use tokio::time::Instant;

use super::evidence;
use super::{Driver, Fatal};
use crate::cluster::node_of;
use crate::cluster::wire::ReplicaStatus;

/// How often.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// How long a replica that begins is not compared with what others tell of its group. Longer than anything that is told
/// counts.
const NEW_TIME: Duration = Duration::from_secs(5);
/// Looks in a row at which replicas differ before it is called a dispute: one that could decide may not have spoken yet.
const DISPUTES_MIN: u32 = 3;
/// Log entries that are saved of a replica that is wrong.
const EVIDENCE_ENTRIES: u64 = 1_024;

/// The result of comparing the local replica's hashes with those of its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Nothing speaks against it.
    Sound,
    /// At this index a majority has another hash.
    Wrong { index: u64, own: u64, others: u64 },
    /// Another replica has a different hash at this index, and neither hash has a majority.
    Disputed { index: u64 },
}

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Looks at every replica now and then.
    pub(super) fn watch_replicas(&mut self) -> Result<(), Fatal> {
        let now = Instant::now();
        if !self.settings.meta || !self.chores.watch.is_due(now) {
            return Ok(());
        }
        let told = self.cluster.statuses();
        for id in self.hosted() {
            let mut others: Vec<&ReplicaStatus> = told
                .iter()
                .filter(|(node, _)| **node != self.settings.node)
                .flat_map(|(_, told)| &told.status.replicas)
                .filter(|replica| replica.partition == id.0)
                .collect();
            self.confirm_copy(id, &others);
            others.retain(|other| told.get(&node_of(other.replica)).is_some_and(|told| told.connected));
            let stays =
                |replica| told.get(&node_of(replica)).is_some_and(|told| told.is_alive(now) && !told.status.stopping);
            self.compare(id, &others, stays)?;
            if self.is_forgotten(id, &others) {
                tracing::info!(partition = %id, "its group has let this replica go");
                self.remove_replica(id)?;
            }
        }
        Ok(())
    }

    /// Records that a replica has installed its leader's snapshot.
    pub(super) fn note_copy(&mut self, id: PartitionId) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let statuses = self.cluster.statuses();
        slot.copy_of = slot.partition.leader().map(|leader| {
            let mut replicas = statuses.values().flat_map(|told| &told.status.replicas);
            replicas.find(|other| (other.partition, other.replica) == (id.0, leader)).map_or(leader, witness)
        });
    }

    /// Makes a copy a witness of its own once every other voter shares a hash that the copy computed itself.
    fn confirm_copy(&mut self, id: PartitionId, others: &[&ReplicaStatus]) {
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.copy_of.is_some()) else { return };
        let own = slot.partition.hash_points();
        let agrees = |voter: &u64| {
            let mut points = others.iter().filter(|other| other.replica == *voter).flat_map(|other| &other.hashes);
            *voter == slot.partition.replica() || points.any(|point| own.contains(&(point.index, point.hash)))
        };
        if slot.partition.members().voters.iter().all(agrees) {
            slot.copy_of = None;
        }
    }

    fn compare(
        &mut self,
        id: PartitionId,
        others: &[&ReplicaStatus],
        stays: impl Fn(u64) -> bool,
    ) -> Result<(), Fatal> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        let (members, replica) = (slot.partition.members(), slot.partition.replica());
        let points = slot.partition.hash_points().iter().copied();
        let verdict = judge(replica, slot.copy_of.unwrap_or(replica), points, others, &members);
        slot.disputes = if matches!(verdict, Verdict::Disputed { .. }) { slot.disputes.saturating_add(1) } else { 0 };
        match verdict {
            Verdict::Disputed { .. } if slot.disputes < DISPUTES_MIN => Ok(()),
            Verdict::Sound => Ok(()),
            Verdict::Disputed { index } => {
                self.metrics.diverged(id);
                tracing::error!(
                    partition = %id, index,
                    "replicas differ, and no majority says which one is right: compare them before trusting either"
                );
                Ok(())
            }
            Verdict::Wrong { index, .. } if is_needed(replica, &members, others, stays) => {
                self.metrics.diverged(id);
                tracing::error!(partition = %id, index, "this replica has diverged, and is kept while the quorum needs it");
                Ok(())
            }
            Verdict::Wrong { index, own, others } => self.quarantine(id, index, own, others),
        }
    }

    /// Stops a replica that is wrong, and saves what it has. Its number never comes back; the controller asks for another
    /// replica in its place.
    fn quarantine(&mut self, id: PartitionId, index: u64, own: u64, others: u64) -> Result<(), Fatal> {
        let Some(slot) = self.slots.get_mut(&id) else { return Ok(()) };
        let replica = ReplicaId::from_u64(slot.partition.replica());
        tracing::error!(
            partition = %id, %replica, index, own, others,
            "this replica differs from the majority: it stops, and is rebuilt from the others"
        );
        self.metrics.diverged(id);
        let Some(taken) = slot.partition.export()? else {
            // Saving evidence must wait for the checkpoint in flight. The replica answers no requests meanwhile.
            slot.condemned = true;
            self.lose(id, abide_host::Refusal::Interrupted);
            return Ok(());
        };
        let first = slot.partition.applied_index().saturating_sub(EVIDENCE_ENTRIES).max(slot.partition.log_start()) + 1;
        let last = slot.partition.applied_index();
        let entries = self.log.store()?.entries(id.0, first, last + 1, u64::MAX)?;
        let name = format!("{id}-{replica}-{index}");
        evidence::save(self.settings.evidence.as_deref(), &name, taken.rows, entries);
        self.remove_replica(id)
    }

    /// Returns whether the group continues without the local replica and the placement no longer includes it.
    fn is_forgotten(&self, id: PartitionId, others: &[&ReplicaStatus]) -> bool {
        let Some(slot) = self.slots.get(&id) else { return false };
        let stats = slot.partition.stats();
        let own = Own {
            replica: slot.partition.replica(),
            term: stats.term,
            applied: stats.applied,
            open_for: slot.opened.elapsed(),
        };
        let wanted = self.cluster.wanted();
        own.is_forgotten(wanted.placements.get(&id).map(|row| row.replicas.as_slice()), others)
    }
}

/// The state of a local replica.
struct Own {
    replica: u64,
    term: u64,
    applied: u64,
    open_for: Duration,
}

impl Own {
    /// Whether a leader tells of a group without this replica, and it is not among those that are `wanted`.
    fn is_forgotten(&self, wanted: Option<&[u64]>, others: &[&ReplicaStatus]) -> bool {
        // Ignore reports from before the group added this replica.
        if self.open_for < NEW_TIME {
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

/// Returns whether the group would lack a quorum without `replica`. The leader may know newer members than this replica.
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
) -> Verdict {
    let votes = |replica| members.voters.contains(&replica) || members.voters_outgoing.contains(&replica);
    let mut verdict = Verdict::Sound;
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
                return Verdict::Wrong { index, own, others: hash };
            }
            if !wins(own) {
                verdict = Verdict::Disputed { index };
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
    fn judged(own: &[(u64, u64)], others: &[&[(u64, u64)]], voters: u64) -> Verdict {
        let others: Vec<_> = (2..).zip(others).map(|(number, points)| replica(number, points)).collect();
        judge(1, 1, own.iter().copied(), &others.iter().collect::<Vec<_>>(), &Members::of(1..=voters))
    }

    #[test]
    fn learners_are_judged_and_do_not_judge() {
        assert_eq!(judged(&[(64, 1)], &[&[(64, 9)]], 1), Verdict::Sound);
        assert_eq!(judged(&[(64, 1)], &[&[], &[(64, 9)], &[(64, 9)]], 3), Verdict::Disputed { index: 64 });
        let learner = judge(2, 2, [(64, 9)].into_iter(), &[&replica(1, &[(64, 1)])], &Members::of([1]));
        assert_eq!(learner, Verdict::Wrong { index: 64, own: 9, others: 1 });
    }

    #[test]
    fn new_voters_do_not_outvote_the_only_outgoing_voter() {
        let members = Members { voters_outgoing: vec![1], ..Members::of([1, 2, 3]) };
        let others = [2, 3].map(|number| replica(number, &[(64, 9)]));
        assert_eq!(judge(1, 1, [(64, 1)].into_iter(), &others.each_ref(), &members), Verdict::Disputed { index: 64 });
    }

    #[test]
    fn copies_of_one_snapshot_are_one_witness() {
        for sources in [[Some(1), Some(1)], [None, Some(2)]] {
            let others = [(2, sources[0]), (3, sources[1])]
                .map(|(number, copy_of)| ReplicaStatus { copy_of, ..replica(number, &[(64, 9)]) });
            let verdict = judge(1, 1, [(64, 1)].into_iter(), &others.each_ref(), &Members::of([1, 2, 3]));
            assert_eq!(verdict, Verdict::Disputed { index: 64 });
        }
    }

    #[test]
    fn replica_is_needed_unless_a_quorum_remains() {
        let (members, others) = (Members::of([1, 2, 3]), [2, 3].map(|number| replica(number, &[])));
        assert!(!is_needed(1, &members, &others.each_ref(), |_| true));
        assert!(is_needed(1, &members, &others.each_ref(), |replica| replica != 3));
        assert!(is_needed(1, &Members::of([1]), &others.each_ref(), |_| true));
        let leader = ReplicaStatus { members: Some(Members::of([1, 2])), ..replica(2, &[]) };
        assert!(is_needed(1, &Members::of([2]), &[&leader], |_| true), "it has not applied its promotion yet");
    }

    #[test]
    fn equal_replicas_and_those_that_cannot_be_compared_are_sound() {
        assert_eq!(judged(&[(64, 1)], &[&[(64, 1)], &[(64, 1)]], 3), Verdict::Sound);
        assert_eq!(judged(&[(64, 1)], &[&[(128, 7)], &[(192, 8)]], 3), Verdict::Sound);
        assert_eq!(judged(&[], &[&[(64, 1)]], 3), Verdict::Sound);
    }

    #[test]
    fn the_odd_one_out_is_wrong_and_the_others_are_not() {
        let wrong = Verdict::Wrong { index: 64, own: 9, others: 1 };
        assert_eq!(judged(&[(64, 9)], &[&[(64, 1)], &[(64, 1)]], 3), wrong);
        assert_eq!(judged(&[(64, 1)], &[&[(64, 9)], &[(64, 1)]], 3), Verdict::Sound);
    }

    #[test]
    fn without_a_majority_nobody_is_wrong() {
        assert_eq!(judged(&[(64, 1)], &[&[(64, 9)]], 3), Verdict::Disputed { index: 64 });
        assert_eq!(judged(&[(64, 1)], &[&[(64, 9)], &[(64, 8)]], 3), Verdict::Disputed { index: 64 });
    }

    /// A replica that has just begun took its leader's earlier word for its dismissal once, and its group hung.
    #[test]
    fn a_replica_goes_only_when_its_group_goes_on_without_it_and_nobody_wants_it() {
        let leader = |members: &[u64], term, applied| ReplicaStatus {
            leads: true,
            term,
            applied,
            members: Some(Members::of(members.iter().copied())),
            ..ReplicaStatus::default()
        };
        let own = Own { replica: 9, term: 3, applied: 50, open_for: NEW_TIME };
        let without = leader(&[1, 2], 3, 60);
        assert!(own.is_forgotten(Some(&[1, 2]), &[&without]));
        assert!(!own.is_forgotten(Some(&[1, 2, 9]), &[&without]), "it is wanted");
        assert!(!own.is_forgotten(None, &[&without]), "nobody here knows what is wanted");
        let new = Own { open_for: NEW_TIME - Duration::from_millis(1), ..own };
        assert!(!new.is_forgotten(Some(&[1, 2]), &[&without]), "it may be of before it came");
        let own = Own { open_for: NEW_TIME, ..new };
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
