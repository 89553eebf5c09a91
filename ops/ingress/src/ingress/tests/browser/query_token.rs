//! Tokens in the query of a watch or stream.

use super::*;
use crate::ingress::tests::access::ADMIN_JWT;

pub(super) async fn exchange(site: &Site, credential: &str) -> String {
    let reply = site.ingress.request_as(credential, "POST /restate/live/token", "").await;
    assert!(reply.status == 200 && reply.json()["expiresIn"].as_u64().unwrap() <= 300, "{reply:?}");
    reply.json()["token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn query_token_of_a_token_or_jwt_names_the_caller_and_reaches_no_handler() {
    let site = Site::restricted().await;
    site.change("a/add", r#""first""#).await;
    let own = site.ingress.token("ann", "invoke", json!({})).await;
    for (credential, name) in [(own.as_str(), "ann"), (ADMIN_JWT, "ada")] {
        let token = exchange(&site, credential).await;
        let url = format!("/Board/a/seen?access_token={token}");
        let seen = site.watch(&url, &[("x-original-uri", url.as_str())]).await.data().await.to_string();
        assert!(seen.contains(&format!("x-abide-caller: {name}")) && !seen.contains("abq_"), "{seen}");

        let stream = format!("/Board/a/notes?offset=-1&access_token={token}");
        assert_eq!(site.get(&stream, &[]).await.json(), json!(["first"]));
        assert_eq!(site.watch(&format!("{stream}&live=sse"), &[]).await.data().await, json!(["first"]));
    }
}

#[tokio::test]
async fn query_token_on_another_route_gets_401_and_changes_nothing() {
    for site in [Site::restricted().await, Site::open().await] {
        let token = exchange(&site, &site.admin).await;
        let lines = [
            "POST /Board/a/add",
            "POST /Board/a/add/send",
            "GET /Board/a/count",
            "POST /restate/live",
            "POST /restate/live/token",
            "GET /restate/invocation/Board/a/add/key/output",
        ];
        for line in lines {
            for bearer in ["", site.admin.as_str()] {
                let reply = site.ingress.request_as(bearer, &format!("{line}?access_token={token}"), r#""x""#).await;
                assert!(reply.status == 401 && !reply.body.contains(&token), "{line}: {reply:?}");
            }
        }
        assert_eq!(site.watch(&format!("/Board/a/count?access_token={token}"), &[]).await.data().await, 0);
    }
}

#[tokio::test]
async fn credential_in_the_wrong_place_gets_401() {
    let site = Site::restricted().await;
    let token = exchange(&site, &site.admin).await;
    assert_eq!(site.ingress.request_as(&token, "GET /Board/a/count", "").await.status, 401);
    assert_eq!(site.ingress.request_as("", "POST /restate/live/token", "").await.status, 401);
    for value in [site.admin.as_str(), ADMIN_JWT, "abq_none", &token[..token.len() - 4]] {
        let reply = site.get(&format!("/Board/a/count?access_token={value}"), &[EVENTS]).await;
        assert!(reply.status == 401 && !reply.body.contains(value), "{reply:?}");
    }
}

#[tokio::test]
async fn query_token_of_a_limited_token_keeps_its_limits() {
    let site = Site::restricted().await;
    let limited = site.ingress.token("ann", "invoke", json!({ "key_prefixes": ["a"] })).await;
    let token = exchange(&site, &limited).await;
    for target in ["b/count", "a/billed"] {
        assert_eq!(site.get(&format!("/Board/{target}?access_token={token}"), &[EVENTS]).await.status, 403);
    }
}

#[tokio::test]
async fn query_token_after_a_revocation_ends_its_watch() {
    let site = Site::restricted().await;
    let own = site.ingress.token("ann", "invoke", json!({})).await;
    let url = format!("/Board/a/count?access_token={}", exchange(&site, &own).await);
    let mut watch = site.watch(&url, &[]).await;
    assert_eq!(watch.data().await, 0);
    site.ingress.service.0.authenticator.revoke("ann").await.unwrap();
    site.change("a/add", r#""secret""#).await;
    assert!(watch.next().await.is_none());
    assert_eq!(site.get(&url, &[EVENTS]).await.status, 401);
}

#[tokio::test]
async fn query_token_of_an_expiring_token_expires_no_later() {
    let site = Site::restricted().await;
    let own = site.ingress.token("ann", "invoke", json!({ "expires": "2m" })).await;
    let issued = site.ingress.request_as(&own, "POST /restate/live/token", "").await.json();
    assert!((1..=120).contains(&issued["expiresIn"].as_u64().unwrap()), "{issued}");
}
