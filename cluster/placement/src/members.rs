//! The next step from the members that a group has to those that are wanted.
//!
//! | members | step |
//! |---|---|
//! | no majority is reachable | none |
//! | a wanted replica is missing, and its node is reachable and holds no other member | add it as a learner |
//! | an old learner occupies the node of a wanted replica | remove the unwanted learners |
//! | a future voter has not caught up | wait, and remove unwanted learners |
//! | all future voters have caught up and include the leader | change to the wanted members |
//! | the same, but the leader will lose its vote | transfer leadership first; without another voter, promote the others first |
//! | old replicas occupy the nodes of wanted ones | keep their votes; last, replace one if the quorum can spare it |

use std::collections::BTreeSet;

use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::table::PlacementRow;

use crate::context::{PlanContext, factor, odd};
use crate::spread::in_zone;
use crate::{GroupSeen, Wanted};

const META_VOTERS_MAX: usize = 5;

/// The next membership step of a group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MembershipStep {
    /// The group has the wanted members.
    Settled,
    /// No step is possible now.
    Wait,
    /// Add learners.
    Join {
        voters: BTreeSet<ReplicaId>,
        learners: BTreeSet<ReplicaId>,
    },
    Change {
        voters: BTreeSet<ReplicaId>,
        learners: BTreeSet<ReplicaId>,
    },
    /// Transfer leadership first.
    HandOver {
        successors: BTreeSet<ReplicaId>,
    },
}

pub(crate) fn step(
    cx: &PlanContext<'_>,
    partition: PartitionId,
    row: &PlacementRow,
    (group, leader): (&GroupSeen, ReplicaId),
) -> MembershipStep {
    if !cx.has_quorum(group, &group.voters) {
        return MembershipStep::Wait;
    }
    let wanted: BTreeSet<ReplicaId> = row.wanted().collect();
    let missing: BTreeSet<ReplicaId> = wanted.iter().copied().filter(|replica| !group.contains(*replica)).collect();
    let followers: BTreeSet<ReplicaId> = group.learners.intersection(&wanted).copied().collect();
    let free = |replica: &&ReplicaId| cx.is_alive(replica.node) && group.on(replica.node).is_none();
    let joining: Vec<ReplicaId> = missing.iter().filter(free).copied().collect();
    if !joining.is_empty() {
        let learners = followers.into_iter().chain(joining).collect();
        return MembershipStep::Join { voters: group.voters.clone(), learners };
    }

    let waits = |node: NodeId| missing.iter().any(|replica| replica.node == node) && group.on(node).is_some();
    if group.learners.iter().any(|learner| waits(learner.node)) {
        // The old learner has no vote to hold for its successor, so a change of voters would lose that vote.
        return MembershipStep::Change { voters: group.voters.clone(), learners: followers };
    }
    let mut goal = goal(cx, partition, &wanted, (group, leader), waits);
    let in_place: BTreeSet<ReplicaId> = group.voters.iter().copied().filter(|voter| waits(voter.node)).collect();
    if !in_place.is_empty() && (goal == group.voters || (goal.len() == 1 && goal.is_subset(&in_place))) {
        // No other step remains, or the only voter would be one that must leave. Remove one old voter and keep all
        // others. Choose a reachable node, so that its next replica can join.
        let here = in_place.iter().filter(|voter| cx.is_alive(voter.node));
        let goes = here.min_by_key(|voter| (**voter == leader, **voter));
        goal = group.voters.iter().copied().filter(|voter| Some(voter) != goes).collect();
    }
    let ready = |replica: &ReplicaId| group.voters.contains(replica) || is_fit_to_vote(cx, group, *replica);
    if goal.is_empty() || !goal.iter().all(ready) || !cx.has_quorum(group, &goal) {
        if followers != group.learners {
            return MembershipStep::Change { voters: group.voters.clone(), learners: followers };
        }
        return MembershipStep::Wait;
    }
    let rest: BTreeSet<ReplicaId> =
        wanted.iter().copied().filter(|replica| group.contains(*replica) && !goal.contains(replica)).collect();
    if goal == group.voters && rest == group.learners {
        return if missing.is_empty() { MembershipStep::Settled } else { MembershipStep::Wait };
    }
    if goal.contains(&leader) {
        return MembershipStep::Change { voters: goal, learners: rest };
    }
    let successors: BTreeSet<ReplicaId> = goal
        .iter()
        .copied()
        .filter(|replica| group.voters.contains(replica) && cx.is_caught_up(group, *replica))
        .collect();
    if !successors.is_empty() {
        return MembershipStep::HandOver { successors };
    }
    let mut beside = goal;
    beside.insert(leader);
    let learners = rest.into_iter().filter(|replica| *replica != leader).collect();
    if beside == group.voters { MembershipStep::Wait } else { MembershipStep::Change { voters: beside, learners } }
}

