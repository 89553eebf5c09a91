//! Paths, headers, codes and bodies of service protocol §4.

use abide_model::command::Priority;
use abide_model::protocol::Failure;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::client::{RawClient, call, get, post, request};
use super::*;

#[tokio::test]
async fn call_returns_the_output() {
    let ingress = TestIngress::open(settings());
    let reply = request(
        ingress.addr,
        "POST /Greeter/ech%6f?x=1",
        &[
            ("content-type", "application/json"),
            ("idempotency-key", "tx"),
            ("x-own", "1"),
            ("Connection", "keep-alive"),
        ],
        "42",
    )
    .await;
    assert_eq!((reply.status, reply.body.as_str()), (200, "42"));
    assert_eq!(reply.header("content-type"), Some("application/json"));
    let id = InvocationId::idempotent("Greeter", None, "echo", "tx");
    assert_eq!(reply.header("x-restate-id").unwrap(), id.to_string().to_ascii_lowercase());
    assert_eq!(reply.header("idempotency-expires"), None);
    assert_eq!(reply.header("x-restate-error-source"), None);
    let headers: Vec<_> =
        ingress.last_headers().iter().map(|header| format!("{}={}", header.key, header.value)).collect();
    assert_eq!(
        headers,
        ["x-restate-ingress-path=/Greeter/ech%6f?x=1", "content-length=2", "content-type=application/json", "x-own=1"]
    );
}

#[tokio::test]
async fn empty_output_has_no_content_type() {
    let ingress = TestIngress::open(settings());
    let reply = call(ingress.addr, "/restate/call/Greeter/prioritized/").await;
    assert_eq!((reply.status, reply.body.as_str()), (200, ""));
    assert_eq!(reply.header("content-type"), None);
}

#[tokio::test]
async fn stored_result_reports_its_expiry() {
    let ingress = TestIngress::open(settings());
    let call = || request(ingress.addr, "POST /Greeter/echo", &[("idempotency-key", "i")], "");
    let before = ingress.node.engine.clock();
    call().await;
    let expires = call().await.header("idempotency-expires").unwrap().to_uppercase();
    assert!(abide_api::input::time(&expires).unwrap() > before, "{expires}");
}

#[tokio::test]
async fn sends_are_accepted() {
    let ingress = TestIngress::open(settings());
    let id = InvocationId::idempotent("Greeter", None, "echo", "i").to_string();
    for (query, status) in [("", "Accepted"), ("?delay=0", "PreviouslyAccepted")] {
        let reply =
            request(ingress.addr, &format!("POST /Greeter/echo/send{query}"), &[("idempotency-key", "i")], "").await;
        assert_eq!((reply.status, reply.json()), (202, json!({ "invocationId": id, "status": status })));
        assert_eq!(reply.header("x-restate-id").unwrap(), id.to_ascii_lowercase());
    }
}

#[tokio::test]
async fn priority_is_validated_and_forwarded() {
    let ingress = TestIngress::open(settings());
    for word in ["high", "normal", "low"] {
        let headers = [("x-abide-priority", word), ("content-type", "application/json")];
        let reply = request(ingress.addr, "POST /Greeter/prioritized", &headers, "").await;
        assert_eq!(reply.status, 200);
        let headers = ingress.last_headers();
        assert_eq!(Priority::of_headers(&headers).unwrap().unwrap().word(), word);
    }
    for line in ["POST /Greeter/prioritized", "POST /Greeter/prioritized/send"] {
        let reply = request(ingress.addr, line, &[("x-abide-priority", "urgent")], "").await;
        let body = reply.json();
        assert_eq!((reply.status, &body["abide_code"]), (400, &"AB0400".into()));
        assert!(body["message"].as_str().unwrap().contains("write `high`, `normal` or `low`"), "{body}");
    }
    assert_eq!(ingress.calls(), 3);
}

