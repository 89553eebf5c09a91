//! Long calls and attaches survive cluster faults and do not block other requests.
//!
//! `cargo test --release -p e2e cluster_waits -- --ignored --nocapture` measures 100,000 of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use e2e::cluster::Plan;
use e2e::http::{Http, Sent};
use e2e::{Cluster, wait};
use serde_json::Value;

use crate::app;

/// The timeout for finding a leader. Waits for results must outlast it.
const PATIENCE: Duration = Duration::from_secs(10);
/// Longer than any test.
const FOR_EVER: Duration = Duration::from_secs(3_600);

fn attach(door: &Http, key: usize) -> Sent {
    door.get(&format!("/restate/workflow/Approval/w{key}/attach")).within(FOR_EVER)
}

/// Waits until the node's ingress has at least `count` requests in flight.
async fn wait_for_requests(admin: &Http, count: usize, patience: Duration) {
    wait::within(patience, Duration::from_millis(500), "all wait", || async {
        let page = admin.get("/metrics").expect().await.text();
        let line = page.lines().find_map(|line| line.strip_prefix("abide_door_requests_in_flight{door=\"ingress\"} "));
        let in_flight = line.map_or(0, |count| count.parse::<f64>().unwrap() as usize);
        if in_flight >= count { Ok(()) } else { Err(in_flight) }
    })
    .await;
}

/// An attach that is older than the leader timeout must not fail with 503 during a failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_waits_outlast_kills_drains_and_a_rolling_restart() {
    const KEYS: usize = 16;
    let patience = format!("{}s", PATIENCE.as_secs());
    let plan = Plan::new(app("life")).env("ABIDE_CLUSTER__LEADER_PATIENCE", patience);
    let mut cluster = plan.start(3).await;
    let door = cluster.node(0).ingress.clone();
    let run = |key: usize| door.json(&format!("/Approval/w{key}/run"), format!("letter {key}")).within(FOR_EVER);
    let calls: Vec<_> = (0..KEYS).map(|key| tokio::spawn(run(key).answer())).collect();
    for key in 0..KEYS {
        wait::until("it waits for the decision", || async {
            let status: String = door.get(&format!("/Approval/w{key}/status")).ok().await;
            if status == "waiting" { Ok(()) } else { Err(status) }
        })
        .await;
    }
    let attached: Vec<_> = (0..KEYS).map(|key| tokio::spawn(attach(&door, key).answer())).collect();
    wait_for_requests(&cluster.node(0).admin, 2 * KEYS, wait::PATIENCE).await;
    tokio::time::sleep(PATIENCE + Duration::from_secs(1)).await;
    for place in [1, 2] {
        cluster.kill(place);
        // Let other nodes take over before the restart.
        for partition in cluster.partitions().await {
            cluster.leader_of(&partition).await;
        }
        cluster.restart(place);
        cluster.wait_healthy().await;
    }
    cluster.relieve(1).await;
    cluster.wait_healthy().await;
    for place in [1, 2] {
        cluster.stop(place);
        cluster.restart(place);
        cluster.wait_healthy().await;
    }
    for wait in calls.iter().chain(&attached) {
        assert!(!wait.is_finished(), "a wait has ended");
    }
    // The clients' node stops last. Half get their result first, and the rest reconnect to another node.
    let decide = async |keys: std::ops::Range<usize>, door: &Http| {
        for key in keys {
            door.json(&format!("/Approval/w{key}/decide"), "granted").ok::<()>().await;
        }
    };
    decide(0..KEYS / 2, &door).await;
    let granted = |key: usize| format!("letter {key}: granted");
    let (mut told, mut lost) = (0, Vec::new());
    for (number, wait) in calls.into_iter().chain(attached).enumerate() {
        let key = number % KEYS;
        if key >= KEYS / 2 {
            lost.push((key, wait));
            continue;
        }
        let answer = wait.await.unwrap().unwrap();
        assert_eq!((answer.status, answer.json::<String>()), (200, granted(key)));
        told += 1;
    }
    assert_eq!((told, lost.len()), (KEYS, KEYS));
    cluster.stop(0);
    let other = cluster.node(1).ingress.clone();
    let again: Vec<_> = (KEYS / 2..KEYS).map(|key| (key, tokio::spawn(attach(&other, key).ok::<String>()))).collect();
    for (key, wait) in lost {
        let answer = wait.await.unwrap();
        assert!(answer.is_err(), "{key} was told {answer:?} by a node that stopped");
    }
    decide(KEYS / 2..KEYS, &other).await;
    for (key, wait) in again {
        assert_eq!(wait.await.unwrap(), granted(key));
    }
    cluster.restart(0);
    cluster.wait_healthy().await;
    cluster.end();
}

