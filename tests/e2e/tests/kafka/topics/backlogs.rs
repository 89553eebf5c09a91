//! Topics with more records than the handler takes.

use std::fmt::Write as _;
use std::hash::{BuildHasher as _, RandomState};

use e2e::wait::{self, PATIENCE};
use e2e::{Process, Program};
use rdkafka::producer::{BaseRecord, Producer as _};
use serde_json::json;

use crate::app;
use crate::kafka::Subscriber;
use crate::kafka::broker::TestKafka;

const BACKLOG: usize = 50;

#[tokio::test(flavor = "multi_thread")]
async fn backlog_stays_bounded_and_a_blocked_key_lets_others_run() {
    let Some(kafka) = TestKafka::start().await else { return };
    // With one partition, all keys share one backlog.
    let program = Program::new(app("actors")).env("ABIDE_PARTITIONS", "1");
    let process = program.start();
    let node = Subscriber::new(&process.admin, &process.ingress);
    node.add_cluster(&kafka);
    compressed_backlog_takes_bounded_memory(&kafka, &node, &process).await;
    blocked_keys_stop_the_others_only_at_their_own_limit(&kafka, &node).await;
    process.stop();
}

fn subscribe(node: &Subscriber, topic: &str, handler: &str) -> String {
    let ends = format!("kafka://main/{topic} service://Counter/{handler}");
    let options = format!("auto.offset.reset=earliest abide.backlog={BACKLOG}");
    node.cli().ok(&format!("subscriptions create {ends} {options}"))["id"].as_str().unwrap().to_owned()
}

fn peak_memory_mib(process: &Process) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10
}

/// The topic has 320 MB of records, which shrink to about a fortieth.
async fn compressed_backlog_takes_bounded_memory(kafka: &TestKafka, node: &Subscriber, process: &Process) {
    kafka.create_topic("compressed", 12).await;
    let producer = kafka.producer(&[("compression.codec", "zstd"), ("linger.ms", "200")]);
    let random = RandomState::new();
    for number in 0..80_000 {
        let mut value = " ".repeat(3_840);
        for part in 0..10 {
            write!(value, "{:016x}", random.hash_one((number, part))).unwrap();
        }
        producer.send(BaseRecord::to("compressed").key(&number.to_string()).payload(&value)).unwrap();
    }
    producer.flush(PATIENCE).unwrap();
    node.cli().ok("pause Counter/add");
    let before = peak_memory_mib(process);
    let id = subscribe(node, "compressed", "add");
    node.until_halted(&id, "waiting", "too many unfinished invocations").await;
    let growth = peak_memory_mib(process) - before;
    assert!(growth < 160, "the peak has grown by {growth} MiB");
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

/// A record is the number of attempts that the handler needs.
async fn blocked_keys_stop_the_others_only_at_their_own_limit(kafka: &TestKafka, node: &Subscriber) {
    kafka.create_topic("blocked", 1).await;
    let producer = kafka.producer(&[]);
    let publish = |key: &str, attempts: &str, count: usize| {
        for _ in 0..count {
            producer.send(BaseRecord::to("blocked").key(key).payload(attempts)).unwrap();
        }
        producer.flush(PATIENCE).unwrap();
    };
    node.cli().ok("pause Counter/paused/flaky");
    publish("failing", "1000", 4 * BACKLOG);
    publish("paused", "1", 4 * BACKLOG);
    publish("healthy", "1", 3);
    let id = subscribe(node, "blocked", "flaky");
    wait::until("the healthy key has run", || async {
        let value: i64 = node.ingress.get("/Counter/healthy/get").ok().await;
        if value == 3 { Ok(()) } else { Err(value) }
    })
    .await;

    publish("failing", "1000", 60 * BACKLOG);
    wait::until("the reading waits before the end", || async {
        let found = node.until(&id, json!({ "status": "waiting" })).await;
        if found["lag"].as_u64() >= Some(30 * BACKLOG as u64) { Ok(()) } else { Err(found) }
    })
    .await;
}
