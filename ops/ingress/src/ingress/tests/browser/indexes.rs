//! Pages, counts and live queries of indexes.

use abide_engine::metrics::recorder;
use abide_model::quota::QuotaSubject;
use abide_sdk::IndexRequest;

use super::query_token::exchange;
use super::*;

const BY_RANK: &str = "/restate/index/Chore/by_rank";
const MINE: &str = "/restate/index/Chore/mine";
const BILLED: &str = "/restate/index/Chore/billed";
const RANK_OF_USERS: i64 = 701;

#[object(
    index(mine(owner, rank), counted, public, authorize = is_own),
    index(billed(rank, owner), public, require = "billing")
)]
pub(super) struct Chore {
    #[index]
    owner: String,
    #[index(public)]
    rank: i64,
    #[index(public)]
    due: Millis,
}

fn is_own(request: &IndexRequest) -> bool {
    match request.value::<i64>("rank") {
        Some(RANK_OF_USERS) => request.is_caller("owner") && request.issuer().is_some(),
        _ => request.is_caller("owner"),
    }
}

#[handlers]
impl Chore {
    fn assign(&mut self, _cx: &mut Turn, (owner, rank): (String, i64)) {
        self.owner = owner;
        self.rank = rank;
        self.due = Millis(rank.unsigned_abs());
    }
}

impl Site {
    pub(super) async fn assign(&self, key: &str, owner: &str, rank: i64) {
        let line = format!("POST /Chore/{key}/assign");
        let reply = self.ingress.request_as(&self.admin, &line, &json!([owner, rank]).to_string()).await;
        assert_eq!(reply.status, 200, "{reply:?}");
    }

    async fn query_as(&self, token: &str, path: &str) -> Reply {
        self.ingress.request_as(token, &format!("GET {path}"), "").await
    }
}