#[tokio::test]
async fn priority_without_permission_is_ignored() {
    let ingress = TestIngress::open(settings());
    for word in ["high", "urgent"] {
        let reply = request(ingress.addr, "POST /Greeter/echo", &[("x-abide-priority", word)], "").await;
        assert_eq!(reply.status, 200, "{reply:?}");
        assert_eq!(Priority::of_headers(&ingress.last_headers()), Ok(None));
    }
}

#[tokio::test]
async fn ingress_errors_have_status_code_and_source() {
    let ingress = TestIngress::open(settings());
    for (line, status, code, message) in [
        ("GET /", 400, "AB0400", "bad path"),
        ("POST /Counter/add", 400, "AB0400", "expected /{object}/{key}/{handler}"),
        ("POST /Nobody/hi", 404, "AB0404", "`Nobody`"),
        ("POST /Counter/k/nothing", 404, "AB0404", "service `Counter` exists, but has no handler `nothing`"),
        ("POST /Counter/k/hidden", 400, "AB0400", "`Counter/hidden` is not public"),
        ("PUT /Counter/k/add", 405, "AB0400", "allowed: POST"),
        ("DELETE /Counter/k/hidden", 400, "AB0400", "`Counter/hidden` is not public"),
        ("POST /restate/health", 405, "AB0400", "GET"),
        ("GET /restate/lookup", 405, "AB0400", "POST"),
        ("POST /Counter/k/add?delay=1s", 400, "AB0400", "only sends can be delayed"),
        ("POST /Counter/k/add/send?delay=soon", 400, "AB0400", "bad delay"),
        ("POST /Counter/k/add?at=1", 400, "AB0400", "only sends can be delayed"),
        ("POST /Counter/k/add/send?at=soon", 400, "AB0400", "RFC 3339"),
        ("POST /Counter/k/add/send?at=1&delay=1s", 400, "AB0400", "exclude each other"),
        ("GET /restate/invocation/inv_x/signal/go", 405, "AB0400", "POST"),
        ("POST /restate/invocation/inv_x/signal/go", 400, "AB0400", "bad invocation id"),
        ("GET /restate/invocation/inv_x/attach", 400, "AB0400", "bad invocation id"),
        ("POST /restate/a/sign_x/resolve", 400, "AB0400", "bad awakeable id"),
        ("POST /restate/attach", 400, "AB0400", "bad target"),
        ("GET /restate/invocation/Nobody/h/i/attach", 404, "AB0404", "`Nobody`"),
        ("GET /restate/invocation/Greeter/nothing/i/attach", 404, "AB0404", "`nothing`"),
        ("GET /restate/invocation/Counter/add/i/attach", 400, "AB0400", "requires a key"),
        ("GET /restate/workflow/Nobody/k/attach", 404, "AB0404", "`Nobody`"),
        ("GET /restate/workflow/Counter/k/output", 400, "AB0400", "not a workflow"),
    ] {
        let reply = request(ingress.addr, line, &[], "").await;
        let body = reply.json();
        assert_eq!(reply.status, status, "{line}: {reply:?}");
        assert_eq!(body["code"], status, "{line}");
        assert_eq!(body["source"], "ingress", "{line}");
        assert_eq!(body["abide_code"], code, "{line}");
        assert!(body["message"].as_str().unwrap().contains(message), "{line}: {body}");
        assert_eq!(reply.header("x-restate-error-source"), Some("ingress"), "{line}");
        assert_eq!(reply.header("retry-after"), None, "{line}");
        assert_eq!(reply.header("allow").is_some(), status == 405, "{line}");
        assert_eq!(reply.header("x-restate-id"), None, "{line}");
    }
}

