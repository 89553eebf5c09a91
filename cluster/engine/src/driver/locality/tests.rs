//! The limits of single drivers, and the share of forwarded calls on simulated clusters.

use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

use abide_model::id::{NodeId, PartitionKey};
use abide_model::table::NodeRow;
use abide_placement::Wanted;
use abide_sdk::{Client, Registry};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use self::code::Jobs;
use super::*;
use crate::cluster::Route;
use crate::cluster::wire::ReplicaStatus;
use crate::testing::cluster::{ClusterPlan, SimulatedCluster};

const PARTITIONS: u32 = 6;
const NODES: usize = 3;
const SECOND: Duration = Duration::from_secs(1);

mod code {
    use std::time::Duration;

    use abide_sdk::prelude::*;

    #[service]
    pub(super) struct Jobs;

    #[handlers]
    impl Jobs {
        /// Returns its own partition key.
        pub(super) async fn work(&self, cx: &mut Flow, ms: u64) -> Result<u64, Terminal> {
            cx.sleep(Duration::from_millis(ms)).await?;
            Ok(cx.id().partition_key.0)
        }

        /// Returns the partition keys of its children, and then its own.
        pub(super) async fn parent(&self, cx: &mut Flow, children: u32) -> Result<Vec<u64>, Terminal> {
            let calls: Vec<_> = (0..children).map(|_| cx.service::<Jobs>().work(2_000).call()).collect();
            let mut keys = Vec::new();
            for call in calls {
                keys.push(call.await?);
            }
            keys.push(cx.id().partition_key.0);
            Ok(keys)
        }
    }
}

fn status(led: &[u32], loads: &[u32]) -> NodeStatus {
    let replica = |partition: &u32| ReplicaStatus { partition: *partition, leads: true, ..ReplicaStatus::default() };
    NodeStatus { replicas: led.iter().map(replica).collect(), driver_loads: loads.to_vec(), ..NodeStatus::default() }
}

/// Returns the limits of a node's drivers in a cluster of two.
fn limits(state: NodeState, own: &NodeStatus, other: NodeStatus) -> Vec<usize> {
    let cluster = Cluster::new(NodeId(1));
    let nodes = [(NodeId(1), NodeRow { state: state as i32, ..NodeRow::default() })].into();
    cluster.set_wanted(Wanted { nodes, ..Wanted::default() });
    cluster.record_status(NodeId(2), other);
    plan(&cluster, own, PARTITIONS).drivers.iter().map(|driver| driver.load_max).collect()
}

#[tokio::test(start_paused = true)]
async fn limit_follows_the_other_leading_drivers() {
    let beside = |other| limits(NodeState::Active, &status(&[0, 2, 4], &[900]), other);
    assert_eq!(beside(status(&[1, 3, 5], &[400])), [516]);
    assert_eq!(beside(status(&[1, 3, 5], &[0, 400])), [516], "the idle driver leads nothing");
    assert_eq!(beside(status(&[], &[0])), [SOLE_DRIVER_LOAD_MAX]);
    let two_drivers = status(&[0, 1], &[800, 400]);
    assert_eq!(limits(NodeState::Active, &two_drivers, status(&[2], &[40])), [66, 66]);
    assert_eq!(limits(NodeState::Active, &two_drivers, status(&[], &[0])), [516, 1_016]);
}

#[tokio::test(start_paused = true)]
async fn node_that_drains_stops_or_leads_little_keeps_nothing() {
    let keeps = |state, own| !limits(state, &own, status(&[3, 4, 5], &[0])).is_empty();
    let healthy = || status(&[0, 1], &[0]);
    assert!(keeps(NodeState::Active, healthy()));
    assert!(!keeps(NodeState::Draining, healthy()));
    assert!(!keeps(NodeState::Active, NodeStatus { stopping: true, ..healthy() }));
    assert!(!keeps(NodeState::Active, NodeStatus { disk_low: true, ..healthy() }));
    assert!(!keeps(NodeState::Active, status(&[0, PartitionId::META.0], &[0])));
}

fn partition_of(key: u64) -> PartitionId {
    PartitionId::of(PartitionKey(key), PARTITIONS)
}

