//! Many watches and streams in one response.

use std::collections::BTreeMap;

use abide_model::command::{FieldChange, StateEdit};
use abide_model::id::ObjectId;
use abide_model::quota::QuotaSubject;
use axum::extract::ConnectInfo;

use super::*;

impl EventReader {
    /// Returns the next `count` events by the ids of their subscriptions, which must differ.
    pub(super) async fn by_id(&mut self, count: usize) -> BTreeMap<String, SentEvent> {
        let mut events = BTreeMap::new();
        for _ in 0..count {
            let event = self.next().await.unwrap();
            let earlier = events.insert(event.data["id"].as_str().unwrap().to_owned(), event);
            assert!(earlier.is_none(), "{earlier:?}");
        }
        events
    }
}

fn counts(number: usize) -> Json {
    (0..number).map(|key| json!({ "id": key.to_string(), "watch": format!("/Board/{key}/count") })).collect()
}

#[tokio::test]
async fn subscriptions_in_one_response_get_their_own_events_until_the_stop() {
    let site = Site::open().await;
    let list = json!([
        { "id": "count", "watch": "/Board/%C3%A9%2F/count" },
        { "id": "first", "watch": "/restate/call/Board/%C3%A9%2F/at", "argument": 0 },
        { "id": "é\n\0", "stream": "/Board/%C3%A9%2F/notes" },
        { "id": "scoped", "watch": "/restate/scope/s/call/Board/%C3%A9%2F/count" },
    ]);
    let mut events = site.subscribe(&[], list).await;
    let opened = events.by_id(4).await;
    assert_eq!((opened["count"].name.as_str(), &opened["count"].data["value"]), ("value", &json!(0)));
    assert_eq!((opened["first"].name.as_str(), &opened["first"].data["error"]["code"]), ("failure", &json!(404)));
    assert_eq!((opened["é\n\0"].name.as_str(), &opened["é\n\0"].data["entries"]), ("entries", &json!([])));

    site.change("%C3%A9%2F/add", r#""two\nlines""#).await;
    let changed = events.by_id(3).await;
    assert_eq!(changed["count"].data["value"], 1);
    assert_eq!(changed["first"].data["value"], "two\nlines");
    assert_eq!(changed["é\n\0"].data["entries"], json!(["two\nlines"]));
    assert_eq!(changed["é\n\0"].data["upToDate"], true);
    site.ingress.service.0.stopping.request();
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn resumed_subscriptions_repeat_nothing_and_miss_nothing() {
    let site = Site::open().await;
    site.change("a/add", r#""old""#).await;
    let mut list = json!([
        { "id": "changed", "watch": "/Board/a/count" },
        { "id": "same", "watch": "/Board/a/at", "argument": 0 },
        { "id": "failing", "watch": "/Board/a/at", "argument": 9 },
        { "id": "tail", "stream": "/Board/a/notes", "resume": "now" },
    ]);
    let opened = site.subscribe(&[], list.clone()).await.by_id(4).await;
    for entry in list.as_array_mut().unwrap() {
        let resume = opened[entry["id"].as_str().unwrap()].data["resume"].clone();
        entry["resume"] = resume;
    }

    site.change("a/add", r#""missed""#).await;
    let resumed = site.subscribe(&[], list).await.by_id(4).await;
    assert_eq!(resumed["changed"].data["value"], 2);
    assert_eq!([resumed["same"].name.as_str(), resumed["failing"].name.as_str()], ["unchanged"; 2]);
    assert_eq!(resumed["tail"].data["entries"], json!(["missed"]));
}

#[tokio::test]
async fn closed_stream_ends_alone_and_the_last_one_ends_the_response() {
    let site = Site::open().await;
    let list = json!([{ "id": "a", "stream": "/Board/a/notes" }, { "id": "b", "stream": "/Board/b/notes" }]);
    let mut events = site.subscribe(&[], list).await;
    events.by_id(2).await;
    for key in ["a", "b"] {
        site.change(&format!("{key}/close"), "").await;
        assert_eq!(events.data().await["entries"], json!([]));
        let end = events.next().await.unwrap();
        assert_eq!((end.name.as_str(), end.data), ("end", json!({ "id": key })));
    }
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn refused_subscription_fails_alone_with_the_error_of_its_single_route() {
    let site = Site::restricted().await;
    site.change("a-banned/ban", r#""ann""#).await;
    site.change("a/add", r#""first""#).await;
    let token = site.ingress.token("ann", "invoke", json!({ "services": ["Board"], "key_prefixes": ["a"] })).await;
    let bearer = format!("Bearer {token}");
    let long_key = format!("/Board/a{}/count", "k".repeat(5_000));
    let refused = [
        ("/Board/b/count", 403),
        ("/Board/a/billed", 403),
        ("/Board/a-banned/count", 403),
        ("/Missing/a/count", 403),
        ("/Board/a/hidden", 400),
        ("/Board/a/missing", 404),
        ("/Board/a/close", 405),
        (long_key.as_str(), 400),
    ];
    let mut list = vec![json!({ "id": "valid", "watch": "/Board/a/count" })];
    list.extend(refused.iter().enumerate().map(|(id, (path, _))| json!({ "id": id.to_string(), "watch": path })));
    let mut events = site.subscribe(&[("authorization", bearer.as_str())], list.into()).await;
    let opened = events.by_id(1 + refused.len()).await;
    for (id, (path, status)) in refused.into_iter().enumerate() {
        let single = site.get(path, &[EVENTS, ("authorization", bearer.as_str())]).await;
        let event = &opened[&id.to_string()];
        assert_eq!((event.name.as_str(), single.status), ("error", status), "{path}");
        assert_eq!(event.data, json!({ "id": id.to_string(), "status": status, "error": single.json() }));
    }
    site.change("a/add", r#""second""#).await;
    assert_eq!(events.data().await["value"], 2);
}

#[tokio::test]
async fn malformed_subscription_fails_alone() {
    let site = Site::open().await;
    site.change("a/add", r#""first""#).await;
    let early = site.get("/Board/a/notes", &[]).await.header("stream-next-offset").unwrap().to_owned();
    site.change("a/add", r#""second""#).await;
    site.change("a/trim", "2").await;
    let list = json!([
        { "id": "no kind" },
        { "id": "later kind", "query": "/Board" },
        { "id": "two kinds", "watch": "/Board/a/count", "stream": "/Board/a/notes" },
        { "id": "query", "watch": "/Board/a/at?argument=1" },
        { "id": "url", "watch": "http://localhost/Board/a/count" },
        { "id": "send", "watch": "/Board/a/count/send" },
        { "id": "other route", "watch": "/restate/health" },
        { "id": "no log", "stream": "/Board/a/count" },
        { "id": "argument", "stream": "/Board/a/notes", "argument": null },
        { "id": "offset", "stream": "/Board/a/notes", "resume": "7" },
        { "id": "trimmed", "stream": "/Board/a/notes", "resume": early },
    ]);
    let mut events = site.subscribe(&[], list).await;
    for (id, event) in events.by_id(11).await {
        assert_eq!(event.data["status"], if id == "trimmed" { 410 } else { 400 }, "{event:?}");
    }
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn malformed_or_oversized_list_is_refused_and_names_the_limit() {
    let mut site = Site::open().await;
    let watch = |id: &str| json!({ "id": id, "watch": "/Board/a/count" });
    for (list, status, cause) in [
        (json!([]), 400, "1 to 256"),
        (counts(257), 400, "1 to 256"),
        (json!([watch("")]), 400, "1 to 64 bytes"),
        (json!([watch(&"i".repeat(65))]), 400, "1 to 64 bytes"),
        (json!([watch("a"), watch("a")]), 400, "the id `a`"),
        (json!([{ "watch": "/Board/a/count" }]), 400, "missing field `id`"),
        (json!([watch(&"i".repeat(256 << 10))]), 413, "262144 bytes"),
    ] {
        let body = json!({ "subscriptions": list }).to_string();
        let reply = client::post(site.ingress.addr, "/restate/live", &body).await;
        assert!(reply.status == status && reply.body.contains(cause), "{cause}: {reply:?}");
    }
    assert_eq!(site.get("/restate/live", &[]).await.status, 405);
    let body = json!({ "subscriptions": counts(1) }).to_string();
    let buffered = Request::post("/restate/live").header(JSON.0, JSON.1).body(body).unwrap();
    assert_eq!(site.ingress.service.call(buffered).await.unwrap().status(), 400);
}

#[tokio::test]
async fn largest_list_is_served_and_releases_its_watchers() {
    let config = config::Ingress::default();
    let site = Site::start(IngressSettings::new(&config, config.addr, limit(1_000)), &config::Config::default()).await;
    let slots = &site.ingress.service.0.watcher_slots;
    let free = slots.free();
    let mut events = site.subscribe(&[], counts(256)).await;
    assert!(events.by_id(256).await.values().all(|event| event.data["value"] == 0));
    site.change("255/add", r#""last""#).await;
    assert_eq!(events.data().await["id"], "255");
    assert_eq!(slots.free(), free - 257);
    drop(events);
    assert_eq!(slots.free(), free);
}

#[tokio::test]
async fn subscriptions_beyond_the_watchers_or_a_quota_may_retry() {
    let site = Site::restricted().await;
    let slow = site.ingress.token("slow", "invoke", json!({})).await;
    site.ingress.set_quota(QuotaSubject::Token("slow"), "1 0").await;
    for (token, count, cause) in [(&site.admin, 70, "too many watchers"), (&slow, 40, "token/slow")] {
        let bearer = format!("Bearer {token}");
        let opened = site.subscribe(&[("authorization", bearer.as_str())], counts(count)).await.by_id(count).await;
        let refused: Vec<_> = opened.values().filter(|event| event.name == "error").collect();
        assert!(!refused.is_empty(), "{cause}");
        for SentEvent { data, .. } in refused {
            assert!(data["status"] == 429 && data["retryAfter"] == 1 && data.to_string().contains(cause), "{data}");
        }
    }
}

#[tokio::test]
async fn lost_access_ends_a_subscription_and_a_revocation_ends_all() {
    let site = Site::restricted().await;
    let bearer = format!("Bearer {}", site.ingress.token("ann", "invoke", json!({})).await);
    let list = json!([
        { "id": "watch", "watch": "/Board/a/count" },
        { "id": "stream", "stream": "/Board/a/notes" },
        { "id": "other", "watch": "/Board/b/count" },
    ]);
    let mut events = site.subscribe(&[("authorization", bearer.as_str())], list).await;
    events.by_id(3).await;
    site.change("a/ban", r#""ann""#).await;
    let ended = events.by_id(2).await;
    assert!(["watch", "stream"].iter().all(|id| ended[*id].data["status"] == 403), "{ended:?}");
    site.change("b/add", r#""first""#).await;
    assert_eq!(events.data().await["value"], 1);

    site.ingress.service.0.authenticator.revoke("ann").await.unwrap();
    site.change("b/add", r#""secret""#).await;
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn idle_response_sends_heartbeats() {
    let site = Site::open().await;
    let mut events = site.subscribe(&[], counts(1)).await;
    events.by_id(1).await;
    tokio::time::pause();
    for _ in 0..2 {
        assert_eq!(events.next_or_heartbeat().await.unwrap().name, "heartbeat");
    }
}

#[tokio::test]
async fn edit_by_an_operator_ends_the_subscriptions_that_lose_access() {
    let site = Site::restricted().await;
    site.change("a/add", r#""first""#).await;
    let bearer = format!("Bearer {}", site.ingress.token("ann", "invoke", json!({})).await);
    let list = json!([{ "id": "watch", "watch": "/Board/a/count" }, { "id": "stream", "stream": "/Board/a/notes" }]);
    let mut events = site.subscribe(&[("authorization", bearer.as_str())], list).await;
    assert!(events.by_id(2).await.values().all(|event| event.name != "error"));

    let change = FieldChange { field: "banned".into(), value: Some(r#""ann""#.into()) };
    let edit = StateEdit { changes: vec![change], ..StateEdit::default() };
    let object = ObjectId { service: "Board".into(), key: "a".into() };
    let _pending = site.ingress.node.engine.edit(object, &edit).unwrap();
    let ended = events.by_id(2).await;
    assert!(ended.values().all(|event| event.data["status"] == 403), "{ended:?}");
}

/// Opens watches from `address` until one is refused.
async fn watch_until_refused(site: &Site, token: &str, address: [u8; 4]) -> Vec<LiveBody> {
    let mut open = Vec::new();
    loop {
        let request = Request::get("/Board/a/count").header(EVENTS.0, EVENTS.1);
        let request = request.header("authorization", format!("Bearer {token}"));
        let request = request.extension(ConnectInfo(SocketAddr::from((address, 1)))).body(String::new()).unwrap();
        let response = site.ingress.service.clone().live().call(request).await.unwrap();
        if response.status() != 200 {
            assert_eq!(response.status(), 429);
            return open;
        }
        open.push(response.into_body());
    }
}

#[tokio::test]
async fn user_with_all_subscriptions_leaves_watchers_for_others_at_the_same_address() {
    let site = Site::restricted().await;
    let mut open = Vec::new();
    for name in ["first", "second", "third"] {
        let bearer = format!("Bearer {}", site.ingress.token(name, "invoke", json!({})).await);
        let mut events = site.subscribe(&[("authorization", bearer.as_str())], counts(70)).await;
        let served = events.by_id(70).await.values().filter(|event| event.name != "error").count();
        assert!((1..70).contains(&served), "{name}: {served}");
        open.push(events);
    }
}

#[tokio::test]
async fn users_behind_one_address_leave_it_connections_for_calls() {
    let site = Site::restricted().await;
    let mut open = Vec::new();
    for name in ["first", "second", "third"] {
        let token = site.ingress.token(name, "invoke", json!({})).await;
        open.push(watch_until_refused(&site, &token, [127, 0, 0, 1]).await);
    }
    // The address may use 75 of the 100 connections.
    assert_eq!(Vec::from_iter(open.iter().map(Vec::len)), [57, 9, 0]);
}

#[tokio::test]
async fn backend_with_one_token_has_a_share_at_each_address() {
    let site = Site::restricted().await;
    let first = watch_until_refused(&site, &site.admin, [127, 0, 0, 1]).await;
    let second = watch_until_refused(&site, &site.admin, [127, 0, 0, 2]).await;
    assert_eq!((first.len(), second.len()), (57, 14));
}
