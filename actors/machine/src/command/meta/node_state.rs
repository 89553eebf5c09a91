//! Drains, reactivates, replaces or removes a node.
//!
//! | current state | to active | to draining | to removed |
//! |---|---|---|---|
//! | active | done | set | see below |
//! | draining | set | done | see below |
//! | removed | 410 | 410 | done |
//! | unknown | 404 | 404 | 404 |
//!
//! Removal is permanent. It fails with 409 if a partition is still placed on the node or no other node is active. It
//! also drops the leader pins to the node and its meta replica, which every node keeps until then.
//!
//! Replacing drains a node and marks it for removal by the controller. Any other change of its state clears the mark.

use abide_model::command::SetNodeState;
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::{NodeRow, NodeState, Nodes, Placements};
use abide_model::view::ReadError;

use super::{gone, newer, nodes, placements};
use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, command: SetNodeState) -> Result<Answer, ReadError> {
    let state = NodeState::try_from(command.state).map_err(|_| newer())?;
    let node = NodeId(command.node);
    let Some(row) = txn.get::<Nodes>(&node)? else {
        return Ok(refusal::not_found(format!("there is no node {node}")));
    };
    if row.state() == state {
        return Ok(Answer::Done);
    }
    match state {
        _ if row.state() == NodeState::Removed => return Ok(gone(node)),
        NodeState::Removed => {
            if let Some(answer) = remove(txn, node)? {
                return Ok(answer);
            }
        }
        NodeState::Active | NodeState::Draining => {}
    }
    txn.put::<Nodes>(&node, &NodeRow { state: state as i32, replaced: false, ..row });
    Ok(Answer::Done)
}

pub(super) fn replace(txn: &mut Txn<'_>, node: NodeId) -> Result<Answer, ReadError> {
    let Some(row) = txn.get::<Nodes>(&node)? else {
        return Ok(refusal::not_found(format!("there is no node {node}")));
    };
    if row.state() != NodeState::Removed && !row.replaced {
        txn.put::<Nodes>(&node, &NodeRow { state: NodeState::Draining as i32, replaced: true, ..row });
    }
    Ok(Answer::Done)
}

/// Removes the node from all placements, or returns a refusal.
fn remove(txn: &mut Txn<'_>, node: NodeId) -> Result<Option<Answer>, ReadError> {
    let others = nodes(txn)?.into_iter().filter(|(other, row)| *other != node && row.state() == NodeState::Active);
    if others.count() == 0 {
        let text = format!("{node} cannot be removed: no other node is active");
        return Ok(Some(refusal::conflict(text)));
    }
    let placements = placements(txn)?;
    let on_it = |(partition, row): &&(PartitionId, _)| {
        let row: &abide_model::table::PlacementRow = row;
        *partition != PartitionId::META && row.on(node).is_some()
    };
    let held = placements.iter().filter(on_it).count();
    if held > 0 {
        let text = format!("{node} cannot be removed: {held} partitions are wanted there; drain it first");
        return Ok(Some(refusal::conflict(text)));
    }
    for (partition, before) in placements {
        let mut row = before.clone();
        row.replicas = before.wanted().filter(|replica| replica.node != node).map(|replica| replica.to_u64()).collect();
        if row.pinned == node.0 {
            row.pinned = 0;
        }
        if row != before {
            row.version += 1;
            txn.put::<Placements>(&partition, &row);
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::meta::builders::*;

    #[test]
    fn empty_node_is_removed_permanently() {
        let mut world = cluster(2);
        submit(&mut world, join(2));
        submit(&mut world, place(0, &[1, 2], 1));
        submit(&mut world, pin(1, 2));
        for to in [NodeState::Draining, NodeState::Active, NodeState::Draining] {
            assert_eq!(submit(&mut world, state(2, to)), Answer::Done);
            assert_eq!(unchanged(&mut world, state(2, to)), Answer::Done);
            assert_eq!(node(&world, 2).state(), to);
        }
        assert_eq!(code(unchanged(&mut world, state(2, NodeState::Removed))), 419, "a partition is wanted there");
        submit(&mut world, place(0, &[1], 2));
        assert_eq!(submit(&mut world, state(2, NodeState::Removed)), Answer::Done);
        assert_eq!(placement(&world, PartitionId::META).replicas, [1]);
        assert_eq!((placement(&world, PartitionId(1)).pinned, placement(&world, PartitionId(1)).version), (0, 3));
        assert_eq!(placement(&world, PartitionId(0)).version, 3, "nothing of it was there");
        assert_eq!(unchanged(&mut world, state(2, NodeState::Removed)), Answer::Done);
        for to in [NodeState::Active, NodeState::Draining] {
            assert_eq!(code(unchanged(&mut world, state(2, to))), 480);
        }
    }

    #[test]
    fn replaced_node_drains_until_it_is_activated_or_removed() {
        let replace = abide_model::command::MetaAction::ReplaceNode;
        let mut world = cluster(2);
        submit(&mut world, join(2));
        for next in [NodeState::Active, NodeState::Removed] {
            assert_eq!(submit(&mut world, replace(2)), Answer::Done);
            assert_eq!(unchanged(&mut world, replace(2)), Answer::Done);
            assert_eq!((node(&world, 2).state(), node(&world, 2).replaced), (NodeState::Draining, true));
            submit(&mut world, state(2, next));
            assert_eq!((node(&world, 2).state(), node(&world, 2).replaced), (next, false));
        }
        assert_eq!(unchanged(&mut world, replace(2)), Answer::Done);
        assert_eq!(code(unchanged(&mut world, replace(3))), 404);
    }

    #[test]
    fn active_node_stays() {
        let mut world = cluster(2);
        assert_eq!(code(unchanged(&mut world, state(1, NodeState::Removed))), 419);
        submit(&mut world, join(2));
        submit(&mut world, state(1, NodeState::Draining));
        assert_eq!(code(unchanged(&mut world, state(2, NodeState::Removed))), 419, "the other one is to be emptied");
        assert_eq!(code(unchanged(&mut world, state(3, NodeState::Active))), 404);
    }

    /// Guessing at an unknown value would make replicas diverge.
    #[test]
    fn state_of_a_newer_build_is_not_skipped() {
        let mut world = cluster(2);
        let action = abide_model::command::MetaAction::SetNodeState(SetNodeState { node: 1, state: 3 });
        assert!(world.machine.apply(&world.rows, command(action)).is_err());
    }
}
