//! Batches over HTTP.

use abide_model::limits::{BATCH_ITEMS_MAX, BATCH_RESULTS_BYTES_MAX, KEY_BYTES_MAX};
use abide_model::quota::QuotaSubject;
use abide_sdk::Registry;
use abide_sdk::prelude::*;
use serde_json::Value as Json;

use super::client::{Reply, post, request};
use super::*;

const CALL: &str = "/restate/batch/call";
const JSON: (&str, &str) = ("content-type", "application/json");

fn add(key: &str) -> Json {
    json!({ "service": "Counter", "key": key, "handler": "add" })
}

fn greeter(handler: &str) -> Json {
    json!({ "service": "Greeter", "handler": handler })
}

fn with(mut item: Json, field: &str, value: impl Into<Json>) -> Json {
    item[field] = value.into();
    item
}

/// Returns the output, the status or the error code of each item.
fn summary(reply: &Reply) -> Json {
    assert_eq!(reply.status, 200, "{reply:?}");
    let fields = ["/output", "/status", "/error/abide_code", "/error/code"];
    let summarize = |result: &Json| fields.iter().find_map(|field| result.pointer(field)).cloned();
    reply.json().as_array().unwrap().iter().map(summarize).collect()
}

impl TestIngress {
    async fn batch(&self, path: &str, items: &[Json]) -> Json {
        summary(&post(self.addr, path, &json!(items).to_string()).await)
    }

    async fn batch_as(&self, token: &str, items: &[Json]) -> Json {
        summary(&self.request_as(token, &format!("POST {CALL}"), &json!(items).to_string()).await)
    }
}

#[tokio::test]
async fn bad_items_fail_alone() {
    let ingress = TestIngress::open(settings());
    let (items, expected): (Vec<_>, Vec<_>) = [
        (add("ä/\0"), json!(1)),
        (greeter("fail"), json!(418)),
        (greeter("hidden"), json!("AB0400")),
        (with(add("ä/\0"), "handler", "missing"), json!("AB0404")),
        (with(add("a"), "service", "abide.transaction"), json!("AB0404")),
        (add(""), json!("AB0400")),
        (add(&"k".repeat(KEY_BYTES_MAX + 1)), json!("AB0413")),
        (greeter("limited"), json!(null)),
        (greeter("limited"), json!("AB0431")),
        (add("ä/\0"), json!(2)),
    ]
    .into_iter()
    .unzip();
    assert_eq!(ingress.batch(CALL, &items).await, json!(expected));
}

#[tokio::test]
async fn malformed_or_oversized_batch_runs_no_item() {
    let ingress = TestIngress::open(settings());
    let items: Vec<_> = (0..=BATCH_ITEMS_MAX).map(|key| add(&key.to_string())).collect();
    for body in [json!(items), add("1"), json!([add("1"), with(add("2"), "inputs", 1)])] {
        assert_eq!(post(ingress.addr, CALL, &body.to_string()).await.status, 400);
    }
    let keyed = request(ingress.addr, &format!("POST {CALL}"), &[JSON, ("idempotency-key", "k")], "[]").await;
    assert!(keyed.status == 400 && keyed.body.contains("idempotencyKey"), "{keyed:?}");
    assert_eq!(ingress.batch(CALL, &[]).await, json!([]));
    assert_eq!(ingress.batch(CALL, &items[1..]).await, json!(vec![1; BATCH_ITEMS_MAX]));
}

#[tokio::test]
async fn idempotency_key_with_another_argument_is_refused_on_every_route() {
    let ingress = TestIngress::open(settings());
    let headers = [JSON, ("idempotency-key", "k")];
    let first = request(ingress.addr, "POST /Counter/a/add", &headers, "1").await;
    assert_eq!(request(ingress.addr, "POST /Counter/a/add", &headers, " 1.0\n").await.body, first.body);
    for route in ["POST /Counter/a/add", "POST /Counter/a/add/send"] {
        let refused = request(ingress.addr, route, &headers, "2").await;
        assert_eq!((refused.status, &refused.json()["abide_code"]), (422, &json!("AB0436")), "{route}");
        assert_eq!(refused.header("x-restate-error-source"), Some("ingress"));
    }
    let item = |input| with(with(add("a"), "idempotencyKey", "k"), "input", input);
    assert_eq!(ingress.batch(CALL, &[item(2), item(1)]).await, json!(["AB0436", 1]));
}

