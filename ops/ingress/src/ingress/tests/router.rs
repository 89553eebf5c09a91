//! A program's router on the port of the ingress.

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, header};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Notify;

use super::*;

const PAGE: &str = "the page";

fn router() -> Router {
    Router::new()
        .route("/Greeter/echo", post(|| async { "shadowed" }))
        .route("/restate/health", get(|| async { "shadowed" }))
        .route("/Greeter", get(|| async { "about" }))
        .route("/api/echo", post(|body: String| async { body }))
        .route("/api/client", get(describe_client))
        .route("/api/panic", get(panic_in_route))
        .route("/api/events", get(|| async { ([(header::CONTENT_TYPE, "text/event-stream")], endless_events()) }))
        .fallback(|| async { PAGE })
}

fn describe_client(ConnectInfo(client): ConnectInfo<SocketAddr>, headers: HeaderMap) -> std::future::Ready<String> {
    let has_caller = headers.keys().any(|name| name.as_str().starts_with("x-abide-caller"));
    std::future::ready(format!("{} {has_caller}", client.ip()))
}

fn panic_in_route() -> std::future::Ready<String> {
    panic!("a route failed")
}

fn endless_events() -> Body {
    Body::from_stream(stream::iter([Ok::<_, Infallible>("data: 1\n\n")]).chain(stream::pending()))
}

fn open(settings: IngressSettings) -> TestIngress {
    TestIngress::open(settings.with_router(Some(router())))
}

#[tokio::test]
async fn paths_of_the_ingress_win_over_routes() {
    let ingress = open(settings());
    assert_eq!(client::post(ingress.addr, "/Greeter/echo", "7").await.body, "7");
    assert_eq!(client::get(ingress.addr, "/%43ounter/k/get").await.body, "0");
    assert!(client::get(ingress.addr, "/restate/health").await.json()["services"].is_array());
    assert_eq!(client::get(ingress.addr, "/Counter/k/missing").await.status, 404);
    assert_eq!(client::get(ingress.addr, "/Greeter").await.body, "about");
    assert_eq!(client::post(ingress.addr, "/api/echo", "not JSON").await.body, "not JSON");
}

#[tokio::test]
async fn route_whose_clients_give_up_becomes_a_problem() {
    let (entered, mut entries) = tokio::sync::mpsc::channel(1);
    let hang = async move || {
        entered.send(()).await.unwrap();
        std::future::pending::<()>().await;
    };
    let ingress = TestIngress::open(settings().with_router(Some(Router::new().route("/report", get(hang)))));
    let engine = &ingress.node.engine;
    engine.driver().activity().set_patience(Duration::from_millis(50));
    for _ in 0..2_000 {
        let mut client = tokio::net::TcpStream::connect(ingress.addr).await.unwrap();
        client.write_all(b"GET /report HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        entries.recv().await;
        // After a plain close, the listener would wait for seconds.
        client.set_zero_linger().unwrap();
        drop(client);
        tokio::time::sleep(Duration::from_millis(5)).await;
        if let Some(row) = engine.overview().now().await.problems.iter().find(|row| row.name == "GET /report") {
            return assert_eq!(row.detail.as_deref(), Some("499"));
        }
    }
    panic!("the route has no problem");
}

#[tokio::test]
async fn fallback_answers_reads_but_no_call_of_an_unknown_service() {
    let ingress = open(settings());
    for path in ["/", "/tickets/17", "/%ff/x"] {
        assert_eq!(client::get(ingress.addr, path).await.body, PAGE, "{path}");
    }
    let reply = client::post(ingress.addr, "/Greter/echo", "7").await;
    assert!(reply.status == 404 && reply.body.contains("`Greter` not found"), "{reply:?}");
}

#[tokio::test]
async fn required_tokens_apply_to_the_ingress_only() {
    let log = Arc::default();
    let mut config = config::Config::default();
    config.auth.required = true;
    let node = Headless::founded(services::registry(Arc::clone(&log))).await;
    let ingress = TestIngress::serve(node, log, &config, settings().with_router(Some(router())), Duration::ZERO);
    assert_eq!(client::get(ingress.addr, "/sign-in").await.body, PAGE);
    assert_eq!(client::post(ingress.addr, "/api/echo", "ada").await.body, "ada");
    for path in ["/Greeter/echo", "/Unknown/echo"] {
        assert_eq!(client::post(ingress.addr, path, "7").await.status, 401, "{path}");
    }
}

#[tokio::test]
async fn route_sees_the_address_but_no_forged_caller() {
    let ingress = open(settings());
    let forged = [("x-abide-caller", "root"), ("x-abide-caller-issuer", "x"), ("x-abide-caller-claims", "agent")];
    let reply = client::request(ingress.addr, "GET /api/client", &forged, "").await;
    assert_eq!(reply.body, "127.0.0.1 false");
}

#[tokio::test]
async fn foreign_origins_and_large_bodies_are_refused() {
    let ingress = open(IngressSettings { body_bytes_max: 100, ..settings() });
    let foreign = [("origin", "https://other.example")];
    assert_eq!(client::request(ingress.addr, "POST /api/echo", &foreign, "x").await.status, 403);
    let link = [("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")];
    assert_eq!(client::request(ingress.addr, "GET /", &link, "").await.body, PAGE);

    assert_eq!(client::post(ingress.addr, "/api/echo", &"x".repeat(100)).await.status, 200);
    let reply = client::post(ingress.addr, "/api/echo", &"x".repeat(101)).await;
    assert!(reply.status == 413 && reply.body.contains("100 bytes"), "{reply:?}");
}

#[tokio::test]
async fn panicking_route_gets_500_and_keeps_the_connection() {
    let ingress = open(settings());
    let mut client = RawClient::connect(ingress.addr).await;
    for (path, status) in [("/api/panic", 500), ("/", 200)] {
        client.write(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n")).await;
        assert_eq!(client.read().await.unwrap().status, status);
    }
}

#[tokio::test]
async fn stop_finishes_requests_and_ends_events() {
    let entered = Arc::new(Notify::new());
    let released = Arc::new(Notify::new());
    let slow = {
        let entered = Arc::clone(&entered);
        let released = Arc::clone(&released);
        move || async move {
            entered.notify_one();
            released.notified().await;
            "done"
        }
    };
    let mut ingress = TestIngress::open(settings().with_router(Some(router().route("/api/slow", get(slow)))));
    let mut events = RawClient::connect(ingress.addr).await;
    events.write("GET /api/events HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(events.read_head().await.unwrap().header("content-type"), Some("text/event-stream"));
    let waiting = tokio::spawn(client::get(ingress.addr, "/api/slow"));
    entered.notified().await;

    ingress.stop.request();
    assert!(events.closed().await);
    released.notify_one();
    assert_eq!(waiting.await.unwrap().body, "done");
    assert_eq!((&mut ingress.served).await.unwrap(), Drained { cut: 0 });
}