/// Resident memory of a node in bytes.
fn memory(cluster: &Cluster, place: usize) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.node(place).process().unwrap())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1_024
}

/// Returns the median and p99 latency of unrelated turns.
async fn latency(door: &Http) -> (Duration, Duration) {
    let mut times = Vec::new();
    for turn in 0..2_000 {
        let begun = Instant::now();
        door.post(&format!("/Job/j{}/finish", turn % 100)).ok::<u64>().await;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    (times[times.len() / 2], times[times.len() * 99 / 100])
}

/// All requests wait at one of three nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "prints what things cost"]
async fn measure_cost_of_waiting_requests() {
    let waiting = std::env::var("E2E_WAITS").map_or(100_000, |count| count.parse().unwrap());
    const FLOWS: usize = 300;
    /// Streams per connection that a node accepts.
    const STREAMS: usize = 250;
    let mut cluster = Cluster::start(app("life"), 3).await;
    let door = cluster.node(0).ingress.clone();
    for key in 0..FLOWS {
        let sent = door.json(&format!("/Approval/w{key}/run/send"), "letter").expect().await;
        assert_eq!(sent.status, 202, "{}", sent.text());
    }
    let before: Vec<_> = (0..3).map(|place| memory(&cluster, place)).collect();
    e2e::report(&format!("cluster_waits: nobody waits: turns take {:?}", latency(&door).await));
    let ended = Arc::new(AtomicUsize::new(0));
    let mut waits = Vec::new();
    for connection in 0..waiting / STREAMS {
        let door = Http::multiplexed(door.base().to_owned());
        for stream in 0..STREAMS {
            let (wait, ended) = (attach(&door, (connection * STREAMS + stream) % FLOWS), ended.clone());
            waits.push(tokio::spawn(async move {
                let answer = wait.answer().await;
                ended.fetch_add(1, Ordering::Relaxed);
                answer
            }));
        }
        // Let the other requests proceed.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    wait_for_requests(&cluster.node(0).admin, waits.len(), FOR_EVER).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(ended.load(Ordering::Relaxed), 0, "{:?}", waits.remove(0).await);
    let each = |place: usize| (memory(&cluster, place).saturating_sub(before[place])) / waits.len() as u64;
    e2e::report(&format!(
        "cluster_waits: {} wait: {} bytes each at their own node, {} and {} at the others, which lead a part of the flows; turns \
         take {:?}",
        waits.len(),
        each(0),
        each(1),
        each(2),
        latency(&door).await
    ));
    let leads = cluster.status().await.partitions.iter().map(|partition| partition.leader.clone()).collect::<Vec<_>>();
    e2e::report(&format!("cluster_waits: leaders {leads:?}"));
    cluster.kill(1);
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(ended.load(Ordering::Relaxed), 0, "some ended with their leader");
    e2e::report(&format!("cluster_waits: a leader was killed: turns take {:?}", latency(&door).await));
    for key in 0..FLOWS {
        door.json(&format!("/Approval/w{key}/decide"), "granted").ok::<Value>().await;
    }
    for wait in waits {
        assert_eq!(wait.await.unwrap().unwrap().json::<String>(), "letter: granted");
    }
}
