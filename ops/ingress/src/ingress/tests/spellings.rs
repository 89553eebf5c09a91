//! Alternative spellings and encodings of delays, times and bodies.

use super::client::{RawClient, post};
use super::*;

#[tokio::test]
async fn send_with_a_clear_time_is_delayed() {
    let ingress = TestIngress::open(settings());
    for (query, ms) in [("delay=100000", 100_000), ("delay=PT60S", 60_000), ("delay=2H&utm_source=mail", 7_200_000)] {
        let earliest = ingress.node.engine.clock().plus(ms);
        let at = ingress.start_time(query).await.unwrap();
        assert!((earliest..=ingress.node.engine.clock().plus(ms)).contains(&at), "{query}");
    }
    assert_eq!(ingress.start_time("at=3786912000").await, Some(FUTURE));
    assert_eq!(ingress.start_time("t=3786912000&relay=1&replay=5s").await, None);
}

#[tokio::test]
async fn send_with_an_unclear_time_is_refused() {
    let ingress = TestIngress::open(settings());
    for (query, cause) in [
        ("delay=5M", "minutes or months"),
        ("delay=5%ff", "not a duration"),
        ("at=20261224", "not a Unix time"),
        ("dealy=10s", "did you mean `delay`"),
        ("At=1795417200", "did you mean `at`"),
    ] {
        let reply = post(ingress.addr, &format!("/Counter/k/add/send?{query}"), "1").await;
        assert!(reply.status == 400 && reply.text().contains(cause), "{query}: {reply:?}");
    }
    assert_eq!(post(ingress.addr, "/Counter/k/add", "0").await.body, "0");
}

#[tokio::test]
async fn call_with_a_parameter_that_resembles_at_runs() {
    let ingress = TestIngress::open(settings());
    assert_eq!(post(ingress.addr, "/Greeter/echo?att=1", "1").await.status, 200);
}

#[tokio::test]
async fn body_with_bom_is_accepted_and_other_encodings_are_named() {
    let ingress = TestIngress::open(settings());
    assert_eq!(post(ingress.addr, "/Greeter/echo", "\u{feff}[1]\r\n").await.body, "[1]");
    for (body, cause) in [(&b"\xff\xfe1\0"[..], "byte-order mark"), (b"1\0", "UTF-16"), (b"\"\xe4\"", "not UTF-8")] {
        let mut client = RawClient::connect(ingress.addr).await;
        let head = "POST /Greeter/echo/send HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json";
        client.write(format!("{head}\r\ncontent-length: {}\r\n\r\n", body.len())).await;
        client.write(body).await;
        let reply = client.read().await.unwrap();
        assert!(reply.status == 400 && reply.text().contains(cause), "{reply:?}");
    }
}
