//! The next steps of the whole cluster.

use std::collections::BTreeSet;

use abide_model::command::{MetaAction, MetaCommand};
use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::table::{NodeState, PlacementRow};

use crate::context::PlanContext;
use crate::leaders::{self, LeaderCounts};
use crate::members::{self, MembershipStep};
use crate::spread::{self, ReplicaCounts};
use crate::{Action, GroupSeen, PlanLimits, Seen, Wanted, target};

/// Returns the next steps, or none if the cluster is settled or blocked. The meta leader calls this periodically.
#[must_use]
pub fn plan(wanted: &Wanted, seen: &Seen, limits: &PlanLimits) -> Vec<Action> {
    let cx = PlanContext::new(wanted, seen, limits);
    let mut busy = BTreeSet::new();
    let mut leads = LeaderCounts::of(&cx);
    let mut actions = leaders::urgent(&cx, &mut busy, &mut leads);
    actions.extend(place(&cx, &mut busy));
    let settled = change_members(&cx, &mut busy, &mut leads, &mut actions);
    actions.extend(leaders::transfers(&cx, &busy, &mut leads));
    let is_there = |node| cx.is_alive(node) && !cx.awaits_admission(node);
    let all_there = || wanted.nodes.keys().all(|node| cx.state(*node) != NodeState::Active || is_there(*node));
    if actions.is_empty() && settled && all_there() {
        for (partition, nodes) in spread::improvements(&cx) {
            actions.push(placed(partition, &wanted.placements[&partition], &nodes));
        }
    }
    actions
}

/// Returns whether `node` holds only a meta replica and is safe to remove. False while any group's members are unknown
/// or changing.
#[must_use]
pub fn is_empty(wanted: &Wanted, seen: &Seen, node: NodeId) -> bool {
    wanted.placements.iter().filter(|(partition, _)| **partition != PartitionId::META).all(|(partition, row)| {
        let known = seen.groups.get(partition).filter(|group| group.leader.is_some() && !group.joint);
        row.on(node).is_none() && known.is_some_and(|group| group.on(node).is_none())
    })
}

/// Meta first, then the others in their order.
fn in_order<'a>(cx: &PlanContext<'a>) -> impl Iterator<Item = (PartitionId, &'a PlacementRow)> + use<'a> {
    let placements = &cx.wanted.placements;
    let meta = placements.get_key_value(&PartitionId::META);
    let others = placements.iter().filter(|(partition, _)| **partition != PartitionId::META);
    meta.into_iter().chain(others).map(|(partition, row)| (*partition, row))
}

fn placed(partition: PartitionId, row: &PlacementRow, nodes: &BTreeSet<NodeId>) -> Action {
    Action::Meta(MetaCommand::new(MetaAction::Place(target::place(partition, row, nodes))))
}

/// Updates outdated placements and marks their partitions busy.
fn place(cx: &PlanContext<'_>, busy: &mut BTreeSet<PartitionId>) -> Vec<Action> {
    let mut loads = ReplicaCounts::of(cx);
    let mut actions = Vec::new();
    for (partition, row) in in_order(cx) {
        let Some(led) = cx.led(partition).filter(|_| !busy.contains(&partition)) else { continue };
        let before: BTreeSet<NodeId> = row.wanted().map(|replica| replica.node).collect();
        let nodes = target::nodes(cx, partition, row, led, &loads);
        if nodes == before || nodes.is_empty() {
            continue;
        }
        if partition != PartitionId::META {
            loads.moved(&before, &nodes);
        }
        busy.insert(partition);
        if actions.len() < cx.limits.places_max {
            actions.push(placed(partition, row, &nodes));
        }
    }
    actions
}

/// Returns whether a replica for which `stays` is false still serves running steps. They would be cut off without it.
fn drops_running_steps(
    cx: &PlanContext<'_>,
    partition: PartitionId,
    group: &GroupSeen,
    stays: impl Fn(&ReplicaId) -> bool,
) -> bool {
    let has_draining_attempts = |replica: &ReplicaId| cx.seen.with_draining_attempts.contains(&(partition, *replica));
    group.leader_since_ms < cx.limits.draining_attempts_ms
        && group.members().any(|replica| has_draining_attempts(&replica) && !stays(&replica))
}

/// Plans membership steps and marks their groups busy. Returns whether all groups are settled.
fn change_members(
    cx: &PlanContext<'_>,
    busy: &mut BTreeSet<PartitionId>,
    leads: &mut LeaderCounts,
    actions: &mut Vec<Action>,
) -> bool {
    let mut settled = true;
    let joining = |(partition, row): &(PartitionId, &PlacementRow)| {
        let group = cx.seen.groups.get(partition);
        *partition != PartitionId::META && group.is_some_and(|group| members::is_joining(cx, row, group))
    };
    let mut joining = in_order(cx).filter(joining).count();
    // A node needs meta first, because it lists the other nodes.
    let meta = cx.wanted.placements.get(&PartitionId::META).zip(cx.seen.groups.get(&PartitionId::META));
    let meta_is_everywhere = meta
        .is_some_and(|(row, group)| !members::lacks_members(cx, row, group) && !members::is_joining(cx, row, group));
    for (partition, row) in in_order(cx) {
        let Some((group, leader)) = cx.led(partition).filter(|_| !busy.contains(&partition)) else {
            settled = false;
            continue;
        };
        let step = members::step(cx, partition, row, (group, leader));
        settled &= step == MembershipStep::Settled;
        if let MembershipStep::Change { voters, learners } = &step
            && drops_running_steps(cx, partition, group, |replica| {
                voters.contains(replica) || learners.contains(replica)
            })
        {
            continue;
        }
        let (voters, learners) = match step {
            MembershipStep::Settled | MembershipStep::Wait => continue,
            MembershipStep::Join { voters, learners } => {
                if partition != PartitionId::META {
                    let counted = members::is_joining(cx, row, group);
                    if !meta_is_everywhere || (!counted && joining >= cx.limits.joining_max) {
                        continue;
                    }
                    joining += usize::from(!counted);
                }
                (voters, learners)
            }
            MembershipStep::Change { voters, learners } => (voters, learners),
            MembershipStep::HandOver { successors } => {
                actions.extend(leads.hand_over(cx, partition, leader, successors));
                busy.insert(partition);
                continue;
            }
        };
        let numbers = |replicas: BTreeSet<ReplicaId>| replicas.into_iter().map(ReplicaId::to_u64).collect();
        let voters = numbers(voters);
        let learners = numbers(learners);
        actions.push(Action::ChangeMembers { partition, leader: leader.node, voters, learners });
        busy.insert(partition);
    }
    settled
}