#[tokio::test]
async fn refusals_have_status_code_and_invocation_id() {
    for (refusal, status, code, retry_after) in [
        (Refusal::Overloaded, 429, "AB0429", Some("1")),
        (Refusal::MailboxFull, 429, "AB0430", Some("1")),
        (Refusal::RateLimited { retry_after: Duration::from_millis(2_001) }, 429, "AB0431", Some("3")),
        (Refusal::ShuttingDown, 503, "AB0503", Some("1")),
        (Refusal::OutcomeUnknown, 504, "AB0504", None),
        (Refusal::Invalid(Failure::new(409, "conflict")), 409, "AB0419", None),
    ] {
        let message = refusal.to_string();
        let (head, body) = answer::error(&IngressError::Refused { refusal, invocation: UNKNOWN_ID }).into_parts();
        let body: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
        assert_eq!((head.status.as_u16(), &body["abide_code"]), (status, &json!(code)));
        assert!(body["message"].as_str().unwrap().starts_with(&message), "{body}");
        assert_eq!(head.headers.get("retry-after").map(|value| value.to_str().unwrap()), retry_after);
        assert_eq!(head.headers["x-restate-error-source"], "ingress");
        assert_eq!(head.headers["x-restate-id"], UNKNOWN_ID.to_string());
    }
}

#[tokio::test]
async fn call_that_the_engine_drops_has_an_unknown_outcome() {
    let ingress = TestIngress::open(settings());
    let (mut client, id) = ingress.wait().await;
    ingress.node.engine.driver().stop();
    let reply = client.read().await.unwrap();
    assert_eq!((reply.status, &reply.json()["abide_code"]), (504, &json!("AB0504")));
    assert!(reply.body.contains(&id.invocation.to_string()), "{reply:?}");
}

#[tokio::test]
async fn handler_failure_has_the_invocation_as_source() {
    let ingress = TestIngress::open(settings());
    let reply = call(ingress.addr, "/Greeter/fail").await;
    let error = r#"{"code":418,"message":"no coffee"}"#;
    assert_eq!(reply.status, 418);
    assert_eq!(
        reply.json(),
        json!({ "code": 418, "message": "no coffee", "source": "invocation", "metadata": { "abide-error": error } })
    );
    assert_eq!(reply.header("x-restate-error-source"), Some("invocation"));
    assert!(reply.header("x-restate-id").is_some());
}

#[tokio::test]
async fn native_handlers_take_json() {
    let ingress = TestIngress::open(settings());
    for (content_type, body, status) in [
        (Some("application/json"), "1", 200),
        (Some("application/json; charset=utf-8"), "", 200),
        (None, "", 200),
        (None, "1", 400),
        (Some("text/plain"), "1", 400),
        (Some("text/plain"), "", 400),
    ] {
        let headers: Vec<_> = content_type.iter().map(|value| ("content-type", *value)).collect();
        let reply = request(ingress.addr, "POST /Greeter/echo", &headers, body).await;
        assert_eq!(reply.status, status, "{content_type:?} {body}");
        if status == 400 {
            assert_eq!(reply.json()["abide_code"], "AB0415");
            assert!(reply.json()["message"].as_str().unwrap().starts_with("input validation error: "));
        }
    }
}

