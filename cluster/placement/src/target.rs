//! Chooses the nodes of a partition.

use std::collections::BTreeSet;

use abide_model::command::PlaceReplicas;
use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::table::{NodeState, PlacementRow};

use crate::GroupSeen;
use crate::context::{PlanContext, odd};
use crate::spread::{ReplicaCounts, in_zone};

/// The fewest voters that survive a failure.
pub const TOLERANT_VOTERS_MIN: usize = 3;

/// The nodes on which `partition` is wanted.
pub(crate) fn nodes(
    cx: &PlanContext<'_>,
    partition: PartitionId,
    row: &PlacementRow,
    (group, leader): (&GroupSeen, ReplicaId),
    loads: &ReplicaCounts,
) -> BTreeSet<NodeId> {
    if partition == PartitionId::META {
        return cx.wanted.nodes.keys().copied().filter(|node| cx.state(*node) != NodeState::Removed).collect();
    }
    let holders: BTreeSet<NodeId> = row.wanted().map(|replica| replica.node).collect();
    let stays = |node: &NodeId| cx.is_usable(*node) && !is_blocked_by_only_voter(row, group, *node);
    let mut nodes: BTreeSet<NodeId> = holders.iter().copied().filter(stays).collect();
    let mut rest: Vec<NodeId> = holders.difference(&nodes).copied().collect();
    let usable = cx.wanted.nodes.keys().filter(|node| cx.is_usable(**node)).count();
    let number = cx.factor.min(usable);
    while nodes.len() > number {
        // Remove in this order: unreachable, not voting, in a crowded zone, not leading, most loaded.
        let worst = nodes.iter().copied().max_by_key(|node| {
            let votes = group.voters.iter().any(|voter| voter.node == *node);
            let crowd = in_zone(cx, &nodes, *node);
            (!cx.is_alive(*node), !votes, crowd, leader.node != *node, loads.on(*node), *node)
        });
        nodes.remove(&worst.expect("the set is not empty"));
    }
    while nodes.len() < number {
        let fresh = cx.wanted.nodes.keys().copied().filter(|node| {
            let is_new = !holders.contains(node) && !nodes.contains(node) && !is_only_voter(group, *node);
            is_new && cx.is_open(*node) && !cx.awaits_admission(*node)
        });
        // Avoid nodes that still hold an old member, because it would have to leave first.
        let best =
            fresh.min_by_key(|node| (group.on(*node).is_some(), in_zone(cx, &nodes, *node), loads.on(*node), *node));
        let Some(best) = best else { break };
        nodes.insert(best);
    }
    // Keep draining or dead nodes rather than reduce the number of voters.
    let votes = group.voters.iter().filter(|voter| cx.state(voter.node) != NodeState::Removed).count();
    let votes = odd(cx.factor.min(votes)).max(1);
    rest.retain(|node| cx.state(*node) != NodeState::Removed);
    rest.sort_by_key(|node| (!cx.is_alive(*node), !group.voters.iter().any(|voter| voter.node == *node), *node));
    for node in rest {
        if odd(nodes.len()) >= votes {
            break;
        }
        nodes.insert(node);
    }
    // A node that returns to the placement gets a new replica, and its old voter must leave before that one can join.
    // The group would lack a vote meanwhile, so it first completes the move that it has begun.
    let displaces_voter = nodes.difference(&holders).any(|node| group.voters.iter().any(|voter| voter.node == *node));
    let keeps_placement = can_complete_move(cx, &holders) || must_wait_for_node(group, &holders, &nodes);
    if displaces_voter && keeps_placement { holders } else { nodes }
}

/// Returns whether `nodes` has only the group's three voters. A rebuild of one would then leave two, with no gain in
/// the end. The voters stay while the placement names `holders`, until a lost holder returns or another node joins.
fn must_wait_for_node(group: &GroupSeen, holders: &BTreeSet<NodeId>, nodes: &BTreeSet<NodeId>) -> bool {
    let voters: BTreeSet<NodeId> = group.voters.iter().map(|voter| voter.node).collect();
    holders.len() >= TOLERANT_VOTERS_MIN && voters.len() == TOLERANT_VOTERS_MIN && voters == *nodes
}

/// Returns whether the replicas on `holders` can take over all votes, and would then survive a failure.
fn can_complete_move(cx: &PlanContext<'_>, holders: &BTreeSet<NodeId>) -> bool {
    let is_lost = |node: &NodeId| !cx.is_alive(*node) && !cx.is_usable(*node);
    holders.len() >= TOLERANT_VOTERS_MIN && !holders.iter().any(is_lost)
}

/// Returns whether the group's only voter is on `node`. Its successor must then be on another node.
fn is_only_voter(group: &GroupSeen, node: NodeId) -> bool {
    group.voters.iter().all(|voter| voter.node == node)
}

/// Returns whether the wanted replica on `node` is blocked by the group's only voter on the same node.
fn is_blocked_by_only_voter(row: &PlacementRow, group: &GroupSeen, node: NodeId) -> bool {
    is_only_voter(group, node) && row.on(node).is_some_and(|wanted| !group.voters.contains(&wanted))
}

/// Builds the command that places the partition on `nodes`, keeping existing replicas.
pub(crate) fn place(partition: PartitionId, row: &PlacementRow, nodes: &BTreeSet<NodeId>) -> PlaceReplicas {
    let replica = |node: &NodeId| row.on(*node).unwrap_or(ReplicaId::first(*node)).to_u64();
    PlaceReplicas { partition: partition.0, replicas: nodes.iter().map(replica).collect(), version: row.version }
}
