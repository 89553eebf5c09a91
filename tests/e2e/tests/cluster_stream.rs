//! Streams large commands through three nodes. Each must complete or be refused, and no replica may drop a peer's
//! message.
//!
//! `E2E_MB_PER_S` and `E2E_SECONDS` set the load. Both default to 4. `ops/develop/end-to-end.md` has
//! measurements.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use e2e::history::{Heard, hear};
use e2e::look::counted;
use e2e::random::Random;
use e2e::{Cluster, report, told};

use crate::app;

/// Payload bytes per command.
const COMMAND: usize = 100 << 10;
const CHESTS: usize = 500;
/// Objects to compare between nodes.
const SAMPLE: usize = 20;

/// Returns a metric by node and labels.
async fn all(cluster: &Cluster, name: &str) -> Vec<BTreeMap<String, f64>> {
    let mut all = Vec::new();
    for place in 0..cluster.len() {
        all.push(counted(&cluster.node(place).admin, name).await);
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_commands_are_not_dropped() {
    let (rate, seconds): (usize, u64) = (told("E2E_MB_PER_S").unwrap_or(4), told("E2E_SECONDS").unwrap_or(4));
    let mut cluster = Cluster::start(app("register"), 3).await;
    let mut random = Random::from_seed(1);
    let bodies: Vec<Bytes> = (0..16).map(|_| format!("\"{}\"", random.text(COMMAND - 2)).into()).collect();
    let doors = cluster.doors();
    let rhythm = Duration::from_secs_f64(COMMAND as f64 / (rate as f64 * 1e6));
    let count = (Duration::from_secs(seconds).as_secs_f64() / rhythm.as_secs_f64()) as usize;
    let begun = Instant::now();
    let mut calls = Vec::new();
    for number in 0..count {
        // Measure latency from the due time.
        let due = begun + rhythm * u32::try_from(number).unwrap();
        tokio::time::sleep_until(due.into()).await;
        let sent = doors[number % doors.len()].post(&format!("/Chest/{}/put", number * 7 % CHESTS));
        let sent = sent.header("content-type", "application/json").body(bodies[number % bodies.len()].clone());
        calls.push(tokio::spawn(async move {
            let heard = hear(&sent.within(Duration::from_secs(60)).answer().await);
            (heard, due.elapsed())
        }));
    }
    let (mut latencies, mut not_accepted, mut unknown) = (Vec::new(), 0, 0);
    for call in calls {
        match call.await.unwrap() {
            (Heard::Done(_), latency) => latencies.push(latency),
            (Heard::NotAccepted(_), _) => not_accepted += 1,
            (Heard::Unknown(_), _) => unknown += 1,
            (Heard::Refused(said), _) => panic!("{said}"),
        }
    }
    let took = begun.elapsed();
    latencies.sort_unstable();
    let at = |part: usize| latencies.get(latencies.len() * part / 100).copied().unwrap_or_default();
    let reached = (latencies.len() * COMMAND) as f64 / 1e6 / took.as_secs_f64();
    report(&format!(
        "cluster_stream: {rate} MB/s asked for, {reached:.1} MB/s done; {count} calls, {not_accepted} not accepted, {unknown} \
         unknown; p50 {:?}, p99 {:?}",
        at(50),
        at(99),
    ));
    // Peer queues are bounded, and raft resends dropped frames.
    report(&format!("frames that were not sent: {:?}", all(&cluster, "abide_peer_frames_dropped_total").await));
    let none = vec![BTreeMap::new(); 3];
    assert_eq!(all(&cluster, "abide_raft_messages_dropped_total").await, none, "a replica dropped messages");
    cluster.wait_healthy().await;
    for chest in 0..SAMPLE {
        let mut contents = Vec::new();
        for door in &doors {
            let read = door.get(&format!("/Chest/{chest}/content")).header("x-abide-read", "linear");
            contents.push(read.ok::<String>().await);
        }
        assert!(contents.iter().all(|content| *content == contents[0]), "chest {chest} is not the same everywhere");
    }
    cluster.end();
}
