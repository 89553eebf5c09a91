//! Stores the information that a node reports when it starts.
//!
//! | case | answer |
//! |---|---|
//! | a member with its own data directory | done; its information is updated |
//! | a member with a different data directory | 409 |
//! | a removed node | 410 |
//! | an unknown node | 404 |
//! | a build below the cluster's feature level | 409, [`BUILD_TOO_OLD`](abide_model::error::BUILD_TOO_OLD) |
//! | malformed | 400 |

use abide_model::command::AnnounceNode;
use abide_model::effect::Answer;
use abide_model::id::NodeId;
use abide_model::table::{ClusterRow, NodeRow, Nodes};
use abide_model::view::ReadError;

use super::{info, join, member};
use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, cluster: &ClusterRow, command: AnnounceNode) -> Result<Answer, ReadError> {
    let node = NodeId(command.node);
    let info = command.info.unwrap_or_default();
    let row = match member(txn, node)? {
        Ok(row) => row,
        Err(answer) => return Ok(answer),
    };
    if let Some(fault) = info::fault(&info) {
        return Ok(refusal::invalid(fault));
    }
    if row.info.as_ref().is_none_or(|before| before.store_uuid != info.store_uuid) {
        let text =
            format!("{node} joined with another data folder: start this one with `--join`, it gets an id of its own");
        return Ok(refusal::conflict(text));
    }
    if let Some(answer) = join::too_old(cluster, &info) {
        return Ok(answer);
    }
    if row.info.as_ref() != Some(&info) {
        txn.put::<Nodes>(&node, &NodeRow { info: Some(info), ..row });
    }
    Ok(Answer::Done)
}

#[cfg(test)]
mod tests {
    use abide_model::command::{MetaAction, NodeInfo};
    use abide_model::table::NodeState;

    use super::*;
    use crate::command::meta::builders::*;

    fn announcement(node: u32, info: NodeInfo) -> MetaAction {
        MetaAction::Announce(AnnounceNode { node, info: Some(info) })
    }

    #[test]
    fn announcement_updates_node_info() {
        let mut world = cluster(2);
        assert_eq!(unchanged(&mut world, announcement(1, info(1))), Answer::Done);
        let newer = NodeInfo { build: "2".into(), features: 4, address: "b:1".into(), zone: "z".into(), ..info(1) };
        assert_eq!(submit(&mut world, announcement(1, newer.clone())), Answer::Done);
        assert_eq!(node(&world, 1).info, Some(newer));
    }

    #[test]
    fn announcement_of_nonmember_is_refused() {
        let mut world = cluster(2);
        submit(&mut world, join(2));
        for (node, info, expected) in [
            (3, info(3), 404),
            (0, info(3), 404),
            (2, info(1), 419),
            (2, NodeInfo { features: 2, ..info(2) }, 481),
            (2, NodeInfo { address: String::new(), ..info(2) }, 400),
        ] {
            assert_eq!(code(unchanged(&mut world, announcement(node, info))), expected);
        }
        submit(&mut world, state(2, NodeState::Removed));
        assert_eq!(code(unchanged(&mut world, announcement(2, info(2)))), 480);
    }
}
