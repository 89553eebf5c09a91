//! One node with data grows to three under load, then tolerates the loss of any node.
//!
//! `E2E_STATE_MB` sets the initial state size (default 8). `E2E_GAP_S` sets the delay between the two joins (default
//! 0).

use std::sync::Arc;
use std::time::{Duration, Instant};

use e2e::load::{Load, Mix};
use e2e::random::Random;
use e2e::{Cluster, Http, report, told, verdict};

use crate::app;

/// Bytes per chest.
const CHEST: usize = 100 << 10;
/// Time for attempts that began before a kill to finish.
const AFTERMATH: Duration = Duration::from_millis(1_500);

/// Generates the contents once, because doing so later would starve the load clients.
fn contents(chests: usize) -> Arc<[String]> {
    (0..chests).map(|chest| Random::from_seed(chest as u64).text(CHEST)).collect()
}

/// Runs `work` for every chest with bounded concurrency.
async fn with_all<F: Future<Output = ()> + Send>(chests: usize, work: impl Fn(usize) -> F + Clone + Send + 'static) {
    let workers = (0..8).map(|worker| {
        let work = work.clone();
        tokio::spawn(async move {
            for chest in (worker..chests).step_by(8) {
                work(chest).await;
            }
        })
    });
    for worker in workers.collect::<Vec<_>>() {
        worker.await.unwrap();
    }
}

async fn fill(http: &Http, contents: &Arc<[String]>) {
    let (http, chests, contents) = (http.clone(), contents.len(), Arc::clone(contents));
    let put = move |chest| {
        let sent = http.json(&format!("/Chest/{chest}/put"), &contents[chest]);
        async move { sent.ok::<()>().await }
    };
    with_all(chests, put).await;
}

/// Checks the contents, using the node's local replicas where it has them.
async fn check(http: &Http, contents: &Arc<[String]>) {
    let (http, chests, contents) = (http.clone(), contents.len(), Arc::clone(contents));
    let look = move |chest: usize| {
        let read = http.get(&format!("/Chest/{chest}/content")).header("x-abide-read", "linear");
        let contents = Arc::clone(&contents);
        async move { assert!(read.ok::<String>().await == contents[chest], "chest {chest} has something else") }
    };
    with_all(chests, look).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_grows_to_three_without_a_failed_request() {
    let mut random = Random::from_environment();
    let megabytes: usize = told("E2E_STATE_MB").unwrap_or(8);
    let gap = Duration::from_secs(told("E2E_GAP_S").unwrap_or(0));
    let chests = contents(megabytes * 1_000_000 / CHEST);
    let mut cluster = Cluster::start(app("register"), 1).await;
    fill(&cluster.node(0).ingress, &chests).await;
    // A slow response on a busy machine must not count as a failed request.
    let mix = Mix { attempt: Duration::from_secs(20), patience: Duration::from_secs(60), ..Mix::default() };
    let load = Load::start(cluster.doors(), mix, &mut random).await;
    tokio::time::sleep(Duration::from_secs(1)).await;

    let (from, begun) = (load.recorder().now(), Instant::now());
    cluster.grow();
    tokio::time::sleep(gap).await;
    cluster.grow();
    cluster.wait_healthy().await;
    let (took, to) = (begun.elapsed(), load.recorder().now());
    let history = load.recorder().history();
    report(&format!(
        "cluster_grow: {megabytes} MB from one node to three in {took:?}; {:?}",
        history.measure(from, to)
    ));
    assert_eq!(history.measure(from, to).given_up, 0);
    // Allow for the failures of a leader change on a slow machine.
    assert!(history.failures.len() * 20 <= history.operations.len(), "{:#?}", history.failures_by_kind());
    for place in 0..3 {
        check(&cluster.node(place).ingress, &chests).await;
    }

    for victim in 0..3 {
        let from = load.recorder().now();
        cluster.kill(victim);
        let left = cluster.running();
        load.know(left.iter().map(|place| cluster.node(*place).ingress.clone()).collect());
        for partition in cluster.partitions().await {
            cluster.leader_of(&partition).await;
        }
        tokio::time::sleep(AFTERMATH).await;
        let led = load.recorder().now();
        check(&cluster.node(left[0]).ingress, &chests).await;
        let to = load.recorder().now();
        let history = load.recorder().history();
        let (change, after) = (history.measure(from, led), history.measure(led, to));
        report(&format!("cluster_grow: without node {victim}: {change:?}, and then {after:?}"));
        // A slow machine may need another election.
        assert_eq!((change.given_up, after.given_up), (0, 0), "{:#?}", history.failures_by_kind());
        cluster.restart(victim);
        load.know(cluster.doors());
        cluster.wait_healthy().await;
    }
    let (history, verdict) = verdict::conclude(load, &cluster.node(1).ingress, &cluster.ledger()).await;
    report(&format!("{}\n{:#?}", verdict.summary(), history.failures_by_kind()));
    assert!(verdict.is_good());
    cluster.end();
}
