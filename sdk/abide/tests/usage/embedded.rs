//! A node embedded in a web application.

use std::sync::atomic::{AtomicU32, Ordering};

use abide::prelude::*;
use abide::{Config, Server};
use axum::body::Body;
use axum::extract::Request;
use tower::ServiceExt as _;

static CHARGES: AtomicU32 = AtomicU32::new(0);

#[object]
struct Card {
    limit: u32,
}

#[handlers]
impl Card {
    async fn charge(&mut self, cx: &mut Flow, _amount: u32) -> Result<(), Terminal> {
        cx.run("charge", || async { Ok(CHARGES.fetch_add(1, Ordering::SeqCst)) }).await?;
        Err(Terminal::new(402, "declined"))
    }

    fn raise(&mut self, _cx: &mut Turn) -> Result<(), Terminal> {
        self.limit += 1;
        Err(Terminal::new(429, "too often"))
    }
}

#[tokio::test]
async fn error_source_separates_refusals_from_failures_that_ran() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config { data: dir.path().join("data"), partitions: 1, ..Config::default() };
    [config.ingress.addr, config.admin.addr, config.peer.addr] = ["127.0.0.1:0".parse().unwrap(); 3];
    let node = Server::builder().bind::<Card>().config(config).start().await.unwrap();
    for (method, path, body, status, source, charges) in [
        ("POST", "/Card/a/charge?delay=1s", "5", 400, "ingress", 0),
        ("POST", "/Card/a/pay", "5", 404, "ingress", 0),
        ("PUT", "/Card/a/charge", "5", 405, "ingress", 0),
        ("POST", "/Card/b/charge", "[]", 400, "invocation", 0),
        ("POST", "/Card/a/raise", "", 429, "invocation", 0),
        ("POST", "/Card/a/charge", "5", 402, "invocation", 1),
        // The repeated request, `attach` and `output` return the stored failure.
        ("POST", "/Card/a/charge", "5", 402, "invocation", 1),
        ("GET", "/restate/invocation/Card/a/charge/once/attach", "", 402, "invocation", 1),
        ("GET", "/restate/invocation/Card/a/charge/once/output", "", 402, "invocation", 1),
    ] {
        let request = Request::builder().method(method).uri(path).header("host", "localhost");
        let request = request.header("content-type", "application/json").header("idempotency-key", "once");
        let response = node.service().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        let found = response.headers()["x-restate-error-source"].to_str().unwrap();
        assert_eq!(
            (response.status().as_u16(), found, CHARGES.load(Ordering::SeqCst)),
            (status, source, charges),
            "{path}"
        );
    }
    node.stop().await;
}
