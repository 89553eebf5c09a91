//! The things that happen to topics and brokers.

mod backlogs;

use std::time::Duration;

use e2e::wait::{self, PATIENCE};
use e2e::{Process, Program};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::producer::{BaseRecord, Producer as _};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde_json::{Value, json};

use super::Subscriber;
use super::broker::{NumberTopic, PASSWORD, TestKafka};
use crate::app;

#[tokio::test(flavor = "multi_thread")]
async fn records_run_once_or_the_subscription_reports_why_not() {
    let Some(mut kafka) = TestKafka::start().await else { return };
    let program = Program::new(app("register")).env("ABIDE_PARTITIONS", "4").env("KAFKA_PASSWORD", PASSWORD);
    let process = program.start();
    let node = Subscriber::new(&process.admin, &process.ingress);
    node.add_cluster(&kafka);
    all_codecs_and_only_committed_transactions_are_read(&kafka, &node).await;
    open_transaction_is_reported_and_read_whole(&kafka, &node).await;
    group_ahead_of_a_deleted_subscription_is_refused(&kafka, &node).await;
    group_without_an_offset_for_a_partition_needs_a_chosen_start(&kafka, &node).await;
    group_of_the_newer_protocol_is_refused_while_it_has_members(&kafka, &node).await;
    bad_records_become_dead_letters(&kafka, &node).await;
    added_partitions_are_found(&kafka, &node).await;
    expired_records_stop_the_reading_until_a_seek(&kafka, &node, &process).await;
    recreated_topic_stops_the_reading_until_a_seek(&kafka, &node, &process).await;
    paused_handler_stops_the_reading(&kafka, &node).await;
    scram_over_tls_needs_the_password_and_the_authority(&kafka, &node).await;
    restarted_broker_is_read_again_unless_it_has_replaced_records(&mut kafka, &node, &process).await;
    for path in ["/kafka-clusters", "/subscriptions", "/audit", "/now", "/metrics", "/ui/services"] {
        assert!(!node.admin.get(path).expect().await.text().contains(PASSWORD), "{path}");
    }
    assert!(node.admin.get("/ui/services").expect().await.text().contains("kafka://main/restarted"));
    assert!(!process.said().contains(PASSWORD));
    process.stop();
}

async fn all_codecs_and_only_committed_transactions_are_read(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "codecs", keys: 3 };
    kafka.create_topic(topic.name, 2).await;
    let id = node.subscribe(topic, "");
    // librdkafka sends a batch uncompressed if that is smaller, so these are large.
    for (first, codec) in (0..).step_by(200).zip(["gzip", "snappy", "lz4", "zstd"]) {
        topic.publish(&kafka.producer(&[("compression.codec", codec), ("linger.ms", "100")]), first..first + 200);
    }
    let producer = kafka.producer(&[("transactional.id", "tests")]);
    producer.init_transactions(PATIENCE).unwrap();
    for first in [800, 810, 820] {
        producer.begin_transaction().unwrap();
        topic.publish(&producer, first..first + 10);
        if first == 810 { producer.commit_transaction(PATIENCE) } else { producer.abort_transaction(PATIENCE) }
            .unwrap();
    }
    // The offsets also count the aborted records and the ends of the transactions.
    wait::until("the last transaction is passed", || async {
        let found = node.until(&id, json!({ "lag": 0 })).await;
        let read: u64 = found["partitions"].as_array().unwrap().iter().map(|it| it["offset"].as_u64().unwrap()).sum();
        if read >= 833 { Ok(()) } else { Err(found) }
    })
    .await;
    node.until_received(topic, (0..800).chain(810..820)).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

async fn open_transaction_is_reported_and_read_whole(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "open", keys: 1 };
    kafka.create_topic(topic.name, 1).await;
    topic.publish(&kafka.producer(&[]), 0..2);
    let producer = kafka.producer(&[("transactional.id", "open"), ("transaction.timeout.ms", "600000")]);
    producer.init_transactions(PATIENCE).unwrap();
    producer.begin_transaction().unwrap();
    topic.publish(&producer, 2..4);
    let id = node.subscribe(topic, "auto.offset.reset=latest");
    topic.publish(&producer, 4..6);
    node.until_halted(&id, "waiting", "transaction").await;
    producer.commit_transaction(PATIENCE).unwrap();
    node.until_received(topic, 2..6).await;
    node.until(&id, json!({ "status": "reading" })).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

