//! Chooses the leader of each group.
//!
//! | leader | transfer |
//! |---|---|
//! | on a node that is not active | immediately, to the pinned replica or the node with the fewest leaders |
//! | not the pinned replica, which is able to lead | to that replica, after leading for a while |
//! | of an unpinned partition, on a node with two more leaders than another voter's | to that voter, after leading for a while |
//! | of an unpinned partition, if a swap with another node evens their [drivers](crate::drivers) | to that node, after leading for a while |
//! | otherwise | none |
//!
//! The target must be a reachable, caught-up voter on an active node. A voter with a slow disk is the last resort, and
//! only for leaving a node that is not active. So is a voter without the partition's active build, unless it is pinned.
//! Leaders on a slow disk transfer leadership by themselves.
//!
//! No leader moves for balance during a rollout, because the next stop would move it again. None moves for balance
//! to a node that flaps or is distant.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::table::NodeState;

use crate::context::PlanContext;
use crate::drivers::{DriverCounts, LeaderMove};
use crate::{Action, GroupSeen};

/// The number of leaders on each open node, excluding meta.
pub(crate) struct LeaderCounts {
    nodes: BTreeMap<NodeId, usize>,
    drivers: DriverCounts,
}

impl LeaderCounts {
    pub(crate) fn of(cx: &PlanContext<'_>) -> Self {
        let open = cx.wanted.nodes.keys().copied().filter(|node| cx.is_open(*node));
        let mut leads: BTreeMap<NodeId, usize> = open.map(|node| (node, 0)).collect();
        for (partition, group) in &cx.seen.groups {
            if let Some(leader) = group.leader.filter(|_| *partition != PartitionId::META)
                && let Some(count) = leads.get_mut(&leader.node)
            {
                *count += 1;
            }
        }
        Self { nodes: leads, drivers: DriverCounts::of(cx.seen) }
    }

    fn on(&self, node: NodeId) -> usize {
        self.nodes.get(&node).copied().unwrap_or_default()
    }

    fn moved(&mut self, partition: PartitionId, from: NodeId, to: NodeId) {
        if partition == PartitionId::META {
            return;
        }
        self.drivers.add(from, partition, -1);
        self.drivers.add(to, partition, 1);
        if let Some(count) = self.nodes.get_mut(&from) {
            *count = count.saturating_sub(1);
        }
        if let Some(count) = self.nodes.get_mut(&to) {
            *count += 1;
        }
    }

    /// Transfers leadership to the best successor.
    pub(crate) fn hand_over(
        &mut self,
        cx: &PlanContext<'_>,
        partition: PartitionId,
        leader: ReplicaId,
        successors: impl IntoIterator<Item = ReplicaId>,
    ) -> Option<Action> {
        let pinned = cx.wanted.placements.get(&partition).and_then(|row| row.pinned_node());
        let to = successors.into_iter().min_by_key(|successor| {
            let open = cx.is_open(successor.node);
            let slow = cx.is_slow(successor.node);
            let has_build = cx.has_active_build(partition, successor.node);
            (!open, !has_build, slow, Some(successor.node) != pinned, self.on(successor.node), *successor)
        })?;
        self.moved(partition, leader.node, to.node);
        Some(Action::Transfer { partition, leader: leader.node, to })
    }
}

/// Returns the groups that have a leader and are not `busy`.
fn free<'a>(cx: &PlanContext<'a>, busy: &BTreeSet<PartitionId>) -> BTreeMap<PartitionId, (&'a GroupSeen, ReplicaId)> {
    let free = cx.wanted.placements.keys().filter(|partition| !busy.contains(partition));
    free.filter_map(|partition| Some((*partition, cx.led(*partition)?))).collect()
}

/// Moves leaders off inactive nodes and marks their groups busy. This precedes all other steps.
pub(crate) fn urgent(cx: &PlanContext<'_>, busy: &mut BTreeSet<PartitionId>, leads: &mut LeaderCounts) -> Vec<Action> {
    let mut actions = Vec::new();
    for (partition, (group, leader)) in free(cx, busy) {
        if cx.state(leader.node) != NodeState::Active
            && let Some(action) = leads.hand_over(cx, partition, leader, successors(cx, partition, group, leader))
        {
            actions.push(action);
            busy.insert(partition);
        }
    }
    actions
}

