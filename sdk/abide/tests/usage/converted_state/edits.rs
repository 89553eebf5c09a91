//! An operator's edits of objects that the running code cannot read.

use abide::prelude::*;
use abide::{Running, Server};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{in_cents, old, without_amount};
use crate::changed_names::nodes::{Response, admin, request, start};
use crate::{SECOND, migrated_state};

const STATE: &str = "/services/Rebate/state/v";
/// More than [`without_amount::Rebate`] can read.
const TOO_MANY_VISITS: u64 = 999;

async fn set(node: &Running, path: &str, values: Value) -> Response {
    request(node.admin(), &format!("PATCH {path}"), &json!({ "set": values }).to_string()).await
}

async fn wait_until(node: &Running, path: &str, is_expected: impl Fn(&Value) -> bool) {
    let poll = async {
        while !is_expected(&admin(node, &format!("GET {path}")).await.body) {
            sleep(SECOND / 100).await;
        }
    };
    timeout(SECOND * 60, poll).await.expect(path);
}

async fn control(node: &Running, id: InvocationId, verb: &str) {
    let response = admin(node, &format!("PATCH /invocations/{id}/{verb}")).await;
    assert!(response.status < 300, "{}", response.body);
}

/// Pauses a turn once it has failed with `text`. Otherwise an edit could arrive during an attempt.
async fn pause_after_failure(node: &Running, id: InvocationId, text: &str) {
    let path = format!("/invocations/{id}");
    wait_until(node, &path, |invocation| invocation.to_string().contains(text)).await;
    control(node, id, "pause").await;
    wait_until(node, &path, |invocation| invocation["status"] == "paused").await;
}

async fn send_turn(node: &Running) -> InvocationId {
    node.client().object::<old::Rebate>("v").patch(json!({})).send().await.unwrap().id
}

/// Returns the fields after all queued work.
async fn final_fields(node: &Running) -> Value {
    node.client().object::<old::Rebate>("v").patch(json!({})).await.unwrap()
}

#[tokio::test]
async fn edit_of_a_migrated_object_through_old_code_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<migrated_state::new::Listing>()).await;
    assert_eq!(request(node.ingress(), "POST /Listing/a/raise", "").await.status, 200);
    node.stop().await;

    let node = start(dir.path(), Server::builder().bind::<migrated_state::old::Listing>()).await;
    // The edit supplies every field that the old code misses.
    let refusal = set(&node, "/services/Listing/state/a", json!({ "euros": 1, "label": "Tea" })).await.body;
    assert!(refusal.to_string().contains("this build lacks `cents`"), "{refusal}");
    node.stop().await;
}

#[tokio::test]
async fn repair_of_a_type_with_migrate_overtakes_the_failing_turn() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<in_cents::Rebate>()).await;
    node.client().object::<old::Rebate>("v").patch(json!({ "visits": TOO_MANY_VISITS })).await.unwrap();
    node.stop().await;

    let node = start(dir.path(), Server::builder().bind::<without_amount::Rebate>().accept_loss("Rebate")).await;
    let turn = send_turn(&node).await;
    pause_after_failure(&node, turn, "does not fit").await;
    assert_eq!(set(&node, STATE, json!({ "visits": 1 })).await.body["applied"], true);
    control(&node, turn, "resume").await;
    assert_eq!(final_fields(&node).await["visits"], 1);
    node.stop().await;
}

#[tokio::test]
async fn repair_of_an_entry_overtakes_the_failing_turn() {
    let dir = tempfile::tempdir().unwrap();
    let sell = |node: &Running| node.client().object::<migrated_state::old::Listing>("a").sell("large".into());
    let node = start(dir.path(), Server::builder().bind::<migrated_state::old::Listing>()).await;
    assert_eq!(sell(&node).await.unwrap(), -1);
    node.stop().await;

    let node = start(dir.path(), Server::builder().bind::<migrated_state::new::Listing>().accept_loss("Listing")).await;
    let turn = sell(&node).send().await.unwrap().id;
    pause_after_failure(&node, turn, "AB0502").await;
    let repair = set(&node, "/services/Listing/state/a/entries/stock", json!([{ "key": "large", "value": 5 }])).await;
    assert_eq!(repair.body["applied"], true, "{}", repair.body);
    control(&node, turn, "resume").await;
    assert_eq!(sell(&node).await.unwrap(), 3);
    node.stop().await;
}

/// Returns once the mailbox has grown, because the response to a queued edit takes seconds.
async fn queue_edit(node: &Running, values: Value) {
    let queued = admin(node, &format!("GET {STATE}")).await.body["queued"].as_u64();
    tokio::select! {
        response = set(node, STATE, values) => assert_eq!(response.body["applied"], false, "{}", response.body),
        () = wait_until(node, STATE, |state| state["queued"].as_u64() > queued) => {}
    }
}

#[tokio::test]
async fn repair_after_a_queued_edit_keeps_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<old::Rebate>()).await;
    assert_eq!(set(&node, STATE, json!({ "visits": TOO_MANY_VISITS })).await.status, 200);
    // The flow holds the key, so the first edit queues before the turn fails.
    let flow = node.client().object::<old::Rebate>("v").issue("gift".into()).send().await.unwrap().id;
    let turn = send_turn(&node).await;
    queue_edit(&node, json!({ "visits": 1 })).await;
    node.stop().await;

    let node = start(dir.path(), Server::builder().bind::<without_amount::Rebate>().accept_loss("Rebate")).await;
    control(&node, flow, "kill").await;
    pause_after_failure(&node, turn, "AB0502").await;
    queue_edit(&node, json!({ "visits": 2 })).await;
    control(&node, turn, "kill").await;
    assert_eq!(final_fields(&node).await["visits"], 2);
    node.stop().await;
}
