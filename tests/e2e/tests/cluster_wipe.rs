//! A node that lost its disk joins as a new node and replaces the old one.

use std::time::Duration;

use e2e::cluster::Plan;
use e2e::load::{Load, Mix};
use e2e::random::Random;
use e2e::{Cli, Cluster, ranking, verdict, wait};

use crate::app;

async fn until_removed(cluster: &Cluster, id: &str) {
    wait::until(&format!("{id} is removed"), || async {
        let nodes = cluster.status_of(0).await?.nodes;
        if nodes.iter().any(|node| node.id == id && node.is_removed()) { Ok(()) } else { Err(format!("{nodes:?}")) }
    })
    .await;
}

/// A rollout stops the next node as soon as the restarted one is ready.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_node_is_ready_once_it_has_replaced_the_old_one() {
    let mut random = Random::from_environment();
    let mut cluster = Cluster::start(app("register"), 3).await;
    let load = Load::start(cluster.doors(), Mix::default(), &mut random).await;
    load.until_acknowledged(50).await;
    let old = cluster.id(&cluster.status().await, 2).unwrap();
    cluster.stop(2);
    cluster.wipe(2);
    cluster.restart(2);
    wait::within(wait::PATIENCE, Duration::from_millis(20), "the wiped node is ready", || async {
        let answer = cluster.node(2).admin.get("/ready").expect().await;
        if answer.status == 200 { Ok(()) } else { Err(answer) }
    })
    .await;
    cluster.kill(1);
    for partition in cluster.status_of(2).await.unwrap().partitions {
        assert!(!partition.members.voters.contains(&old), "{partition:?}");
    }
    for account in 0..32 {
        let path = format!("/Account/late-{account}/deposit");
        assert_eq!(cluster.node(2).ingress.json(&path, 1).key("once").ok::<i64>().await, 1);
    }
    until_removed(&cluster, &old).await;
    cluster.restart(1);
    cluster.wait_healthy().await;
    let (history, verdict) = verdict::conclude(load, &cluster.node(2).ingress, &cluster.ledger()).await;
    e2e::report(&format!("{}\n{:#?}", verdict.summary(), history.failures_by_kind()));
    assert!(verdict.is_good());
    ranking::assert_matches_accounts(&cluster.node(2).admin, &cluster.node(2).ingress).await;
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_node_is_removed_after_one_request_to_replace_it() {
    let plan = Plan::new(app("register")).env("ABIDE_PARTITIONS", "2");
    let mut cluster = plan.start(3).await;
    let old = cluster.id(&cluster.status().await, 2).unwrap();
    cluster.kill(2);
    let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &cluster.node(0).admin, &cluster.node(0).ingress);
    wait::until("the node counts as dead", || async {
        let told = cli.run(&format!("cluster nodes replace {old} --yes"));
        if told.code == 0 { Ok(()) } else { Err(told) }
    })
    .await;
    cluster.grow();
    until_removed(&cluster, &old).await;
    cluster.wait_healthy().await;
    cluster.end();
}