#[tokio::test]
async fn idempotency_key_holds_within_its_scope_and_retention() {
    let ingress = TestIngress::open(settings());
    let once = || with(add("a"), "idempotencyKey", "once");
    let late = |item| with(item, "retryAgeMs", u64::MAX);
    let items = [add("a"), once(), once(), late(once()), late(with(add("a"), "idempotencyKey", "expired"))];
    for path in [CALL, "/restate/scope/s/batch/call"] {
        assert_eq!(ingress.batch(path, &items).await, json!([1, 2, 2, 2, "AB0546"]));
    }
    let run = json!({ "service": "Signup", "key": "a", "handler": "run", "input": 1, "idempotencyKey": "ignored" });
    let sent = ingress.batch("/restate/batch/send?delay=1h", &[once(), add("a"), run]).await;
    assert_eq!(sent, json!(["PreviouslyAccepted", "Accepted", "Accepted"]));
    assert_eq!(ingress.batch(CALL, &[add("a")]).await, json!([3]));
}

#[tokio::test]
async fn late_retry_of_a_read_runs() {
    let ingress = TestIngress::open(settings());
    let read = with(with(add("a"), "handler", "get"), "idempotencyKey", "expired");
    assert_eq!(ingress.batch(CALL, &[add("a"), with(read, "retryAgeMs", u64::MAX)]).await, json!([1, 1]));
}

#[tokio::test]
async fn retention_is_reported_only_for_public_handlers() {
    let ingress = TestIngress::open(settings());
    let ask = async |target: &str| request(ingress.addr, &format!("GET /restate/retention/{target}"), &[], "").await;
    assert_eq!(ask("Counter/add").await.json(), json!({ "retentionMs": 60_000 }));
    assert_eq!(ask("Greeter/hidden").await.status, 400);
    assert_eq!(ask("Counter/missing").await.status, 404);
}

#[tokio::test]
async fn result_beyond_the_response_limit_is_omitted_with_its_code() {
    let ingress = TestIngress::open(settings());
    let large = with(greeter("repeat"), "input", BATCH_RESULTS_BYTES_MAX / 2);
    let results = ingress.batch(CALL, &[large.clone(), large, add("a")]).await;
    assert!((results[0] == "AB0545") != (results[1] == "AB0545"));
    assert_eq!(results[2], 1);
}

#[tokio::test]
async fn items_beyond_the_requests_in_flight_hold_back_their_objects() {
    let ingress = TestIngress::open(IngressSettings { requests_max: 2, ..settings() });
    assert_eq!(ingress.batch(CALL, &["a", "b", "c", "c"].map(add)).await, json!([1, 1, "AB0429", "AB0547"]));
}

#[tokio::test]
async fn each_item_has_its_access_check_and_counts_for_quotas() {
    for subject in [QuotaSubject::Token("ada"), QuotaSubject::Service("Counter")] {
        let ingress = TestIngress::restricted(settings(), true).await;
        let token = ingress.token("ada", "invoke", json!({ "key_prefixes": ["a"] })).await;
        ingress.until_status(&token, "GET /Counter/a/get", 200).await;
        let audit = json!({ "service": "Invoice", "key": "a", "handler": "audit" });
        assert_eq!(ingress.batch_as(&token, &[add("b"), audit, add("a")]).await, json!(["AB0433", "AB0433", 1]));
        ingress.set_quota(subject, "2 0").await;
        let results = ingress.batch_as(&token, &vec![add("a"); 50]).await;
        assert!(results[0] == 2 && results[49] == "AB0547" && results.to_string().contains("AB0432"), "{results}");
    }
}

