//! The client over HTTP, flows on their own threads, and an operator's edits, on a real node.

use std::ops::Bound;
use std::sync::Arc;

use abide::Server;
use abide::client::HttpTransport;
use abide::prelude::*;
use serde_json::json;

use super::{Report, Stage, Task, fill, found, keys_of, open};
use crate::changed_names::nodes::{admin, request, start};

#[tokio::test]
async fn client_over_http_finds_counts_and_follows_edits() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Task>().bind::<Report>()).await;
    let client = Client::new(Arc::new(HttpTransport::new(&node.ingress_url()).unwrap()));
    let keys = fill(&client, 4).await;
    // A flow waits for its index, however slow the machine is.
    assert_eq!(client.service::<Report>().list(10).await.unwrap(), keys);
    assert_eq!(client.object::<Task>("a").neighbours(None).await.unwrap().keys, keys);

    let opened = Task::by_stage().eq(Stage::Open).limit(1);
    assert_eq!(found(&client, opened.clone().range(2..4)).await, keys[1..3]);
    let downwards = opened.range((Bound::Excluded(2), Bound::Included(4))).descending();
    assert_eq!(found(&client, downwards).await, ["t0003", "t0002"]);
    assert!(matches!(client.find(Task::by_stage().limit(0)).await, Err(CallError::Rejected { code: 400, .. })));

    client.object::<Task>("⟦eu⟧a").set(open(1)).await.unwrap();
    assert_eq!(found(&client, Task::by_stage().scope("eu")).await, ["⟦eu⟧a"]);
    assert_eq!(request(node.ingress(), "POST /restate/scope/eu/call/Report/list", "9").await.body, json!(["⟦eu⟧a"]));

    let owner = "a+b &eq=\"ä\"%\n";
    let mut pages = client.find(Task::by_owner().eq(owner)).watch();
    let mut counts = client.count(Task::by_owner().eq(None)).watch();
    assert!(pages.next().await.unwrap().unwrap().hits.is_empty());
    assert_eq!(counts.next().await.unwrap().unwrap().count, 4);
    let edit = json!({ "set": { "owner": owner } }).to_string();
    assert_eq!(request(node.admin(), "PATCH /services/Task/state/t0001", &edit).await.status, 200);
    assert_eq!(keys_of(pages.next().await.unwrap().unwrap()), ["t0001"]);
    assert_eq!(counts.next().await.unwrap().unwrap().count, 3);
    assert_eq!(admin(&node, "DELETE /services/Task/state/t0001").await.status, 200);
    assert!(pages.next().await.unwrap().unwrap().hits.is_empty());
    node.stop().await;
}
