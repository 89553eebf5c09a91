//! Pins the leadership of a partition to a node. The pin takes effect when that node has a replica that can lead.
//!
//! | node | answer |
//! |---|---|
//! | 0 | any node may lead |
//! | a member | the leader is pinned to it |
//! | unknown; removed | 404; 410 |
//!
//! An unknown partition is 404.

use abide_model::command::PinLeader;
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::Placements;
use abide_model::view::ReadError;

use super::member;
use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, command: PinLeader) -> Result<Answer, ReadError> {
    let partition = PartitionId(command.partition);
    let Some(mut row) = txn.get::<Placements>(&partition)? else {
        return Ok(refusal::not_found(format!("there is no partition {partition}")));
    };
    if command.node != 0
        && let Err(answer) = member(txn, NodeId(command.node))?
    {
        return Ok(answer);
    }
    if row.pinned != command.node {
        row.pinned = command.node;
        row.version += 1;
        txn.put::<Placements>(&partition, &row);
    }
    Ok(Answer::Done)
}

#[cfg(test)]
mod tests {
    use abide_model::table::NodeState;

    use super::*;
    use crate::command::meta::builders::*;

    #[test]
    fn leaders_are_pinned_and_freed() {
        let mut world = cluster(2);
        submit(&mut world, join(2));
        assert_eq!(submit(&mut world, pin(1, 2)), Answer::Done);
        let row = placement(&world, PartitionId(1));
        assert_eq!((row.pinned_node(), row.version), (Some(NodeId(2)), 2));
        assert_eq!(unchanged(&mut world, pin(1, 2)), Answer::Done);
        assert_eq!(submit(&mut world, pin(1, 0)), Answer::Done);
        assert_eq!(placement(&world, PartitionId(1)).pinned_node(), None);
        assert_eq!(submit(&mut world, pin(1023, 2)), Answer::Done);
    }

    #[test]
    fn pin_to_nonmember_is_refused() {
        let mut world = cluster(2);
        submit(&mut world, join(2));
        submit(&mut world, state(2, NodeState::Removed));
        for (partition, node, expected) in [(0, 3, 404), (0, 2, 480), (2, 1, 404)] {
            assert_eq!(code(unchanged(&mut world, pin(partition, node))), expected);
        }
    }
}
