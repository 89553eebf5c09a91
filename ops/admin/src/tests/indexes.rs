//! Indexes and previews in the API and in the web UI.

use abide_sdk::Registry;
use abide_sdk::prelude::*;

use super::{Headless, Method, TestApi, assert_fields, json};

#[object(index(by_owner(owner, size), counted))]
struct Locker {
    owner: String,
    size: u32,
    note: String,
}

#[handlers]
impl Locker {
    fn empty(&mut self, _cx: &mut Turn) {
        self.size = 0;
    }
}

pub(super) fn registry() -> Registry {
    Registry::builder().bind::<Locker>().build()
}

async fn filled() -> TestApi {
    let api = TestApi::new(Headless::with(registry()));
    for (key, owner, size) in [("a", "ada", 10), ("b", "ada", 9), ("c", "<b>", 1), ("%E2%9F%A6eu%E2%9F%A7d", "ada", 5)]
    {
        let body = json!({ "set": { "owner": owner, "size": size, "note": "é".repeat(size * 40) } });
        assert_eq!(api.send(Method::PATCH, &format!("/services/Locker/state/{key}"), &body.to_string()).await.0, 200);
    }
    api
}

/// Returns the causes of the problems once the node no longer counts as starting. The engine must have no cluster,
/// because the jump of the clock would outdate the reports of its leaders.
async fn later_problems(api: &TestApi) -> Vec<String> {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(31)).await;
    tokio::time::resume();
    api.engine.overview().now().await.problems.into_iter().map(|row| row.cause).collect()
}

#[tokio::test]
async fn declared_index_is_listed_and_queried_but_not_dropped() {
    // This engine adds an index only at its first query.
    let api = filled().await;
    assert_eq!(later_problems(&api).await, ["the index is missing in 4 of 4 partitions, and its queries fail"]);
    assert!(api.page("services/Locker").await.contains("in 4 of 4 partitions"));

    let hits = json!([{ "key": "b", "values": ["ada", 9] }, { "key": "a", "values": ["ada", 10] }]);
    assert_eq!(api.get("/indexes/Locker/by_owner?eq=ada").await, json!({ "hits": hits, "next": null }));
    assert_eq!(api.get("/indexes/Locker/by_owner/count?scope=eu").await, json!({ "count": 1, "exact": true }));
    let expected = json!({ "status": "ready", "usage": "declared", "backfilled": 4, "current": true, "public": false });
    assert_fields(&api.get("/indexes").await["indexes"][0], &expected);
    assert_eq!(api.get("/indexes?service=Other").await["indexes"], json!([]));
    assert!(later_problems(&api).await.is_empty());
    for (method, path, status) in [
        (Method::GET, "by_owner?owner=ada", 400),
        (Method::GET, "by_owner?eq=ada&gt=big", 400),
        (Method::GET, "by_size", 404),
        (Method::DELETE, "by_owner", 409),
    ] {
        assert_eq!(api.send(method, &format!("/indexes/Locker/{path}"), "").await.0, status, "{path}");
    }
}

#[tokio::test]
async fn previews_keep_the_order_of_keys_and_cut_long_values() {
    let api = filled().await;
    let path = "/services/Locker/previews";
    let (_, found) = api.send(Method::POST, path, r#"{"keys": ["c", "none", "a"]}"#).await;
    let note = format!("\"{}…", "é".repeat(23));
    let expected = json!([
        { "key": "c", "fields": { "note": note, "owner": "\"<b>\"", "size": "1" } },
        { "key": "none", "fields": {} },
        { "key": "a", "fields": { "note": note, "owner": "\"ada\"", "size": "10" } },
    ]);
    assert_eq!(found["previews"], expected);
    for keys in [vec!["k".to_owned(); 101], vec!["k".repeat(70_000)]] {
        assert_eq!(api.send(Method::POST, path, &json!({ "keys": keys }).to_string()).await.0, 400);
    }
}

#[tokio::test]
async fn object_list_with_an_index_filters_sorts_and_escapes() {
    let api = filled().await;
    for (parameters, keys, text) in [
        ("&prefix=c", &["c"][..], "&lt;b&gt;"),
        ("&index=by_owner", &["c", "b", "a"], "3 of 3 objects"),
        ("&index=by_owner&eq0=ada&eq1=&order=desc", &["a", "b"], "--eq=ada --desc Locker by_owner"),
        ("&index=by_owner&eq0=ada&lte1=9", &["b"], "éé…"),
        ("&index=by_owner&eq0=ada&eq1=10", &["a"], "1 of 1 object"),
        ("&index=by_owner&scope=eu", &["%E2%9F%A6eu%E2%9F%A7d"], "éé…"),
        ("&index=by_owner&eq0=%3Cb%3E", &["c"], "Ready"),
        ("&index=by_owner&eq1=9", &[], "needs a value for"),
    ] {
        let page = api.page(&format!("objects?service=Locker{parameters}")).await;
        let links = page.split("href=\"/ui/objects/Locker/").skip(1).map(|rest| rest.split_once('"').unwrap().0);
        assert_eq!(links.collect::<Vec<_>>(), keys, "{parameters}");
        assert!(page.contains(text) && !page.contains("<b>&quot;"), "{parameters}: {page}");
    }
}

#[tokio::test]
async fn mistaken_service_or_index_gets_a_suggestion() {
    let api = TestApi::new(Headless::with(registry()));
    for method in [Method::GET, Method::DELETE] {
        for name in ["Locker/owner", "locker/by_onwer", "Cabinet/by_owner", "Cabinet/by_size"] {
            let (status, error) = api.send(method.clone(), &format!("/indexes/{name}"), "").await;
            let suggests = error.to_string().contains("did you mean `by_owner` of `Locker`?");
            assert!(status == 404 && suggests == (name != "Cabinet/by_size"), "{name}: {error}");
        }
    }
}