/// A team returns to its old consumer for a while, and then hands the group over again.
async fn group_ahead_of_a_deleted_subscription_is_refused(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "returned", keys: 1 };
    kafka.create_topic(topic.name, 1).await;
    topic.publish(&kafka.producer(&[]), 0..8);
    let id = node.subscribe(topic, "auto.offset.reset=latest");
    node.cli().ok(&format!("subscriptions pause {id}"));
    node.cli().ok(&format!("subscriptions seek {id} 3 --partition 0 --yes"));
    // The new lag shows that the offset is stored.
    topic.publish(&kafka.producer(&[]), 8..9);
    node.until(&id, json!({ "lag": 6 })).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
    let other: BaseConsumer = kafka.config().set("group.id", "other").create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic.name, 0, Offset::Offset(7)).unwrap();
    wait::until("the group has its offset", || async { other.commit(&offsets, CommitMode::Sync) }).await;

    let refused =
        node.cli().run("subscriptions create kafka://main/returned service://Register/increment group.id=other");
    assert!(refused.stderr.contains("is ahead of a deleted subscription"), "{refused:?}");
    let mistyped = node.cli().run(
        "subscriptions create kafka://main/returned service://Register/increment --id sub_1mistyped0000000000000000",
    );
    assert!(mistyped.stderr.contains("has no offsets to take over"), "{mistyped:?}");
    let id = node.subscribe(topic, "group.id=other --id sub_1returned0000000000000000");
    node.until_received(topic, 7..9).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

async fn group_without_an_offset_for_a_partition_needs_a_chosen_start(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "partial", keys: 1 };
    kafka.create_topic(topic.name, 2).await;
    let producer = kafka.producer(&[]);
    for (partition, number) in [(0, "0"), (1, "1")] {
        producer.send(BaseRecord::to(topic.name).partition(partition).key("partial-0").payload(number)).unwrap();
    }
    producer.flush(PATIENCE).unwrap();
    let old: BaseConsumer = kafka.config().set("group.id", "half").create().unwrap();
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic.name, 0, Offset::Offset(1)).unwrap();
    wait::until("the group has its offset", || async { old.commit(&offsets, CommitMode::Sync) }).await;

    let refused =
        node.cli().run("subscriptions create kafka://main/partial service://Register/increment group.id=half");
    assert!(refused.stderr.contains("no offsets to take over for the partitions 1;"), "{refused:?}");
    let create = "subscriptions create kafka://main/partial service://Register";
    let mistyped = node.cli().run(&format!("{create}/increment group.id=hlaf"));
    assert!(mistyped.stderr.contains("no offsets to take over for the partitions 0, 1;"), "{mistyped:?}");
    let id = node.subscribe(topic, "group.id=half auto.offset.reset=earliest");
    let shared = node.cli().run(&format!("{create}/whole group.id=half"));
    assert!(shared.stderr.contains("give another `group.id`"), "{shared:?}");
    node.until_received(topic, 1..2).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

async fn group_of_the_newer_protocol_is_refused_while_it_has_members(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "shared", keys: 1 };
    kafka.create_topic(topic.name, 1).await;
    topic.publish(&kafka.producer(&[]), 0..5);
    let mut config = kafka.config();
    config.set("group.id", "newer").set("group.protocol", "consumer").set("enable.auto.commit", "false");
    let member: BaseConsumer = config.create().unwrap();
    member.subscribe(&[topic.name]).unwrap();
    wait::until("the member has the partition", || async {
        member.poll(Duration::from_millis(100));
        (member.assignment().unwrap().count() > 0).then_some(()).ok_or(())
    })
    .await;
    let create = "subscriptions create kafka://main/shared service://Register/increment group.id=newer";
    let refused = node.cli().run(create);
    assert!(refused.stderr.contains("has members"), "{refused:?}");

    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic.name, 0, Offset::Offset(3)).unwrap();
    member.commit(&offsets, CommitMode::Sync).unwrap();
    drop(member);
    let id = node.subscribe(topic, "group.id=newer");
    node.until_received(topic, 3..5).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

