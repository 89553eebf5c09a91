//! Renamed, added and removed code as the HTTP clients and operators of real nodes see it.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use abide::{Config, Running, Schedule, Server, ServerBuilder};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::renames::{new, old};
use crate::SECOND;

pub(crate) struct Response {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: Value,
}

pub(crate) async fn request(addr: SocketAddr, line: &str, body: &str) -> Response {
    let content_type = if body.is_empty() { "" } else { "content-type: application/json\r\n" };
    let length = body.len();
    let head =
        format!("{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{content_type}content-length: {length}");
    let mut stream = TcpStream::connect(addr).await.unwrap();
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Response { status, head: head.to_owned(), body: serde_json::from_str(body).unwrap_or_default() }
}

pub(crate) async fn admin(node: &Running, line: &str) -> Response {
    request(node.admin(), line, "").await
}

async fn problem(node: &Running, kind: &str) -> Option<Value> {
    let now = admin(node, "GET /now").await.body;
    now["problems"].as_array().unwrap().iter().find(|problem| problem["kind"] == kind).cloned()
}

pub(crate) fn config(data: &Path) -> Config {
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut config = Config { data: data.to_owned(), partitions: 2, ..Config::default() };
    config.ingress.addr = any_port;
    config.admin.addr = any_port;
    config.peer.addr = any_port;
    config
}

pub(crate) async fn start(data: &Path, server: ServerBuilder) -> Running {
    server.config(config(data)).start().await.unwrap()
}

fn yearly(service: &str, handler: &str) -> Schedule {
    Schedule::cron("yearly", "0 3 1 1 *").call(service, handler).key("ann").input("cake")
}

/// Leaves an object, a delayed message, a dead letter and a declared schedule of `Basket` in the folder.
async fn fill(data: &Path) {
    let node = start(data, Server::builder().bind::<old::Basket>().schedule(yearly("Basket", "add"))).await;
    node.client().object::<old::Basket>("ann").add("tea".into()).idempotency_key("once").await.unwrap();
    node.client().object::<old::Basket>("bob").add("milk".into()).send_after(SECOND * 3600).await.unwrap();
    node.client().call_raw("Basket", Some("ann"), "add", &7).send().await.unwrap();
    // This call queues behind the bad message, which is a dead letter afterwards.
    node.client().call_raw("Basket", Some("ann"), "add", &7).await.unwrap_err();
    node.stop().await;
}

#[tokio::test]
async fn renamed_type_answers_to_both_names() {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path()).await;
    let node = start(dir.path(), Server::builder().bind::<new::Cart>().schedule(yearly("Cart", "put"))).await;

    assert_eq!(request(node.ingress(), "POST /Basket/ann/add", "\"old\"").await.body, json!(["tea", "old"]));
    assert_eq!(request(node.ingress(), "POST /Cart/ann/put", "\"new\"").await.body, json!(["tea", "old", "new"]));
    assert_eq!(
        request(node.ingress(), "GET /restate/invocation/Cart/ann/put/once/output", "").await.body,
        json!(["tea"])
    );

    assert_eq!(admin(&node, "GET /services/Cart/handlers/put").await.status, 200);
    assert_eq!(admin(&node, "GET /services/Cart/keys").await.body["keys"], json!(["ann"]));
    assert_eq!(admin(&node, "GET /services/Cart/state/ann").await.body["fields"]["items"][2], "new");
    assert_eq!(admin(&node, "GET /search?text=cart").await.body["services"], json!(["Basket"]));
    let letters = admin(&node, "GET /deadletters?service=Cart").await.body;
    assert_eq!(letters["deadletters"].as_array().unwrap().len(), 1, "{letters}");
    let quota = request(node.admin(), "PUT /quotas/service/Cart", r#"{"requests_per_second":100}"#).await;
    assert_eq!(quota.body["name"], "service/Basket");
    let delayed = admin(&node, "GET /invocations?filter=service%3DCart+handler%3Dput+status%3Dscheduled").await.body;
    assert_eq!(delayed["invocations"].as_array().unwrap().len(), 1, "{delayed}");
    for kind in ["state-without-code", "work-without-code", "stale-schedule"] {
        assert_eq!(problem(&node, kind).await, None);
    }
    node.stop().await;
}