/// Returns the next voters. If a wanted replica waits for an old voter to leave its node, the old voter takes its
/// place.
fn goal(
    cx: &PlanContext<'_>,
    partition: PartitionId,
    wanted: &BTreeSet<ReplicaId>,
    (group, leader): (&GroupSeen, ReplicaId),
    waits: impl Fn(NodeId) -> bool,
) -> BTreeSet<ReplicaId> {
    let chosen = voters(cx, partition, wanted, (group, leader));
    let next = chosen.into_iter().filter_map(|replica| match group.on(replica.node) {
        Some(other) if waits(replica.node) => Some(other).filter(|other| group.voters.contains(other)),
        _ => Some(replica),
    });
    next.collect()
}

/// Chooses the voters, preferring replicas on usable nodes, then an even spread over zones, then current voters. A
/// short outage therefore costs no replica its vote.
fn voters(
    cx: &PlanContext<'_>,
    partition: PartitionId,
    wanted: &BTreeSet<ReplicaId>,
    (group, leader): (&GroupSeen, ReplicaId),
) -> BTreeSet<ReplicaId> {
    let most = voters_wanted(cx.wanted, partition, wanted.len());
    let votes = |replica: &ReplicaId| group.voters.contains(replica);
    let is_candidate = |node| cx.is_usable(node) && cx.is_alive(node) && !cx.awaits_admission(node);
    let can = |replica: &&ReplicaId| votes(replica) || is_candidate(replica.node);
    // Do not reduce the number of voters because a successor is unreachable.
    let number = most.min(odd(wanted.iter().filter(can).count()).max(group.voters.len() | 1));
    let mut chosen: BTreeSet<ReplicaId> = BTreeSet::new();
    while chosen.len() < number {
        let nodes: Vec<NodeId> = chosen.iter().map(|replica| replica.node).collect();
        let best = wanted.iter().filter(|replica| !chosen.contains(replica)).min_by_key(|replica| {
            let crowd = in_zone(cx, &nodes, replica.node);
            let ready = cx.is_caught_up(group, **replica);
            let can_vote = votes(replica) || is_fit_to_vote(cx, group, **replica);
            (!cx.is_usable(replica.node), !can_vote, crowd, !votes(replica), !ready, **replica != leader, **replica)
        });
        let Some(best) = best else { break };
        chosen.insert(*best);
    }
    chosen
}

/// Returns whether a learner may become a voter now.
fn is_fit_to_vote(cx: &PlanContext<'_>, group: &GroupSeen, replica: ReplicaId) -> bool {
    cx.is_caught_up(group, replica) && !cx.awaits_admission(replica.node)
}

/// Returns the number of voters that `partition` has once it has settled on a cluster of `nodes`.
#[must_use]
pub fn voters_wanted(wanted: &Wanted, partition: PartitionId, nodes: usize) -> usize {
    let most = if partition == PartitionId::META { META_VOTERS_MAX } else { factor(wanted) };
    odd(most.min(nodes))
}

/// Returns whether a replica that joined is still catching up.
pub(crate) fn is_joining(cx: &PlanContext<'_>, row: &PlacementRow, group: &GroupSeen) -> bool {
    let behind = |replica: &ReplicaId| cx.is_alive(replica.node) && !cx.is_caught_up(group, *replica);
    row.wanted().any(|replica| group.learners.contains(&replica) && behind(&replica))
}

/// Returns whether a wanted replica on a reachable node has yet to join.
pub(crate) fn lacks_members(cx: &PlanContext<'_>, row: &PlacementRow, group: &GroupSeen) -> bool {
    row.wanted().any(|replica| !group.contains(replica) && cx.is_alive(replica.node))
}