fn leads(cluster: &SimulatedCluster, place: usize, partition: PartitionId) -> bool {
    cluster.known(place).is_some_and(|view| view.route(partition) == Route::Here)
}

/// Runs `test` on three nodes with two drivers each, once the controller has given each driver one leader.
fn on_balanced_cluster(test: impl AsyncFnOnce(&SimulatedCluster)) {
    let mut plan = ClusterPlan::new(Registry::builder().bind::<Jobs>().build(), 1);
    plan.partitions = PARTITIONS;
    plan.drivers = 2;
    SimulatedCluster::run(plan, async |cluster| {
        for _ in 0..NODES {
            cluster.add(Duration::ZERO);
        }
        let uses_both_drivers = |place| {
            let led = (0..PARTITIONS).filter(|partition| leads(&cluster, place, PartitionId(*partition)));
            led.map(|partition| partition % 2).collect::<BTreeSet<_>>().len() == 2
        };
        let run = async {
            while !(0..NODES).all(uses_both_drivers) {
                sleep(SECOND).await;
            }
            sleep(SECOND).await;
            test(&cluster).await;
        };
        timeout(120 * SECOND, Box::pin(run)).await.expect("the test is stuck");
    });
}

/// Returns the percentage of calls at `place` that ran on another node. Each caller's first call is a warm-up.
async fn forwarded_percent(cluster: &SimulatedCluster, place: usize, callers: u64) -> usize {
    let client: Client = cluster.ask(place, ready).await.unwrap();
    let caller = async |number: u64| {
        let mut keys = Vec::new();
        for _ in 0..4 {
            keys.push(client.service::<Jobs>().work(500 + number % 5 * 70).await.unwrap());
        }
        keys.split_off(1)
    };
    let keys = join_all((0..callers).map(|number| caller(number + place as u64))).await.concat();
    let forwarded = keys.iter().filter(|key| !leads(cluster, place, partition_of(**key))).count();
    (100 * forwarded).div_ceil(keys.len())
}

#[test]
fn calls_on_equally_busy_nodes_are_not_forwarded() {
    on_balanced_cluster(async |cluster| {
        let percents = join_all((0..NODES).map(|place| forwarded_percent(cluster, place, 200))).await;
        assert!(percents.iter().all(|percent| *percent <= 5), "{percents:?}");
    });
}

#[test]
fn calls_on_one_node_spread_only_under_load() {
    on_balanced_cluster(async |cluster| {
        assert_eq!(forwarded_percent(cluster, 1, 8).await, 0);
        let percent = forwarded_percent(cluster, 1, 300).await;
        assert!(percent >= 35, "{percent}");
        sleep(5 * SECOND).await;
        let reports = cluster.known(1).unwrap().statuses();
        assert!(reports.values().all(|report| report.status.driver_loads == [0, 0]), "finished work still counts");
    });
}

#[test]
fn few_children_stay_with_their_parent_and_many_spread() {
    on_balanced_cluster(async |cluster| {
        let client: Client = cluster.ask(0, ready).await.unwrap();
        let beside_parent = async |children| {
            let mut keys = client.service::<Jobs>().parent(children).await.unwrap();
            let parent = partition_of(keys.pop().unwrap());
            keys.into_iter().filter(|key| partition_of(*key) == parent).count()
        };
        assert_eq!(beside_parent(10).await, 10);
        let kept = beside_parent(300).await;
        assert!(kept < 100, "{kept}");
    });
}

#[test]
fn children_after_a_change_of_leader_keep_their_partition() {
    on_balanced_cluster(async |cluster| {
        let client: Client = cluster.ask(1, ready).await.unwrap();
        let hand_over = async {
            sleep(SECOND / 2).await;
            cluster.lead_all(2).await;
        };
        let (keys, ()) = tokio::join!(client.service::<Jobs>().parent(10).call(), hand_over);
        let partitions: BTreeSet<_> = keys.unwrap().into_iter().map(partition_of).collect();
        assert_eq!(partitions.len(), 1);
        sleep(5 * SECOND).await;
        let former = cluster.known(1).unwrap();
        assert_eq!(former.statuses()[&former.node()].status.driver_loads, [0, 0]);
        assert_eq!(forwarded_percent(cluster, 1, 2).await, 100);
    });
}
