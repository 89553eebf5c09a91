//! Feeds and projections in the API and in the web UI.

use std::sync::Arc;
use std::time::Duration;

use abide_engine::shutdown::Stop;
use abide_engine::sink::Projection;
use abide_engine::sink::memory::MemorySink;
use serde_json::Value;

use super::{Headless, Method, TestApi, assert_fields, indexes, json};

async fn with_locker() -> TestApi {
    let api = TestApi::new(Headless::founded(indexes::registry()).await);
    set_size(&api, 1).await;
    api
}

async fn set_size(api: &TestApi, size: u32) {
    let body = json!({ "set": { "size": size } }).to_string();
    assert_eq!(api.send(Method::PATCH, "/services/Locker/state/a", &body).await.0, 200);
}

/// Returns the only item of the list `name`, once it has this status.
async fn wait_for_status(api: &TestApi, name: &str, status: &str) -> Value {
    let mut item = Value::Null;
    for _ in 0..3_000 {
        item = api.get(&format!("/{name}")).await[name][0].clone();
        if item["status"] == status {
            return item;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("not {status}: {item}");
}

#[tokio::test]
async fn feed_is_created_followed_and_dropped() {
    let api = with_locker().await;
    assert_eq!(api.send(Method::GET, "/feeds/Locker", "").await.0, 404);
    assert_eq!(api.send(Method::PUT, "/feeds/Locker", "").await.0, 202);
    wait_for_status(&api, "feeds", "ready").await;

    let first = api.get("/feeds/Locker").await;
    assert_eq!(first["changes"][0]["state"]["size"], 1);
    assert_eq!(first["caughtUp"], true);
    let next = format!("/feeds/Locker?wait=30s&after={}", first["next"].as_str().unwrap());
    let (second, ()) = tokio::join!(api.get(&next), set_size(&api, 2));
    assert_eq!(second["changes"][0]["state"]["size"], 2);
    assert!(api.page("services/Locker").await.contains("1 change"));
    for parameter in ["after=nonsense", "limit=0", "wait=soon", "aftre=start"] {
        assert_eq!(api.send(Method::GET, &format!("/feeds/Locker?{parameter}"), "").await.0, 400, "{parameter}");
    }

    assert_eq!(api.send(Method::DELETE, "/feeds/Locker", "").await.0, 202);
    assert_eq!(api.send(Method::PUT, "/feeds/Locker", "").await.0, 202);
    let (status, refused) = api.send(Method::GET, &next, "").await;
    assert_eq!((status, &refused["abide_code"]), (410, &json!("AB0535")));
}

#[tokio::test]
async fn failing_projection_shows_its_error_and_can_be_reset() {
    let api = with_locker().await;
    assert_eq!(api.send(Method::POST, "/projections/Locker/reset", "").await.0, 404);
    let sink = Arc::new(MemorySink::default());
    sink.fail(Some("no <table>"));
    let projection = Projection { service: "Locker".into(), sink: sink.clone() };
    tokio::spawn(api.engine.projections().run(
        vec![projection],
        &abide_engine::sink::FolderLineage::default(),
        Stop::default(),
    ));

    let failing = wait_for_status(&api, "projections", "failing").await;
    assert_fields(&failing, &json!({ "service": "Locker", "last_error": "no <table>" }));
    assert!(api.page("services/Locker").await.contains("no &lt;table&gt;"));
    assert!(api.page("").await.contains("no &lt;table&gt;"));
    assert_eq!(api.send(Method::POST, "/projections/Locker/reset", "").await.0, 503);

    sink.fail(None);
    wait_for_status(&api, "projections", "current").await;
    assert_eq!(api.engine.overview().now().await.problems, []);
    assert_eq!(api.send(Method::DELETE, "/feeds/Locker", "").await.0, 409);
    assert_eq!(api.send(Method::POST, "/projections/Locker/reset", "").await.0, 202);
}