#[track_caller]
fn keys(page: &Json) -> Vec<&str> {
    let Some(hits) = page["hits"].as_array() else { panic!("{page}") };
    hits.iter().map(|hit| hit["key"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn query_with_ranges_and_cursors_returns_uncached_pages_and_counts() {
    let site = Site::open().await;
    for (key, rank) in [("a", 10), ("b", -1), ("c", 9), ("%C3%A9%22%0A%00", i64::MAX)] {
        site.assign(key, "é &\0", rank).await;
    }
    let first = site.get(&format!("{BY_RANK}?order=desc&limit=3"), &[]).await;
    assert_eq!(first.header("cache-control"), Some("no-store"));
    let first = first.json();
    assert_eq!(keys(&first), ["é\"\n\0", "a", "c"]);
    assert_eq!(first["hits"][0]["values"], json!([i64::MAX]));
    let rest = site.get(&format!("{BY_RANK}?order=desc&after={}", first["next"].as_str().unwrap()), &[]).await;
    assert_eq!(rest.body, r#"{"hits":[{"key":"b","values":[-1]}],"next":null}"#);

    for mode in ["linear", "bounded=1s", "stale"] {
        let page = site.get(&format!("{BY_RANK}?gt=-1&lte=10"), &[("x-abide-read", mode)]).await.json();
        assert_eq!(keys(&page), ["c", "a"], "{mode}");
    }
    assert_eq!(site.get(&format!("{BY_RANK}/count?gte=9"), &[]).await.body, r#"{"count":3,"exact":true}"#);
}

#[tokio::test]
async fn bad_query_in_every_form_names_its_cause_and_is_counted() {
    let counted = || -> usize {
        let prefix = r#"abide_ingress_requests_total{service="restate",handler="index",class="4xx"} "#;
        let page = recorder().render();
        page.lines().find_map(|line| line.strip_prefix(prefix)).map_or(0, |count| count.parse().unwrap())
    };
    let before = counted();
    let site = Site::open().await;
    let refused = [
        (format!("{BY_RANK}?eq=high"), 400, "`high` is not a value of the field `rank`"),
        (format!("{BY_RANK}?eq=1&gt=2"), 400, "rank"),
        (format!("{BY_RANK}?rank=1"), 400, "unknown parameter `rank`"),
        (format!("{BY_RANK}?limit=0"), 400, "`limit`"),
        (format!("{BY_RANK}?limit=1001"), 400, "1 to 1000"),
        (format!("{BY_RANK}?after=x"), 400, "`after`"),
        (format!("{BY_RANK}?until=x"), 400, "`until`"),
        (format!("{BY_RANK}?scope=a+b"), 400, "scope"),
        (format!("{BY_RANK}/count?limit=1"), 400, "a count takes no `limit`"),
        (format!("{MINE}?eq={}", "x".repeat(257)), 400, "256 bytes"),
        (format!("{MINE}?eq=ann"), 403, "AB0434"),
        ("/restate/index/Chore/by_owner".to_owned(), 404, "no public index `by_owner`"),
        ("/restate/index/Chore/missing".to_owned(), 404, "`missing`"),
        ("/restate/index/Missing/by_rank".to_owned(), 404, "`Missing`"),
    ];
    for (path, status, cause) in &refused {
        let single = site.get(path, &[]).await;
        assert!(single.status == *status && single.body.contains(cause), "{path}: {single:?}");
        assert_eq!(site.get(path, &[EVENTS]).await.text(), single.text());
        let event = site.subscribe(&[], json!([{ "id": "1", "watch": path }])).await.data().await;
        assert_eq!(event, json!({ "id": "1", "status": status, "error": single.json() }));
    }
    assert!(counted() >= before + 3 * refused.len());

    assert_eq!(site.get(BY_RANK, &[("x-abide-read", "fast")]).await.status, 400);
    assert_eq!(site.get(BY_RANK, &[("origin", "https://other.example")]).await.status, 403);
    assert_eq!(client::call(site.ingress.addr, BY_RANK).await.status, 405);
    let list = json!([{ "id": "1", "stream": BY_RANK }, { "id": "2", "watch": BY_RANK, "argument": 1 }]);
    let opened = site.subscribe(&[], list).await.by_id(2).await;
    assert!(opened.values().all(|event| event.data["status"] == 400), "{opened:?}");
}

#[tokio::test]
async fn customer_with_ranges_counts_or_a_foreign_cursor_sees_only_own_objects() {
    let site = Site::restricted().await;
    for (key, owner, rank) in [("a", "ann", 5), ("b", "anna", 1), ("c", "anna", 2)] {
        site.assign(key, owner, rank).await;
    }
    let ann = site.ingress.token("ann", "invoke", json!({})).await;
    let anna = site.ingress.token("anna", "invoke", json!({})).await;
    for query in ["", "/count", "?eq=anna", "/count?eq=anna", "?gte=ann", "?gte=ann&lte=anna", "?eq=%22null%22"] {
        let reply = site.query_as(&ann, &format!("{MINE}{query}")).await;
        assert!(reply.status == 403 && reply.json()["abide_code"] == "AB0434", "{query}: {reply:?}");
    }
    let foreign = site.query_as(&anna, &format!("{MINE}?eq=anna&limit=1")).await.json();
    let page = site.query_as(&ann, &format!("{MINE}?eq=ann&after={}", foreign["next"].as_str().unwrap())).await;
    assert_eq!(page.status, 400);
    assert_eq!(keys(&site.query_as(&ann, &format!("{MINE}?eq=ann")).await.json()), ["a"]);
    assert_eq!(site.query_as(&ann, &format!("{MINE}/count?eq=ann")).await.json()["count"], 1);
}

#[tokio::test]
async fn token_for_one_scope_queries_only_that_scope() {
    let site = Site::restricted().await;
    site.assign("plain", "ann", 1).await;
    let tenant = site.ingress.token("tenant", "invoke", json!({ "key_prefixes": ["⟦s⟧"] })).await;
    let stored = site.ingress.request_as(&tenant, "POST /restate/scope/s/call/Chore/own/assign", r#"["ann",1]"#).await;
    assert_eq!(stored.status, 200);
    assert_eq!(keys(&site.query_as(&tenant, &format!("{BY_RANK}?scope=s")).await.json()), ["own"]);
    assert_eq!(keys(&site.query_as(&site.admin, BY_RANK).await.json()), ["plain"]);
    for query in ["", "?scope=t", "?scope="] {
        assert_eq!(site.query_as(&tenant, &format!("{BY_RANK}{query}")).await.status, 403, "{query}");
    }
}

#[tokio::test]
async fn index_with_require_needs_the_claim_also_on_loopback() {
    let site = Site::restricted().await;
    let clerk = site.ingress.token("clerk", "invoke", json!({ "claims": ["billing"] })).await;
    assert_eq!(site.ingress.request_as(&clerk, "POST /Chore/c/assign", r#"["é &\u0000",9]"#).await.status, 200);
    assert_eq!(keys(&site.query_as(&clerk, &format!("{BILLED}?eq=9&eq=%C3%A9+%26%00")).await.json()), ["c"]);
    assert_eq!(site.query_as(&site.admin, BILLED).await.json()["abide_code"], "AB0433");

    let exposed = Site::open().await;
    assert_eq!(exposed.get(BY_RANK, &[]).await.status, 200);
    for headers in [&[][..], &[EVENTS]] {
        let reply = exposed.get(BILLED, headers).await;
        assert!(reply.status == 403 && reply.body.contains("auth.required"), "{reply:?}");
    }
}

#[tokio::test]
async fn live_page_and_count_beside_a_watch_follow_changes_and_resume() {
    let site = Site::open().await;
    let mut list = json!([
        { "id": "page", "watch": format!("{BY_RANK}?order=desc&limit=1") },
        { "id": "count", "watch": format!("{BY_RANK}/count") },
        { "id": "handler", "watch": "/Board/a/count" },
    ]);
    let mut events = site.subscribe(&[], list.clone()).await;
    assert_eq!(events.by_id(3).await["page"].data["value"], json!({ "hits": [], "next": null }));
    site.assign("a", "ann", 1).await;
    let changed = events.by_id(2).await;
    assert_eq!(keys(&changed["page"].data["value"]), ["a"]);
    assert_eq!(changed["count"].data["value"], json!({ "count": 1, "exact": true }));
    drop(events);

    site.assign("a", "ann", 2).await;
    list[0]["resume"] = changed["page"].data["resume"].clone();
    list[1]["resume"] = changed["count"].data["resume"].clone();
    let resumed = site.subscribe(&[], list).await.by_id(3).await;
    assert_eq!(resumed["page"].data["value"]["hits"][0]["values"], json!([2]));
    assert_eq!(resumed["count"].name, "unchanged");
}

#[tokio::test]
async fn live_query_drops_a_reassigned_object_and_ends_with_its_token() {
    let site = Site::restricted().await;
    site.assign("a", "ann", 1).await;
    let token = site.ingress.token("ann", "invoke", json!({})).await;
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", bearer.as_str())];
    let path = format!("{MINE}?eq=ann");
    let url = format!("{path}&access_token={}", exchange(&site, &token).await);
    assert_eq!(site.get(&url, &[]).await.status, 401);
    assert_eq!(site.subscribe(&headers, json!([{ "id": "1", "watch": url }])).await.data().await["status"], 401);

    let mut single = site.watch(&url, &[]).await;
    let mut shared = site.subscribe(&headers, json!([{ "id": "1", "watch": path }])).await;
    assert_eq!(keys(&single.data().await), ["a"]);
    assert_eq!(keys(&shared.data().await["value"]), ["a"]);
    site.assign("a", "bob", 1).await;
    assert_eq!(single.data().await["hits"], json!([]));
    assert_eq!(shared.data().await["value"]["hits"], json!([]));

    site.ingress.service.0.authenticator.revoke("ann").await.unwrap();
    site.assign("b", "ann", 1).await;
    assert!(single.next().await.is_none());
    assert!(shared.next().await.is_none());
}

#[tokio::test]
async fn idle_live_query_ends_at_the_expiry_of_its_token_or_the_stop() {
    let site = Site::restricted().await;
    let open = async |token: &str| {
        let mut events = site.watch(BY_RANK, &[("authorization", &format!("Bearer {token}"))]).await;
        assert_eq!(events.data().await["hits"], json!([]));
        events
    };
    let mut lasting = open(&site.admin).await;
    let mut expiring = open(&site.ingress.token("ann", "invoke", json!({ "expires": "3s" })).await).await;
    assert!(expiring.next().await.is_none());
    site.assign("a", "ann", 1).await;
    assert_eq!(keys(&lasting.data().await), ["a"]);
    site.ingress.service.0.stopping.request();
    assert!(lasting.next().await.is_none());
}

#[tokio::test]
async fn live_queries_beyond_the_watchers_or_a_quota_may_retry() {
    let site = Site::open().await;
    let slots = &site.ingress.service.0.watcher_slots;
    let free = slots.free();
    let list = |count: usize| (0..count).map(|id| json!({ "id": id.to_string(), "watch": BY_RANK })).collect();
    let is_refused = |event: &SentEvent, cause: &str| {
        event.data["status"] == 429 && event.data["retryAfter"] == 1 && event.data.to_string().contains(cause)
    };
    let mut events = site.subscribe(&[], list(free)).await;
    assert!(events.by_id(free).await.values().any(|event| is_refused(event, "too many watchers")));
    assert_eq!(site.get(BY_RANK, &[EVENTS]).await.status, 429);
    assert_eq!(site.get(BY_RANK, &[]).await.status, 200);
    drop(events);
    assert_eq!(slots.free(), free);

    site.ingress.set_quota(QuotaSubject::Service("Chore"), "1 0").await;
    let opened = site.subscribe(&[], list(30)).await.by_id(30).await;
    assert!(opened.values().any(|event| is_refused(event, "service/Chore")), "{opened:?}");
}

#[tokio::test]
async fn jwt_and_token_with_one_name_differ_only_in_their_issuer() {
    let site = Site::restricted().await;
    let jwt = include_str!("../../../../../admin/src/tests/access/audience-abide.jwt").trim();
    let own = format!("{MINE}?eq=ada");
    assert_eq!(site.query_as(jwt, &own).await.status, 200);
    let token = site.ingress.token("ada", "invoke", json!({})).await;
    assert_eq!([site.query_as(&token, &own).await.status, site.query_as(jwt, &own).await.status], [200, 200]);
    let strict = format!("{own}&eq={RANK_OF_USERS}");
    assert_eq!([site.query_as(&token, &strict).await.status, site.query_as(jwt, &strict).await.status], [403, 200]);
}

#[tokio::test]
async fn live_pages_that_meet_at_a_cursor_show_each_row_once() {
    for (order, sign) in [("asc", 1), ("desc", -1)] {
        let site = Site::open().await;
        for (key, rank) in [("a", 10), ("b", 20), ("c", 30)] {
            site.assign(key, "ann", sign * rank).await;
        }
        let path = format!("{BY_RANK}?order={order}");
        let page = site.get(&format!("{path}&limit=2"), &[]).await.json();
        let cursor = page["next"].as_str().unwrap();
        let mut first = site.watch(&format!("{path}&until={cursor}"), &[]).await;
        let mut second = site.watch(&format!("{path}&after={cursor}"), &[]).await;
        assert_eq!(first.data().await, json!({ "hits": page["hits"], "next": null }));
        assert_eq!(keys(&second.data().await), ["c"]);

        site.assign("new", "ann", sign).await;
        assert_eq!(keys(&first.data().await), ["new", "a", "b"]);
        assert!(site.get(&format!("{path}&until={cursor}&limit=2"), &[]).await.json()["next"].is_string());
        site.assign("b", "ann", sign * 40).await;
        assert_eq!(keys(&first.data().await), ["new", "a"]);
        assert_eq!(keys(&second.data().await), ["c", "b"]);
    }
}

#[tokio::test]
async fn typed_query_takes_early_millis_and_names_the_fields() {
    let site = Site::open().await;
    let typed = [("x-abide-typed", "1")];
    site.assign("1990", "ann", 631_152_000_000).await;
    site.assign("1970", "ann", 5_097_600_000).await;
    for (query, key) in [("gte=631152000000", "1990"), ("eq=5097600000", "1970"), ("lt=1980-01-01T00:00:00Z", "1970")] {
        let path = format!("/restate/index/Chore/by_due?{query}");
        let page = site.get(&path, &typed).await.json();
        assert_eq!(keys(&page), [key]);
        assert_eq!(page["fields"], "due");
        assert_eq!(site.subscribe(&typed, json!([{ "id": "1", "watch": path }])).await.data().await["value"], page);
    }
}
