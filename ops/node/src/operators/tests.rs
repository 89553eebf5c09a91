//! Tests of the admin listener's access rules and limits. The API's own tests cover the responses.

use abide_api::ClientAddr;
use axum::Extension;
use axum::body::Body;
use axum::http::{Request, header};
use axum::routing::{get, post};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::*;

fn api() -> Router {
    Router::new().route("/version", get(|| async { "{}" })).route("/state", post(|_: Bytes| async { "{}" }))
}

async fn send(request: Request<Body>) -> (u16, Value) {
    let client = ClientAddr(std::net::Ipv4Addr::LOCALHOST.into());
    let guard =
        AdminGuard::new(&config::Admin::default(), Arc::new(Rejections::new("admin")), ListenerMetrics::new("admin"));
    let response = guarded(api(), guard).layer(Extension(client)).oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    assert!(response.headers().get(header::ACCESS_CONTROL_ALLOW_ORIGIN).is_none());
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&body).unwrap())
}

#[tokio::test]
async fn foreign_hosts_and_origins_are_refused() {
    let request = |headers: &[(&str, &str)]| {
        let mut request = Request::builder().uri("/version");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(Body::empty()).unwrap()
    };
    for headers in [
        &[("host", "evil.example")][..],
        &[("host", "evil.example:9070")],
        &[("host", "localhost.evil.example")],
        &[("host", "")],
        &[("host", "localhost"), ("origin", "http://evil.example")],
        &[("host", "localhost"), ("origin", "null")],
        &[("host", "localhost:9070"), ("origin", "http://localhost:3000")],
    ] {
        let (status, body) = send(request(headers)).await;
        assert_eq!((status, &body["abide_code"]), (403, &json!("AB0403")), "{headers:?}");
    }
    for headers in [
        &[("host", "127.0.0.1:9070")][..],
        &[("host", "[::1]:1")],
        &[("host", "localhost:9070"), ("origin", "http://localhost:9070")],
    ] {
        assert_eq!(send(request(headers)).await.0, 200, "{headers:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_and_oversized_bodies_are_refused() {
    let silent = futures_util::stream::pending::<Result<Bytes, std::io::Error>>();
    let large = vec![b' '; BODY_BYTES_MAX + 1];
    for (body, expected) in [(Body::from_stream(silent), (408, "AB0408")), (large.into(), (413, "AB0413"))] {
        let request = Request::post("/state").header("host", "localhost").body(body).unwrap();
        let (status, answer) = send(request).await;
        assert_eq!((status, answer["abide_code"].as_str().unwrap()), expected);
    }
}

#[tokio::test]
async fn non_loopback_address_needs_allow_remote() {
    let open = |allow_remote: bool| async move {
        let listener = Listener::bind(([0, 0, 0, 0], 0).into(), "admin").unwrap();
        let mut settings = config::Admin::default();
        settings.allow_remote = allow_remote;
        let stop = Stop::default();
        stop.request();
        serve(listener, api(), &settings, ConnectionLimit { open: 1, refusals: 1 }, stop, Duration::ZERO).await
    };
    let refused = open(false).await.unwrap_err();
    assert!(refused.to_string().contains("admin.allow_remote = true"));
    assert_eq!(open(true).await, Ok(Drained { cut: 0 }));
}
