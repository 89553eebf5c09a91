//! No handler takes all of a node's slots, threads, queues or log.

use std::time::Duration;

use e2e::look::{becomes, lines};
use e2e::{Process, ledger, wait};
use serde_json::{Value, json};

use super::lone_node;

const FLOW_SLOTS: usize = 100;
const BATCH_ITEMS: usize = 250;

/// Sends one message to each key of `Crowd`, and returns the invocation ids. `query` may delay them.
async fn send_to(process: &Process, handler: &str, keys: &[String], query: &str) -> Vec<String> {
    let mut ids = Vec::new();
    for keys in keys.chunks(BATCH_ITEMS) {
        let items: Value =
            keys.iter().map(|key| json!({ "service": "Crowd", "key": key, "handler": handler })).collect();
        let results: Vec<Value> = process.ingress.json(&format!("/restate/batch/send{query}"), items).ok().await;
        for result in results {
            assert_eq!(result["status"], "Accepted", "{result}");
            ids.push(result["invocationId"].as_str().unwrap().to_owned());
        }
    }
    ids
}

fn distinct_keys(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[tokio::test]
async fn sleepers_beyond_slots_all_start_and_leave_room() {
    let program =
        lone_node().env("ABIDE_LIMITS__FLOWS", FLOW_SLOTS.to_string()).env("ABIDE_HANDLERS__SUSPEND_AFTER", "1h");
    let process = program.start();
    send_to(&process, "sleep", &distinct_keys(3 * FLOW_SLOTS), "").await;
    process.ingress.json("/Tally/other/push_in_flow", 1).ok::<()>().await;
    lines(&program, "sleep", 3 * FLOW_SLOTS).await;
}

#[tokio::test]
async fn silent_steps_beyond_slots_leave_room() {
    let program = lone_node().env("ABIDE_LIMITS__FLOWS", FLOW_SLOTS.to_string());
    let process = program.start();
    send_to(&process, "silent", &distinct_keys(3 * FLOW_SLOTS), "").await;
    lines(&program, "silent", FLOW_SLOTS / 2).await;
    process.ingress.json("/Tally/other/push_in_flow", 1).ok::<()>().await;
    assert!(ledger::read(&program.ledger(), "silent").len() < FLOW_SLOTS);
}

#[tokio::test]
async fn busy_key_with_long_queue_yields_to_other_key() {
    const TURNS: usize = 100;
    const STREAK_MAX: usize = 20;
    // One partition starts both queues in the same commit.
    let program = lone_node().env("ABIDE_PARTITIONS", "1");
    let process = program.start();
    let keys: Vec<_> = distinct_keys(2).into_iter().cycle().take(2 * TURNS).collect();
    send_to(&process, "busy", &keys, "?delay=500ms").await;
    let order = lines(&program, "busy", TURNS).await;
    let streaks: Vec<_> = order[..TURNS].chunk_by(String::eq).map(<[_]>::len).collect();
    assert!(streaks.iter().all(|streak| *streak <= STREAK_MAX), "{streaks:?}");
}

#[tokio::test]
async fn fan_out_beyond_queue_refuses_no_client_or_operator() {
    const LEVELS: u32 = 16;
    const OBSERVED_TURNS: usize = 4_000;
    let program = lone_node().env("ABIDE_LIMITS__OUTSTANDING", "64");
    let process = program.start();
    process.ingress.json("/Crowd/first/spread", LEVELS).ok::<()>().await;
    wait::within(wait::PATIENCE, Duration::from_millis(10), "the messages spread", || async {
        process.ingress.json("/Tally/other/push", 1).ok::<()>().await;
        process.admin.get("/invocations?limit=1").ok::<Value>().await;
        let turns = ledger::read(&program.ledger(), "spread").len();
        if turns >= OBSERVED_TURNS { Ok(()) } else { Err(turns) }
    })
    .await;
    process.admin.json("/holds/pause", json!({ "service": "Crowd" })).ok::<Value>().await;
}

#[tokio::test]
async fn equal_failures_in_thousands_make_few_log_lines() {
    const FAILURES: usize = 2_000;
    const LINES_MAX: usize = 30;
    let program = lone_node();
    let process = program.start();
    let ids = send_to(&process, "fail", &distinct_keys(FAILURES), "").await;
    lines(&program, "fail", FAILURES).await;
    becomes(&process, ids.last().unwrap(), "backing-off").await;
    let logged = process.said().lines().filter(|line| line.contains("Crowd") || line.contains("is down")).count();
    assert!(process.said().contains("the dependency is down"));
    assert!(logged <= LINES_MAX, "{logged} lines");
}
