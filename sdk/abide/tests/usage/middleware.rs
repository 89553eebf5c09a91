//! A node as a part of a web program.
use abide::prelude::*;
use abide::{Config, Server};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tower::ServiceExt as _;

#[object]
struct Counter {
    value: i64,
}

#[handlers]
impl Counter {
    fn add(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.value += amount;
        self.value
    }
}

#[object(private)]
struct Ledger {
    lines: u32,
}

#[handlers]
impl Ledger {
    fn add(&mut self, _cx: &mut Turn) {
        self.lines += 1;
    }
}

async fn authorized(request: Request, next: Next) -> Response {
    if request.headers().get("authorization").is_some_and(|token| token == "Bearer secret") {
        next.run(request).await
    } else {
        StatusCode::UNAUTHORIZED.into_response()
    }
}

async fn ask(router: &Router, path: &str, token: &str) -> (u16, String) {
    let request = Request::post(path).header("host", "localhost").header("authorization", token);
    let request = request.header("content-type", "application/json").body(Body::from("5")).unwrap();
    let response = router.clone().oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    (status, String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap())
}

#[tokio::test]
async fn node_in_a_web_program_runs_behind_its_middleware() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config { data: dir.path().join("data"), partitions: 1, ..Config::default() };
    (config.ingress.addr, config.admin.addr) = ("127.0.0.1:0".parse().unwrap(), "127.0.0.1:0".parse().unwrap());
    config.peer.addr = "127.0.0.1:0".parse().unwrap();
    let node = Server::builder().bind::<Counter>().bind::<Ledger>().config(config).start().await.unwrap();
    let router = Router::new()
        .route("/", get(|| async { "a page" }))
        .fallback_service(node.service())
        .layer(from_fn(authorized));
    assert_eq!(ask(&router, "/Counter/a/add", "Bearer secret").await, (200, "5".into()));
    assert_eq!(ask(&router, "/Counter/a/add", "").await.0, 401);
    assert_eq!(ask(&router, "/Ledger/a/add", "Bearer secret").await.0, 400);
    node.stop().await;
}
