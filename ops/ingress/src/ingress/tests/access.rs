//! Tokens, roles, requirements and quotas on every route.

use std::collections::BTreeSet;

use abide_model::command::{Body as Order, MetaAction, MetaCommand, SetSetting};
use abide_model::id::PartitionId;
use abide_model::protocol::caller;
use abide_model::quota::QuotaSubject;
use serde_json::Value as Json;

use super::client::{Reply, request};
use super::*;

/// JWTs with the role `admin` and no claims. They differ only in their audience.
pub(super) const ADMIN_JWT: &str = include_str!("../../../../admin/src/tests/access/audience-abide.jwt").trim_ascii();
const FOREIGN_JWT: &str = include_str!("../../../../admin/src/tests/access/audience-other.jwt").trim_ascii();

const WORKFLOW: &str = r#"{"target":"workflow","workflowName":"Invoice","workflowKey":"a-1"}"#;
const IDEMPOTENT: &str =
    r#"{"target":"idempotentInvocation","service":"Invoice","key":"a-1","handler":"run","idempotencyKey":"i"}"#;
/// A permitted caller gets 400, because a workflow cannot be a part.
const PARTS: &str =
    r#"[{"service":"Invoice","key":"a-2","handler":"run"},{"service":"Invoice","key":"a-3","handler":"run"}]"#;
/// A permitted caller gets 404, because it is no member.
const MEMBER_VALUE: &str = r#"{"join":"/Invoice/a-1/total","secret":"0123456789abcdef","sequence":1,"value":1}"#;
const BY_ID: &str = r#"{"target":"invocation","invocationId":"$id"}"#;

/// Requests about the workflow `Invoice`, with their status for a permitted caller. `$id` is the completed run `a-1`.
const REQUESTS: [(&str, &str, u16); 31] = [
    ("POST /Invoice/a-1/run", "", 409),
    ("POST /Invoice/a-2/run/send", "", 202),
    ("POST /restate/call/Invoice/a-1/run", "", 409),
    ("POST /restate/send/Invoice/a-3/run", "", 202),
    ("POST /restate/scope/s/send/Invoice/a-1/run", "", 202),
    ("POST /restate/scope/s/call/Invoice/a-1/run", "", 409),
    ("POST /restate/batch/send", PARTS, 200),
    ("POST /abide.transaction/run", PARTS, 400),
    ("GET /restate/invocation/$id/attach", "", 200),
    ("GET /restate/invocation/$id/output", "", 200),
    ("GET /restate/attach/$id", "", 200),
    ("GET /restate/output/$id", "", 200),
    ("GET /restate/invocation/Invoice/a-1/run/i/output", "", 404),
    ("GET /restate/workflow/Invoice/a-1/attach", "", 200),
    ("POST /restate/attach", WORKFLOW, 200),
    ("POST /restate/attach", BY_ID, 200),
    ("POST /restate/output", BY_ID, 200),
    ("POST /restate/output", IDEMPOTENT, 404),
    ("POST /restate/lookup", WORKFLOW, 200),
    ("POST /restate/lookup", IDEMPOTENT, 200),
    ("GET /restate/retention/Invoice/run", "", 200),
    ("POST /restate/invocation/$id/signal/go", "1", 409),
    ("POST /restate/awakeables/$awakeable/resolve", "1", 202),
    ("POST /restate/a/$awakeable/reject", "no", 202),
    ("GET /restate/index/Invoice/by_total", "", 200),
    ("GET /restate/index/Invoice/by_total/count", "", 200),
    ("POST /restate/live", "{}", 400),
    ("POST /restate/live/set", MEMBER_VALUE, 404),
    ("PUT /restate/live/token", "", 405),
    ("GET /restate/health", "", 200),
    ("PUT /restate/ready", "", 405),
];

/// Returns the variant of [`IngressRoute`] that serves a request line.
fn variant(line: &str) -> String {
    let route = path::parse(line.split_once(' ').unwrap().1, |_| Some(abide_sdk::service::Kind::Workflow)).unwrap();
    format!("{route:?}").split([' ', '(']).next().unwrap().to_owned()
}

