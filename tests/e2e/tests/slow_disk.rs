//! A leader with a slow or hanging disk transfers leadership without losing writes.

use std::time::Duration;

use e2e::cluster::Plan;
use e2e::load::{Load, Mix};
use e2e::random::Random;
use e2e::{Cluster, verdict, wait};

use crate::app;

/// Delays for repeated slow syncs and for one hanging sync.
const DELAYS: [Duration; 2] = [Duration::from_millis(600), Duration::from_secs(3)];

/// Returns the partitions that a node leads, according to another node.
async fn led_by(cluster: &Cluster, place: usize) -> Vec<String> {
    let status = cluster.status_of((place + 1) % cluster.len()).await.unwrap();
    let led = status.partitions.iter().filter(|partition| {
        let leader = partition.leader.as_deref();
        // While no leader is known, the old one may still lead.
        leader.is_none_or(|leader| cluster.place(&status, leader) == Some(place))
    });
    led.map(|partition| partition.id.clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_leave_a_slow_disk() {
    let mut cluster = Plan::new(app("register")).faulty_machines().start(3).await;
    if !cluster.slow_disk(0, Duration::ZERO) {
        return e2e::skip("no C compiler");
    }
    let mut random = Random::from_environment();
    let load = Load::start(cluster.doors(), Mix::default(), &mut random).await;
    load.until_acknowledged(100).await;
    let mut blows = Vec::new();
    for delay in DELAYS {
        let victim = cluster.leader_of("p0").await;
        let from = load.recorder().now();
        assert!(cluster.slow_disk(victim, delay));
        wait::until("others lead", || async {
            let led = led_by(&cluster, victim).await;
            if led.is_empty() { Ok(()) } else { Err(led) }
        })
        .await;
        // Leadership does not return, and a slow follower delays no requests.
        tokio::time::sleep(Duration::from_secs(1)).await;
        // A busy machine causes elections, so a partition may have no leader here.
        let status = cluster.status_of((victim + 1) % cluster.len()).await.unwrap();
        let mut leaders = status.partitions.iter().filter_map(|partition| partition.leader.as_deref());
        assert!(leaders.all(|leader| cluster.place(&status, leader) != Some(victim)), "{delay:?}: {status:?}");
        assert!(cluster.slow_disk(victim, Duration::ZERO));
        cluster.wait_healthy().await;
        blows.push((delay, from, load.recorder().now()));
    }
    let (history, verdict) = verdict::conclude(load, &cluster.node(0).ingress, &cluster.ledger()).await;
    for (delay, from, to) in blows {
        e2e::report(&format!("{delay:?}: {:?}", history.measure(from, to)));
    }
    e2e::report(&format!("{}\n{:#?}", verdict.summary(), history.failures_by_kind()));
    assert!(verdict.is_good());
    cluster.end();
}
