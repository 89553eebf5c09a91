//! Tokens, roles, redaction and the audit log.

mod causes;
mod random_secrets;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use abide_api::{ClientAddr, InvocationDetails, ScheduleDetails};
use abide_model::id::PartitionId;
use abide_model::table::{Applied, AuditBounds, AuditEntries, Table as _};
use abide_model::view::RawView;

use super::*;

/// JWTs with the role `admin`, signed by the key of `issuer.pem`.
const ADMIN_JWT: &str = include_str!("access/audience-abide.jwt").trim_ascii();
const LIMITED_JWT: &str = include_str!("access/limited.jwt").trim_ascii();
const FOREIGN_JWT: &str = include_str!("access/audience-other.jwt").trim_ascii();

/// Each role, with the roles of the admin routes that it may use.
const GRANTS: [(&str, &[&str]); 5] = [
    ("invoke", &[]),
    ("view", &["view"]),
    ("read", &["view", "read"]),
    ("operate", &["view", "read", "operate"]),
    ("admin", &["view", "read", "operate", "admin"]),
];

struct SecuredApi(TestApi);

impl SecuredApi {
    async fn start() -> Self {
        Self::with(fixtures::registry()).await
    }

    async fn with(registry: abide_sdk::Registry) -> Self {
        let mut config = Config::default();
        let auth = &mut config.auth;
        auth.required = true;
        auth.jwt.issuer = "https://id.example".into();
        auth.jwt.audience = "abide".into();
        auth.jwt.keys = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/access/issuer.pem").into();
        Self(TestApi::with_config(Headless::founded(registry).await, &config))
    }

    /// Sends a request such as `GET /version`. An empty token is omitted.
    async fn send(&self, token: &str, line: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { Body::empty() } else { body.to_string().into() };
        parse(self.0.router.clone().oneshot(build(token, line, body)).await.unwrap()).await
    }

    async fn admin(&self, line: &str, body: Value) -> Value {
        let (status, document) = self.send(ADMIN_JWT, line, &body).await;
        assert!(status < 300, "{line}: {status} {document}");
        document
    }

    async fn token(&self, name: &str, role: &str, expires: &str) -> String {
        let created = self.admin("POST /tokens", json!({ "name": name, "role": role, "expires": expires })).await;
        created["token"].as_str().unwrap().to_owned()
    }

    /// Returns the applied index of every partition, and the rows of meta outside of the audit log.
    async fn contents(&self) -> (Vec<u64>, Vec<Vec<u8>>) {
        let headless = self.0.headless.as_ref().unwrap();
        let read = |view: &dyn RawView| {
            let mut rows = Vec::new();
            view.scan_raw(&[0], &[u8::MAX], &mut |key, value| {
                if ![Applied::TAG, AuditEntries::TAG, AuditBounds::TAG].contains(&key[0]) {
                    rows.push([key, value].concat());
                }
                ControlFlow::Continue(())
            })?;
            Ok(rows)
        };
        let positions = (0..self.0.engine.partitions()).map(|id| headless.applied(PartitionId(id))).collect();
        (positions, self.0.engine.access().read_meta(read).await.unwrap())
    }

    /// Returns the method, the path pattern and the role of every operation in the OpenAPI document.
    async fn operations(&self) -> Vec<(String, String, Option<String>)> {
        let document = self.admin("GET /openapi", Value::Null).await;
        let mut operations = Vec::new();
        for (path, methods) in document["paths"].as_object().unwrap() {
            for (method, operation) in methods.as_object().unwrap() {
                let role = operation["security"][0]["token"][0].as_str().map(str::to_owned);
                operations.push((method.to_uppercase(), path.clone(), role));
            }
        }
        operations
    }
}

