//! Transactions and unique fields in the API and in the web UI.

use abide_model::id::PartitionId;
use abide_sdk::Registry;
use abide_sdk::prelude::*;

use super::{Headless, Method, PartitionKey, TestApi, UNKNOWN, Value, assert_fields, json};

const PARTITIONS: u32 = 4;

#[object]
struct Purse {
    coins: i64,
    #[index(unique)]
    label: Option<String>,
}

#[handlers]
impl Purse {
    fn add(&mut self, _cx: &mut Turn, coins: i64) -> Result<i64, Terminal> {
        self.coins += coins;
        if self.coins < 0 { Err(Terminal::new(422, "too few coins")) } else { Ok(self.coins) }
    }

    #[handler(require = "mint")]
    fn mint(&mut self, _cx: &mut Turn, coins: i64) {
        self.coins += coins;
    }
}

pub(super) fn registry() -> Registry {
    Registry::builder().bind::<Purse>().build()
}

fn key_in(partition: u32) -> String {
    let mut keys = (0..1_000).map(|number| format!("<i>{number}"));
    keys.find(|key| PartitionId::of(PartitionKey::of(key), PARTITIONS).0 == partition).unwrap()
}

/// Returns one part for each of the first partitions. They run in this order.
pub(super) fn parts(amounts: &[i64]) -> Value {
    let part =
        |(partition, coins)| json!({ "service": "Purse", "key": key_in(partition), "handler": "add", "input": coins });
    (0..).zip(amounts).map(part).collect()
}

impl TestApi {
    async fn with_purses() -> Self {
        let api = Self::new(Headless::founded(registry()).await);
        api.listed("status=pending", 0).await;
        api
    }

    async fn transact(&self, amounts: &[i64]) -> String {
        self.invoke("abide.transaction", "run", json!({ "input": parts(amounts) })).await.to_string()
    }

    async fn result_of(&self, id: &str) -> Value {
        self.engine.attach(id.parse().unwrap()).await.unwrap();
        self.get(&format!("/invocations/{id}")).await["outcome"].take()
    }

    async fn balances(&self) -> Value {
        self.result_of(&self.transact(&[0, 0, 0]).await).await["value"].take()
    }

    async fn resolve(&self, id: &str, decision: &str) -> (u16, String) {
        self.send_raw(Method::POST, &format!("/invocations/{id}/resolve?decision={decision}"), "").await
    }

    /// Repeats the order while the transaction still moves.
    async fn resolve_when_stuck(&self, id: &str, decision: &str) {
        for _ in 0..6_000 {
            match self.resolve(id, decision).await {
                (200, _) => return,
                (status, text) => assert_eq!(status, 409, "{text}"),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{id} is never resolved");
    }
}

#[tokio::test]
async fn transaction_with_a_lost_response_shows_its_wait_and_commits_on_order() {
    let api = TestApi::with_purses().await;
    api.engine.lose_next_messages(2).await.unwrap();
    let id = api.transact(&[1, 2, 3]).await;
    api.listed("status=suspended", 2).await;

    let first = api.get(&format!("/invocations/{id}")).await;
    assert_eq!(first["prepared"], true);
    let parts = &first["transaction"]["parts"];
    assert_eq!(parts[0]["input"]["value"], "1");
    let target = format!("Purse/{}/add", key_in(2));
    assert_fields(&parts[2], &json!({ "position": 2, "target": target, "input": { "value": "3" } }));
    let second = parts[1]["invocation_id"].as_str().unwrap();
    assert_fields(&first["why"]["links"][0], &json!({ "cause": "part", "position": 1, "callee_id": second }));
    assert_fields(&first["why"]["links"][1], &json!({ "cause": "part", "position": 2, "callee": target }));
    assert_eq!(api.get(&format!("/invocations/{second}")).await["transaction"]["id"], id);
    let page = api.page(&format!("invocations/{id}")).await;
    assert!(page.contains("waits for part 1") && page.contains("The parts run in this order"), "{page}");
    assert!(!page.contains("<i>") && !page.contains(">Pause<"), "{page}");

    let (status, refusal) = api.resolve(&id, "abort").await;
    assert!(status == 409 && refusal.contains(second), "{refusal}");
    assert_eq!(api.resolve(second, "").await.0, 400);
    assert_eq!(api.resolve(&UNKNOWN.to_string(), "abort").await.0, 404);
    let all = json!({ "filter": "status=suspended" }).to_string();
    let (_, paused) = api.send(Method::POST, "/internal/invocations_batch_operations/pause", &all).await;
    assert_eq!(paused["failed"].as_array().unwrap().len(), 2, "{paused}");

    api.resolve_when_stuck(second, "commit").await;
    assert_eq!(api.result_of(&id).await["value"], "[1,2,null]");
    assert_eq!(api.resolve(&id, "abort").await.0, 409);
    for body in ["", r#"{"input":5}"#] {
        assert_eq!(api.send(Method::PATCH, &format!("/invocations/{id}/restart-as-new"), body).await.0, 409, "{body}");
    }
    assert!(!api.page(&format!("invocations/{id}")).await.contains("Run again"));
    assert_eq!(api.balances().await, "[1,2,3]");
}

#[tokio::test]
async fn transaction_with_a_lost_request_aborts_into_a_dead_letter_with_all_parts() {
    let api = TestApi::with_purses().await;
    api.engine.lose_next_messages(0).await.unwrap();
    let id = api.transact(&[1, 2, 7_654_321]).await;
    api.resolve_when_stuck(&id, "abort").await;
    assert_eq!(api.balances().await, "[0,0,0]");

    let listed = api.get("/deadletters").await["deadletters"][0].take();
    assert_fields(&listed["transaction"]["parts"][2], &json!({ "position": 2, "input": null }));
    let path = format!("deadletters/Purse/p0/{}", listed["seq"]);
    assert_eq!(api.get(&format!("/{path}")).await["transaction"]["parts"][2]["input"]["value"], "7654321");
    assert!(api.page(&path).await.contains("7654321"));
    let (_, redriven) = api.send(Method::POST, &format!("/{path}/redrive"), "").await;
    assert_eq!(api.result_of(redriven["new_invocation_id"].as_str().unwrap()).await["value"], "[1,2,7654321]");
}

#[tokio::test]
async fn scheduled_transaction_runs_and_is_no_problem() {
    let api = TestApi::with_purses().await;
    let body = json!({ "every": "1d", "service": "abide.transaction", "handler": "run", "input": parts(&[1, 2]) });
    let (status, created) = api.send(Method::PUT, "/schedules/rent", &body.to_string()).await;
    assert_eq!(status, 200, "{created}");
    let alone = json!({ "input": parts(&[1]) }).to_string();
    assert_eq!(api.send(Method::PATCH, "/schedules/rent", &alone).await.0, 400);
    let (_, run) = api.send(Method::PATCH, "/schedules/rent/trigger", "").await;
    api.listed("status=completed schedule=rent", 1).await;
    assert_eq!(api.result_of(run["invocation_id"].as_str().unwrap()).await["value"], "[1,2]");
    assert_eq!(api.engine.overview().now().await.problems, []);
    assert!(api.page("schedules").await.contains("abide.transaction"));
}

#[tokio::test]
async fn unique_index_is_marked_in_lists() {
    let api = TestApi::with_purses().await;
    assert_eq!(api.get("/indexes").await["indexes"][0]["unique"], true);
    assert!(api.page("services/Purse").await.contains(">unique<"));
}
