//! The client over HTTP, flows on their own threads, and an operator's edits, on a real node.

use std::ops::Bound;
use std::sync::Arc;

use abide::Server;
use abide::client::HttpTransport;
use abide::prelude::*;
use serde_json::json;

use super::versions::CostedTask;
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
    let end = client.find(opened.clone().limit(2)).await.unwrap().next;
    assert_eq!(keys_of(client.find(opened.clone().limit(9).until(end)).await.unwrap()), keys[..2]);
    assert_eq!(found(&client, opened.clone().range(2..4)).await, keys[1..3]);
    let downwards = opened.range((Bound::Excluded(2), Bound::Included(4))).descending();
    assert_eq!(found(&client, downwards).await, ["t0003", "t0002"]);
    assert!(matches!(client.find(Task::by_stage().limit(0)).await, Err(CallError::Rejected { code: 400, .. })));
    assert!(matches!(client.find(CostedTask::by_stage()).await, Err(CallError::Rejected { code: 409, .. })));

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

#[object]
struct Errand {
    #[index(public)]
    due: Option<Millis>,
    #[index(public)]
    title: String,
}

#[handlers]
impl Errand {
    async fn plan(&mut self, cx: &mut Flow, due: Millis) -> Result<(), Terminal> {
        self.due = Some(due);
        self.title = "null".to_owned();
        // A flow waits for its indexes, however slow the machine is.
        cx.count(Self::by_due()).await?;
        cx.count(Self::by_title()).await.map(drop)
    }

    async fn linger(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.title = "waiting".to_owned();
        cx.sleep(super::DAY).await
    }
}

#[tokio::test]
async fn times_and_nulls_over_http_have_one_meaning_or_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Errand>()).await;
    let client = Client::new(Arc::new(HttpTransport::new(&node.ingress_url()).unwrap()));
    for (key, due) in [("1970", 1_795_417_200), ("2026", 1_795_417_200_000)] {
        client.object::<Errand>(key).plan(Millis(due)).await.unwrap();
    }
    assert_eq!(found(&client, Errand::by_due().eq(Millis(1_795_417_200))).await, ["1970"]);
    for (query, status, part) in [
        ("by_due?eq=1795417200", 200, r#""2026""#),
        ("by_due?eq=1795417200000", 200, r#""2026""#),
        ("by_due?gte=1795417200&limit=1", 200, r#""2026""#),
        ("by_due?eq=2026-11-23T08:00:00+01:00", 200, r#""2026""#),
        ("by_due/count?gt=null&lt=%222026-11-23T07:00:00.000Z%22", 200, r#""count":1"#),
        ("by_due?gte=631152000000&limit=1", 200, r#""2026""#),
        ("by_due?gte=20261123", 400, "`due` takes a time"),
        ("by_due?gte=2026-11-31T08:00", 400, "RFC 3339"),
        ("by_title?eq=null", 400, "`title` is no `Option`"),
        ("by_title/count?eq=%22null%22", 200, r#""count":2"#),
        ("by_title?eq=12&fields=title", 400, "not a value"),
    ] {
        let outside = request(node.ingress(), &format!("GET /restate/index/Errand/{query}"), "").await;
        for reply in [outside, admin(&node, &format!("GET /indexes/Errand/{query}")).await] {
            assert!(reply.status == status && reply.body.to_string().contains(part), "{query}: {}", reply.body);
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn edit_behind_a_running_flow_reaches_the_index_when_it_is_applied() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<Errand>()).await;
    let client = node.client();
    client.object::<Errand>("a").plan(Millis(1)).await.unwrap();
    let id = client.object::<Errand>("a").linger().send().await.unwrap().id;
    let mut pages = client.find(Errand::by_title()).watch();
    let mut next_title = async || pages.next().await.unwrap().unwrap().hits.remove(0).values.0;
    while next_title().await != "waiting" {}
    let edit = json!({ "set": { "title": "edited" } }).to_string();
    assert_eq!(request(node.admin(), "PATCH /services/Errand/state/a", &edit).await.status, 202);
    assert_eq!(found(&client, Errand::by_title().eq("waiting")).await, ["a"]);
    assert_eq!(admin(&node, &format!("PATCH /invocations/{id}/kill")).await.status, 200);
    assert_eq!(next_title().await, "edited");
    node.stop().await;
}
