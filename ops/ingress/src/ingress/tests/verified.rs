//! The check of tokens for a program's own routes.

use abide_model::quota::QuotaSubject;
use abide_model::transaction;
use axum::response::IntoResponse as _;
use http::{HeaderMap, header};

use super::access::ADMIN_JWT;
use super::*;

impl TestIngress {
    async fn refusal_of(&self, token: &str) -> u16 {
        self.service.authenticate_token(token).await.unwrap_err().status().as_u16()
    }
}

#[tokio::test]
async fn valid_token_or_jwt_yields_its_caller() {
    let ingress = TestIngress::restricted(settings(), true).await;
    let token = ingress.token("ada", "invoke", json!({ "claims": ["billing"] })).await;
    let mut headers = HeaderMap::new();
    headers.insert(header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
    let ada = ingress.service.authenticate(&headers).await.unwrap();
    assert_eq!((ada.name(), ada.issuer(), ada.has_claim("billing")), ("ada", None, true));
    ada.client().call_raw("Greeter", None, "echo", &1).await.unwrap();
    assert_eq!(abide_model::protocol::caller::name(&ingress.last_headers()), Some("ada"));
    ada.client().call_raw("Invoice", Some("a"), "run", &()).await.unwrap();

    let user = ingress.service.authenticate_token(ADMIN_JWT).await.unwrap();
    assert_eq!(user.issuer(), Some("https://id.example"));
    assert_eq!(user.client().call_raw("Invoice", Some("b"), "run", &()).await.unwrap_err().code(), 403);
    assert_eq!(user.client().call_raw("Greeter", None, "hidden", &()).await.unwrap_err().code(), 400);
}

#[tokio::test]
async fn unusable_token_gets_the_refusal_of_the_ingress() {
    let ingress = TestIngress::restricted(settings(), true).await;
    let response = ingress.service.authenticate(&HeaderMap::new()).await.unwrap_err().into_response();
    assert!(response.status() == 401 && response.headers().contains_key(header::WWW_AUTHENTICATE));

    let token = ingress.token("ada", "invoke", json!({})).await;
    assert_eq!(ingress.refusal_of(&format!("{token}x")).await, 401);
    assert_eq!(ingress.refusal_of("abq_none").await, 401);
    assert_eq!(ingress.refusal_of(&ingress.token("viewer", "view", json!({})).await).await, 403);
    ingress.service.0.authenticator.revoke("ada").await.unwrap();
    assert_eq!(ingress.refusal_of(&token).await, 401);
}

#[tokio::test]
async fn revocation_ends_the_watches_and_requests_of_a_verified_client() {
    let ingress = TestIngress::restricted(settings(), true).await;
    let token = ingress.token("ada", "invoke", json!({})).await;
    let client = ingress.service.authenticate_token(&token).await.unwrap().client();
    let mut counts = client.call_raw("Counter", Some("a"), "get", &()).watch();
    counts.next().await.unwrap().unwrap();
    let sent = client.call_raw("Counter", Some("b"), "add", &1).send().await.unwrap();

    ingress.service.0.authenticator.revoke("ada").await.unwrap();
    let end = tokio::time::timeout(Duration::from_secs(30), counts.next()).await.expect("the watch ends");
    assert_eq!(end.unwrap().unwrap_err().code(), 401);
    assert!(counts.next().await.is_none());
    assert_eq!(client.call_raw("Counter", Some("a"), "add", &1).await.unwrap_err().code(), 401);
    assert_eq!(client.invocation(sent.id).cancel().await.unwrap_err().code(), 401);
}

#[tokio::test]
async fn token_over_its_rate_gets_429() {
    let ingress = TestIngress::restricted(settings(), true).await;
    let token = ingress.token("ada", "invoke", json!({})).await;
    ingress.set_quota(QuotaSubject::Token("ada"), "1 0").await;
    for _ in 0..1_000 {
        if let Err(refusal) = ingress.service.authenticate_token(&token).await {
            assert_eq!(refusal.status(), 429);
            return;
        }
    }
    panic!("the quota refuses nothing");
}

#[tokio::test]
async fn node_without_required_tokens_verifies_no_caller() {
    let ingress = TestIngress::restricted(settings(), false).await;
    let refusal = ingress.service.authenticate_token(ADMIN_JWT).await.unwrap_err();
    assert!(refusal.status() == 403 && refusal.to_string().contains("`auth.required`"), "{refusal}");
}

#[tokio::test]
async fn client_of_a_limited_token_reaches_only_its_services_and_keys() {
    let ingress = TestIngress::restricted(settings(), true).await;
    let client_with = async |name: &str, limits| {
        let token = ingress.token(name, "invoke", limits).await;
        ingress.service.authenticate_token(&token).await.unwrap().client()
    };
    let any = client_with("any", json!({})).await;
    let counters = client_with("counters", json!({ "services": ["Counter"] })).await;
    let prefixed = client_with("prefixed", json!({ "key_prefixes": ["a-"] })).await;

    counters.call_raw("Counter", Some("b-1"), "add", &1).await.unwrap();
    assert_eq!(counters.call_raw("Greeter", None, "echo", &1).await.unwrap_err().code(), 403);
    prefixed.call_raw("Counter", Some("a-1"), "add", &1).await.unwrap();
    for (service, key, handler) in [("Counter", "b-1", "add"), ("Greeter", "a-1", "echo")] {
        assert_eq!(prefixed.call_raw(service, Some(key), handler, &1).await.unwrap_err().code(), 403, "{service}");
    }

    for (second_key, refusal) in [("a-2", None), ("b-1", Some(403))] {
        let parts = ["a-1", second_key].map(|key| json!({ "service": "Counter", "key": key, "handler": "get" }));
        let outcome = prefixed.call_raw(transaction::SERVICE, None, transaction::HANDLER, &parts).await;
        assert_eq!(outcome.err().map(|error| error.code()), refusal, "{second_key}");
    }

    let token = ingress.token("waiter", "invoke", json!({})).await;
    let (_waiting, awakeable) = ingress.wait_with(&format!("authorization: Bearer {token}\r\n")).await;
    assert_eq!(prefixed.invocation(awakeable.invocation).cancel().await.unwrap_err().code(), 403);
    assert_eq!(prefixed.awakeable(awakeable).resolve(&1).await.unwrap_err().code(), 403);
    any.awakeable(awakeable).resolve(&1).await.unwrap();
}