#[tokio::test]
async fn results_are_found_by_every_name() {
    let ingress = TestIngress::open(settings());
    let idempotent = InvocationId::idempotent("Counter", Some("k"), "add", "i");
    let (_client, AwakeableId { invocation: running, .. }) = ingress.wait().await;
    request(
        ingress.addr,
        "POST /Counter/k/add",
        &[("idempotency-key", "i"), ("content-type", "application/json")],
        "7",
    )
    .await;
    let body =
        r#"{"target":"idempotentInvocation","service":"Counter","key":"k","handler":"add","idempotencyKey":"i"}"#;
    for verb in ["attach", "output"] {
        for reply in [
            get(ingress.addr, &format!("/restate/invocation/{idempotent}/{verb}")).await,
            get(ingress.addr, &format!("/restate/invocation/Counter/k/add/i/{verb}")).await,
            get(ingress.addr, &format!("/restate/{verb}/{idempotent}")).await,
            post(ingress.addr, &format!("/restate/{verb}"), body).await,
            post(
                ingress.addr,
                &format!("/restate/{verb}"),
                &json!({ "target": "invocation", "invocationId": idempotent.to_string() }).to_string(),
            )
            .await,
        ] {
            assert_eq!((reply.status, reply.body.as_str()), (200, "7"), "{reply:?}");
            assert_eq!(reply.header("x-restate-id").unwrap(), idempotent.to_string().to_ascii_lowercase());
        }
    }
    let lookup = post(ingress.addr, "/restate/lookup", body).await;
    assert_eq!((lookup.status, lookup.json()), (200, json!({ "invocationId": idempotent.to_string() })));

    let not_ready = get(ingress.addr, &format!("/restate/output/{running}")).await;
    assert_eq!(not_ready.status, 470);
    assert_eq!(
        not_ready.json(),
        json!({ "code": 470, "message": "the invocation exists but has not completed yet", "source": "ingress" })
    );
    let unknown = InvocationId::idempotent("Counter", Some("k"), "add", "other");
    let output = get(ingress.addr, &format!("/restate/output/{unknown}")).await;
    assert_eq!((output.status, &output.json()["message"]), (404, &Value::from("invocation not found")));
    assert_eq!(output.header("x-restate-error-source"), Some("ingress"));
    let attach = get(ingress.addr, &format!("/restate/attach/{unknown}")).await;
    assert_eq!((attach.status, &attach.json()["message"]), (404, &Value::from("not found")));
    assert_eq!(attach.header("x-restate-error-source"), Some("invocation"));
    assert_eq!(attach.header("x-restate-id").unwrap(), unknown.to_string().to_ascii_lowercase());
}

#[tokio::test]
async fn awakeables_are_completed() {
    let ingress = TestIngress::open(settings());
    for (prefix, verb, body, status) in [("awakeables", "resolve", "\"yes\"", 200), ("a", "reject", "no luck", 500)] {
        let (mut client, id) = ingress.wait().await;
        let cancel = AwakeableId { signal: 1, ..id };
        assert_eq!(post(ingress.addr, &format!("/restate/a/{cancel}/resolve"), "").await.status, 400);
        for id in [AwakeableId { invocation: UNKNOWN_ID, token: None, signal: 18 }, id] {
            let line = format!("POST /restate/{prefix}/{id}/{verb}");
            let reply = request(ingress.addr, &line, &[("content-type", "text/odd")], body).await;
            assert_eq!((reply.status, reply.body.as_str()), (202, ""), "{line}");
        }
        let result = client.read().await.unwrap();
        assert!(result.status == status && result.body.contains(body), "{result:?}");
    }
}

#[tokio::test]
async fn send_with_at_starts_at_that_time() {
    let ingress = TestIngress::open(settings());
    for (at, expected) in [
        ("2090-01-01T00:00:00.191Z", Some(FUTURE.plus(191))),
        ("2090-01-01T01:00:00+01:00", Some(FUTURE)),
        ("3786912000001", Some(FUTURE.plus(1))),
        (&ingress.node.engine.clock().0.to_string(), None),
        ("0", None),
    ] {
        assert_eq!(ingress.start_time(&format!("at={at}")).await, expected, "{at}");
    }
}

#[tokio::test]
async fn rate_limit_sets_retry_after() {
    let ingress = TestIngress::open(settings());
    assert_eq!(call(ingress.addr, "/Greeter/limited").await.status, 200);
    let reply = call(ingress.addr, "/Greeter/limited").await;
    assert_eq!(
        (reply.status, &reply.json()["abide_code"], reply.header("x-restate-id")),
        (429, &json!("AB0431"), None)
    );
    assert!(reply.header("retry-after").unwrap().parse::<u32>().unwrap() > 1, "{reply:?}");
}