#[tokio::test]
async fn headers_follow_each_handler_and_leaders_are_reported_on_request() {
    let ingress = TestIngress::open(settings());
    let items = json!([greeter("prioritized"), with(greeter("echo"), "input", 1)]).to_string();
    let headers = [JSON, ("x-abide-priority", "low"), ("x-abide-leads", "?"), ("x-tag", "t")];
    let reply = request(ingress.addr, &format!("POST {CALL}"), &headers, &items).await;
    assert_eq!(reply.header("x-abide-leads").unwrap(), "1".repeat(ingress.node.engine.partitions() as usize));
    assert_eq!(post(ingress.addr, CALL, "[]").await.header("x-abide-leads"), None);
    let received = ingress.log.lock().unwrap().headers.concat();
    let counts = headers.map(|(name, _)| received.iter().filter(|header| header.key == name).count());
    assert_eq!(counts, [2, 1, 0, 2]);
}

#[tokio::test]
async fn late_retry_is_refused_on_every_path() {
    let ingress = TestIngress::open(settings());
    let late = ("x-abide-retry-age", "3600000");
    let items = json!([with(add("a"), "idempotencyKey", "k")]).to_string();
    let parts = json!([add("a"), add("b")]).to_string();
    for (path, body) in [("/Counter/a/add", ""), ("/Counter/a/add/send", ""), ("/abide.transaction/run", &parts)] {
        let reply = request(ingress.addr, &format!("POST {path}"), &[JSON, late, ("idempotency-key", "k")], body).await;
        assert_eq!((reply.status, &reply.json()["abide_code"]), (412, &json!("AB0546")), "{path}");
    }
    assert!(request(ingress.addr, &format!("POST {CALL}"), &[JSON, late], &items).await.body.contains("AB0546"));
    let malformed = [("x-abide-retry-age", "soon"), ("idempotency-key", "k")];
    assert_eq!(request(ingress.addr, "POST /Counter/a/add", &malformed, "").await.status, 400);
    assert_eq!(ingress.batch(CALL, &[add("a")]).await, json!([1]));
}

#[object(retention = "1h")]
struct Ticket {
    punches: u32,
}

#[handlers]
impl Ticket {
    fn punch(&mut self, _cx: &mut Turn) -> u32 {
        self.punches += 1;
        self.punches
    }

    #[handler(retention = "60s")]
    fn stamp(&mut self, _cx: &mut Turn) -> u32 {
        self.punches += 1;
        self.punches
    }
}

#[tokio::test]
async fn retry_under_a_short_retention_is_refused_only_if_its_result_may_be_gone() {
    let node = Headless::with(Registry::builder().bind::<Ticket>().build());
    let ingress = TestIngress::serve(node, Arc::default(), &Default::default(), settings(), Duration::from_secs(60));
    let retry = async |path: &str, key, age| {
        let headers = [("x-abide-retry-age", age), ("idempotency-key", key)];
        request(ingress.addr, &format!("POST /Ticket/a/{path}"), &headers, "").await
    };
    assert_eq!(retry("stamp", "k", "11000").await.body, "1");
    // The invocation has ended just now, however long ago its first attempt was.
    assert_eq!(retry("stamp", "k", "3600000").await.body, "1");
    assert_eq!(retry("stamp/send", "k", "3600000").await.json()["status"], "PreviouslyAccepted");
    assert_eq!(retry("stamp", "other", "31000").await.status, 412);
}

#[tokio::test]
async fn retry_within_the_retention_runs_once() {
    let node = Headless::with(Registry::builder().bind::<Ticket>().build());
    let ingress = TestIngress::serve(node, Arc::default(), &Default::default(), settings(), Duration::from_secs(60));
    let retry = [("x-abide-retry-age", "600000"), ("idempotency-key", "k")];
    for _ in 0..2 {
        assert_eq!(request(ingress.addr, "POST /Ticket/a/punch", &retry, "").await.body, "1");
    }
    assert_eq!(
        request(ingress.addr, "POST /Ticket/a/punch/send", &retry, "").await.json()["status"],
        "PreviouslyAccepted"
    );
}
