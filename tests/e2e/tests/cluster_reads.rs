//! Consistency and availability of reads from local replicas.

use std::sync::Arc;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use e2e::cluster::Plan;
use e2e::{Cli, Cluster, Http, Lost, Sent};
use serde::Deserialize;
use serde_json::json;

use crate::app;

/// Duration of the concurrent reads and writes.
const WHILE: Duration = Duration::from_secs(3);
/// Maximum staleness of a bounded read.
const BOUND: Duration = Duration::from_millis(300);
/// Timeout for reads that are expected to block.
const SOON: Duration = Duration::from_secs(3);

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Versioned {
    value: u64,
    version: u64,
}

fn read(door: &Http, how: &str) -> Sent {
    door.get("/Register/r/read").header("x-abide-read", how)
}

fn increment(door: &Http, operation: u64) -> Sent {
    door.json("/Register/r/increment", operation)
}

/// Uses one partition so that there is one leader.
async fn start() -> Cluster {
    Plan::new(app("register")).env("ABIDE_PARTITIONS", "1").start(3).await
}

/// Values with their acknowledgement times.
#[derive(Clone, Default)]
struct Acknowledged(Arc<Mutex<Vec<(Instant, u64)>>>);

impl Acknowledged {
    fn add(&self, value: u64) {
        self.0.lock().unwrap().push((Instant::now(), value));
    }

    /// Returns the minimum value that a read with staleness `age` must see.
    fn due(&self, age: Duration) -> u64 {
        let all = self.0.lock().unwrap();
        all.iter().rev().find(|(at, _)| at.elapsed() >= age).map_or(0, |(_, value)| *value)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_meets_requested_consistency() {
    let cluster = start().await;
    let doors = cluster.doors();

    // Try every read mode on every node.
    let written: Versioned = increment(&doors[0], 1).ok().await;
    for door in &doors {
        for how in ["linear", "bounded=0s", "bounded=300ms", " linear "] {
            assert_eq!(read(door, how).ok::<Versioned>().await, written, "{how}");
        }
        e2e::wait::until("the last replica has it", || async {
            let seen: Versioned = read(door, "stale").ok().await;
            if seen == written { Ok(()) } else { Err(seen) }
        })
        .await;
        for how in ["", "fresh", "Linear", "bounded", "bounded=", "bounded=soon", "bounded=-1s"] {
            for sent in [read(door, how), increment(door, 2).header("x-abide-read", how)] {
                let answer = sent.expect().await;
                assert_eq!(answer.status, 400, "{how}: {}", answer.text());
                assert!(answer.text().contains("`linear`, `stale` or `bounded=500ms`"), "{}", answer.text());
            }
        }
    }

    // Writes ignore the header and run once.
    for (number, door) in doors.iter().enumerate() {
        for (how, more) in [("stale", 1), ("linear", 2), ("bounded=1h", 3)] {
            let operation = 10 * u64::try_from(number).unwrap() + more;
            let written: Versioned = increment(door, operation).header("x-abide-read", how).ok().await;
            assert_eq!(written.value, 1 + 3 * u64::try_from(number).unwrap() + more);
            assert_eq!(read(door, "linear").ok::<Versioned>().await, written);
        }
        let flow = door.json(&format!("/Journal/j{number}/record"), 7).header("x-abide-read", "stale");
        assert_eq!(flow.ok::<serde_json::Value>().await["operation"], json!(7));
        let sent = door.json("/Ledger/l/append/send", json!({ "operation": number, "value": 1 }));
        assert_eq!(sent.header("x-abide-read", "stale").expect().await.status, 202);
    }

    // Reads on all nodes see earlier acknowledged writes, even while the leader moves.
    let begun = Instant::now();
    let acknowledged = Acknowledged::default();
    let writer = {
        let (door, acknowledged) = (doors[0].clone(), acknowledged.clone());
        tokio::spawn(async move {
            for operation in 100.. {
                acknowledged.add(increment(&door, operation).ok::<Versioned>().await.value);
                if begun.elapsed() > WHILE {
                    return;
                }
            }
        })
    };
    let readers = doors
        .iter()
        .cloned()
        .flat_map(|door| [("linear", Duration::ZERO), ("bounded=300ms", BOUND)].map(|of| (door.clone(), of)));
    let readers: Vec<_> = readers
        .map(|(door, (how, age))| {
            let acknowledged = acknowledged.clone();
            tokio::spawn(async move {
                let (mut reads, mut longest) = (0, Duration::ZERO);
                while begun.elapsed() < WHILE || reads <= 20 {
                    let (due, asked) = (acknowledged.due(age), Instant::now());
                    let seen = read(&door, how).ok::<Versioned>().await.value;
                    assert!(seen >= due, "{how} at {}: {seen}, but {due} was acknowledged", door.base());
                    (reads, longest) = (reads + 1, longest.max(asked.elapsed()));
                }
                (how, door, reads, longest)
            })
        })
        .collect();
    let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &cluster.node(0).admin, &doors[0]);
    let leader = cluster.leader_of("p0").await;
    let heir = cluster.id(&cluster.status().await, (leader + 1) % 3).unwrap();
    tokio::time::sleep(WHILE / 2).await;
    cli.ok(&format!("cluster leader transfer p0 {heir}"));
    for reader in readers {
        let (how, door, reads, longest) = reader.await.unwrap();
        e2e::report(&format!("cluster_reads: {how} at {}: {reads} reads, the longest {longest:?}", door.base()));
    }
    writer.await.unwrap();
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_without_quorum_respects_consistency() {
    let mut cluster = start().await;
    let doors = cluster.doors();
    let before: Versioned = increment(&doors[0], 1).ok().await;
    let leader = cluster.leader_of("p0").await;
    let (left, other) = ((leader + 1) % 3, (leader + 2) % 3);
    assert_eq!(read(&doors[left], "linear").ok::<Versioned>().await, before);

    // A lone follower serves only reads whose consistency it can guarantee.
    cluster.pause(leader);
    cluster.pause(other);
    assert_eq!(read(&doors[left], "stale").ok::<Versioned>().await, before);
    assert_eq!(read(&doors[left], "bounded=1h").ok::<Versioned>().await, before);
    tokio::time::sleep(BOUND).await;
    let unanswered = [
        ("linear", read(&doors[left], "linear")),
        ("bounded", read(&doors[left], "bounded=100ms")),
        ("a write", increment(&doors[left], 2).key("k")),
    ];
    let unanswered = unanswered.map(|(what, sent)| (what, tokio::spawn(sent.within(SOON).answer())));
    for (what, sent) in unanswered {
        let answer: Result<_, Lost> = sent.await.unwrap();
        assert!(answer.as_ref().is_err_and(|lost| lost.connected), "{what}: {answer:?}");
    }
    assert_eq!(read(&doors[left], "stale").ok::<Versioned>().await, before);
    cluster.resume(other);
    let after: Versioned = increment(&doors[left], 2).key("k").ok().await;
    assert_eq!(after.version, before.version + 1, "the request of before is the same one");

    // The old leader resumes with queued reads and stale state.
    tokio::time::sleep(2 * BOUND).await;
    let mut asked = Vec::new();
    for how in ["bounded=500ms", "linear"].repeat(10) {
        asked.push((how, read(&doors[leader], how).enqueue().await));
    }
    cluster.resume(leader);
    for (how, asked) in asked {
        let answer = asked.expect().await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        assert_eq!(answer.json::<Versioned>(), after, "{how}");
    }
    cluster.wait_healthy().await;
    cluster.end();
}
