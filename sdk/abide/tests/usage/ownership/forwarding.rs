//! `authorize` for requests that arrive at a node without the object's state.
//!
//! An attach is absent, because it inspects another node's tables, which a simulated cluster cannot do.

use std::future::ready;

use abide::Registry;
use abide::testing::cluster::{ClusterPlan, SimulatedCluster, hooks};
use abide_node::engine::Engine;
use tokio::time::{sleep, timeout};

use super::*;

/// The place of the fourth node. The first three have the replicas of the only partition.
const OUTSIDER: usize = 3;

async fn has_replica(cluster: &SimulatedCluster) -> bool {
    let engine: Engine = cluster.with_engine(OUTSIDER, ready).await.unwrap();
    let partition = *engine.cluster().wanted().placements.keys().next().unwrap();
    hooks::has_replica(&engine, partition)
}

async fn start_nodes(cluster: &SimulatedCluster) {
    for _ in 0..OUTSIDER {
        cluster.add(Duration::ZERO);
    }
    while !cluster.is_whole() {
        sleep(SECOND / 10).await;
    }
    cluster.add(Duration::ZERO);
    while cluster.known(OUTSIDER).is_none_or(|view| view.wanted().nodes.len() <= OUTSIDER) {
        sleep(SECOND / 10).await;
    }
}

#[test]
fn node_without_replica_refuses_a_stranger_and_serves_the_owner() {
    let mut plan = ClusterPlan::new(Registry::builder().bind::<Ticket>().build(), 1);
    plan.partitions = 1;
    SimulatedCluster::run(plan, async |cluster| {
        let test = async {
            start_nodes(&cluster).await;
            let client: abide::Client = cluster.ask(OUTSIDER, ready).await.unwrap();
            let owner = client.acting_as("ada", &[]).unwrap();
            let stranger = client.acting_as("bob", &[]).unwrap();
            let ada = owner.object::<Ticket>("1");
            let bob = stranger.object::<Ticket>("1");
            ada.open_slowly().await.unwrap();
            assert_eq!(ada.note("x".into()).idempotency_key("k").await.unwrap(), 1);
            ada.note("x".into()).idempotency_key("k").send().await.unwrap();

            assert_refused(bob.note("x".into()).idempotency_key("k").await);
            assert_refused(bob.note("x".into()).await);
            assert_refused(bob.note("x".into()).send().await);
            assert_refused(bob.hold().await);
            assert_refused(bob.count().await);
            assert_refused(bob.count().header("x-abide-read", "stale").await);

            let mut watch = ada.count().watch();
            assert_eq!(watch.next().await.unwrap().unwrap(), 1);
            client.object::<Ticket>("1").assign("bob".into()).await.unwrap();
            assert_refused(watch.next().await.unwrap());
            assert_withheld(ada.note("x".into()).idempotency_key("k").await);
            assert_eq!(bob.count().await.unwrap(), 1);
            assert!(!has_replica(&cluster).await);
        };
        timeout(10 * MINUTE, Box::pin(test)).await.expect("the test is stuck");
    });
}
