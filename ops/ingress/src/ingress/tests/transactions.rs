//! Transactions and unique fields over HTTP.

use abide_model::limits::{KEY_BYTES_MAX, PARTS_MAX};
use abide_model::quota::QuotaSubject;
use abide_sdk::Registry;
use abide_sdk::prelude::*;
use serde_json::Value as Json;

use super::client::{Reply, request};
use super::*;

const RUN: &str = "/abide.transaction/run";
/// Tests with both orders cover the first and the later part, whatever the hashes of the keys are.
const KEY_ORDERS: [[&str; 2]; 2] = [["a", "b"], ["b", "a"]];

#[object(was = "Purse")]
struct Wallet {
    coins: u32,
    #[index(unique)]
    label: Option<String>,
}

#[handlers]
impl Wallet {
    #[handler(was = "put")]
    fn add(&mut self, _cx: &mut Turn, coins: i32) -> Result<u32, Terminal> {
        self.coins = self.coins.checked_add_signed(coins).ok_or_else(|| Terminal::new(402, "too few coins"))?;
        Ok(self.coins)
    }

    fn coins(&self, _cx: &Read) -> u32 {
        self.coins
    }

    fn set_label(&mut self, _cx: &mut Turn, label: String) {
        self.label = Some(label);
    }

    #[handler]
    fn cookie(&mut self, cx: &mut Turn) -> bool {
        cx.headers().iter().any(|header| header.key == "cookie")
    }

    #[handler(credentials = [])]
    fn without_credentials(&mut self, cx: &mut Turn) -> bool {
        self.cookie(cx)
    }

    #[handler(require = "billing")]
    fn audit(&self, _cx: &Read) {}

    #[handler(private)]
    fn hidden(&mut self, _cx: &mut Turn) {}

    async fn flow(&mut self, _cx: &mut Flow) {}
}

fn part(key: &str, handler: &str) -> Json {
    json!({ "service": "Wallet", "key": key, "handler": handler })
}

fn add(key: &str, coins: impl Serialize) -> Json {
    json!({ "service": "Wallet", "key": key, "handler": "add", "input": coins })
}

/// An ingress that requires tokens, in a program whose router accepts every path.
struct Wallets {
    ingress: TestIngress,
    /// The token of the next requests.
    token: String,
}

impl Wallets {
    async fn open() -> Self {
        let mut config = config::Config::default();
        config.auth.required = true;
        let node = Headless::founded(Registry::builder().bind::<Wallet>().build()).await;
        let router = Router::new().route("/{*path}", axum::routing::any(|| async { "shadowed" }));
        let settings = settings().with_router(Some(router));
        let ingress = TestIngress::serve(node, Arc::default(), &config, settings, Duration::ZERO);
        let token = ingress.token("ada", "invoke", json!({})).await;
        // The partitions of a new cluster may not have a leader yet.
        for key in ["a", "b"] {
            ingress.until_status(&token, &format!("GET /Wallet/{key}/coins"), 200).await;
        }
        Self { ingress, token }
    }

    async fn sign_in(&mut self, name: &str, rights: Json) {
        self.token = self.ingress.token(name, "invoke", rights).await;
    }

    async fn post(&self, path: &str, headers: &[(&str, &str)], body: impl Serialize) -> Reply {
        let bearer = format!("Bearer {}", self.token);
        let headers = [&[("content-type", "application/json"), ("authorization", bearer.as_str())], headers].concat();
        request(self.ingress.addr, &format!("POST {path}"), &headers, &json!(body).to_string()).await
    }

    async fn get(&self, path: &str) -> Reply {
        self.ingress.request_as(&self.token, &format!("GET {path}"), "").await
    }

    async fn run(&self, parts: &[Json]) -> Reply {
        self.post(RUN, &[], parts).await
    }

    async fn coins(&self) -> String {
        self.run(&[part("a", "coins"), part("b", "coins")]).await.body
    }
}

#[track_caller]
fn assert_part_fails(reply: &Reply, position: usize, status: u16, text: &str) {
    let body = reply.json();
    assert_eq!(reply.status, status, "{reply:?}");
    assert_eq!(body["metadata"]["abide.part"], position.to_string(), "{reply:?}");
    let message = body["message"].as_str().unwrap();
    assert!(message.starts_with(&format!("part {position} (")) && message.contains(text), "{reply:?}");
}

