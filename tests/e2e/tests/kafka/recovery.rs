//! Each record runs once and in order through failovers and restores.

use std::time::{Duration, SystemTime};

use abide_api::{Cluster as ClusterDocument, Millis};
use e2e::cluster::Plan;
use e2e::{Program, report, told, wait};
use rdkafka::producer::{BaseRecord, Producer as _};
use serde_json::json;

use super::Subscriber;
use super::broker::{NumberTopic, TestKafka};
use crate::app;

/// `ABIDE_E2E_KAFKA_KILLS=20` runs the full size of 100,000 records.
#[tokio::test(flavor = "multi_thread")]
async fn records_run_once_and_in_order_through_kills_of_leaders() {
    const RECORDS_PER_KILL: u64 = 5_000;
    let kills: u64 = told("ABIDE_E2E_KAFKA_KILLS").unwrap_or(3);
    let records = kills * RECORDS_PER_KILL;
    let Some(kafka) = TestKafka::start().await else { return };
    let topic = NumberTopic { name: "kills", keys: records / 100 };
    kafka.create_topic(topic.name, 6).await;
    let producer = kafka.producer(&[]);
    let mut cluster = Plan::new(app("register")).env("ABIDE_PARTITIONS", "4").start(3).await;
    let node = |cluster: &e2e::Cluster| Subscriber::new(&cluster.node(0).admin, &cluster.node(0).ingress);
    node(&cluster).add_cluster(&kafka);
    let id = node(&cluster).subscribe(topic, "abide.backlog=500");

    let mut unread_at_kills = Vec::new();
    for kill in 0..kills {
        let leader = cluster.leader_of(&format!("p{}", kill % 4)).await;
        let first = kill * RECORDS_PER_KILL;
        let end = first + RECORDS_PER_KILL;
        topic.publish(&producer, first..end);
        let read = wait::within(wait::PATIENCE, Duration::from_millis(5), "the new records are being read", || async {
            let found = node(&cluster).until(&id, json!({})).await;
            // A node responds with an error while the meta group has no leader.
            let partitions = found["partitions"].as_array().into_iter().flatten();
            let read: u64 = partitions.filter_map(|it| it["offset"].as_u64()).sum();
            if read > first { Ok(read) } else { Err(found) }
        })
        .await;
        cluster.kill(leader);
        unread_at_kills.push(end - read);
        cluster.restart(leader);
        cluster.wait_healthy().await;
    }
    node(&cluster).until_received(topic, 0..records).await;
    node(&cluster).until(&id, json!({ "status": "reading", "lag": 0 })).await;
    // A repeated record could still have followed the first check.
    node(&cluster).until_received(topic, 0..records).await;
    report(&format!(
        "kafka: {records} records, {kills} kills: 0 lost, 0 repeated, 0 reordered; unread at the kills: {unread_at_kills:?}"
    ));
    cluster.end();
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_cluster_continues_at_its_own_offsets_and_a_copy_reads_nothing() {
    let Some(kafka) = TestKafka::start().await else { return };
    let topic = NumberTopic { name: "restored", keys: 16 };
    kafka.create_topic(topic.name, 3).await;
    let producer = kafka.producer(&[]);
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().display().to_string();
    let program = Program::new(app("register")).env("ABIDE_PARTITIONS", "2").env("ABIDE_SNAPSHOT__TO", &store);
    let program = program.env("ABIDE_SNAPSHOT__WINDOW", "1d").env("ABIDE_SNAPSHOT__KEY", "plain");
    let process = program.start();
    let original = Subscriber::new(&process.admin, &process.ingress);
    original.add_cluster(&kafka);
    let id = original.subscribe(topic, "abide.backlog=50");
    until_restorable(&original).await;
    topic.publish(&producer, 0..2_000);
    original.cli().ok("snapshot create");
    topic.publish(&producer, 2_000..4_000);
    let under_load = now();
    original.until_received(topic, 0..4_000).await;
    until_restorable(&original).await;
    process.kill();
    topic.publish(&producer, 4_000..4_100);

    let as_of = format!("--as-of {under_load}");
    for (flags, partitions) in [("--without-log", 2), (as_of.as_str(), 2), (as_of.as_str(), 6), ("--copy", 2)] {
        let program = Program::new(app("register")).env("ABIDE_PARTITIONS", partitions.to_string());
        let places = format!("--from {store} --data {}", program.data().display());
        original.cli().ok(&format!("cluster restore {places} {flags} --partitions {partitions}"));
        let process = program.start();
        let restored = Subscriber::new(&process.admin, &process.ingress);
        if flags == "--copy" {
            restored.cli().ok("resume *");
            restored.until(&id, json!({ "status": "paused" })).await;
            restored.until_received(topic, 0..4_000).await;
            restored.cli().ok(&format!("subscriptions resume {id}"));
        }
        restored.until_received(topic, 0..4_100).await;
        process.stop();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_before_a_repeated_erasure_are_dropped_while_kafka_has_them() {
    let Some(kafka) = TestKafka::start().await else { return };
    let topic = NumberTopic { name: "erased", keys: 12 };
    kafka.create_topic(topic.name, 1).await;
    let producer = kafka.producer(&[]);
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let stores = folders.each_ref().map(|folder| folder.path().display().to_string());
    let [first, second, third] = stores.each_ref().map(|store| {
        let program = Program::new(app("register")).env("ABIDE_PARTITIONS", "2").env("ABIDE_SNAPSHOT__TO", store);
        program.env("ABIDE_SNAPSHOT__WINDOW", "1d").env("ABIDE_SNAPSHOT__KEY", "plain")
    });
    let process = first.start();
    let node = Subscriber::new(&process.admin, &process.ingress);
    node.add_cluster(&kafka);
    let id = node.subscribe(topic, "");
    // Its date must not pass for the end of the earlier records.
    let ahead = now().plus(1_800_000).0.cast_signed();
    producer.send(BaseRecord::to(topic.name).key("ahead").payload("1").timestamp(ahead)).unwrap();
    topic.publish(&producer, 0..24);
    node.until_received(topic, 0..24).await;
    // The pause keeps the records unread until after the second restore.
    node.cli().ok(&format!("subscriptions pause {id}"));
    until_restorable(&node).await;
    let moment = now();
    until_restorable(&node).await;
    node.cli().ok(&format!("subscriptions resume {id}"));
    producer.send(BaseRecord::to(topic.name).key("erased-0").payload("{secret")).unwrap();
    topic.publish(&producer, 24..48);
    node.until_received(topic, 0..48).await;
    node.cli().ok("erase Register erased-0 --yes");
    node.cli().ok("erase Register --prefix erased-1 --yes");
    topic.publish(&producer, 48..72);
    until_restorable(&node).await;
    process.kill();

    let places = format!("--from {} --data {}", stores[0], second.data().display());
    node.cli().ok(&format!("cluster restore {places} --as-of {moment}"));
    let process = second.start();
    let node = Subscriber::new(&process.admin, &process.ingress);
    node.cli().ok("snapshot create");
    process.stop();
    node.cli().ok(&format!("cluster restore --from {} --data {}", stores[1], third.data().display()));
    let process = third.start();
    let node = Subscriber::new(&process.admin, &process.ingress);
    // An operator changes the options in this way.
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
    node.subscribe(topic, "");
    let is_kept = |number: &u64| *number >= 48 || !matches!(number % topic.keys, 0 | 1 | 10 | 11);
    node.until_received(topic, (0..72).filter(is_kept)).await;
    let letters = node.cli().ok("deadletters list").to_string();
    assert!(!letters.contains("failed_at"), "{letters}");

    wait::within(wait::PATIENCE, Duration::from_millis(200), "the erased keys are forgotten", || async {
        // The reader waits for the expiry of all records up to the end that it has measured. After a failed
        // measurement, that end includes records of this loop, so each round expires all that have been read.
        let found = node.until(&id, json!({ "status": "reading" })).await;
        kafka.expire(topic.name, found["partitions"][0]["offset"].as_i64().unwrap()).await;
        producer.send(BaseRecord::to(topic.name).key("erased-0").payload("99").timestamp(1)).unwrap();
        producer.flush(wait::PATIENCE).unwrap();
        let received = node.received("erased-0").await;
        if received.contains(&99) { Ok(()) } else { Err(received) }
    })
    .await;
    process.stop();
}

fn now() -> Millis {
    Millis(Millis::of(SystemTime::UNIX_EPOCH.elapsed().unwrap()))
}

async fn until_restorable(node: &Subscriber) {
    let moment = now();
    wait::until("the log is uploaded", || async {
        let continuous = node.admin.get("/cluster").ok::<ClusterDocument>().await.backups.continuous;
        let ranges = continuous.unwrap_or_default().ranges;
        if ranges.last().is_some_and(|range| range.until.0 >= moment) { Ok(()) } else { Err(ranges) }
    })
    .await;
}
