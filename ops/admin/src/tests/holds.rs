//! Pauses through the API, their reports, and their erasure.

use abide_engine::shutdown::Stop;
use abide_model::erasure::KeySelection;
use abide_sdk::Registry;
use abide_sdk::prelude::{Flow, Terminal, Turn, handlers, object};

use super::*;

#[object(was = "Cart")]
struct Basket {
    items: u32,
}

#[handlers]
impl Basket {
    fn add(&mut self, _cx: &mut Turn) {
        self.items += 1;
    }

    fn clear(&mut self, _cx: &mut Turn) {
        self.items = 0;
    }

    #[handler(concurrency = 1)]
    async fn ship(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("drive", std::future::pending).await
    }
}

async fn founded() -> TestApi {
    TestApi::new(Headless::founded(Registry::builder().bind::<Basket>().build()).await)
}

async fn post(api: &TestApi, path: &str, body: Value) -> Value {
    let (status, document) = api.send(Method::POST, path, &body.to_string()).await;
    assert_eq!(status, 200, "{document}");
    document
}

fn scopes(holds: &Value) -> Vec<&str> {
    holds.as_array().unwrap().iter().map(|hold| hold["scope"].as_str().unwrap()).collect()
}

async fn why(api: &TestApi, id: InvocationId) -> String {
    api.get(&format!("/invocations/{id}")).await["why"]["text"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn pause_under_a_later_name_explains_waits_and_bypasses_the_cache() {
    let api = founded().await;
    api.get("/now").await;
    let scope = json!({ "service": "Basket", "handler": "add", "key": "⟦eu⟧a/b" });
    let mut pause = scope.clone();
    pause["reason"] = "<b>bug".into();
    post(&api, "/holds/pause", pause).await;
    let now = api.get("/now").await;
    let problem = now["problems"].as_array().unwrap().iter().find(|row| row["kind"] == "hold").unwrap();
    assert_fields(problem, &json!({ "name": "Cart/⟦eu⟧a/b/add", "cause": "paused: <b>bug" }));
    let page = api.page("services/Basket").await;
    assert!(page.contains("&lt;b&gt;bug") && page.contains("order=resume"), "{page}");

    let held = api.invoke("Basket", "add", json!({ "key": "⟦eu⟧a/b" })).await;
    let behind = api.invoke("Basket", "clear", json!({ "key": "⟦eu⟧a/b" })).await;
    let cause = "waits because Cart/⟦eu⟧a/b/add is paused: <b>bug";
    assert_eq!(why(&api, held).await, cause);
    assert_eq!(why(&api, behind).await, format!("waits for Cart/⟦eu⟧a/b/add, which holds its key and {cause}"));
    assert_eq!(api.get("/invocations?filter=handler%3Dadd").await["invocations"][0]["why"]["text"], cause);

    post(&api, "/holds/pause", json!({ "service": "*" })).await;
    let resumed = post(&api, "/holds/resume", scope).await;
    assert_eq!(scopes(&resumed["ended"]), ["Cart/⟦eu⟧a/b/add"]);
    assert_eq!(scopes(&resumed["remaining"]), ["*"]);
    post(&api, "/holds/resume", json!({ "service": "*" })).await;
    api.listed("status=pending,running", 0).await;
}

#[tokio::test]
async fn invalid_order_changes_no_hold() {
    let api = founded().await;
    post(&api, "/holds/pause", json!({ "service": "Cart", "key": "a" })).await;
    for (body, expected) in [
        (json!({}), [422, 422]),
        (json!({ "service": "Cart", "keys": "a" }), [422, 422]),
        (json!({ "service": "" }), [400, 400]),
        (json!({ "service": "Cart", "key": "" }), [400, 400]),
        (json!({ "service": "Cart", "handler": "" }), [400, 400]),
        (json!({ "service": "*", "key": "a" }), [400, 400]),
        (json!({ "service": "Cart", "key": "a".repeat(5_000) }), [400, 400]),
        (json!({ "service": "Cart", "reason": "a".repeat(513) }), [400, 422]),
        (json!({ "service": "Cart", "invocation": "" }), [422, 400]),
        (json!({ "service": "Cart", "key": "*" }), [400, 200]),
        (json!({ "service": "Crat" }), [404, 404]),
        (json!({ "service": "Cart", "handler": "a" }), [404, 404]),
    ] {
        let body = body.to_string();
        for (path, expected) in ["/holds/pause", "/holds/resume"].into_iter().zip(expected) {
            assert_eq!(api.send(Method::POST, path, &body).await.0, expected, "{path} {body:.80}");
        }
    }
    assert_eq!(scopes(&api.get("/holds").await["holds"]), ["Cart/a/*"]);
}

#[tokio::test]
async fn erasure_removes_its_keys_from_holds_and_audit_log() {
    let api = founded().await;
    for key in ["zoe1", "zoe2", "bob"] {
        post(&api, "/holds/pause", json!({ "service": "Basket", "key": key })).await;
        api.invoke("Basket", "ship", json!({ "key": key })).await;
    }
    post(&api, "/erasures", json!({ "service": "Basket", "prefix": "zoe" })).await;
    assert_eq!(scopes(&api.get("/holds").await["holds"]), ["Cart/bob/*"]);
    let audit = api.get("/audit").await.to_string();
    assert!(audit.contains("/holds/pause") && audit.contains("bob") && !audit.contains("zoe"), "{audit}");
}

/// A handler's erasure does not pass through the admin API either.
#[tokio::test]
async fn erasure_elsewhere_clears_its_hold_in_the_background() {
    let api = founded().await;
    post(&api, "/holds/pause", json!({ "service": "Cart", "key": "a" })).await;
    let erasures = api.engine.erasures();
    let stop = Stop::default();
    let task = tokio::spawn(erasures.clone().audit(stop.clone()));
    erasures.start(KeySelection::key("Cart", "a")).await.unwrap();
    while !api.engine.holds().list().is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    stop.request();
    task.await.unwrap();
}

#[tokio::test]
async fn erasure_before_a_pause_keeps_it_and_commits_nothing() {
    let api = founded().await;
    let erasures = api.engine.erasures();
    let id = erasures.start(KeySelection::key("Cart", "a")).await.unwrap();
    erasures.wait(id).await.unwrap();
    // Times have a resolution of 1 ms.
    tokio::time::sleep(Duration::from_millis(5)).await;
    post(&api, "/holds/pause", json!({ "service": "Cart", "key": "a" })).await;
    let before = api.engine.cluster().wanted().holds.clone();
    erasures.clear_holds().await.unwrap();
    assert_eq!(api.engine.cluster().wanted().holds, before);
}

#[tokio::test]
async fn flow_beyond_its_concurrency_names_the_slot() {
    let api = founded().await;
    api.invoke("Basket", "ship", json!({ "key": "a" })).await;
    let second = api.invoke("Basket", "ship", json!({ "key": "b" })).await;
    assert_eq!(why(&api, second).await, "waits for a free slot under `concurrency`");
}