#[tokio::test]
async fn transaction_with_an_idempotency_key_runs_once_on_every_path() {
    let wallets = Wallets::open().await;
    let once = [("idempotency-key", "once"), ("x-abide-read", "stale")];
    let parts = [add("a", 1), add("b", 2)];
    for path in [RUN, "/restate/call/abide.transaction/run"] {
        assert_eq!(wallets.post(path, &once, &parts).await.body, "[1,2]");
    }
    for path in ["/abide.transaction/run/send", "/restate/send/abide.transaction/run"] {
        assert_eq!(wallets.post(path, &once, &parts).await.json()["status"], "PreviouslyAccepted");
    }
    let renamed = json!({ "service": "Purse", "key": "b", "handler": "put", "input": 2 });
    assert_eq!(wallets.post(RUN, &once, [add("a", 1), renamed]).await.body, "[1,2]");
    assert_eq!(wallets.coins().await, "[1,2]");
    let by_key = wallets.get("/restate/invocation/abide.transaction/run/once/attach").await;
    assert!(by_key.status == 400 && by_key.body.contains("repeat the request"), "{by_key:?}");
}

#[tokio::test]
async fn delayed_transaction_holds_no_key_before_its_start() {
    let wallets = Wallets::open().await;
    let parts = [add("a", 1), add("b", 2)];
    let result = async |delay: &str, verb: &str| {
        let sent = wallets.post(&format!("{RUN}/send?delay={delay}"), &[], &parts).await.json();
        wallets.get(&format!("/restate/{verb}/{}", sent["invocationId"].as_str().unwrap())).await
    };
    assert_eq!(result("1h", "output").await.status, 470);
    assert_eq!(result("10ms", "attach").await.body, "[1,2]");
    assert_eq!(wallets.post(&format!("{RUN}?delay=1s"), &[], &parts).await.status, 400);
}

#[tokio::test]
async fn scoped_transaction_has_its_own_objects_and_idempotency_keys() {
    let mut wallets = Wallets::open().await;
    let parts = [add("a", 1), add("b", 2)];
    let path = |scope: &str| format!("/restate/scope/{scope}/call{RUN}");
    for scope in ["s", "t"] {
        assert_eq!(wallets.post(&path(scope), &[("idempotency-key", "once")], &parts).await.body, "[1,2]");
        assert_eq!(wallets.get(&format!("/restate/scope/{scope}/call/Wallet/b/coins")).await.body, "2");
    }
    assert_eq!(wallets.coins().await, "[0,0]");
    assert_eq!(wallets.post(&path("s"), &[], [add("a", 1), add("", 1)]).await.status, 400);

    wallets.sign_in("tenant", json!({ "key_prefixes": ["⟦s⟧"] })).await;
    assert_eq!(wallets.post(&path("s"), &[], &parts).await.body, "[2,4]");
    assert_part_fails(&wallets.post(&path("t"), &[], [add("⟦s⟧a", 1), add("⟦s⟧b", 1)]).await, 0, 403, "only keys");
}

#[tokio::test]
async fn bad_part_is_named_and_changes_nothing() {
    let wallets = Wallets::open().await;
    for [good, bad] in KEY_ORDERS {
        for (second, status, text) in [
            (add(bad, -1), 402, "too few coins"),
            (add(bad, "one"), 400, "string, expected i32"),
            (add(good, 1), 400, "same object"),
            (json!({ "service": "Purse", "key": good, "handler": "coins" }), 400, "same object"),
            (add("", 1), 400, "empty key"),
            (add(&"k".repeat(KEY_BYTES_MAX + 1), 1), 413, "the key"),
            (part(bad, "flow"), 400, "a flow"),
            (part(bad, "hidden"), 400, "not public"),
            (part(bad, "audit"), 403, "`billing`"),
            (part(bad, "missing"), 404, "no handler `missing`"),
            (json!({ "service": "abide.transaction", "key": bad, "handler": "run" }), 404, "not found"),
            (json!({ "service": "Wallet", "handler": "coins" }), 400, "missing field `key`"),
        ] {
            assert_part_fails(&wallets.run(&[add(good, 1), second]).await, 1, status, text);
        }
    }
    assert_eq!(wallets.coins().await, "[0,0]");
}

#[tokio::test]
async fn request_needs_post_and_2_to_16_parts() {
    let wallets = Wallets::open().await;
    let parts: Vec<_> = (0..=PARTS_MAX).map(|number| add(&format!("ä/\0{number}"), number)).collect();
    for count in [0, 1, PARTS_MAX + 1] {
        let reply = wallets.run(&parts[..count]).await;
        assert!(reply.status == 400 && reply.body.contains("2 to 16 parts"), "{reply:?}");
    }
    assert_eq!(wallets.post(RUN, &[], &parts[0]).await.status, 400);
    assert_eq!(wallets.get(RUN).await.status, 405);
    assert_eq!(wallets.run(&parts[..PARTS_MAX]).await.json(), (0..PARTS_MAX).collect::<Json>());
}