/// Plans a few transfers for pins and balance. Skips busy groups and new leaders.
pub(crate) fn transfers(cx: &PlanContext<'_>, busy: &BTreeSet<PartitionId>, leads: &mut LeaderCounts) -> Vec<Action> {
    let mut free = free(cx, busy);
    let mut actions = Vec::new();
    free.retain(|_, (group, _)| group.leader_since_ms >= cx.limits.settle_ms);
    let mut left = cx.limits.transfers_max;
    free.retain(|partition, (group, leader)| {
        let row = cx.wanted.placements.get(partition);
        let Some(pinned) = row.and_then(|row| row.pinned_node()) else { return true };
        if leader.node == pinned {
            return false;
        }
        let Some(to) =
            fast_successors(cx, *partition, group, *leader).into_iter().find(|successor| successor.node == pinned)
        else {
            return true;
        };
        if left > 0 {
            left -= 1;
            actions.extend(leads.hand_over(cx, *partition, *leader, [to]));
        }
        false
    });
    free.remove(&PartitionId::META);
    if !cx.seen.alive.values().any(|liveness| liveness.in_rollout) {
        balance(cx, free, leads, left, &mut actions);
    }
    actions
}

/// Returns the replicas that could take over leadership and will stay on their nodes.
fn successors(cx: &PlanContext<'_>, partition: PartitionId, group: &GroupSeen, leader: ReplicaId) -> Vec<ReplicaId> {
    let wanted = cx.wanted.placements.get(&partition).into_iter().flat_map(|row| row.wanted());
    wanted.filter(|replica| *replica != leader && cx.can_lead(group, *replica)).collect()
}

fn fast_successors(
    cx: &PlanContext<'_>,
    partition: PartitionId,
    group: &GroupSeen,
    leader: ReplicaId,
) -> Vec<ReplicaId> {
    let mut successors = successors(cx, partition, group, leader);
    successors.retain(|successor| !cx.is_slow(successor.node));
    successors
}

/// Moves up to `left` leaders until node counts differ by at most one. Uses two hops if no direct move exists. Then
/// evens the drivers.
fn balance(
    cx: &PlanContext<'_>,
    free: BTreeMap<PartitionId, (&GroupSeen, ReplicaId)>,
    leads: &mut LeaderCounts,
    mut left: usize,
    actions: &mut Vec<Action>,
) {
    // The leader and its possible successors, by partition.
    let mut moves = Moves::new();
    for (partition, (group, leader)) in free {
        let mut successors = fast_successors(cx, partition, group, leader);
        successors.retain(|successor| cx.has_active_build(partition, successor.node));
        successors.retain(|successor| !cx.seen.poorly_linked.contains(&successor.node));
        moves.insert(partition, (leader, successors));
    }
    while left > 0 {
        let pair = || two_hops(&moves, leads).or_else(|| swap(&moves, leads));
        let chain = direct(&moves, leads).or_else(|| if left >= 2 { pair() } else { None });
        let Some(chain) = chain else { break };
        for (partition, to) in chain {
            if let Some((leader, _)) = moves.remove(&partition) {
                actions.extend(leads.hand_over(cx, partition, leader, [to]));
                left = left.saturating_sub(1);
            }
        }
    }
}

type Moves = BTreeMap<PartitionId, (ReplicaId, Vec<ReplicaId>)>;

fn each_move(moves: &Moves) -> impl Iterator<Item = LeaderMove> {
    moves.iter().flat_map(|(partition, (leader, successors))| {
        successors.iter().map(|to| LeaderMove { partition: *partition, from: leader.node, to: *to })
    })
}

/// Returns the single move that improves the balance most. The drivers break ties, which saves later swaps.
fn direct(moves: &Moves, leads: &LeaderCounts) -> Option<Vec<(PartitionId, ReplicaId)>> {
    let gain = |step: &LeaderMove| leads.on(step.from).saturating_sub(leads.on(step.to.node));
    let driver_gain = |step: &LeaderMove| {
        leads.drivers.beside(step.from, step.partition) - leads.drivers.beside(step.to.node, step.partition)
    };
    let useful = each_move(moves).filter(|step| gain(step) >= 2);
    let best = useful.min_by_key(|step| Reverse((gain(step), driver_gain(step))))?;
    Some(vec![(best.partition, best.to)])
}

fn swap(moves: &Moves, leads: &LeaderCounts) -> Option<Vec<(PartitionId, ReplicaId)>> {
    let steps = leads.drivers.best_swap(each_move(moves))?;
    Some(steps.iter().map(|step| (step.partition, step.to)).collect())
}

/// Returns two moves through an intermediate node.
fn two_hops(moves: &Moves, leads: &LeaderCounts) -> Option<Vec<(PartitionId, ReplicaId)>> {
    let least = leads.nodes.values().min()?;
    let most = leads.nodes.values().max()?;
    if most - least < 2 {
        return None;
    }
    let mut by_node: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
    for (partition, (leader, _)) in moves {
        by_node.entry(leader.node).or_default().push(*partition);
    }
    for (first, (leader, successors)) in moves {
        for between in successors {
            for second in by_node.get(&between.node).into_iter().flatten() {
                let (_, successors) = &moves[second];
                let even = |successor: &&ReplicaId| leads.on(leader.node) >= leads.on(successor.node) + 2;
                if let Some(successor) = successors.iter().find(even) {
                    return Some(vec![(*first, *between), (*second, *successor)]);
                }
            }
        }
    }
    None
}