#[tokio::test]
async fn workflow_result_is_found_by_key() {
    let ingress = TestIngress::open(settings());
    let run = InvocationId::workflow("Signup", "a b");
    assert_eq!(post(ingress.addr, "/Signup/a%20b/run", "7").await.status, 200);
    for verb in ["attach", "output"] {
        let by_path = get(ingress.addr, &format!("/restate/workflow/Signup/a%20b/{verb}")).await;
        let body = r#"{"target":"workflow","workflowName":"Signup","workflowKey":"a b"}"#;
        let by_body = post(ingress.addr, &format!("/restate/{verb}"), body).await;
        for reply in [by_path, by_body] {
            assert_eq!((reply.status, reply.body.as_str()), (200, "7"), "{reply:?}");
        }
        let lookup = post(ingress.addr, "/restate/lookup", body).await;
        assert_eq!(lookup.json(), json!({ "invocationId": run.to_string() }));
    }
    assert_eq!(call(ingress.addr, "/Signup/a%20b/name/send").await.status, 202);
    assert_eq!(call(ingress.addr, "/Signup/a%20b/name").await.json(), "a b");
    assert_eq!(call(ingress.addr, "/Signup/name").await.status, 400);
    // The error for a repeated run comes from the invocation. Other refusals come from the ingress.
    let again = post(ingress.addr, "/Signup/a%20b/run", "1").await;
    assert_eq!((again.status, again.header("x-restate-error-source")), (409, Some("invocation")));
    assert!(again.header("x-restate-id").is_some());
    let refused = request(ingress.addr, "POST /Signup/a/run", &[("idempotency-key", "i")], "").await;
    assert_eq!((refused.status, refused.header("x-restate-error-source")), (400, Some("ingress")));
}

#[tokio::test]
async fn named_signals_are_delivered() {
    let ingress = TestIngress::open(settings());
    let sent = call(ingress.addr, "/Greeter/signals/send").await.json();
    let id = sent["invocationId"].as_str().unwrap();
    let path = format!("/restate/invocation/{id}/signal");
    for (name, body) in [("go", "{\"x\":1}"), ("a%20b", "")] {
        let reply = post(ingress.addr, &format!("{path}/{name}"), body).await;
        assert_eq!((reply.status, reply.body.as_str()), (202, ""), "{name}");
    }
    assert_eq!(get(ingress.addr, &format!("/restate/attach/{id}")).await.json(), json!({ "x": 1 }));
    for (path, body, status, code) in [
        (format!("{path}/go"), "not json", 400, "AB0400"),
        (format!("{path}/{}", "n".repeat(257)), "1", 400, "AB0400"),
        (format!("/restate/invocation/{UNKNOWN_ID}/signal/go"), "1", 404, "AB0404"),
        (format!("{path}/go"), "1", 409, "AB0419"),
    ] {
        let reply = post(ingress.addr, &path, body).await;
        assert_eq!((reply.status, &reply.json()["abide_code"]), (status, &Value::from(code)), "{path}");
    }
}

#[tokio::test]
async fn health_reports_the_phase() {
    let ingress = TestIngress::open(settings());
    let reply = get(ingress.addr, "/restate/health").await;
    assert_eq!((reply.status, reply.json()), (200, json!({ "services": ["Counter", "Greeter", "Signup"] })));
    ingress.health.enter(Phase::Stopping);
    let stopping = get(ingress.addr, "/restate/health").await;
    assert_eq!((stopping.status, &stopping.json()["message"]), (503, &Value::from("the node is stopping")));
}

#[tokio::test]
async fn removed_node_fails_pending_and_new_requests() {
    let ingress = TestIngress::open(settings());
    let (mut waiting, _) = ingress.wait().await;
    ingress.health.enter(Phase::Removed);
    let reply = waiting.read().await.unwrap();
    assert_eq!((reply.status, &reply.json()["abide_code"]), (504, &Value::from("AB0504")));
    for path in ["/Greeter/echo", "/Greeter/wait"] {
        let reply = post(ingress.addr, path, "1").await;
        assert_eq!((reply.status, &reply.json()["abide_code"]), (503, &Value::from("AB0480")), "{path}");
    }
    let health = get(ingress.addr, "/restate/health").await;
    let message = "the node is removed from its cluster";
    assert_eq!((health.status, &health.json()["message"]), (503, &Value::from(message)));
}

