//! Raises the feature level to one that all nodes support. Nodes below that level can no longer join or start.
//!
//! | level | answer |
//! |---|---|
//! | the current level | done; nothing changes |
//! | a lower level | 409, because the level never decreases |
//! | a higher level that every node supports | takes effect |
//! | a higher level that some node lacks | 409, [`BUILD_TOO_OLD`](abide_model::error::BUILD_TOO_OLD) |
//!
//! Removed nodes do not count.

use abide_model::command::RaiseFeatures;
use abide_model::effect::Answer;
use abide_model::table::{Cluster, ClusterRow, NodeState};
use abide_model::view::ReadError;

use super::nodes;
use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, cluster: ClusterRow, command: RaiseFeatures) -> Result<Answer, ReadError> {
    let level = command.level;
    if level == cluster.features {
        return Ok(Answer::Done);
    }
    if level < cluster.features {
        let text = format!("level {} of features is in force and stays so", cluster.features);
        return Ok(refusal::conflict(text));
    }
    let nodes = nodes(txn)?;
    let lacks = nodes.iter().find(|(_, row)| row.state() != NodeState::Removed && row.features() < level);
    if let Some((node, row)) = lacks {
        let text =
            format!("{node} has features up to level {}, not {level}: start a newer build there", row.features());
        return Ok(refusal::build_too_old(text));
    }
    txn.put::<Cluster>(&(), &ClusterRow { features: level, ..cluster });
    Ok(Answer::Done)
}

#[cfg(test)]
mod tests {
    use abide_model::command::{AnnounceNode, JoinNode, MetaAction, NodeInfo};

    use super::*;
    use crate::command::meta::builders::*;

    fn raise(level: u32) -> MetaAction {
        MetaAction::RaiseFeatures(RaiseFeatures { level })
    }

    #[test]
    fn level_rises_when_all_nodes_support_it() {
        let mut world = cluster(2);
        assert_eq!(unchanged(&mut world, raise(3)), Answer::Done);
        assert_eq!(code(unchanged(&mut world, raise(2))), 419);
        assert_eq!(code(unchanged(&mut world, raise(4))), 481);
        let newer = |n| Some(NodeInfo { features: 5, ..info(n) });
        submit(&mut world, join(2));
        submit(&mut world, MetaAction::Announce(AnnounceNode { node: 1, info: newer(1) }));
        assert_eq!(code(unchanged(&mut world, raise(4))), 481, "n2 is as it was");
        submit(&mut world, state(2, NodeState::Removed));
        assert_eq!(submit(&mut world, raise(4)), Answer::Done);
        assert_eq!(world.rows.all::<Cluster>()[0].1.features, 4);
        assert_eq!(code(unchanged(&mut world, join(3))), 481);
        let command = MetaAction::Join(JoinNode { info: newer(3), partitions: 0 });
        assert_eq!(submit(&mut world, command), Answer::Node(abide_model::id::NodeId(3)));
    }
}