impl TestIngress {
    pub(super) async fn restricted(settings: IngressSettings, is_required: bool) -> Self {
        let log = Arc::default();
        let mut config = config::Config::default();
        let auth = &mut config.auth;
        auth.required = is_required;
        auth.masked_names = vec!["X-Gateway-Token".into(), "sig".into()];
        auth.jwt.issuer = "https://id.example".into();
        auth.jwt.audience = "abide".into();
        auth.jwt.keys = concat!(env!("CARGO_MANIFEST_DIR"), "/../admin/src/tests/access/issuer.pem").into();
        let node = Headless::founded(services::restricted_registry(Arc::clone(&log))).await;
        Self::serve(node, log, &config, settings, Duration::ZERO)
    }

    pub(super) async fn token(&self, name: &str, role: &str, mut body: Json) -> String {
        body["name"] = name.into();
        body["role"] = role.into();
        self.service.0.authenticator.create(&serde_json::from_value(body).unwrap(), None).await.unwrap().token
    }

    /// An empty `token` sends no credential.
    pub(super) async fn request_as(&self, token: &str, line: &str, body: &str) -> Reply {
        let headers = [("content-type", "application/json"), ("authorization", &format!("Bearer {token}"))];
        request(self.addr, line, &headers[..if token.is_empty() { 1 } else { 2 }], body).await
    }

