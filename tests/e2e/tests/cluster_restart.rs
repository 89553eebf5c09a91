//! Acknowledged writes survive killing all nodes at once.

use std::time::Duration;

use e2e::load::{Load, Mix, RegisterDeployment};
use e2e::random::Random;
use e2e::{Cluster, verdict};

use crate::app;

const ROUNDS: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_all_nodes_keeps_acknowledged_writes() {
    let mut random = Random::from_environment();
    let mut cluster = Cluster::start(app("register"), 3).await;
    let _deployment = RegisterDeployment::for_cluster(&cluster).await;
    let load = Load::start(cluster.doors(), Mix { speed_options: true, ..Mix::default() }, &mut random).await;
    for round in 1..=ROUNDS {
        load.until_acknowledged(round * 70).await;
        tokio::time::sleep(Duration::from_millis(1_000 + random.below(1_000))).await;
        let from = load.recorder().now();
        for place in 0..cluster.len() {
            cluster.kill(place);
        }
        let serving = cluster.restart_at_once(&[0, 1, 2]);
        let healthy = cluster.wait_healthy().await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        let measure = load.recorder().history().measure(from, load.recorder().now());
        e2e::report(&format!("cluster_restart: serving after {serving:?}, healthy {healthy:?} later; {measure:?}"));
    }
    let (history, verdict) = verdict::conclude(load, &cluster.node(0).ingress, &cluster.ledger()).await;
    e2e::report(&format!("{}\n{:#?}", verdict.summary(), history.failures_by_kind()));
    assert!(verdict.is_good());
    cluster.end();
}