async fn bad_records_become_dead_letters(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "bad", keys: 1 };
    kafka.create_topic(topic.name, 1).await;
    let producer = kafka.producer(&[]);
    let long = [b'k'; 5_000];
    for (key, value) in
        [(None, "1"), (Some(&b"\xff"[..]), "1"), (Some(b""), "1"), (Some(&long), "1"), (Some(b"bad-0"), "{")]
    {
        producer.send(BaseRecord::<[u8], str> { key, ..BaseRecord::to(topic.name).payload(value) }).unwrap();
    }
    topic.publish(&producer, 0..3);
    let id = node.subscribe(topic, "");
    node.until_received(topic, 0..3).await;
    let letters = node.cli().ok("deadletters list").to_string();
    assert_eq!(letters.matches("\"failed_at\"").count(), 5, "{letters}");
    assert!(letters.contains("the record has no key: offset 0 of partition 0 of `bad`"), "{letters}");
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

async fn added_partitions_are_found(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "growing", keys: 12 };
    kafka.create_topic(topic.name, 1).await;
    topic.publish(&kafka.producer(&[]), 0..24);
    let id = node.subscribe(topic, "auto.offset.reset=latest");
    kafka.grow_topic(topic.name, 4).await;
    topic.publish(&kafka.producer(&[]), 24..100);
    node.until_received(topic, 24..100).await;
    assert_eq!(node.until(&id, json!({ "lag": 0 })).await["partitions"].as_array().unwrap().len(), 4);

    node.cli().ok(&format!("subscriptions delete {id} --yes"));
    kafka.grow_topic(topic.name, 12).await;
    topic.publish(&kafka.producer(&[]), 100..120);
    // The keys move to other partitions, which is harmless because their earlier records have run.
    assert_eq!(node.subscribe(topic, "auto.offset.reset=latest"), id);
    node.until_received(topic, 24..120).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

async fn expired_records_stop_the_reading_until_a_seek(kafka: &TestKafka, node: &Subscriber, process: &Process) {
    let topic = NumberTopic { name: "expiring", keys: 1 };
    kafka.create_topic(topic.name, 1).await;
    topic.publish(&kafka.producer(&[]), 0..5);
    let id = node.subscribe(topic, "");
    node.until_received(topic, 0..5).await;
    process.signal("STOP");
    // The broker answers the reader's last fetch at its timeout, and the first record here arrives later.
    tokio::time::sleep(Duration::from_secs(1)).await;
    topic.publish(&kafka.producer(&[]), 5..20);
    kafka.expire(topic.name, 10).await;
    process.signal("CONT");
    node.until_halted(&id, "stopped", "deleted the offsets 5 to 9").await;
    let gauge = format!("abide_subscription_halted_partitions{{subscription=\"{id}\"}} 1");
    wait::until("the gauge shows the stop", || async {
        node.admin.get("/metrics").expect().await.text().contains(&gauge).then_some(()).ok_or(())
    })
    .await;

    node.cli().ok(&format!("subscriptions seek {id} earliest --yes"));
    node.until_received(topic, (0..5).chain(10..20)).await;
    node.cli().ok(&format!("subscriptions seek {id} 18 --partition 0 --yes"));
    node.until_received(topic, (0..5).chain(10..20).chain(18..20)).await;
    assert_eq!(node.cli().ok(&format!("subscriptions pause {id}"))["status"], "paused");
    assert_eq!(node.cli().ok(&format!("subscriptions seek {id} 2000-01-01T00:00Z --yes"))["lag"], 10);
    assert_eq!(node.cli().ok(&format!("subscriptions seek {id} latest --yes"))["lag"], 0);
    topic.publish(&kafka.producer(&[]), 20..23);
    node.until(&id, json!({ "status": "paused", "lag": 3 })).await;
    node.cli().ok(&format!("subscriptions resume {id}"));
    node.until_received(topic, (0..5).chain(10..20).chain(18..23)).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

/// The new topic has more records than the old one when the reader sees it, so its offset is valid in both.
async fn recreated_topic_stops_the_reading_until_a_seek(kafka: &TestKafka, node: &Subscriber, process: &Process) {
    let topic = NumberTopic { name: "recreated", keys: 1 };
    kafka.create_topic(topic.name, 1).await;
    topic.publish(&kafka.producer(&[]), 0..5);
    let id = node.subscribe(topic, "");
    node.until_received(topic, 0..5).await;
    process.signal("STOP");
    kafka.delete_topic(topic.name).await;
    kafka.create_topic(topic.name, 1).await;
    topic.publish(&kafka.producer(&[]), 5..20);
    process.signal("CONT");
    node.until_halted(&id, "stopped", "created again").await;
    node.cli().ok(&format!("subscriptions seek {id} earliest --yes"));
    node.until_received(topic, 0..20).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

async fn paused_handler_stops_the_reading(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "slow", keys: 4 };
    kafka.create_topic(topic.name, 1).await;
    topic.publish(&kafka.producer(&[]), 0..2_000);
    node.cli().ok("pause Register/increment");
    let id = node.subscribe(topic, "abide.backlog=50");
    node.until_halted(&id, "waiting", "too many unfinished invocations").await;
    let waiting = node.until(&id, json!({})).await;
    assert!(waiting["lag"].as_u64().unwrap() >= 1_500, "{waiting}");
    let listed: Value = node.admin.get("/invocations?limit=1&filter=status=pending").ok().await;
    assert_eq!(listed["invocations"][0]["invoked_by"], "subscription", "{listed}");
    node.cli().ok("resume Register/increment");
    node.until_received(topic, 0..2_000).await;
    node.cli().ok(&format!("subscriptions delete {id} --yes"));
}

async fn scram_over_tls_needs_the_password_and_the_authority(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "secure", keys: 1 };
    kafka.create_topic(topic.name, 1).await;
    let login =
        format!("security.protocol=sasl_ssl sasl.mechanism=SCRAM-SHA-256 sasl.username=ada sasl.password={PASSWORD}");
    node.cli().ok(&format!("kafka-clusters create secure bootstrap.servers={} {login}", kafka.secure));
    let create = "subscriptions create kafka://secure/secure service://Register/increment auto.offset.reset=earliest";
    let refused = node.cli().run(create);
    assert!(refused.code == 1 && refused.stderr.contains("certificate"), "{refused:?}");
    node.cli().ok(&format!("kafka-clusters update secure ssl.ca.location={}", kafka.path("ca.pem").display()));
    let id = node.cli().ok(create)["id"].as_str().unwrap().to_owned();
    topic.publish(&kafka.producer(&[]), 0..3);
    node.until_received(topic, 0..3).await;

    node.cli().ok(&format!("kafka-clusters update secure sasl.password=not-{PASSWORD}"));
    node.until_halted(&id, "failing", "invalid credentials").await;
    topic.publish(&kafka.producer(&[]), 3..6);
    node.cli().ok("kafka-clusters update secure sasl.password=${KAFKA_PASSWORD}");
    node.until_received(topic, 0..6).await;
}

