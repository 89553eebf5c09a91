//! Queries on simulated nodes, which share one registry.

use std::future::ready;

use abide::Registry;
use abide::prelude::*;
use abide::testing::cluster::hooks::has_replica;
use abide::testing::cluster::{ClusterPlan, SimulatedCluster};
use abide_node::engine::Engine;
use tokio::time::{sleep, timeout};

use super::deploys::PlainTask;
use super::{MINUTE, Report, Task, fill, found, keys_of, open};
use crate::SECOND;
use crate::rolling::Trio;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn registry() -> Registry {
    Registry::builder().bind::<Task>().bind::<Report>().build()
}

#[test]
fn live_query_and_flows_continue_through_failovers_and_a_leader_without_the_index() {
    Trio::run(registry(), async |trio| {
        let client = trio.client(2).await;
        let mut keys = fill(&client, 4).await;
        let mut pages = client.find(Task::by_stage()).watch();
        assert_eq!(keys_of(pages.next().await.unwrap().unwrap()), keys);
        // This kills the leader, whose engine was the first one on the registry.
        trio.deploy(0, Registry::builder().bind::<PlainTask>().bind::<Report>().build()).await;
        for (leader, rank) in [(1, 10), (0, 11)] {
            trio.lead(leader).await;
            client.object::<Task>(&keys[0]).set(open(rank)).await.unwrap();
            keys.rotate_left(1);
            assert_eq!(keys_of(pages.next().await.unwrap().unwrap()), keys);
            assert_eq!(client.service::<Report>().list(10).await.unwrap(), keys);
        }
    });
}

/// Returns the places of the nodes that have a replica of `partition`.
async fn replicas(cluster: &SimulatedCluster, partition: u32) -> Vec<usize> {
    let is_hosted = move |engine: Engine| {
        let wanted = engine.cluster().wanted();
        ready(wanted.placements.keys().any(|id| id.0 == partition && has_replica(&engine, *id)))
    };
    let mut places = Vec::new();
    for place in 0..cluster.len() {
        if cluster.with_engine(place, is_hosted).await.unwrap_or(false) {
            places.push(place);
        }
    }
    places
}

#[test]
fn node_without_a_replica_returns_all_hits_or_an_error() {
    let mut plan = ClusterPlan::new(registry(), 1);
    plan.leader_patience = SECOND * 3;
    SimulatedCluster::run(plan, async |cluster| {
        timeout(MINUTE * 3, lose_one_partition(&cluster)).await.expect("the test is stuck");
    });
}

async fn lose_one_partition(cluster: &SimulatedCluster) {
    for _ in 0..4 {
        cluster.add(Duration::ZERO);
    }
    let mut kept = Vec::new();
    let mut lost = Vec::new();
    while !(cluster.is_whole() && kept.len() == 3 && lost.len() == 3 && kept != lost) {
        sleep(POLL_INTERVAL).await;
        kept = replicas(cluster, 0).await;
        lost = replicas(cluster, 1).await;
    }
    let asked = *kept.iter().find(|place| !lost.contains(place)).unwrap();
    let client = cluster.ask(asked, ready).await.unwrap();
    let mut counts = client.count(Task::by_stage()).watch();
    assert_eq!(counts.next().await.unwrap().unwrap().count, 0);
    let keys = fill(&client, 12).await;
    assert_eq!(found(&client, Task::by_stage().limit(5)).await, keys);
    while counts.next().await.unwrap().unwrap().count < 12 {}

    // One partition loses two replicas, and the other only one.
    let victims = [true, false].map(|is_shared| *lost.iter().rfind(|it| kept.contains(it) == is_shared).unwrap());
    victims.into_iter().for_each(|place| cluster.kill(place));
    sleep(SECOND * 3).await;
    assert!(matches!(client.find(Task::by_stage()).await, Err(CallError::Overloaded { .. })));
    assert!(matches!(client.count(Task::by_stage()).await, Err(CallError::Overloaded { .. })));

    // The first of two partitions has the lower half of the hashes.
    let is_kept = |key: &&String| InvocationId::workflow("Task", key).partition_key.0 <= u64::MAX / 2;
    let key = keys.iter().find(is_kept).unwrap();
    let id = client.object::<Task>(key).set_and_find(open(99)).send().await.unwrap().id;
    let why = || cluster.with_engine(asked, move |engine| async move { engine.inspection().why(id).await });
    while !format!("{:?}", why().await).contains("step `find Task.by_stage`: no node leads") {
        sleep(POLL_INTERVAL).await;
    }
    victims.into_iter().for_each(|place| cluster.start(place));
    assert_eq!(client.invocation(id).attach::<Vec<String>>().await.unwrap(), [key.as_str()]);
}