#[tokio::test]
async fn token_must_cover_every_part_by_name_and_by_id() {
    let mut wallets = Wallets::open().await;
    let parts = [add("a", 1), add("b", 2)];
    let sent = wallets.post(&format!("{RUN}/send"), &[], &parts).await.json();
    let invocation = format!("/restate/invocation/{}", sent["invocationId"].as_str().unwrap());
    for (prefix, refused) in [("a", 1), ("b", 0)] {
        wallets.sign_in(prefix, json!({ "key_prefixes": [prefix] })).await;
        assert_part_fails(&wallets.run(&parts).await, refused, 403, "only keys");
        for verb in ["attach", "output"] {
            let reply = wallets.get(&format!("{invocation}/{verb}")).await;
            assert!(reply.status == 403 && !reply.body.contains("part"), "{reply:?}");
        }
        assert_eq!(wallets.post(&format!("{invocation}/signal/go"), &[], 1).await.status, 403);
    }
    wallets.sign_in("both", json!({ "key_prefixes": ["a", "b"], "services": ["Wallet"] })).await;
    assert_eq!(wallets.get(&format!("{invocation}/attach")).await.body, "[1,2]");
    let foreign = json!({ "service": "Missing", "key": "b", "handler": "coins" });
    assert_part_fails(&wallets.run(&[add("a", 1), foreign]).await, 1, 403, "only the services");
    assert_eq!(wallets.coins().await, "[1,2]");
}

#[tokio::test]
async fn result_with_a_private_or_restricted_part_is_withheld() {
    let wallets = Wallets::open().await;
    for [open, closed] in KEY_ORDERS {
        for (handler, status) in [("coins", 200), ("hidden", 404), ("audit", 403)] {
            let mut trusted =
                Headless::request("", "run", &json!([add(open, 1), part(closed, handler)]).to_string(), None);
            trusted.service = abide_model::transaction::SERVICE.to_owned();
            trusted.key = None;
            let id = wallets.ingress.node.engine.send(trusted).await.unwrap().invocation;
            assert_eq!(wallets.get(&format!("/restate/attach/{id}")).await.status, status, "{handler}");
        }
    }
}

#[tokio::test]
async fn credential_reaches_the_parts_only_if_all_take_it() {
    let wallets = Wallets::open().await;
    for (handler, expected) in [("cookie", "[true,true]"), ("without_credentials", "[false,false]")] {
        let reply = wallets.post(RUN, &[("cookie", "a=1")], [part("a", "cookie"), part("b", handler)]).await;
        assert_eq!(reply.body, expected);
    }
}

#[tokio::test]
async fn transaction_with_more_parts_than_a_quota_passes_once() {
    let parts: Vec<_> = (0..PARTS_MAX).map(|number| add(&number.to_string(), 1)).collect();
    for (subject, metadata) in [
        (QuotaSubject::Service("Purse"), json!({ "quota": "service/Purse", "abide.part": "0" })),
        (QuotaSubject::Token("ada"), json!({ "quota": "token/ada" })),
    ] {
        let wallets = Wallets::open().await;
        wallets.ingress.set_quota(subject, "2 0").await;
        assert_eq!(wallets.post(&format!("{RUN}/send"), &[], &parts).await.status, 202);
        let reply = wallets.run(&parts).await;
        assert!(reply.status == 429 && reply.header("retry-after").is_some(), "{reply:?}");
        assert_eq!(reply.json()["metadata"], metadata);
    }
}

#[tokio::test]
async fn used_up_bytes_refuse_only_parts_that_write() {
    let wallets = Wallets::open().await;
    let ingress = &wallets.ingress;
    tokio::spawn(ingress.node.engine.quota_usage().clone().measure(ingress.stop.clone()));
    assert_eq!(wallets.run(&[add("a", 1), add("b", 2)]).await.status, 200);
    ingress.set_quota(QuotaSubject::Service("Purse"), "0 5").await;
    ingress.until_status(&wallets.token, "POST /Wallet/a/cookie", 507).await;
    assert_part_fails(&wallets.run(&[part("a", "coins"), add("b", 1)]).await, 1, 507, "service/Purse");
    assert_eq!(wallets.coins().await, "[1,2]");
}

#[tokio::test]
async fn taken_value_is_reported_with_its_field() {
    let wallets = Wallets::open().await;
    tokio::spawn(wallets.ingress.node.engine.indexes().clone().declare(wallets.ingress.stop.clone()));
    assert_eq!(wallets.post("/Wallet/a/set_label", &[], "gold").await.status, 200);
    let alone = wallets.post("/Wallet/b/set_label", &[], "gold").await;
    let claim = json!({ "service": "Wallet", "key": "b", "handler": "set_label", "input": "gold" });
    let in_transaction = wallets.run(&[add("a", 1), claim]).await;
    assert_part_fails(&in_transaction, 1, 409, "label");
    for body in [alone.json(), in_transaction.json()] {
        assert!(body["abide_code"] == "AB0528" && body["metadata"]["abide.field"] == "label", "{body}");
    }
    assert_eq!(wallets.coins().await, "[0,0]");
}
