//! Lost disks without an operator.

use abide::testing::cluster::ClusterPlan;
use abide_engine::cluster::ReadyScope;
use abide_model::command::{JoinNode, NodeInfo};

use super::*;
use crate::app::{self, basket::Build};

async fn until(what: &str, is_done: impl Fn() -> bool) {
    let poll = async {
        while !is_done() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.expect(what);
}

fn state(cluster: &SimulatedCluster, node: u32) -> Option<NodeState> {
    Some(cluster.known(0)?.wanted().nodes.get(&NodeId(node))?.state())
}

fn with_three_nodes(test: impl AsyncFnOnce(&SimulatedCluster)) {
    SimulatedCluster::run(ClusterPlan::new(app::registry(Build::Old, Scenario::default()), 1), async |cluster| {
        for node in 1..=3 {
            cluster.add(Duration::ZERO);
            until("the node joins", || state(&cluster, node).is_some()).await;
        }
        until("the cluster is whole", || cluster.is_whole()).await;
        test(&cluster).await;
    });
}

/// The machine never learns its number, so no operator knows that the member is lost.
#[test]
fn disks_lost_during_the_join_leave_no_member() {
    with_three_nodes(async |cluster| {
        let info = NodeInfo {
            store_uuid: "lost".into(),
            address: "node-3:5122".into(),
            features: abide_model::codec::features(),
            ..NodeInfo::default()
        };
        let join = Body::Meta(MetaCommand::new(MetaAction::Join(JoinNode { info: Some(info), partitions: 0 })));
        let answer = cluster.with_engine(0, |engine| async move { engine.propose_in(PartitionId::META, join).await });
        assert!(matches!(answer.await, Ok(Ok(Answer::Node(NodeId(4))))));
        cluster.add(Duration::ZERO);
        until("the lost member is removed", || state(cluster, 4) == Some(NodeState::Removed)).await;
        assert_eq!(state(cluster, 5), Some(NodeState::Active));
    });
}

#[test]
fn node_with_lost_disks_is_ready_once_it_has_all_votes() {
    with_three_nodes(async |cluster| {
        cluster.replace_disks(2, false);
        cluster.start(2);
        until("the node is ready", || {
            cluster.known(2).is_some_and(|view| view.check_readiness(2, ReadyScope::All).is_ok())
        })
        .await;
        let reports = cluster.known(2).unwrap().statuses();
        let replicas = reports.values().flat_map(|report| &report.status.replicas);
        let groups: Vec<_> = replicas.filter_map(|replica| replica.members.clone()).collect();
        assert!(groups.len() >= 3 && groups.iter().all(|members| members.voters.contains(&4)), "{groups:?}");
        until("the lost member is removed", || state(cluster, 3) == Some(NodeState::Removed)).await;
    });
}

/// The paused node reads the join first, and then the last reports of the lost member.
#[test]
fn join_through_a_paused_node_replaces_the_lost_member() {
    for pause in [1_000, 2_200, 3_500].map(Duration::from_millis) {
        with_three_nodes(async |cluster| {
            cluster.pause(1, pause);
            sleep(pause / 2).await;
            cluster.replace_disks(0, false);
            cluster.start(0);
            until("the lost member is removed", || state(cluster, 1) == Some(NodeState::Removed)).await;
        });
    }
}
