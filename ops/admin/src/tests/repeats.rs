//! Every way to run an ended invocation again follows one rule.

use abide_sdk::Registry;
use abide_sdk::prelude::*;

use super::bulk::{batch, html, ui};
use super::{Headless, InvocationId, Method, TestApi, json};

#[service]
struct Bank;

#[handlers]
impl Bank {
    /// Fails for more than 100.
    #[handler(journal_retention = "1h")]
    async fn pay(&self, _cx: &mut Flow, amount: u64) -> Result<(), Terminal> {
        if amount > 100 { Err(Terminal::new(402, "too much")) } else { Ok(()) }
    }

    /// Keeps no journal.
    async fn close(&self, _cx: &mut Flow) -> Result<(), Terminal> {
        Err(Terminal::new(409, "not empty"))
    }

    async fn close_slowly(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(Duration::from_millis(50)).await?;
        Err(Terminal::new(409, "not empty"))
    }

    /// The message of a handler keeps no result either.
    async fn close_later(&self, cx: &mut Flow) {
        cx.service::<Bank>().close().send();
    }
}

fn registry() -> Registry {
    Registry::builder().bind::<Bank>().build()
}

async fn bank() -> TestApi {
    TestApi::new(Headless::founded(registry()).await)
}

impl TestApi {
    async fn failed_payout(&self) -> InvocationId {
        let id = self.invoke("Bank", "pay", json!({ "input": 500 })).await;
        self.engine.attach(id).await.unwrap();
        id
    }

    /// Returns the new invocation once it has ended, or the code of the refusal.
    async fn restart(&self, id: impl std::fmt::Display, query: &str, body: &str) -> Result<String, String> {
        let (_, answer) = self.send(Method::PATCH, &format!("/invocations/{id}/restart-as-new?{query}"), body).await;
        let Some(new) = answer["new_invocation_id"].as_str() else {
            return Err(answer["abide_code"].as_str().unwrap().to_owned());
        };
        self.engine.attach(new.parse().unwrap()).await.unwrap();
        Ok(new.to_owned())
    }

    /// Returns the invocations of all dead letters.
    async fn lettered(&self) -> Vec<String> {
        let page = self.get("/deadletters").await;
        let letters = page["deadletters"].as_array().unwrap();
        letters.iter().map(|letter| letter["invocation_id"].as_str().unwrap().to_owned()).collect()
    }

    async fn redrive_all(&self) -> serde_json::Value {
        self.send(Method::POST, "/deadletters/redrive?service=Bank", "").await.1
    }
}

fn already_repeated() -> Result<String, String> {
    Err("AB0439".to_owned())
}

