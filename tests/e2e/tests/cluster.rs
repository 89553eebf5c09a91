//! Checks the history of three loaded nodes through kills, a pause and restarts. `cluster_faults` is the long version.

use std::time::Duration;

use e2e::load::{Load, Mix, RegisterDeployment};
use e2e::nemesis::Fault;
use e2e::netns::{self, Network};
use e2e::random::Random;
use e2e::{Cluster, cluster, transactions, verdict};

use crate::app;

const FAULTS: [Fault; 4] = [Fault::KillLeader, Fault::KillLeader, Fault::Pause, Fault::RollingRestart];
const NETWORK_FAULTS: [Fault; 3] = [Fault::Isolate, Fault::Deafen, Fault::Mute];

async fn keeps_its_word(mut cluster: Cluster, faults: &[Fault]) {
    let mut random = Random::from_environment();
    let _deployment = RegisterDeployment::for_cluster(&cluster).await;
    let load = Load::start(cluster.doors(), Mix { speed_options: true, ..Mix::default() }, &mut random).await;
    let bank_check = transactions::start_check(&cluster).await;
    let mut blows = Vec::new();
    for fault in faults {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let from = load.recorder().now();
        let blow = fault.strike(&mut cluster, &mut random).await;
        blows.push((fault, blow, from, load.recorder().now()));
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    load.until_acknowledged(300).await;
    transactions::assert_passes(bank_check).await;
    let (history, verdict) = verdict::conclude(load, &cluster.node(0).ingress, &cluster.ledger()).await;
    for (fault, blow, from, to) in blows {
        e2e::report(&format!("{}: {blow:?}; {:?}", fault.name(), history.measure(from, to)));
    }
    e2e::report(&format!("{}\n{:#?}", verdict.summary(), history.failures_by_kind()));
    assert!(verdict.is_good());
    assert!(verdict.searched > 3, "too little to tell anything");
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_with_process_faults_stays_consistent() {
    keeps_its_word(Cluster::start(app("register"), 3).await, &FAULTS).await;
}

#[test]
fn cluster_with_network_faults_stays_consistent() {
    if netns::enter("cluster::cluster_with_network_faults_stays_consistent") != netns::Place::Inside {
        return;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let plan = cluster::Plan::new(app("register")).network(Network::new(3));
        keeps_its_word(plan.start(3).await, &NETWORK_FAULTS).await;
    });
}
