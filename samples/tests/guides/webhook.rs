//! The recipe for a signed webhook.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

// ANCHOR: verify
use std::time::UNIX_EPOCH;

use abide::prelude::*;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use base64::prelude::*;
use ring::hmac;

const AGE_SECONDS_MAX: u64 = 300;

/// Returns the body if it has a valid and recent signature.
fn verified<'a>(key: &hmac::Key, headers: &HeaderMap, body: &'a [u8]) -> Option<&'a [u8]> {
    let timestamp = headers.get("x-timestamp")?.to_str().ok()?;
    let signature = BASE64_STANDARD.decode(headers.get("x-signature")?).ok()?;
    // Unlike `==`, this comparison takes the same time wherever the bytes differ.
    hmac::verify(key, &[timestamp.as_bytes(), b".", body].concat(), &signature).ok()?;

    let now = UNIX_EPOCH.elapsed().ok()?.as_secs();
    (now.abs_diff(timestamp.parse().ok()?) <= AGE_SECONDS_MAX).then_some(body)
}
// ANCHOR_END: verify

// ANCHOR: route
#[derive(Deserialize)]
struct Payment {
    id: String,
    order: String,
    cents: u64,
}

async fn receive(State((client, key)): State<(Client, hmac::Key)>, headers: HeaderMap, body: Bytes) -> StatusCode {
    let Some(body) = verified(&key, &headers, &body) else { return StatusCode::UNAUTHORIZED };
    let Ok(payment) = serde_json::from_slice::<Payment>(body) else { return StatusCode::BAD_REQUEST };
    let order = client.object::<Order>(payment.order);
    match order.record_payment(payment.cents).idempotency_key(payment.id).send().await {
        Ok(_) => StatusCode::ACCEPTED,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn server(secret: &[u8]) -> abide::ServerBuilder {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let routes = axum::Router::new().route("/webhooks/payment", axum::routing::post(receive));
    abide::Server::builder().bind::<Order>().router(move |node| routes.with_state((node.client(), key)))
}
// ANCHOR_END: route

// ANCHOR: order
#[object]
struct Order {
    paid_cents: u64,
}

#[handlers]
impl Order {
    #[handler(authorize = refuse_outside_callers, retention = "7d")]
    fn record_payment(&mut self, _cx: &mut Turn, cents: u64) -> u64 {
        self.paid_cents += cents;
        self.paid_cents
    }
}

fn refuse_outside_callers(_: &Order, _: &AccessRequest) -> bool {
    false
}
// ANCHOR_END: order

fn signed_headers(secret: &[u8], timestamp: u64, body: &str) -> String {
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), format!("{timestamp}.{body}").as_bytes());
    format!("x-timestamp: {timestamp}\r\nx-signature: {}\r\n", BASE64_STANDARD.encode(signature))
}

/// Returns the status of the response. It may block the test's runtime, because the node has its own threads.
fn post(address: SocketAddr, path: &str, headers: &str, body: &str) -> u16 {
    let mut connection = TcpStream::connect(address).unwrap();
    let fixed = "host: localhost\r\nconnection: close\r\ncontent-type: application/json\r\n";
    let request = format!("POST {path} HTTP/1.1\r\n{fixed}{headers}content-length: {}\r\n\r\n{body}", body.len());
    connection.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

#[tokio::test]
async fn payment_counts_once_and_only_with_a_valid_signature() {
    let dir = tempfile::tempdir().unwrap();
    let node = server(b"secret").config(super::embedding::config(dir.path())).start().await.unwrap();
    let deliver = |headers: &str, body: &str| post(node.ingress(), "/webhooks/payment", headers, body);
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();

    let body = r#"{"id": "pay-1", "order": "7", "cents": 4500}"#;
    assert_eq!(deliver(&signed_headers(b"secret", now, body), body), 202);
    assert_eq!(deliver(&signed_headers(b"secret", now + 1, body), body), 202);

    let other = &body.replace("pay-1", "pay-2");
    assert_eq!(deliver("", other), 401);
    assert_eq!(deliver(&signed_headers(b"secret", now, body), other), 401);
    assert_eq!(deliver(&signed_headers(b"wrong", now, other), other), 401);
    assert_eq!(deliver(&signed_headers(b"secret", now - 3_600, other), other), 401);
    assert_eq!(deliver(&signed_headers(b"secret", now, "{}"), "{}"), 400);
    assert_eq!(post(node.ingress(), "/Order/7/record_payment", "", "1"), 403);

    // A turn queues after the accepted messages, unlike a read.
    assert_eq!(node.client().object::<Order>("7").record_payment(0).await.unwrap(), 4_500);
    node.stop().await;
}