#[tokio::test]
async fn removed_type_is_reported_and_its_state_can_be_deleted() {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path()).await;
    let leftover = yearly("Basket", "add").zone("Europe/Berlin");
    let node = start(dir.path(), Server::builder().bind::<old::Shopping>().schedule(leftover)).await;

    for kind in ["state-without-code", "work-without-code", "stale-schedule"] {
        let problem = problem(&node, kind).await.expect(kind);
        assert_eq!(problem["service"], "Basket");
        assert!(problem["action"].as_str().unwrap().contains(r#"was = "Basket""#), "{problem}");
    }
    assert_eq!(admin(&node, "GET /services/Basket/keys").await.body["keys"], json!(["ann"]));
    assert_eq!(admin(&node, "GET /services/Basket/state/ann").await.body["fields"]["items"], json!(["tea"]));
    let unchecked = request(node.admin(), "PATCH /services/Basket/state/ann", r#"{"set":{"items":1}}"#).await;
    assert_eq!(unchecked.status, 404);
    assert_eq!(admin(&node, "DELETE /services/Basket/state/ann").await.body["applied"], true);
    assert_eq!(admin(&node, "GET /services/Basket/keys").await.status, 404);
    node.stop().await;
}

/// Erases a key as an operator, and returns the counts of the finished erasure.
async fn erase(node: &Running, service: &str, key: &str) -> Value {
    let body = json!({ "service": service, "key": key }).to_string();
    let mut erasure = request(node.admin(), "POST /erasures", &body).await.body;
    while erasure["finished_at"].is_null() {
        let id = erasure["id"].as_str().unwrap_or_else(|| panic!("{service}: {erasure}"));
        let line = format!("GET /erasures/{id}");
        sleep(SECOND / 20).await;
        erasure = admin(node, &line).await.body;
    }
    erasure["removed"].take()
}

#[tokio::test]
async fn operator_erases_a_renamed_type_under_each_of_its_names() {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path()).await;
    let node = start(dir.path(), Server::builder().bind::<new::Cart>()).await;
    for service in ["Cart", "Trolley", "Basket"] {
        assert_eq!(erase(&node, service, "ann").await["objects"], 1, "{service}");
        assert_eq!(admin(&node, "GET /deadletters").await.body["deadletters"], json!([]));
        assert_eq!(request(node.ingress(), "POST /Cart/ann/put", "\"new\"").await.body, json!(["new"]), "{service}");
    }
    node.stop().await;
}

#[tokio::test]
async fn operator_erases_a_removed_type_under_its_stored_name_only() {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path()).await;
    let node = start(dir.path(), Server::builder().bind::<old::Shopping>()).await;
    // Only the removed code knew the later name.
    let later = request(node.admin(), "POST /erasures", r#"{"service":"Cart","key":"ann"}"#).await;
    assert_eq!(later.status, 404);
    erase(&node, "Basket", "bob").await;
    assert_eq!(erase(&node, "Basket", "ann").await["objects"], 1);
    assert_eq!(admin(&node, "GET /deadletters").await.body["deadletters"], json!([]));
    assert_eq!(admin(&node, "GET /invocations?filter=status%3Dscheduled").await.body["invocations"], json!([]));
    node.stop().await;
}

#[tokio::test]
async fn undeclared_schedule_is_retired_until_an_operator_saves_it() {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path()).await;
    let node = start(dir.path(), Server::builder().bind::<old::Basket>()).await;
    let retired = admin(&node, "GET /schedules/yearly").await.body;
    assert_eq!((&retired["status"], &retired["next_at"]), (&json!("retired"), &Value::Null));
    assert_eq!(problem(&node, "stale-schedule").await, None);
    node.schedules().put(yearly("Basket", "add")).await.unwrap();
    node.stop().await;

    let node = start(dir.path(), Server::builder().bind::<old::Basket>()).await;
    assert_eq!(admin(&node, "GET /schedules/yearly").await.body["status"], "waiting");
    assert_eq!(admin(&node, "DELETE /schedules/yearly").await.status, 204);
    node.stop().await;
}

#[tokio::test]
async fn declared_schedule_can_be_paused_but_not_edited_or_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<old::Basket>().schedule(yearly("Basket", "add"))).await;
    let before = admin(&node, "GET /schedules/yearly").await.body;
    assert_eq!(before["declared"], true);

    let put = |cron: &str| json!({ "cron": cron, "service": "Basket", "handler": "add", "key": "ann", "input": "cake", "paused": true });
    let refused = [
        ("PATCH", json!({ "input": "tea" }).to_string()),
        ("PUT", put("0 4 1 1 *").to_string()),
        ("DELETE", String::new()),
    ];
    for (method, body) in refused {
        let response = request(node.admin(), &format!("{method} /schedules/yearly"), &body).await;
        assert_eq!(response.status, 409, "{method}");
        assert!(response.body.to_string().contains("declared in the program's code"), "{}", response.body);
    }
    assert_eq!(admin(&node, "GET /schedules/yearly").await.body, before);

    let paused = request(node.admin(), "PUT /schedules/yearly", &put("0 3 1 1 *").to_string()).await;
    assert_eq!(paused.body["status"], "paused");
    assert_eq!(admin(&node, "PATCH /schedules/yearly/resume").await.body["status"], "waiting");
    node.stop().await;
}

#[tokio::test]
async fn ingress_without_added_code_asks_for_a_retry() {
    let dir = tempfile::tempdir().unwrap();
    // The router's fallback must not answer for a service that another node has.
    let pages = axum::Router::new().fallback(|| async { axum::http::StatusCode::NOT_FOUND });
    let old = start(&dir.path().join("old"), Server::builder().bind::<old::Basket>().router(|_| pages)).await;
    let mut joining = config(&dir.path().join("new"));
    joining.cluster.join = vec![admin(&old, "GET /cluster").await.body["nodes"][0]["address"].as_str().unwrap().into()];
    let new = Server::builder().bind::<new::Cart>().bind::<new::Porter>().config(joining).start().await.unwrap();

    for line in ["POST /Porter/greet", "POST /Basket/ann/empty", "POST /Cart/ann/empty", "GET /Porter/greet"] {
        // The old node learns the names from the status reports of the new one.
        let known = async {
            loop {
                match request(old.ingress(), line, "").await {
                    Response { status: 404, .. } => sleep(SECOND / 20).await,
                    response => return response,
                }
            }
        };
        let response = timeout(SECOND * 30, known).await.expect(line);
        assert!(response.status == 503 && response.head.contains("retry-after: 1"), "{}", response.head);
    }
    for line in ["POST /Nowhere/greet", "POST /Basket/ann/nothing"] {
        assert_eq!(request(old.ingress(), line, "").await.status, 404);
    }
    tokio::join!(new.stop(), old.stop());
}
