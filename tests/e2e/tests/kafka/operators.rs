//! A team that comes from Restate: its command, its deployments and its consumer groups.

use std::time::Duration;

use e2e::Program;
use e2e::wait::{self, PATIENCE};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};

use super::Subscriber;
use super::broker::{NumberTopic, TestKafka};
use crate::deployments::restate_command::RestateCommand;
use crate::deployments::{register, rust};

#[tokio::test(flavor = "multi_thread")]
async fn restate_command_hands_a_consumer_group_over_to_a_deployment() {
    let Some(service) = rust(e2e::free_port()) else { return };
    let Some(kafka) = TestKafka::start().await else { return };
    let program = Program::new(env!("CARGO_BIN_EXE_e2e-sql")).env("ABIDE_PARTITIONS", "2");
    let process = program.start();
    let Some(restate) = RestateCommand::new(&program, &process) else { return };
    let node = Subscriber::new(&process.admin, &process.ingress);
    let deployment = register(&node.admin, &service).await;
    let topic = NumberTopic { name: "points", keys: 1 };
    kafka.create_topic(topic.name, 1).await;
    topic.publish(&kafka.producer(&[]), 0..10);
    let until_total = async |expected: i64| {
        wait::until("the points are added", || async {
            let total: i64 = node.ingress.post("/Points/points-0/total").ok().await;
            if total == expected { Ok(()) } else { Err(total) }
        })
        .await;
    };

    restate.ok(&format!("kafka-clusters create main bootstrap.servers={} sasl.password=hunter2", kafka.plain), &[]);
    restate.ok("kafka-clusters patch main --set client.id=shop --set sasl.password=hunter2", &[]);
    restate.ok("kafka-clusters list", &["main"]);
    let member: BaseConsumer =
        kafka.config().set("group.id", "old").set("enable.auto.commit", "false").create().unwrap();
    member.subscribe(&[topic.name]).unwrap();
    while member.assignment().unwrap().count() == 0 {
        member.poll(Duration::from_millis(100));
    }
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic.name, 0, Offset::Offset(7)).unwrap();
    member.commit(&offsets, CommitMode::Sync).unwrap();
    let create = "subscriptions create kafka://main/points service://Points/add group.id=old";
    assert!(node.cli().run(create).stderr.contains("has members"));
    drop(member);
    restate.ok(create, &["sub_1"]);
    until_total(7 + 8 + 9).await;

    let listed = node.cli().ok("subscriptions list");
    let id = listed["subscriptions"][0]["id"].as_str().unwrap();
    restate.ok("subscriptions list", &[id]);
    restate.ok(&format!("subscriptions describe {id}"), &["points", "Points"]);
    assert!(!restate.ok("kafka-clusters describe main", &[id, "shop"]).contains("hunter2"));
    let observer: BaseConsumer = kafka.config().set("group.id", "old").create().unwrap();
    wait::until("the group has the new offset", || async {
        let committed = observer.committed_offsets(offsets.clone(), PATIENCE).unwrap().elements()[0].offset();
        if committed == Offset::Offset(10) { Ok(()) } else { Err(committed) }
    })
    .await;

    let unknown = node.cli().run("subscriptions create kafka://main/nothing service://Cashback/spend group.id=new");
    assert!(unknown.code == 2 && unknown.stderr.contains("no topic"), "{unknown:?}");
    node.cli().ok("pause Cashback/spend");
    let flows = node.cli().ok("subscriptions create kafka://main/points service://Cashback/spend");
    topic.publish(&kafka.producer(&[]), 10..11);
    let query =
        "SELECT id, invoked_by, invoked_by_subscription_id FROM sys_invocation WHERE target_handler_name = 'spend'";
    let row = wait::until("SQL shows the invocation", || async {
        let request = node.admin.json("/query", json!({ "query": query })).header("accept", "application/json");
        request.expect().await.field("rows").get(0).cloned().ok_or(())
    })
    .await;
    assert_eq!((&row["invoked_by"], &row["invoked_by_subscription_id"]), (&json!("subscription"), &flows["id"]));
    let journal: Value = node.admin.get(&format!("/invocations/{}/journal", row["id"].as_str().unwrap())).ok().await;
    assert_eq!(journal["journal"][0]["headers"], 6, "{journal}");
    node.cli().ok("resume Cashback/spend");
    assert_eq!(node.ingress.json("/Cashback/points-0/spend", 1).ok::<i64>().await, 11);
    until_total(34).await;

    node.cli().ok(&format!("deployments remove {} --force --yes", deployment["id"].as_str().unwrap()));
    node.until_halted(id, "failing", "Points").await;
    topic.publish(&kafka.producer(&[]), 11..12);
    register(&node.admin, &service).await;
    until_total(45).await;
    restate.ok(&format!("subscriptions delete {id}"), &[]);
    restate.ok("kafka-clusters delete main --force", &[]);
    assert_eq!(node.cli().ok("subscriptions list")["subscriptions"], json!([]));
    process.stop();
}