#[tokio::test]
async fn payout_that_ran_again_is_neither_sent_again_nor_rerun() {
    let api = bank().await;
    let failed = api.failed_payout().await;
    // A keyless service would put each key into another partition.
    let paid = api.restart(failed, "idempotency_key=form", r#"{"input":50}"#).await.unwrap();
    assert_eq!(api.restart(failed, "idempotency_key=form", r#"{"input":50}"#).await, Ok(paid.clone()));
    assert_eq!(api.get(&format!("/invocations/{failed}")).await["repeated_as"], paid);

    assert_eq!(api.redrive_all().await["matched"], 0);
    assert_eq!(batch(&api, "restart-as-new", json!({ "filter": "status=failed" })).await["matched"], 0);
    let by_id = batch(&api, "restart-as-new", json!({ "invocation_ids": [failed.to_string()] })).await;
    assert_eq!(by_id["failed"][0]["abide_code"], "AB0439");
    for key in 0..8 {
        let query = format!("idempotency_key={key}");
        assert_eq!(api.restart(failed, &query, r#"{"input":50}"#).await, already_repeated());
    }
    assert_eq!(api.restart(failed, "", "").await, already_repeated());
    api.listed("handler=pay", 2).await;
}

#[tokio::test]
async fn bulk_restart_given_twice_skips_the_successful_repeat() {
    let api = bank().await;
    api.engine.attach(api.invoke("Bank", "pay", json!({ "input": 50 })).await).await.unwrap();
    let restart_all = || batch(&api, "restart-as-new", json!({ "filter": "handler=pay" }));
    let repeat = restart_all().await["succeeded"][0]["new_invocation_id"].as_str().unwrap().to_owned();
    api.engine.attach(repeat.parse().unwrap()).await.unwrap();

    assert_eq!(restart_all().await["matched"], 0);
    api.restart(repeat, "", "").await.unwrap();
}

#[tokio::test]
async fn one_of_two_concurrent_operators_wins_also_after_a_confirmation() {
    let api = bank().await;
    let failed = api.failed_payout().await;
    let mut query = String::new();
    for _ in 0..2 {
        let (first, second) =
            tokio::join!(api.restart(failed, &query, ""), api.restart(failed, &query, r#"{"input":5}"#));
        let (winner, loser) = if first.is_ok() { (first, second) } else { (second, first) };
        assert_eq!(loser, already_repeated());
        query = format!("again={}", winner.unwrap());
    }
    api.listed("handler=pay", 3).await;
}

#[tokio::test]
async fn only_the_latest_of_failed_repeats_waits_for_an_operator() {
    let api = bank().await;
    let first = api.failed_payout().await;
    let second = api.restart(first, "", "").await.unwrap();
    assert_eq!(api.lettered().await, [second.as_str()]);

    let third = api.redrive_all().await["succeeded"][0]["new_invocation_id"].as_str().unwrap().to_owned();
    api.engine.attach(third.parse().unwrap()).await.unwrap();
    let dry_run = || batch(&api, "restart-as-new", json!({ "filter": "status=failed", "dry_run": true }));
    assert_eq!(dry_run().await["invocation_ids"], json!([third]));
    assert_eq!(api.get(&format!("/invocations/{first}")).await["latest_repeat"], third);

    assert_eq!(api.restart(first, &format!("again={second}"), "").await, already_repeated());
    api.restart(first, &format!("again={third}"), r#"{"input":5}"#).await.unwrap();
    assert_eq!((api.lettered().await.len(), &dry_run().await["matched"]), (0, &json!(0)));
}

#[tokio::test]
async fn form_asks_before_it_repeats_a_flow_without_a_journal() {
    // The first leaves a result, and the second is only in memory.
    for handler in ["close", "close_later"] {
        let api = bank().await;
        api.invoke("Bank", handler, json!({})).await;
        let failed = api.listed("handler=close status=failed", 1).await.remove(0);
        let form = format!("of=invocation&order=restart-as-new&id={failed}&value=");
        let submit = |fields: String| ui(&api, Method::POST, "/ui/do", format!("{form}&{fields}"));

        let started = submit("idempotency_key=1".into()).await;
        let repeat = started.headers()["location"].to_str().unwrap().rsplit('/').next().unwrap().to_owned();
        api.engine.attach(repeat.parse().unwrap()).await.unwrap();
        assert_eq!(api.lettered().await, [repeat.as_str()], "{handler}");

        let refused = submit("idempotency_key=2".into()).await;
        assert_eq!(refused.status(), 409, "{handler}");
        let question = html(refused).await;
        assert!(question.contains("Run once more") && question.contains(&format!(r#"name="again" value="{repeat}""#)));
        assert!(api.page(&format!("invocations/{failed}")).await.contains("already run again"), "{handler}");
        assert!(submit(format!("idempotency_key=3&again={repeat}")).await.status().is_redirection(), "{handler}");
    }
}

#[tokio::test]
async fn call_that_the_form_shows_as_failed_leaves_no_letter() {
    let api = bank().await;
    ui(&api, Method::POST, "/ui/do", "of=handler&service=Bank&handler=close&idempotency_key=1".into()).await;
    let refused = api.listed("status=failed", 1).await.remove(0);
    api.restart(refused, "empty_input=true", "").await.unwrap();

    let invoke = async |wait, body| {
        api.send(Method::POST, &format!("/services/Bank/handlers/pay/invoke?wait={wait}"), body).await.1
    };
    let refused = invoke("1m", r#"{"input":50000}"#).await;
    api.restart(refused["invocation_id"].as_str().unwrap(), "", "").await.unwrap();
    assert_eq!(api.lettered().await, [""; 0]);

    let delayed = invoke("1ms", r#"{"input":50000,"delay":"10ms"}"#).await;
    let delayed = delayed["invocation_id"].as_str().unwrap();
    api.engine.attach(delayed.parse().unwrap()).await.unwrap();
    assert_eq!(api.lettered().await, [delayed]);
}

#[tokio::test]
async fn letter_of_a_call_is_sent_again_only_alone() {
    let api = bank().await;
    let (_, call) = api.send(Method::POST, "/services/Bank/handlers/close_slowly/invoke?wait=1ms", "{}").await;
    let call = call["invocation_id"].as_str().unwrap();
    api.engine.attach(call.parse().unwrap()).await.unwrap();
    api.failed_payout().await;

    let done = api.redrive_all().await;
    assert_eq!(done["succeeded"].as_array().unwrap().len(), 1, "{done}");
    let skipped = &done["failed"][0];
    assert!(skipped["error"].as_str().unwrap().contains("redrive it alone"), "{done}");

    let path = format!("/deadletters/Bank/{}/{}/redrive", skipped["partition"].as_str().unwrap(), skipped["seq"]);
    assert_eq!(api.send(Method::POST, &path, "").await.0, 200);
    assert!(!api.lettered().await.contains(&call.to_owned()));
}

#[tokio::test]
async fn cluster_at_the_previous_level_writes_no_record() {
    let api = TestApi::new(Headless::founded_at(registry(), abide_model::codec::FLOOR.into()).await);
    let failed = api.failed_payout().await;
    api.restart(failed, "", "").await.unwrap();
    assert_eq!(api.get(&format!("/invocations/{failed}")).await.get("repeated_as"), None);
    assert_eq!(api.lettered().await.len(), 2);
}