async fn restarted_broker_is_read_again_unless_it_has_replaced_records(
    kafka: &mut TestKafka,
    node: &Subscriber,
    process: &Process,
) {
    let topic = NumberTopic { name: "restarted", keys: 4 };
    kafka.create_topic(topic.name, 2).await;
    topic.publish(&kafka.producer(&[]), 0..20);
    let id = node.subscribe(topic, "");
    node.until_received(topic, 0..20).await;
    let replaced = NumberTopic { name: "replaced", keys: 1 };
    kafka.create_topic(replaced.name, 1).await;
    replaced.publish(&kafka.producer(&[]), 0..5);
    let replaced_id = node.subscribe(replaced, "");
    node.until_received(replaced, 0..5).await;

    kafka.stop();
    for id in [&id, &replaced_id] {
        node.until_halted(id, "failing", "Kafka").await;
    }
    // The node must not see the partition while it is shorter than before.
    process.signal("STOP");
    kafka.lose_records(replaced.name);
    kafka.restart().await;
    topic.publish(&kafka.producer(&[]), 20..40);
    replaced.publish(&kafka.producer(&[]), 5..20);
    process.signal("CONT");

    node.until_received(topic, 0..40).await;
    node.until(&id, json!({ "status": "reading", "lag": 0 })).await;
    node.until_halted(&replaced_id, "stopped", "replaced records up to the offset 4").await;
    node.cli().ok(&format!("subscriptions seek {replaced_id} earliest --yes"));
    node.until_received(replaced, 0..20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_last_record_is_reported_only_after_an_election() {
    let Some(mut kafka) = TestKafka::start().await else { return };
    let program = Program::new(app("register")).env("ABIDE_PARTITIONS", "2");
    let process = program.start();
    let node = Subscriber::new(&process.admin, &process.ingress);
    node.add_cluster(&kafka);
    let topics = ["marked", "compacted", "expired", "unread", "idle"].map(|name| NumberTopic { name, keys: 1 });
    let [marked, compacted, expired, unread, idle] = topics;
    let mut ids = Vec::new();
    for topic in topics {
        let policy = if topic.name == compacted.name { "compact" } else { "delete" };
        kafka.create_topic_with(topic.name, 1, &[("cleanup.policy", policy)]).await;
        topic.publish(&kafka.producer(&[]), 0..2);
        let id = node.subscribe(topic, "");
        node.until_received(topic, 0..2).await;
        node.cli().ok(&format!("subscriptions pause {id}"));
        ids.push(id);
    }
    node.cli().ok(&format!("subscriptions seek {} latest --yes", ids[3]));
    kafka.expire(idle.name, 2).await;
    // The new lag shows that the node has seen both changes.
    for (topic, id) in [(unread, &ids[3]), (idle, &ids[4])] {
        topic.publish(&kafka.producer(&[]), 2..3);
        node.until(id, json!({ "lag": 1 })).await;
    }

    process.signal("STOP");
    kafka.stop();
    for topic in [marked, compacted, expired, unread] {
        kafka.lose_records(topic.name);
    }
    kafka.restart().await;
    // The end of a transaction takes the offset of the last record. Compaction leaves the same gap.
    let producer = kafka.producer(&[("transactional.id", "gaps")]);
    producer.init_transactions(PATIENCE).unwrap();
    for numbers in [10..11, 11..12] {
        producer.begin_transaction().unwrap();
        marked.publish(&producer, numbers.clone());
        compacted.publish(&producer, numbers);
        producer.commit_transaction(PATIENCE).unwrap();
    }
    expired.publish(&kafka.producer(&[]), 10..14);
    unread.publish(&kafka.producer(&[]), 10..14);
    kafka.expire(expired.name, 2).await;
    process.signal("CONT");

    let mut outcomes = Vec::new();
    for id in &ids {
        node.cli().ok(&format!("subscriptions resume {id}"));
        let found = wait::until("the subscription stops or reads on", || async {
            let found = node.until(id, json!({})).await;
            let has_read_on = found["status"] == "reading" && found["partitions"][0]["offset"].as_u64() > Some(2);
            if has_read_on || found["status"] == "stopped" { Ok(found) } else { Err(found) }
        })
        .await;
        let is_reported = found["last_error"].as_str().is_some_and(|error| error.contains("unclean election"));
        outcomes.push(format!("{}{}", found["status"].as_str().unwrap(), if is_reported { ", reported" } else { "" }));
    }
    let stopped = "stopped, reported";
    assert_eq!(outcomes, [stopped, stopped, stopped, "reading, reported", "reading"]);
    node.cli().ok(&format!("subscriptions seek {} 2 --partition 0 --yes", ids[2]));
    node.until_received(expired, (0..2).chain(12..14)).await;
    compaction_without_an_election_stops_nothing(&kafka, &node).await;
    process.stop();
}

async fn compaction_without_an_election_stops_nothing(kafka: &TestKafka, node: &Subscriber) {
    let topic = NumberTopic { name: "cleaned", keys: 1 };
    let settings = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    kafka.create_topic_with(topic.name, 1, &settings).await;
    let producer = kafka.producer(&[]);
    topic.publish(&producer, 0..1);
    let id = node.subscribe(topic, "");
    node.until_received(topic, 0..1).await;
    node.cli().ok(&format!("subscriptions pause {id}"));
    let consumer: BaseConsumer = kafka.config().set("group.id", "cleaned").create().unwrap();
    wait::within(PATIENCE, Duration::from_millis(200), "the first record is compacted", || async {
        topic.publish(&producer, 1..2);
        let mut start = TopicPartitionList::new();
        start.add_partition_offset(topic.name, 0, Offset::Beginning).unwrap();
        consumer.assign(&start).unwrap();
        let first = consumer.poll(PATIENCE).and_then(Result::ok).map(|record| record.offset());
        if first > Some(0) { Ok(()) } else { Err(first) }
    })
    .await;
    node.cli().ok(&format!("subscriptions resume {id}"));
    wait::until("a later record has run", || async {
        let received = node.received("cleaned-0").await;
        if received.contains(&1) { Ok(()) } else { Err(received) }
    })
    .await;
}