/// Browsers send and repeat GET requests freely.
#[tokio::test]
async fn handlers_with_side_effects_require_post() {
    let ingress = TestIngress::open(settings());
    for (method, path, status, allowed) in [
        ("GET", "/Counter/k/get", 200, None),
        ("POST", "/Counter/k/get", 200, None),
        ("GET", "/Counter/k/get/send", 405, Some("post")),
        ("GET", "/Counter/k/add", 405, Some("post")),
        ("GET", "/Counter/k/add/send", 405, Some("post")),
        ("GET", "/restate/call/Counter/k/add", 405, Some("post")),
        ("GET", "/restate/send/Counter/k/add", 405, Some("post")),
        ("GET", "/Greeter/echo", 405, Some("post")),
        ("GET", "/Signup/k/run", 405, Some("post")),
        ("PUT", "/Counter/k/get", 405, Some("get, post")),
        ("HEAD", "/Counter/k/add", 405, Some("post")),
    ] {
        let mut client = RawClient::connect(ingress.addr).await;
        client.write(format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")).await;
        let head = client.read_head().await.unwrap();
        assert_eq!((head.status, head.header("allow")), (status, allowed), "{method} {path}");
    }
    assert_eq!(post(ingress.addr, "/Counter/k/add", "0").await.body, "0");
    assert_eq!(ingress.calls(), 0);
}

#[tokio::test]
async fn pages_of_other_origins_reach_no_handler() {
    let ingress = TestIngress::open(settings());
    let awakeable = AwakeableId { invocation: UNKNOWN_ID, token: Some([3; 16]), signal: 17 };
    let own = format!("http://{}", ingress.addr);
    let page = "https://a.example";
    let host = ingress.addr.to_string();
    for line in [
        "POST /Greeter/echo".to_owned(),
        "POST /Greeter/echo/send".to_owned(),
        "GET /Counter/k/get".to_owned(),
        format!("POST /restate/a/{awakeable}/resolve"),
        format!("GET /restate/attach/{UNKNOWN_ID}"),
        "GET /restate/health".to_owned(),
        "OPTIONS /Greeter/echo".to_owned(),
        "GET /nothing".to_owned(),
    ] {
        // A form, or a `fetch` without a preflight, can send this request.
        let reply = request(ingress.addr, &line, &[("origin", page), ("content-type", "text/plain")], "").await;
        let body = reply.json();
        assert_eq!((reply.status, &body["abide_code"]), (403, &"AB0403".into()), "{line}");
        assert!(body["message"].as_str().unwrap().contains("add the origin to `ingress.origins`"), "{body}");
        assert_eq!(reply.header("access-control-allow-origin"), None, "{line}");
    }
    assert_eq!(ingress.calls(), 0);
    let mut client = RawClient::connect(ingress.addr).await;
    client.write(format!("POST /Greeter/echo HTTP/1.1\r\nhost: {host}\r\norigin: {own}\r\n\r\n")).await;
    let reply = client.read().await.unwrap();
    assert_eq!((reply.status, reply.header("access-control-allow-origin")), (200, None));
    // DNS rebinding: to the browser the page and the node have one origin.
    for (method, origin) in [("GET", ""), ("POST", "origin: http://evil.example\r\n")] {
        client.write(format!("{method} /Counter/k/get HTTP/1.1\r\nhost: evil.example\r\n{origin}\r\n")).await;
        let reply = client.read().await.unwrap();
        assert_eq!((reply.status, &reply.json()["abide_code"]), (403, &"AB0403".into()), "{method}");
    }
}

#[tokio::test]
async fn pages_of_named_origins_are_served_without_credentials() {
    let named = |origins: &[&str]| {
        let origins = origins.iter().map(|origin| (*origin).to_owned()).collect();
        let mut config = config::Ingress::default();
        config.origins = origins;
        TestIngress::open(IngressSettings::new(&config, config.addr, limit(100)))
    };
    for (origins, allowed) in [(&["https://a.example"][..], "https://a.example"), (&["*"], "*")] {
        let ingress = named(origins);
        let headers = [
            ("origin", "https://a.example"),
            ("access-control-request-method", "POST"),
            ("access-control-request-headers", "authorization, idempotency-key"),
        ];
        let preflight = request(ingress.addr, "OPTIONS /Greeter/echo", &headers, "").await;
        assert_eq!(preflight.status, 200);
        assert_eq!(preflight.header("access-control-allow-origin"), Some(allowed));
        assert_eq!(preflight.header("access-control-allow-methods"), Some("get, post"));
        assert_eq!(preflight.header("access-control-allow-headers"), Some("authorization, idempotency-key"));
        for line in ["POST /Greeter/echo", "GET /nothing"] {
            let reply = request(ingress.addr, line, &[("origin", "https://a.example")], "").await;
            assert_eq!(reply.header("access-control-allow-origin"), Some(allowed), "{line}");
            assert_eq!(reply.header("access-control-expose-headers"), Some("*"), "{line}");
            assert_eq!(reply.header("access-control-allow-credentials"), None, "{line}");
        }
        let elsewhere = call(ingress.addr, "/Greeter/echo").await;
        assert_eq!((elsewhere.status, elsewhere.header("access-control-allow-origin")), (200, None));
        assert!(elsewhere.header("vary").unwrap().starts_with("origin"));
    }
}

#[tokio::test]
async fn connection_serves_pipelined_requests() {
    let ingress = TestIngress::open(settings());
    let mut client = RawClient::connect(ingress.addr).await;
    let one = "POST /Greeter/echo HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: 1\r\n\r\n7";
    // Pipelined: answers come in order.
    client.write(one.repeat(3)).await;
    for _ in 0..3 {
        assert_eq!(client.read().await.unwrap().body, "7");
    }
    client.write("GET /nothing HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    assert_eq!(client.read().await.unwrap().status, 400);
    client.write(one).await;
    assert_eq!(client.read().await.unwrap().status, 200);
}

#[tokio::test]
async fn same_port_serves_http2() {
    let ingress = TestIngress::open(settings());
    let stream = TcpStream::connect(ingress.addr).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let requests = (0..20).map(|n| {
        let request = Request::post(format!("http://{}/Counter/k{n}/add", ingress.addr))
            .header("content-type", "application/json")
            .body(Full::<Bytes>::from(n.to_string()))
            .unwrap();
        sender.send_request(request)
    });
    for (n, response) in requests.collect::<Vec<_>>().into_iter().enumerate() {
        let response = response.await.unwrap();
        assert_eq!(response.status(), 200);
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, n.to_string());
    }
}

#[tokio::test]
async fn stop_drains_requests_and_refuses_new_connections() {
    let mut ingress = TestIngress::open(settings());
    let mut idle = RawClient::connect(ingress.addr).await;
    let (mut busy, id) = ingress.wait().await;
    ingress.stop.request();
    assert!(idle.closed().await);
    ingress.release(id).await;
    assert_eq!(busy.read().await.unwrap().body, "1");
    assert_eq!((&mut ingress.served).await.unwrap(), Drained { cut: 0 });
    assert!(TcpStream::connect(ingress.addr).await.is_err());
}

#[tokio::test]
async fn stop_closes_connections_after_the_drain_time() {
    let mut ingress = TestIngress::open_with(settings(), Duration::from_millis(50));
    let (mut busy, _) = ingress.wait().await;
    ingress.stop.request();
    assert_eq!((&mut ingress.served).await.unwrap(), Drained { cut: 1 });
    assert!(busy.read().await.is_none());
}

/// `nc` half-closes after its request.
#[tokio::test]
async fn half_closed_client_gets_its_response() {
    let ingress = TestIngress::open(settings());
    let (mut client, id) = ingress.wait().await;
    client.end().await;
    // Give the listener time to notice the half-close.
    tokio::time::sleep(Duration::from_millis(100)).await;
    ingress.release(id).await;
    assert_eq!(client.read().await.unwrap().body, "1");
    assert!(client.closed().await);
}
