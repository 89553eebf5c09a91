//! Founds the cluster: stores its row, adds the first node as n1 and places one replica of every partition there. A
//! data directory from a build without clusters is converted in the same way.
//!
//! | case | answer |
//! |---|---|
//! | no cluster yet | created |
//! | the same cluster from the same data directory | done; nothing changes |
//! | another cluster, or another data directory | 409 |
//! | malformed, a node id other than 1, or an invalid number of partitions | 400 |

use abide_model::command::FoundCluster;
use abide_model::effect::Answer;
use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::limits::{NODE_TEXT_BYTES_MAX, PARTITIONS_MAX};
use abide_model::setting::{ONE_BUILD, PARTITION_BUILDS};
use abide_model::table::{
    Cluster, ClusterRow, Incarnation, NodeRow, NodeState, Nodes, PlacementRow, Placements, SettingRow, Settings,
};
use abide_model::view::ReadError;

use super::info;
use crate::rule::refusal;
use crate::txn::Txn;

const FIRST: NodeId = NodeId(1);

pub(super) fn carry_out(
    txn: &mut Txn<'_>,
    known: Option<ClusterRow>,
    command: FoundCluster,
) -> Result<Answer, ReadError> {
    let FoundCluster { cluster_id, partitions, node, info, runs_one_build } = command;
    let info = info.unwrap_or_default();
    if let Some(cluster) = known {
        let same_store =
            txn.get::<Nodes>(&FIRST)?.and_then(|row| row.info).is_some_and(|first| first.store_uuid == info.store_uuid);
        if cluster.cluster_id == cluster_id && same_store {
            return Ok(Answer::Done);
        }
        return Ok(refusal::conflict(format!("the cluster is founded already, as `{}`", cluster.cluster_id)));
    }
    if node != FIRST.0 {
        return Ok(refusal::invalid(format!("{} cannot found the cluster: that is for {FIRST}", NodeId(node))));
    }
    if !(1..=PARTITIONS_MAX).contains(&partitions) {
        return Ok(refusal::invalid(format!("a cluster has 1 to {PARTITIONS_MAX} partitions, not {partitions}")));
    }
    if cluster_id.is_empty() || cluster_id.len() > NODE_TEXT_BYTES_MAX {
        return Ok(refusal::invalid(format!("the id of a cluster has 1 to {NODE_TEXT_BYTES_MAX} bytes")));
    }
    if let Some(fault) = info::fault(&info) {
        return Ok(refusal::invalid(fault));
    }
    let created_at = txn.now().0;
    let features = info.features;
    txn.insert::<Cluster>(
        &(),
        &ClusterRow { cluster_id, partitions, last_node: FIRST.0, features, created_at, deploys: 0 },
    );
    let node = NodeRow { info: Some(info), state: NodeState::Active as i32, joined_at: created_at, replaced: false };
    txn.insert::<Nodes>(&FIRST, &node);
    if runs_one_build {
        let row = SettingRow { value: ONE_BUILD.to_owned(), changed_at: created_at };
        txn.insert::<Settings>(&PARTITION_BUILDS.name.to_owned(), &row);
    }
    let placement = PlacementRow {
        replicas: vec![ReplicaId::first(FIRST).to_u64()],
        incarnations: vec![Incarnation { node: FIRST.0, last: 0 }],
        pinned: 0,
        version: 1,
    };
    for partition in (0..partitions).map(PartitionId).chain([PartitionId::META]) {
        txn.insert::<Placements>(&partition, &placement);
    }
    Ok(Answer::Done)
}

#[cfg(test)]
mod tests {
    use abide_model::command::{MetaAction, NodeInfo};

    use super::*;
    use crate::command::meta::builders::*;

    #[test]
    fn first_node_makes_the_cluster() {
        let mut world = meta();
        assert_eq!(submit(&mut world, found(2)), Answer::Done);
        let cluster = ClusterRow {
            cluster_id: "c".into(),
            partitions: 2,
            last_node: 1,
            features: 3,
            created_at: 1000,
            deploys: 0,
        };
        assert_eq!(world.rows.all::<Cluster>(), [((), cluster)]);
        let row = NodeRow { info: Some(info(1)), state: 0, joined_at: 1000, replaced: false };
        assert_eq!(world.rows.all::<Nodes>(), [(FIRST, row)]);
        let partitions: Vec<_> =
            world.rows.all::<Placements>().into_iter().map(|(id, row)| (id, row.replicas)).collect();
        assert_eq!(partitions, [0, 1, 1023].map(|id| (PartitionId(id), vec![1])));
        assert_eq!(world.rows.all::<Placements>()[2].1.version, 1);
    }

    #[test]
    fn cluster_is_founded_once() {
        let mut world = meta();
        submit(&mut world, found(2));
        assert_eq!(unchanged(&mut world, found(2)), Answer::Done);
        let command = founding(2);
        let other = FoundCluster { cluster_id: "d".into(), ..command.clone() };
        assert_eq!(code(unchanged(&mut world, MetaAction::Found(other))), 419);
        let other = FoundCluster { info: Some(NodeInfo { store_uuid: "x".into(), ..info(1) }), ..command };
        assert_eq!(code(unchanged(&mut world, MetaAction::Found(other))), 419);
    }

    #[test]
    fn malformed_founding_is_refused() {
        let mut world = meta();
        let command = founding(2);
        for command in [
            FoundCluster { node: 2, ..command.clone() },
            FoundCluster { node: 0, ..command.clone() },
            FoundCluster { partitions: 0, ..command.clone() },
            FoundCluster { partitions: 1024, ..command.clone() },
            FoundCluster { cluster_id: String::new(), ..command.clone() },
            FoundCluster { info: None, ..command.clone() },
            FoundCluster { cluster_id: "x".repeat(129), ..command },
        ] {
            assert_eq!(code(unchanged(&mut world, MetaAction::Found(command))), 400);
        }
        assert_eq!(submit(&mut world, found(1023)), Answer::Done);
        assert_eq!(world.rows.all::<Placements>().len(), 1024);
    }
}
