//! Sets all wanted replicas of a partition at once. The command must name the current version of the placement. A new
//! replica gets an incarnation that its node has never used, so it cannot be mistaken for an earlier voter.
//!
//! | request | the node has a planned replica | it has none |
//! |---|---|---|
//! | only the node | unchanged | adds its next replica |
//! | the planned replica | unchanged | – |
//! | its next replica | replaces the planned one | adds it |
//! | any other replica | 409 | 409 |
//! | omits the node | removes the planned one | – |
//!
//! | case | answer |
//! |---|---|
//! | based on another version of the placement | 409 |
//! | no replica, or two on one node | 400 |
//! | an unknown partition or node; a removed node | 404; 410 |
//! | meta without one of the nodes | 409, because every node needs a replica of it |
//! | the current placement | done; nothing changes |

use std::collections::BTreeSet;

use abide_model::command::PlaceReplicas;
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::table::{Incarnation, NodeState, PlacementRow, Placements};
use abide_model::view::ReadError;

use super::{member, nodes};
use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, command: &PlaceReplicas) -> Result<Answer, ReadError> {
    let partition = PartitionId(command.partition);
    let Some(before) = txn.get::<Placements>(&partition)? else {
        return Ok(refusal::not_found(format!("there is no partition {partition}")));
    };
    if command.version != before.version {
        let text = format!("the placement of {partition} has version {}, not {}", before.version, command.version);
        return Ok(refusal::conflict(text));
    }
    if command.replicas.is_empty() {
        return Ok(refusal::invalid(format!("{partition} needs at least one replica")));
    }
    let mut named = BTreeSet::new();
    let mut row = PlacementRow { replicas: Vec::new(), ..before.clone() };
    for requested in command.replicas.iter().map(|number| ReplicaId::from_u64(*number)) {
        if !named.insert(requested.node) {
            return Ok(refusal::invalid(format!("{partition} cannot have two replicas on {}", requested.node)));
        }
        if let Err(answer) = member(txn, requested.node)? {
            return Ok(answer);
        }
        let Some(replica) = meant(&before, requested) else {
            let text = format!("{requested} is neither wanted for {partition} nor the next one of {}", requested.node);
            return Ok(refusal::conflict(text));
        };
        want(&mut row, replica);
    }
    if partition == PartitionId::META
        && let Some(node) = left_out(txn, &named)?
    {
        return Ok(refusal::conflict(format!("{node} needs a replica of {partition}, as every node does")));
    }
    if row.replicas != before.replicas {
        row.version = before.version + 1;
        txn.put::<Placements>(&partition, &row);
    }
    Ok(Answer::Done)
}

/// Resolves a requested replica against the previous placement.
fn meant(before: &PlacementRow, requested: ReplicaId) -> Option<ReplicaId> {
    let wanted = before.on(requested.node);
    let next = before.next_on(requested.node);
    if requested.incarnation == 0 {
        return wanted.or(next);
    }
    (wanted == Some(requested) || next == Some(requested)).then_some(requested)
}

/// Returns a cluster node that `named` omits.
fn left_out(txn: &Txn<'_>, named: &BTreeSet<NodeId>) -> Result<Option<NodeId>, ReadError> {
    let mut nodes = nodes(txn)?.into_iter();
    Ok(nodes.find(|(node, row)| row.state() != NodeState::Removed && !named.contains(node)).map(|(node, _)| node))
}

/// Adds a replica to the placement and records its incarnation.
pub(super) fn want(row: &mut PlacementRow, replica: ReplicaId) {
    row.version += 1;
    let at = row.replicas.partition_point(|other| ReplicaId::from_u64(*other).node < replica.node);
    row.replicas.insert(at, replica.to_u64());
    let given = Incarnation { node: replica.node.0, last: replica.incarnation };
    match row.incarnations.binary_search_by_key(&given.node, |given| given.node) {
        Ok(at) => row.incarnations[at] = given,
        Err(at) => row.incarnations.insert(at, given),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::meta::builders::*;

    fn second(node: u32, incarnation: u32) -> u64 {
        ReplicaId { node: NodeId(node), incarnation }.to_u64()
    }

    #[test]
    fn returning_replica_gets_new_incarnation() {
        let mut world = cluster(2);
        submit(&mut world, join(2));
        submit(&mut world, join(3));
        assert_eq!(submit(&mut world, place(0, &[3, 1], 1)), Answer::Done);
        assert_eq!(placement(&world, PartitionId(0)).replicas, [1, 3]);
        assert_eq!(unchanged(&mut world, place(0, &[1, 3], 2)), Answer::Done);
        submit(&mut world, place(0, &[1], 2));
        submit(&mut world, place(0, &[1, 3], 3));
        assert_eq!(placement(&world, PartitionId(0)).replicas, [1, second(3, 1)]);
        // The existing replica stays, whether it is named by node or by replica id.
        assert_eq!(unchanged(&mut world, place(0, &[1, second(3, 1)], 4)), Answer::Done);
        assert_eq!(unchanged(&mut world, place(0, &[1, 3], 4)), Answer::Done);
        // Naming the next incarnation replaces it.
        assert_eq!(submit(&mut world, place(0, &[second(1, 1), second(3, 2)], 4)), Answer::Done);
        let row = placement(&world, PartitionId(0));
        assert_eq!((row.replicas, row.version), (vec![second(1, 1), second(3, 2)], 5));
        assert_eq!(row.incarnations, [Incarnation { node: 1, last: 1 }, Incarnation { node: 3, last: 2 }]);
    }

    #[test]
    fn invalid_placement_is_refused() {
        let mut world = cluster(2);
        for n in 2..5 {
            submit(&mut world, join(n));
        }
        submit(&mut world, state(4, NodeState::Removed));
        for (partition, replicas, version, expected) in [
            (0, &[1, 2][..], 0, 419),
            (0, &[1, 2], 2, 419),
            (0, &[], 1, 400),
            (0, &[1, 2, 2], 1, 400),
            (0, &[1, second(1, 1)], 1, 400),
            (0, &[0], 1, 404),
            (0, &[1, 9], 1, 404),
            (0, &[1, 4], 1, 480),
            (0, &[1, second(2, 1)], 1, 419),
            (0, &[second(1, 2)], 1, 419),
            (2, &[1], 1, 404),
            (1023, &[1, 2], 5, 419),
        ] {
            let answer = unchanged(&mut world, place(partition, replicas, version));
            assert_eq!(code(answer), expected, "{partition} {replicas:?} {version}");
        }
        assert_eq!(submit(&mut world, place(1023, &[1, 2, second(3, 1)], 5)), Answer::Done);
    }

    #[test]
    fn exhausted_incarnations_are_refused() {
        let mut row = PlacementRow::default();
        row.incarnations.push(Incarnation { node: 1, last: u32::MAX });
        assert_eq!(meant(&row, ReplicaId::first(NodeId(1))), None);
    }
}
