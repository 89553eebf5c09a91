//! Alternative spellings and encodings of delays, times and bodies.

use super::client::{RawClient, post};
use super::*;

#[tokio::test]
async fn send_with_a_clear_time_is_delayed() {
    let ingress = TestIngress::open(settings());
    for (query, at) in [
        ("delay=1000", Some(NOW.plus(1_000))),
        ("delay=2H&utm_source=mail", Some(NOW.plus(7_200_000))),
        ("at=1795417200", Some(Millis(1_795_417_200_000))),
        ("t=1795417200&relay=1&replay=5s", None),
    ] {
        assert_eq!(post(ingress.addr, &format!("/Counter/k/add/send?{query}"), "1").await.status, 202, "{query}");
        assert_eq!(ingress.engine.last_request().execute_at, at, "{query}");
    }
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
    assert!(ingress.engine.asked(|asked| asked.requests.is_empty()));
}

#[tokio::test]
async fn call_with_a_parameter_that_resembles_at_runs() {
    let ingress = TestIngress::open(settings());
    assert_eq!(post(ingress.addr, "/Greeter/echo?att=1", "1").await.status, 200);
}

#[tokio::test]
async fn body_with_bom_is_accepted_and_other_encodings_are_named() {
    let ingress = TestIngress::open(settings());
    assert_eq!(post(ingress.addr, "/Greeter/echo", "\u{feff}[1]\r\n").await.body, "[1]\r\n");
    for (body, cause) in [(&b"\xff\xfe1\0"[..], "byte-order mark"), (b"1\0", "UTF-16"), (b"\"\xe4\"", "not UTF-8")] {
        let mut client = RawClient::connect(ingress.addr).await;
        let head = "POST /Greeter/echo/send HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json";
        client.write(format!("{head}\r\ncontent-length: {}\r\n\r\n", body.len())).await;
        client.write(body).await;
        let reply = client.read().await.unwrap();
        assert!(reply.status == 400 && reply.text().contains(cause), "{reply:?}");
    }
}