    pub(super) async fn set_quota(&self, subject: QuotaSubject<'_>, limits: &str) {
        let action = MetaAction::SetSetting(SetSetting { name: subject.setting(), value: Some(limits.to_owned()) });
        self.node.engine.propose_in(PartitionId::META, Order::Meta(MetaCommand::new(action))).await.unwrap();
        while self.node.engine.cluster().quotas().get(subject).is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Repeats a request until it gets `status`.
    pub(super) async fn until_status(&self, token: &str, line: &str, status: u16) -> Reply {
        for _ in 0..3_000 {
            let reply = self.request_as(token, line, "").await;
            if reply.status == status {
                return reply;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{line} never gets {status}");
    }
}

#[test]
fn access_matrix_covers_every_ingress_route() {
    let source = include_str!("../path.rs").lines().skip_while(|line| !line.contains("enum IngressRoute"));
    let lines =
        source.take_while(|line| *line != "}").map(str::trim).filter(|line| line.starts_with(char::is_uppercase));
    let declared: BTreeSet<_> = lines.map(|line| line.split([' ', '(', ',']).next().unwrap().to_owned()).collect();
    assert_eq!(REQUESTS.iter().map(|(line, ..)| variant(line)).collect::<BTreeSet<_>>(), declared);
}

#[tokio::test]
async fn ingress_routes_refuse_callers_without_permission_and_change_nothing() {
    let ingress = TestIngress::restricted(settings(), true).await;
    let billing = async |name: &str, role: &str| ingress.token(name, role, json!({ "claims": ["billing"] })).await;
    let limited = async |name: &str, service: &str, prefix: &str| {
        let prefixes = [prefix.to_owned(), format!("⟦s⟧{prefix}")];
        ingress
            .token(name, "invoke", json!({ "claims": ["billing"], "services": [service], "key_prefixes": prefixes }))
            .await
    };
    let owner = limited("owner", "Invoice", "a-").await;
    assert_eq!(ingress.request_as(&owner, "POST /Invoice/a-1/run", "").await.body, r#""a-1""#);
    let expired = ingress.token("expired", "admin", json!({ "expires": "1s" })).await;
    let revoked = billing("revoked", "invoke").await;
    ingress.service.0.authenticator.revoke("revoked").await.unwrap();
    ingress.until_status(&expired, "GET /Counter/k/get", 401).await;
    let callers = [
        ("none", String::new(), Some(401)),
        ("unknown", format!("{owner}x"), Some(401)),
        ("expired", expired, Some(401)),
        ("revoked", revoked, Some(401)),
        ("wrong audience", FOREIGN_JWT.to_owned(), Some(401)),
        ("no claim", ADMIN_JWT.to_owned(), Some(403)),
        ("view", billing("view", "view").await, Some(403)),
        ("read", billing("read", "read").await, Some(403)),
        ("other service", limited("service", "Counter", "a-").await, Some(403)),
        ("other keys", limited("keys", "Invoice", "b-").await, Some(403)),
        ("no claim", ingress.token("plain", "admin", json!({})).await, Some(403)),
        ("limited", owner, None),
        ("invoke", billing("invoke", "invoke").await, None),
        ("operate", billing("operate", "operate").await, None),
        ("admin", billing("root", "admin").await, None),
    ];
    let id = InvocationId::workflow("Invoice", "a-1");
    let awakeable = AwakeableId { invocation: id, signal: AwakeableId::FIRST_SIGNAL, token: None };
    let fill = |text: &str| text.replace("$id", &id.to_string()).replace("$awakeable", &awakeable.to_string());
    let applied = async || {
        let mut rows = Vec::new();
        for key in ["a-2", "a-3", "⟦s⟧a-1"] {
            rows.extend(ingress.node.engine.inspection().target(InvocationId::workflow("Invoice", key)).await.unwrap());
        }
        rows.len()
    };
    for (name, token, refusal) in callers {
        for (line, body, permitted) in REQUESTS {
            let expected = match (variant(line).as_str(), name) {
                ("Health" | "Ready", _) | ("Awakeable", "no claim") => permitted,
                // These routes check the target later, for each subscription or item.
                ("Live" | "LiveToken" | "Batch", "no claim" | "other service" | "other keys") => permitted,
                ("Retention", "other keys") => permitted,
                // A query could return keys without the token's prefix.
                ("Index", "limited") => 403,
                _ => refusal.unwrap_or(permitted),
            };
            let reply = ingress.request_as(&token, &fill(line), &fill(body)).await;
            assert_eq!(reply.status, expected, "{name}: {line} {body}: {reply:?}");
            assert_eq!(reply.header("www-authenticate").is_some(), expected == 401, "{name}: {line}");
        }
        assert_eq!(applied().await, if refusal.is_some() { 0 } else { 3 }, "{name}");
    }
}

#[tokio::test]
async fn request_without_token_is_refused_before_its_body_and_reveals_no_service() {
    let mut ingress = TestIngress::restricted(settings(), true).await;
    let token = ingress.token("ann", "invoke", json!({ "services": ["Counter"] })).await;
    for path in ["/Greeter/echo", "/Greeter/hidden", "/Missing/echo", "/restate/lookup", "/openapi"] {
        let mut client = RawClient::connect(ingress.addr).await;
        client.write(format!("POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n")).await;
        assert_eq!(client.read().await.unwrap().status, 401, "{path}");
        let embedded = Request::post(path).body(String::new()).unwrap();
        assert_eq!(ingress.service.call(embedded).await.unwrap().status(), 401, "{path}");
    }
    for (token, services) in [("", json!([])), (&token, json!(["Counter"]))] {
        assert_eq!(ingress.request_as(token, "GET /restate/health", "").await.json()["services"], services);
    }
}

#[tokio::test]
async fn handler_receives_the_verified_name_and_no_credential() {
    for is_required in [true, false] {
        let ingress = TestIngress::restricted(settings(), is_required).await;
        let token = ingress.token("ann", "invoke", json!({})).await;
        let headers = [
            ("authorization", &*format!("Bearer {token}")),
            ("cookie", &format!("a=1; __Host-abide_session={token}; b=2")),
            ("X-Abide-Caller", "root"),
            ("x-abide-caller-issuer", "root"),
        ];
        let sent: Vec<_> = headers.into_iter().filter(|(name, _)| is_required || *name != "cookie").collect();
        assert_eq!(request(ingress.addr, "POST /Greeter/prioritized", &sent, "").await.status, 200);
        let received = ingress.last_headers();
        assert_eq!(caller::name(&received), is_required.then_some("ann"));
        assert!(received.iter().all(|header| !header.value.contains(&token) && header.value != "root"), "{received:?}");
        assert_eq!(received.iter().any(|header| header.value == "a=1; b=2"), is_required);
    }
}

#[tokio::test]
async fn copies_of_the_verified_jwt_and_masked_names_never_reach_a_handler() {
    let ingress = TestIngress::restricted(settings(), true).await;
    let bearer = format!("Bearer {ADMIN_JWT}");
    let headers = [
        ("authorization", bearer.as_str()),
        ("x-copy", bearer.as_str()),
        ("x-gateway-token", "secret"),
        ("x-api-key", "for the handler"),
    ];
    let line = format!("POST /Greeter/prioritized?copy={ADMIN_JWT}&sig=secret&page=2");
    assert_eq!(request(ingress.addr, &line, &headers, "").await.status, 200);
    let received: Vec<_> =
        ingress.last_headers().iter().map(|header| format!("{}: {}", header.key, header.value)).collect();
    for expected in [
        "x-restate-ingress-path: /Greeter/prioritized?copy=*****&sig=*****&page=2",
        "x-copy: Bearer *****",
        "x-gateway-token: *****",
        "x-api-key: for the handler",
    ] {
        assert!(received.iter().any(|header| header == expected), "{expected}: {received:?}");
    }
}

#[tokio::test]
async fn prefixes_and_required_roles_decide_calls() {
    let ingress = TestIngress::restricted(settings(), true).await;
    let keys = ingress.token("keys", "invoke", json!({ "key_prefixes": ["a-"], "claims": ["billing"] })).await;
    let both = ingress.token("both", "invoke", json!({ "key_prefixes": ["a-"], "services": ["Greeter"] })).await;
    let operator = ingress.token("operator", "operate", json!({})).await;
    for (token, path, status) in [
        (&keys, "/Counter/%61-1/add", 200),
        (&keys, "/Counter/A-1/add", 403),
        (&keys, "/restate/scope/s/call/Counter/a-1/add", 403),
        (&keys, "/Greeter/prioritized", 403),
        (&both, "/Greeter/prioritized", 200),
        (&both, "/Missing/echo", 403),
        (&keys, "/Invoice/a-1/audit", 403),
        (&operator, "/Invoice/a-1/audit", 200),
    ] {
        assert_eq!(ingress.request_as(token, &format!("POST {path}"), "").await.status, status, "{path}");
    }
}

#[tokio::test]
async fn requirement_without_tokens_is_refused_on_loopback_by_every_route() {
    let ingress = TestIngress::restricted(settings(), false).await;
    let client =
        abide_sdk::Client::new(Arc::new(abide_engine::client::LocalTransport::new(ingress.node.engine.clone())));
    client.call_raw("Invoice", Some("a-1"), "run", &()).await.unwrap();
    let id = InvocationId::workflow("Invoice", "a-1").to_string();

    for (line, body, _) in REQUESTS {
        let route = variant(line);
        if ["Health", "Ready", "Live", "LiveToken", "Awakeable"].contains(&route.as_str()) {
            continue;
        }
        let reply = ingress.request_as("", &line.replace("$id", &id), &body.replace("$id", &id)).await;
        // A batch reports the refusal for each item.
        assert_eq!(reply.status, if route == "Batch" { 200 } else { 403 }, "{line}: {reply:?}");
        assert!(reply.body.contains("set `auth.required`"), "{line}: {reply:?}");
    }
    assert_eq!(ingress.request_as("", "POST /Counter/a/add", "").await.status, 200);

    let mut embedded = Request::post("/Invoice/b/run").body(String::new()).unwrap();
    embedded.extensions_mut().insert(ConnectInfo(ingress.addr));
    assert_eq!(ingress.service.clone().call(embedded).await.unwrap().status(), 403);
}

#[tokio::test]
async fn token_over_its_quota_is_refused_by_name_while_others_pass() {
    let ingress = TestIngress::restricted(settings(), true).await;
    tokio::spawn(ingress.node.engine.quota_usage().clone().measure(ingress.stop.clone()));
    let other = ingress.token("other", "invoke", json!({})).await;
    for (name, limits, status) in [("fast", "1 0", 429), ("large", "0 5", 507)] {
        let token = ingress.token(name, "invoke", json!({})).await;
        ingress.set_quota(QuotaSubject::Token(name), limits).await;
        let reply = ingress.until_status(&token, "POST /Counter/k/add", status).await;
        assert_eq!(reply.json()["metadata"]["quota"], format!("token/{name}"));
        assert_eq!(reply.header("retry-after"), (status == 429).then_some("1"));
        ingress.until_status(&token, "GET /Counter/k/get", 200).await;
        // This write also takes over the state, which frees the first token's bytes.
        assert_eq!(ingress.request_as(&other, "POST /Counter/k/add", "").await.status, 200);
        ingress.until_status(&token, "POST /Greeter/prioritized", 200).await;
    }
}