fn build(token: &str, line: &str, body: Body) -> Request {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(path).extension(ClientAddr([192, 0, 2, 7].into()));
    if !token.is_empty() {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    request.body(body).unwrap()
}

/// Fills the parameters of a path pattern. The service and the schedule are both named `Desk`.
fn fill(pattern: &str, id: &str) -> String {
    let segments = pattern.split('/').map(|segment| match segment {
        "{id}" => id,
        "{name}" | "{service}" => "Desk",
        "{handler}" => "print",
        "{order}" => "pause",
        _ if segment.starts_with('{') => "1",
        _ => segment,
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Returns the role in the first matching row of the route table in `ops/manual/src/operate/security.md`.
fn documented_role(method: &str, path: &str) -> Option<&'static str> {
    static PAGE: std::sync::LazyLock<String> =
        std::sync::LazyLock::new(|| std::fs::read_to_string("../manual/src/operate/security.md").unwrap());
    let (_, table) = PAGE.split_once("| routes | lowest role |").unwrap();
    let line = format!("{method} {path}");
    let row = table.lines().skip(2).take_while(|row| row.starts_with('|')).find(|row| {
        row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2).any(|rule| {
            let subject = if rule.starts_with('/') { path } else { &line };
            rule.strip_suffix('…').map_or(subject == rule, |prefix| subject.starts_with(prefix))
        })
    });
    let row = row.unwrap_or_else(|| panic!("ops/manual/src/operate/security.md has no rule for {line}"));
    row.split('|').nth(2).unwrap().split('`').nth(1)
}

#[tokio::test]
async fn every_route_with_every_credential_gets_documented_status() {
    let api = SecuredApi::start().await;
    let mut credentials = vec![
        ("none", String::new(), None),
        ("unknown", format!("abd_{}", "0".repeat(48)), None),
        ("expired", api.token("expired", "admin", "1ms").await, None),
        ("revoked", api.token("revoked", "admin", "never").await, None),
        ("limited to a service", LIMITED_JWT.to_owned(), Some(&[][..])),
        ("wrong audience", FOREIGN_JWT.to_owned(), None),
    ];
    api.admin("DELETE /tokens/revoked", Value::Null).await;
    for (role, grants) in GRANTS {
        credentials.push((role, api.token(role, role, "90d").await, Some(grants)));
    }
    tokio::time::sleep(Duration::from_millis(2)).await;
    api.admin("GET /audit", Value::Null).await;

    let before = api.contents().await;
    let bodies_read = Arc::new(AtomicUsize::new(0));
    let mut allowed = Vec::new();
    for (method, pattern, role) in api.operations().await {
        assert_eq!(role.as_deref(), documented_role(&method, &pattern), "{method} {pattern}");
        let path = fill(&pattern, &UNKNOWN.to_string());
        let mut lines = ["", "/v2", "/v3", "/v4", "/v5"].map(|prefix| format!("{method} {prefix}{path}")).to_vec();
        lines.extend((method == "GET").then(|| format!("HEAD {path}")));
        let mut refusals = Vec::new();
        for (name, token, grants) in &credentials {
            let expected = match (role.as_deref(), grants) {
                (Some(_), None) => 401,
                (Some(role), Some(grants)) if !grants.contains(&role) && pattern != "/whoami" => 403,
                _ => {
                    allowed.extend([lines.first(), lines.last()].map(|line| (name, token, line.unwrap().clone())));
                    continue;
                }
            };
            for line in &lines {
                let bodies_read = Arc::clone(&bodies_read);
                let body = Body::from_stream(futures_util::stream::once(async move {
                    bodies_read.fetch_add(1, Ordering::Relaxed);
                    Ok::<_, std::io::Error>("{}")
                }));
                let response = api.0.router.clone().oneshot(build(token, line, body));
                refusals.push(async move {
                    let response = response.await.unwrap();
                    assert_eq!(response.status(), expected, "{line} with {name}");
                    assert_eq!(response.headers().contains_key("www-authenticate"), expected == 401);
                });
            }
        }
        futures_util::future::join_all(refusals).await;
    }
    assert_eq!((api.contents().await, bodies_read.load(Ordering::Relaxed)), (before.clone(), 0));

    for (name, token, line) in allowed {
        let (status, body) = api.send(token, &line, &Value::Null).await;
        let is_routed = !body["message"].to_string().contains("no such route");
        assert!(![401, 403, 405].contains(&status) && is_routed, "{line} with {name}: {status} {body}");
    }
    assert_ne!(api.contents().await, before);
}

#[tokio::test]
async fn route_missing_from_table_needs_admin() {
    let mut api = SecuredApi::start().await;
    let operate = api.token("ci", "operate", "never").await;
    let admin = api.token("root", "admin", "never").await;
    for line in
        ["GET /nothing", "GET /health/", "GET //health", "GET /health/../tokens", "POST /health", "GET /v1/health"]
    {
        assert_eq!(api.send("", line, &Value::Null).await.0, 401, "{line}");
    }
    assert_eq!(api.send(&operate, "GET /nothing", &Value::Null).await.0, 404);

    let access = Authenticator::new(&api.0.engine, &Config::default()).unwrap();
    let path = "/invocations/dump";
    let unlisted = Router::new().route(path, axum::routing::get(|| async {}));
    api.0.router = unlisted.layer(middleware::from_fn_with_state(access, crate::access::check));
    for (token, status) in [("", 401), (&operate, 403), (&admin, 200)] {
        assert_eq!(api.send(token, &format!("GET {path}"), &Value::Null).await.0, status);
    }
}

#[tokio::test]
async fn view_role_sees_no_key_or_value_of_a_collection() {
    let api = SecuredApi::with(collections::registry()).await;
    let view = api.token("v", "view", "never").await;
    let invoked = api.admin("POST /services/Shelf/handlers/store/invoke?wait=1m", json!({ "key": "a" })).await;
    let line = format!("GET /invocations/{}", invoked["invocation_id"].as_str().unwrap());
    for line in [format!("{line}/journal"), line] {
        let shown = api.admin(&line, Value::Null).await.to_string();
        assert!(shown.contains("SECRET-KEY") && shown.contains("SECRET-VALUE"), "{shown}");
        let hidden = api.send(&view, &line, &Value::Null).await.1.to_string();
        assert!(hidden.contains("`stock`: 1 set") && !hidden.contains("SECRET"), "{hidden}");
    }
    api.admin("GET /services/Shelf/state/a/entries/stock?from=%22SECRET-KEY%22", Value::Null).await;
    let audit = api.send(&view, "GET /audit", &Value::Null).await.1.to_string();
    assert!(audit.contains("/entries/stock") && !audit.contains("SECRET"), "{audit}");
}

#[tokio::test]
async fn indexed_values_reach_neither_the_view_role_nor_the_audit_log() {
    let api = SecuredApi::with(indexes::registry()).await;
    let view = api.token("v", "view", "never").await;
    let read = api.token("r", "read", "never").await;
    api.admin("PATCH /services/Locker/state/a", json!({ "set": { "owner": "SECRET" } })).await;
    for path in [
        "/indexes/Locker/by_owner?eq=SECRET",
        "/ui/objects?service=Locker",
        "/ui/objects?service=Locker&index=by_owner",
    ] {
        for token in [&view, &read] {
            let shown = api.send(token, &format!("GET {path}"), &Value::Null).await.1.to_string();
            assert_eq!(shown.contains("SECRET"), *token == read, "{path}: {shown}");
        }
    }
    let audit = api.send(&view, "GET /audit", &Value::Null).await.1.to_string();
    assert!(audit.contains("/indexes/Locker/by_owner") && audit.contains("/services/Locker/previews"), "{audit}");
    assert!(!audit.contains("SECRET"), "{audit}");
}

#[tokio::test]
async fn tokens_of_proxies_are_masked_in_recordings_and_schedules() {
    let api = SecuredApi::start().await;
    let header = |key: &str, value: &str| abide_model::protocol::Header { key: key.into(), value: value.into() };
    let headers =
        vec![header("referer", "/a?access_token=SECRET&page=2"), header("x-forwarded-access-token", "SECRET")];
    let request = InvokeRequest {
        service: "Desk".into(),
        handler: "wait".into(),
        key: Some("a".into()),
        headers: headers.clone(),
        ..InvokeRequest::default()
    };
    let id = api.0.engine.send(request).await.unwrap().invocation;
    let recording = api.admin(&format!("GET /invocations/{id}/recording"), Value::Null).await;
    let input: abide_api::Binary = serde_json::from_value(recording["journal"][0]["payload"].clone()).unwrap();
    let input = String::from_utf8_lossy(&input.0);
    assert!(input.contains("/a?access_token=*****&page=2") && !input.contains("SECRET"), "{input}");

    let sent: serde_json::Map<_, _> = headers.iter().map(|header| (header.key.clone(), json!(header.value))).collect();
    let mut schedule = json!({ "every": "1000h", "service": "Desk", "key": "b", "handler": "wait", "headers": sent });
    api.admin("PUT /schedules/s", schedule.clone()).await;
    schedule["headers"] = api.admin("GET /schedules/s", Value::Null).await["headers"].clone();
    assert!(!schedule.to_string().contains("SECRET"), "{schedule}");
    api.admin("PUT /schedules/s", schedule).await;
    assert_eq!(api.0.engine.schedules().describe("s").await.unwrap().definition().headers, headers);
}

#[tokio::test]
async fn view_role_sees_no_payload_on_any_route() {
    let api = SecuredApi::start().await;
    let view = api.token("v", "view", "never").await;
    let read = api.token("r", "read", "never").await;
    let schedule = json!({
        "every": "1000h", "service": "Greeter", "handler": "hi", "input": "PAYLOAD", "headers": { "x-note": "PAYLOAD" },
    });
    api.admin("PUT /schedules/Desk", schedule).await;
    let mut ids = Vec::new();
    for (target, key) in [("Signup/handlers/run", Some("1")), ("Greeter/handlers/hi", None)] {
        let invoked =
            api.admin(&format!("POST /services/{target}/invoke"), json!({ "key": key, "input": "PAYLOAD" })).await;
        ids.push(invoked["invocation_id"].as_str().unwrap().to_owned());
        api.0.engine.attach(ids.last().unwrap().parse().unwrap()).await.unwrap();
    }
    let mut shown = std::collections::BTreeSet::new();
    for (_, pattern, _) in api.operations().await.into_iter().filter(|(method, ..)| method == "GET") {
        for id in &ids {
            let line = format!("GET {}", fill(&pattern, id).replace("/services/Desk", "/services/Signup"));
            let (_, document) = api.send(&view, &line, &Value::Null).await;
            assert!(!document.to_string().contains("PAYLOAD"), "{line}: {document}");
            match pattern.as_str() {
                "/invocations/{id}" => drop(serde_json::from_value::<InvocationDetails>(document).unwrap()),
                "/schedules/{name}" => drop(serde_json::from_str::<ScheduleDetails>(&document.to_string()).unwrap()),
                _ => {}
            }
            if api.send(&read, &line, &Value::Null).await.1.to_string().contains("PAYLOAD") {
                shown.insert(pattern.clone());
            }
        }
    }
    let expected =
        ["/invocations/{id}", "/invocations/{id}/journal", "/schedules/{name}", "/services/{name}/state/{key}"];
    assert_eq!(Vec::from_iter(shown), expected);
    for line in ["GET /cluster/settings", "GET /services", "GET /openapi"] {
        assert_eq!(api.send(&view, line, &Value::Null).await, api.send(&read, line, &Value::Null).await);
    }
}

#[tokio::test]
async fn audit_has_changes_reads_and_refusals_without_secrets() {
    let api = SecuredApi::start().await;
    let ci = api.token("ci", "operate", "never").await;
    api.send(&ci, "DELETE /v2/services/Desk/state/a?password=hidden", &Value::Null).await;
    api.send(&ci, &format!("DELETE /tokens/{ci}"), &Value::Null).await;
    for _ in 0..5 {
        api.send("", "GET /cluster", &Value::Null).await;
    }
    api.send(&ci, "GET /schedules/none", &Value::Null).await;
    api.send(&ci, "GET /services", &Value::Null).await;

    let mut lines = Vec::new();
    let mut after = Some(String::new());
    while let Some(cursor) = after {
        let page = api.admin(&format!("GET /audit?limit=2&after={cursor}"), Value::Null).await;
        let page: abide_api::Audit = serde_json::from_value(page).unwrap();
        assert!(page.entries.is_sorted_by(|newer, older| newer.time >= older.time));
        for entry in page.entries {
            assert_eq!((entry.address.as_deref(), entry.node.as_str()), (Some("192.0.2.7"), "n1"));
            lines.push(format!("{} {} {} {}", entry.name.unwrap_or_default(), entry.method, entry.path, entry.status));
        }
        after = page.next;
    }
    lines.sort();
    let expected = [
        " GET /cluster 401",
        " GET /cluster 401",
        "ada POST /tokens 201",
        "ci DELETE /tokens/abd_***** 403",
        "ci DELETE /v2/services/Desk/state/a 200",
        "ci GET /schedules/none 404",
    ];
    assert_eq!(lines, expected);
    let own = api.admin("GET /audit?name=ada", Value::Null).await;
    assert_eq!(own["entries"][0]["detail"], r#"name="ci" role="operate" expires="never""#);
}

#[tokio::test]
async fn change_whose_client_leaves_is_audited() {
    let api = SecuredApi::start().await;
    let ci = api.token("ci", "operate", "never").await;
    // The flow holds the key, so the edit waits.
    api.admin("POST /services/Desk/handlers/wait/invoke", json!({ "key": "a" })).await;
    let edit = api.send(&ci, "DELETE /services/Desk/state/a", &Value::Null);
    assert_eq!(futures_util::FutureExt::now_or_never(edit), None);
    assert_eq!(api.admin("GET /audit?name=ci", Value::Null).await["entries"][0]["status"], 499);
}

#[tokio::test]
async fn audit_entry_is_stored_before_its_change_and_before_the_response_of_a_read() {
    let api = SecuredApi::start().await;
    let ci = api.token("ci", "operate", "never").await;
    // Like a restarted node, this one lacks the queue of the first.
    let restarted = Authenticator::new(&api.0.engine, &Config::default()).unwrap();
    let stored = async || -> Vec<u16> {
        restarted.audit(Some("ci"), 10, None).await.unwrap().entries.iter().map(|entry| entry.status).collect()
    };
    let holder = api.admin("POST /services/Desk/handlers/wait/invoke", json!({ "key": "a" })).await;
    let observe = async {
        while api.admin("GET /invocations", Value::Null).await["invocations"].as_array().unwrap().len() < 2 {}
        assert_eq!(stored().await, [499]);
        api.admin(&format!("PATCH /invocations/{}/kill", holder["invocation_id"].as_str().unwrap()), Value::Null).await;
    };
    tokio::join!(api.send(&ci, "DELETE /services/Desk/state/a", &Value::Null), observe);
    api.send(&ci, "GET /schedules/none", &Value::Null).await;
    assert_eq!(stored().await, [404, 200]);
}

#[tokio::test]
async fn refusals_and_repeats_are_stored_before_their_responses_in_shared_commits() {
    let api = SecuredApi::start().await;
    let restarted = Authenticator::new(&api.0.engine, &Config::default()).unwrap();
    let commits = || api.0.headless.as_ref().unwrap().applied(PartitionId::META);
    for (token, status) in [("", 401), (LIMITED_JWT, 403), (ADMIN_JWT, 404)] {
        for (requests, counts) in [(1, &[1][..]), (1, &[1, 1]), (100, &[101, 1])] {
            let before = commits();
            futures_util::future::join_all((0..requests).map(|_| api.send(token, "GET /schedules/none", &Value::Null)))
                .await;
            let stored = restarted.audit(None, 10, None).await.unwrap().entries;
            let stored: Vec<_> = stored.iter().filter(|it| it.status == status).map(|it| it.count).collect();
            assert_eq!(stored, counts, "{status}");
            assert!(commits() - before < 50, "{status}");
        }
    }
}

/// Blocks the driver until the sender is dropped.
async fn stall(engine: &Engine) -> std::sync::mpsc::Sender<()> {
    let (release, released) = std::sync::mpsc::channel();
    let (enter, entered) = tokio::sync::oneshot::channel();
    let engine = engine.clone();
    let block = move |_: &dyn RawView| {
        enter.send(()).unwrap();
        Ok(released.recv().ok())
    };
    tokio::spawn(async move { engine.access().read_meta(block).await });
    entered.await.unwrap();
    release
}

#[tokio::test]
async fn refusal_on_a_slow_node_waits_for_its_entry_until_an_outage() {
    let api = SecuredApi::start().await;
    let restarted = Authenticator::new(&api.0.engine, &Config::default()).unwrap();
    let refuse = || Box::pin(api.send("", "GET /cluster", &Value::Null));

    let release = stall(&api.0.engine).await;
    tokio::time::pause();
    let mut slow = refuse();
    assert!(tokio::time::timeout(Duration::from_secs(2), &mut slow).await.is_err());
    drop(release);
    // Time stands still while a blocking task runs.
    let (done, is_done) = std::sync::mpsc::channel::<()>();
    let standstill = tokio::task::spawn_blocking(move || is_done.recv());
    assert_eq!(slow.await.0, 401);
    assert_eq!(restarted.audit(None, 10, None).await.unwrap().entries[0].status, 401);
    drop(done);
    standstill.await.unwrap().unwrap_err();

    tokio::time::resume();
    let _release = stall(&api.0.engine).await;
    tokio::time::pause();
    assert_eq!(refuse().await.0, 401);
    assert!(tokio::time::timeout(Duration::from_secs(1), refuse()).await.is_ok());
}

#[tokio::test]
async fn token_with_invalid_field_is_refused_with_cause() {
    let api = SecuredApi::start().await;
    api.token(" ci\r\n", "View", "2099-01-01T00:00:00Z").await;
    for (field, value, status, cause) in [
        ("name", json!("CI"), 409, "exists"),
        ("name", json!("a/b"), 400, "letters"),
        ("name", json!("a".repeat(65)), 400, "64"),
        ("name", json!("admin-n7"), 400, "reserved"),
        ("role", json!("root"), 422, "not a role"),
        ("expires", json!("90"), 400, "`expires`"),
        ("expires", json!("2001-01-01T00:00:00Z"), 400, "future"),
        ("services", json!(["Desk"]), 400, "`invoke`"),
        ("key_prefixes", json!([""]), 400, "empty"),
        ("claims", json!(vec!["a"; 33]), 400, "32"),
    ] {
        let mut body = json!({ "name": "new", "role": "view" });
        body[field] = value;
        let (actual, refusal) = api.send(ADMIN_JWT, "POST /tokens", &body).await;
        assert!(actual == status && refusal.to_string().contains(cause), "{body}: {actual} {refusal}");
    }
    assert_eq!(api.admin("GET /tokens", Value::Null).await["tokens"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn transaction_of_an_operator_needs_the_claim_of_each_part_and_hides_its_inputs() {
    let api = SecuredApi::with(transactions::registry()).await;
    let operator = api.token("operator", "operate", "1d").await;
    let allowed = transactions::parts(&[1, 7_654_321]);
    let mut forbidden = allowed.clone();
    forbidden[1]["handler"] = "mint".into();
    let invoke = "POST /services/abide.transaction/handlers/run/invoke";
    let schedule = |input| json!({ "every": "1d", "service": "abide.transaction", "handler": "run", "input": input });
    for (line, body, status) in [
        (invoke, json!({ "input": forbidden }), 403),
        ("PUT /schedules/rent", schedule(&forbidden), 403),
        ("PUT /schedules/rent", schedule(&allowed), 200),
        ("PATCH /schedules/rent", json!({ "input": forbidden }), 403),
    ] {
        assert_eq!(api.send(&operator, line, &body).await.0, status, "{line}");
    }

    let invoked = api.admin(invoke, json!({ "input": allowed, "delay": "1h" })).await;
    let path = format!("/invocations/{}", invoked["invocation_id"].as_str().unwrap());
    let view = api.token("viewer", "view", "1d").await;
    let (_, shown) = api.send(&view, &format!("GET {path}"), &Value::Null).await;
    assert!(!shown.to_string().contains("7654321"), "{shown}");
    assert_eq!(serde_json::from_value::<InvocationDetails>(shown).unwrap().summary.transaction.unwrap().parts.len(), 2);

    let resolve = format!("{path}/resolve?decision=abort");
    assert_eq!(api.send(ADMIN_JWT, &format!("POST {resolve}"), &Value::Null).await.0, 409);
    assert!(api.admin("GET /audit", Value::Null).await.to_string().contains(&resolve));
}
