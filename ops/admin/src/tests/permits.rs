//! Waits for the permits of cluster-wide limits.

use abide_model::command::{self, Deliver, OutboxBody, OutboxMessage};
use abide_model::id::{PartitionId, PartitionKey};
use abide_model::permit::LimitSpec;
use abide_sdk::prelude::*;
use abide_sdk::{Limit, Registry};

use super::*;

const PRINTER: Limit = Limit::concurrency("printer", 1);

#[service]
struct Office;

#[handlers]
impl Office {
    async fn hold(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(PRINTER.tenant("<acme>")).await?;
        cx.signal::<()>("go").await
    }

    async fn print(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("print", || async { Ok(()) }).limit(PRINTER.tenant("<acme>")).await
    }
}

async fn until<T: std::fmt::Display>(fetch: impl AsyncFn() -> T, is_expected: impl Fn(&T) -> bool) -> T {
    for _ in 0..3_000 {
        let found = fetch().await;
        if is_expected(&found) {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("unexpected: {}", fetch().await);
}

/// Polls an invocation until its reason for waiting contains `text`.
async fn waiting(api: &TestApi, id: InvocationId, text: &str) -> Value {
    let has_text = |found: &Value| found["why"]["text"].as_str().is_some_and(|why| why.contains(text));
    until(async || api.get(&format!("/invocations/{id}")).await, has_text).await
}

#[tokio::test]
async fn wait_for_a_permit_names_the_limit_the_place_and_the_holder() {
    let api = TestApi::new(Headless::founded(Registry::builder().bind::<Office>().build()).await);
    let holder = api.invoke("Office", "hold", json!({})).await;
    // The journal of a response can be older than its reason.
    waiting(&api, holder, "signal `go`").await;
    let journal = api.get(&format!("/invocations/{holder}")).await["journal"].take();
    let limit = "limit `printer` for tenant `<acme>` (1 at a time)";
    assert_eq!([&journal[1]["summary"], &journal[2]["summary"]], [limit, "permit granted"]);

    let flow = api.invoke("Office", "hold", json!({})).await;
    waiting(&api, flow, "place 1 of 1").await;
    let step = api.invoke("Office", "print", json!({})).await;
    let why = waiting(&api, step, "place 2 of 2, while Office").await["why"].take();
    assert_eq!(why["text"], format!("waits for {limit} in place 2 of 2, while Office/hold holds a permit"));
    assert_eq!(why["links"][0]["limit"], json!({ "name": "printer", "tenant": "<acme>", "permits": 1 }));
    assert_eq!(why["links"][0]["queue"]["holders"][0]["invocation_id"], holder.to_string());
    let list = api.get("/invocations?filter=handler%3Dprint").await;
    assert_eq!(list["invocations"][0]["why"]["text"], format!("waits for {limit}"));
    let link = format!(r#"href="/ui/invocations/{holder}""#);
    until(
        async || api.page(&format!("invocations/{step}")).await,
        |page| page.contains(&link) && page.contains("&lt;acme&gt;"),
    )
    .await;
    for (name, count) in [("abide_limit_permits_held", 1), ("abide_limit_permits_waiting", 2)] {
        let is_sample = |line: &str| line.starts_with(name) && line.ends_with(&format!(r#"limit="printer"}} {count}"#));
        until(async || api.send_raw(Method::GET, "/metrics", "").await.1, |page| page.lines().any(is_sample)).await;
    }

    assert!(api.send(Method::PATCH, &format!("/invocations/{flow}/kill"), "").await.0 < 300);
    waiting(&api, step, "place 1 of 1").await;
}

const DOCKS: Limit = Limit::concurrency("docks", 2);

#[service]
struct Port;

#[handlers]
impl Port {
    async fn parent(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(DOCKS).await?;
        cx.signal::<()>("go").await?;
        cx.service::<Port>().child().await.or_terminal()
    }

    async fn child(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("unload", || async { Ok(()) }).limit(DOCKS).await
    }

    async fn rounds(&self, cx: &mut Flow) -> Result<(), Terminal> {
        for _ in 0..3 {
            cx.acquire(DOCKS.tenant("<rounds>")).await?;
        }
        Ok(())
    }

    async fn joined(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(DOCKS).await?;
        cx.acquire(DOCKS).await?;
        let (signal, child) = cx.join(cx.signal::<()>("go"), cx.service::<Port>().child()).await;
        signal.and(child.or_terminal())
    }

    async fn closed(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(Limit::concurrency("closed", 0)).await
    }
}

#[object]
struct Purse {}

#[handlers]
impl Purse {
    async fn transfer(&mut self, cx: &mut Flow, to: String) -> Result<(), Terminal> {
        cx.signal::<()>("go").await?;
        cx.object::<Purse>(to).deposit().await.or_terminal()
    }

    async fn rent(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.acquire(PRINTER).await?;
        cx.signal::<()>("go").await
    }

    fn deposit(&mut self, _cx: &mut Turn) {}
}

async fn port() -> TestApi {
    TestApi::new(Headless::founded(Registry::builder().bind::<Port>().bind::<Purse>().build()).await)
}

/// Starts a flow, and waits until it waits for its signal.
async fn ready(api: &TestApi, service: &str, handler: &str, body: Value) -> InvocationId {
    let id = api.invoke(service, handler, body).await;
    waiting(api, id, "signal `go`").await;
    id
}

async fn go(api: &TestApi, id: InvocationId) {
    let (status, body) = api.send(Method::POST, &format!("/invocations/{id}/signals/go"), "").await;
    assert!(status < 300, "{body}");
}

/// Polls `/now` until it has `count` problems of `kind`.
async fn problems(api: &TestApi, kind: &str, count: usize) -> Vec<Value> {
    let rows = async || {
        let now = api.get("/now").await;
        now["problems"].as_array().unwrap().iter().filter(|row| row["kind"] == kind).cloned().collect::<Value>()
    };
    until(rows, |rows| rows.as_array().unwrap().len() == count).await.as_array().unwrap().clone()
}

#[tokio::test]
async fn deadlock_through_a_limit_is_reported_once_no_holder_can_continue() {
    let api = port().await;
    let parents = [ready(&api, "Port", "parent", json!({})).await, ready(&api, "Port", "parent", json!({})).await];
    go(&api, parents[0]).await;
    waiting(&api, parents[0], "limit `docks`").await;
    // The later deadlock shows that the search has run. The second parent can still free a dock.
    let rounds = api.invoke("Port", "rounds", json!({})).await;
    let own = problems(&api, "deadlock", 1).await.remove(0);
    let cause = "Port/rounds waits for limit `docks` for tenant `<rounds>` (2 at a time), held by Port/rounds";
    assert_eq!((&own["cause"], &own["severity"]), (&json!(cause), &json!("bad")));
    let request = Request::get("/ui").body(Body::empty()).unwrap();
    let (_, page) = text(api.router.clone().oneshot(request).await.unwrap()).await;
    assert!(page.contains("Deadlock") && page.contains(&format!("/ui/invocations/{rounds}")), "{page}");
    assert!(!page.contains("<rounds>"));

    go(&api, parents[1]).await;
    let rows = problems(&api, "deadlock", 2).await;
    let cause =
        "Port/parent waits for Port/child; Port/child waits for limit `docks` (2 at a time), held by Port/parent";
    assert!(rows.iter().any(|row| row["cause"] == cause), "{rows:?}");
}

#[tokio::test]
async fn deadlock_in_a_join_with_a_signal_is_reported_after_the_signal() {
    let api = port().await;
    let flow = api.invoke("Port", "joined", json!({})).await;
    waiting(&api, flow, "Port/child").await;
    go(&api, flow).await;
    assert_eq!(problems(&api, "deadlock", 1).await[0]["name"], "Port/joined");
}

#[tokio::test]
async fn opposite_transfers_are_one_deadlock_until_one_is_cancelled() {
    let api = port().await;
    let first = ready(&api, "Purse", "transfer", json!({ "key": "a", "input": "b" })).await;
    let second = ready(&api, "Purse", "transfer", json!({ "key": "b", "input": "a" })).await;
    go(&api, first).await;
    go(&api, second).await;
    let row = problems(&api, "deadlock", 1).await.remove(0);
    let cause = row["cause"].as_str().unwrap();
    assert!(cause.contains("Purse/a/transfer waits for Purse/b/deposit; Purse/b/deposit waits for Purse/b/transfer"));
    let page = api.send(Method::GET, "/metrics", "").await.1;
    let sample = r#"abide_problem_age_seconds{kind="deadlock",detail="",severity="bad",service="Purse","#;
    assert!(page.as_str().unwrap().contains(sample), "{page}");
    assert_eq!((&row["count"], row["why"]["links"].as_array().unwrap().len()), (&json!(4), 4));

    assert!(api.send(Method::PATCH, &format!("/invocations/{first}/cancel"), "").await.0 < 300);
    problems(&api, "deadlock", 0).await;
}

#[tokio::test]
async fn limit_of_zero_with_waiters_is_reported() {
    let api = port().await;
    api.invoke("Port", "closed", json!({})).await;
    let row = problems(&api, "closed-limit", 1).await.remove(0);
    assert_eq!((&row["name"], &row["count"]), (&json!("closed"), &json!(1)));
}

#[tokio::test]
async fn operator_lists_holders_and_queue_and_releases_a_permit() {
    let api = TestApi::new(Headless::founded(Registry::builder().bind::<Office>().bind::<Port>().build()).await);
    let holder = ready(&api, "Office", "hold", json!({})).await;
    let waiter = api.invoke("Office", "hold", json!({})).await;
    waiting(&api, waiter, "place 1 of 1").await;
    ready(&api, "Port", "parent", json!({})).await;

    let usage = json!({ "name": "printer", "tenant": "<acme>", "permits": 1, "held": 1, "cooling": 0, "waiting": 1 });
    assert_eq!(api.get("/limits?name=printer").await, json!({ "limits": [usage] }));
    assert_eq!(api.get("/limits?name=print").await, json!({ "limits": [] }));
    let all = api.get("/limits").await["limits"].take();
    let first = api.get("/limits?limit=1").await;
    let rest = api.get(&format!("/limits?after={}", first["next"].as_str().unwrap())).await;
    assert_eq!((&first["limits"], rest), (&json!([all[0]]), json!({ "limits": [all[1]] })));
    assert_eq!(api.get("/limits?after=p0.AA").await["limits"], all);
    assert_eq!(api.send(Method::GET, "/limits?after=p0.!", "").await.0, 400);

    let details = api.get("/limits/printer?tenant=%3Cacme%3E").await["limits"][0].take();
    for (list, id) in [("holders", holder), ("queue", waiter)] {
        assert_fields(&details[list][0], &json!({ "invocation_id": id.to_string(), "target": "Office/hold" }));
    }
    assert_eq!(api.send(Method::GET, "/limits/printer", "").await.0, 404);

    let release =
        async |id| api.send(Method::DELETE, &format!("/limits/printer/holders/{id}?tenant=%3Cacme%3E"), "").await;
    assert_eq!(release(waiter).await.0, 404);
    assert_eq!(release(holder).await, (200, json!({ "released": 1 })));
    waiting(&api, waiter, "signal `go`").await;
    // The end of the first holder must not free the permit of the second.
    go(&api, holder).await;
    until(async || api.get(&format!("/invocations/{holder}")).await, |found| found["status"] == "completed").await;
    let step = api.invoke("Office", "print", json!({})).await;
    waiting(&api, step, "place 1 of 1").await;
}

#[tokio::test]
async fn permit_whose_release_a_restore_has_lost_is_freed() {
    let api = port().await;
    let partition_of = |key| PartitionId::of(key, api.engine.partitions());
    let home = partition_of(LimitSpec { name: "printer".into(), ..LimitSpec::default() }.partition_key());
    let key = (0..100).map(|key| key.to_string()).find(|key| partition_of(PartitionKey::of(key)) != home).unwrap();
    let holder = ready(&api, "Purse", "rent", json!({ "key": key })).await;
    assert_eq!(api.engine.limits().release_orphaned_permits(home).await.unwrap(), 0);

    // The limit's partition skips the second message of the holder's, as it does after a restore that reports it as
    // lost.
    let skipped = OutboxMessage::new(OutboxBody::Permit(Box::default()));
    let delivery = Deliver { from: partition_of(holder.partition_key).0, first: 2, messages: vec![skipped], cut: 0 };
    let applied = async || api.headless.as_ref().unwrap().applied(home);
    let before = applied().await;
    tokio::select! {
        _ = api.engine.propose_in(home, command::Body::Deliver(delivery)) => {}
        _ = until(applied, |index| *index > before) => {}
    }
    go(&api, holder).await;
    let next = api.invoke("Purse", "rent", json!({ "key": key })).await;
    waiting(&api, next, "place 1 of 1").await;

    assert_eq!(api.engine.limits().release_orphaned_permits(home).await.unwrap(), 1);
    waiting(&api, next, "signal `go`").await;
}
