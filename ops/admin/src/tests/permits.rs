//! Waits for the permits of cluster-wide limits.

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
