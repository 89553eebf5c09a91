//! Erasures through the API and the UI, and their traces in the audit log.

use abide_model::erasure::KeySelection;

use super::*;

async fn founded() -> TestApi {
    TestApi::new(Headless::founded(fixtures::registry()).await)
}

/// Sets a field as an operator, which puts the key into the audit log.
async fn store(api: &TestApi, key: &str) {
    let (status, body) =
        api.send(Method::PATCH, &format!("/services/Desk/state/{key}"), r#"{"set":{"count":1}}"#).await;
    assert_eq!(status, 200, "{body}");
}

async fn keys(api: &TestApi) -> Vec<String> {
    let mut keys: Vec<String> = serde_json::from_value(api.get("/services/Desk/keys").await["keys"].take()).unwrap();
    keys.sort();
    keys
}

#[tokio::test]
async fn erasure_of_a_prefix_removes_its_keys_from_state_and_audit_log() {
    let api = founded().await;
    for key in ["ada%40example", "ada2", "bob"] {
        store(&api, key).await;
    }
    let (status, erasure) = api.send(Method::POST, "/erasures", r#"{"service":"Desk","prefix":"ada"}"#).await;
    assert_eq!((status, &erasure["removed"]["objects"]), (200, &json!(2)), "{erasure}");
    assert_eq!(api.get(&format!("/erasures/{}", erasure["id"].as_str().unwrap())).await, erasure);
    assert_eq!(keys(&api).await, ["bob"]);
    let audit = api.get("/audit").await.to_string();
    assert_eq!(audit.matches("/services/Desk/state/(erased)").count(), 2, "{audit}");
    assert!(audit.contains("/erasures") && audit.contains("/state/bob"), "{audit}");
    assert!(!audit.contains("ada2") && !audit.contains("example") && !audit.contains("prefix"), "{audit}");
}

#[tokio::test]
async fn preview_takes_its_keys_from_the_body_and_erases_nothing() {
    let api = founded().await;
    for key in ["ada", "adam", "bob"] {
        store(&api, key).await;
    }
    for (field, expected) in [("prefix", vec!["ada", "adam"]), ("key", vec!["ada"])] {
        let body = json!({ "service": "Desk", field: "ada" }).to_string();
        let (_, preview) = api.send(Method::POST, "/erasures/preview", &body).await;
        assert_eq!(preview, json!({ "keys": expected, "total": expected.len() }));
    }
    assert_eq!(keys(&api).await.len(), 3);
}

#[tokio::test]
async fn erasure_with_invalid_selection_changes_nothing() {
    let api = founded().await;
    store(&api, "ada").await;
    for (body, expected) in [
        (json!({ "service": "Desk" }), 400),
        (json!({ "service": "Desk", "key": "ada", "prefix": "a" }), 400),
        (json!({ "service": "Desk", "prefix": "" }), 400),
        (json!({ "service": "Desk", "key": "a".repeat(100_000) }), 400),
        (json!({ "service": "Desk", "keys": ["ada"] }), 422),
        (json!({ "service": "Dsek", "key": "ada" }), 404),
    ] {
        assert_eq!(
            api.send(Method::POST, "/erasures", &body.to_string()).await.0,
            expected,
            "{:.80}",
            body.to_string()
        );
    }
    assert_eq!(api.send(Method::GET, "/erasures/ada", "").await.0, 400);
    assert_eq!(keys(&api).await, ["ada"]);
    assert!(api.get("/audit").await.to_string().contains("/state/ada"));
}

/// A handler's erasure does not pass through the admin API either.
#[tokio::test]
async fn compaction_after_erasure_elsewhere_redacts_the_audit_log() {
    let api = founded().await;
    store(&api, "ada").await;
    store(&api, "bob").await;
    api.engine.erasures().start(KeySelection::key("Desk", "ada")).await.unwrap();
    let (status, report) = api.send(Method::POST, "/cluster/compact", "").await;
    assert_eq!((status, report), (200, json!({ "compacted": ["n1"], "failed": [] })));
    let audit = api.get("/audit").await.to_string();
    assert!(!audit.contains("/state/ada") && audit.contains("/state/bob"), "{audit}");
}

/// Puts `text` into the parameters and filters of requests that name no object.
async fn mention(api: &TestApi, text: &str) {
    let id = abide_model::id::InvocationId::workflow("Desk", "other");
    api.send(Method::DELETE, &format!("/limits/calls/holders/{id}?tenant={text}"), "").await;
    api.send(Method::POST, &format!("/deadletters/Desk/redrive?limit=1&idempotency_key={text}"), "").await;
    api.send(Method::POST, &format!("/services/Desk/migrate?after={text}"), "").await;
    for condition in ["key", "key-prefix", "search", "idempotency-key"] {
        let body = json!({ "filter": format!("{condition}={text}") }).to_string();
        api.send(Method::POST, "/internal/invocations_batch_operations/kill", &body).await;
    }
}

#[tokio::test]
async fn erasure_removes_its_key_from_parameters_and_filters_in_the_audit_log() {
    let api = founded().await;
    for text in ["zoe", "zoey"] {
        mention(&api, text).await;
    }
    api.send(Method::DELETE, "/limits/calls/holders/x?tenant=eu%26west/zoe/7", "").await;
    assert_eq!(api.send(Method::POST, "/erasures", r#"{"service":"Desk","key":"zoe"}"#).await.0, 200);

    let audit = api.get("/audit").await.to_string();
    assert!(!audit.replace("zoey", "").contains("zoe"), "{audit}");
    for kept in ["?tenant=(erased)", "?tenant=zoey", "search=zoey", "redrive?limit=1&idempotency_key=*"] {
        assert!(audit.contains(kept), "{kept}: {audit}");
    }
}

#[tokio::test]
async fn compaction_after_erasure_elsewhere_redacts_parameters_and_filters() {
    let api = founded().await;
    for key in ["zoe", "bob"] {
        store(&api, key).await;
        mention(&api, key).await;
    }
    api.engine.erasures().start(KeySelection::key("Desk", "zoe")).await.unwrap();
    assert_eq!(api.send(Method::POST, "/cluster/compact", "").await.0, 200);
    let audit = api.get("/audit").await.to_string();
    assert!(!audit.contains("zoe") && audit.contains("?tenant=bob"), "{audit}");
}

#[test]
fn restore_redacts_the_parameters_that_earlier_releases_recorded() {
    let redacted = |path: &str| {
        let row = abide_model::access::AuditRow { path: path.to_owned(), ..Default::default() };
        crate::without_erased_key(&row, &|_, key| key == "1").map(|row| row.path)
    };
    assert_eq!(redacted("/x?limit=1&idempotency_key=a-1").as_deref(), Some("/x?limit=1&idempotency_key=(erased)"));
    assert_eq!(redacted("/x?limit=1&idempotency_key=a1"), None);
}

#[tokio::test]
async fn ui_erases_only_after_the_key_is_typed_again() {
    let api = founded().await;
    store(&api, "ada").await;
    assert!(api.page("objects/Desk/ada").await.contains("of=erasure"));
    assert!(api.page("objects?service=Desk&prefix=a").await.contains("order=prefix"));
    assert!(api.page("do?of=erasure&order=key&service=Desk&key=ada").await.contains("Type the key to confirm"));
    let submit = async |confirmation: &str| {
        let form = format!("of=erasure&order=key&service=Desk&key=ada&confirmation={confirmation}");
        let request = Request::post("/ui/do").header("content-type", "application/x-www-form-urlencoded");
        api.router.clone().oneshot(request.body(Body::from(form)).unwrap()).await.unwrap()
    };
    assert_eq!(submit("bob").await.status(), 400);
    assert_eq!(keys(&api).await, ["ada"]);
    let response = submit("ada").await;
    let next = response.headers()["location"].to_str().unwrap();
    assert!(api.page(next.strip_prefix("/ui/").unwrap()).await.contains("Erased 1 object"));
    assert!(keys(&api).await.is_empty());
}
