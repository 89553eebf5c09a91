//! The content that the archives of `80b251e5` added.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use abide_api::input;
use e2e::http::{Sent, call_once, outcome_once};
use e2e::{Process, ranking, transactions, wait};
use serde_json::{Value, json};

use super::{abide, check_content, check_transactions, is_before_20_december_2036, unpack};
use crate::app;

const ACCOUNTS: usize = 54;

fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

fn saved_feed_position() -> &'static str {
    include_str!("../../folders/80b251e5-feed-position.txt").trim()
}

pub(super) async fn changed_accounts(process: &Process, after: Option<&str>) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    let mut query = after.map(|position| format!("?after={}", encoded(position))).unwrap_or_default();
    loop {
        let page: Value = process.admin.get(&format!("/feeds/Account{query}")).ok().await;
        let objects = page["changes"].as_array().unwrap().iter().filter(|change| change.get("state").is_some());
        keys.extend(objects.map(|change| change["key"].as_str().unwrap().to_owned()));
        if page["caughtUp"] == true {
            return keys;
        }
        query = format!("?after={}", encoded(page["next"].as_str().unwrap()));
    }
}

/// Waits for the work in flight, so the balances are stable afterwards.
pub(super) async fn check_additions(process: &Process) {
    let balance = async |key: &str| process.ingress.get(&format!("/Account/{key}/balance")).ok::<i64>().await;
    wait::until("the queued payouts have run", || async {
        let left = balance("busy").await;
        if left == 260 { Ok(()) } else { Err(left) }
    })
    .await;
    // A new transaction would commit now that `busy` is free, so only the stored one can abort.
    let nodes = std::slice::from_ref(&process.ingress);
    let held = outcome_once(nodes, transactions::RUN, transactions::transfer("t2", "busy", 40), "held").await;
    assert!(held.status == 409 && held.text().contains("AB0527"), "{held:?}");
    for (key, expected) in [("gone", 0), ("w1", 70), ("w2", 30), ("t2", 100), ("busy", 260)] {
        assert_eq!(balance(key).await, expected, "{key}");
    }

    assert_eq!(changed_accounts(process, None).await.len(), ACCOUNTS);
    check_index_and_results(process, ACCOUNTS).await;
}

pub(super) async fn check_index_and_results(process: &Process, accounts: usize) {
    assert_eq!(ranking::count(&process.ingress).await, accounts as u64);
    let richest: Value = process.ingress.get(&format!("{}?order=desc&limit=3", ranking::BY_BALANCE)).ok().await;
    let keys: Vec<_> = richest["hits"].as_array().unwrap().iter().map(|hit| hit["key"].as_str().unwrap()).collect();
    assert_eq!(keys, ["k5", "k50", "k49"]);

    if is_before_20_december_2036() {
        let nodes = std::slice::from_ref(&process.ingress);
        assert_eq!(call_once::<i64>(nodes, "/Account/k3/deposit", 7, "once").await, 37);
        check_journals(process).await;
    }
}

async fn check_journals(process: &Process) {
    for (account, handler, key, entry) in
        [("k7", "pay_out", "paid", "confirm payment"), ("w1", "wire", "wire", "withdraw")]
    {
        let target = json!({
            "target": "idempotentInvocation",
            "service": "Account",
            "key": account,
            "handler": handler,
            "idempotencyKey": key,
        });
        let found: Value = process.ingress.json("/restate/lookup", target).ok().await;
        let id = found["invocationId"].as_str().unwrap();
        // Since `be1b82d6`, the sample keeps these journals for only a day.
        let details: Value = process.admin.get(&format!("/invocations/{id}")).ok().await;
        let completed_at = input::time(details["completed_at"].as_str().unwrap()).unwrap();
        let retention = input::duration(details["journal_retention"].as_str().unwrap()).unwrap();
        if SystemTime::from(completed_at) + retention < SystemTime::now() + Duration::from_secs(600) {
            continue;
        }
        let journal: Value = process.admin.get(&format!("/invocations/{id}/journal")).ok().await;
        assert!(journal.to_string().contains(entry), "{journal}");
    }
}

pub(super) async fn check_feed_continues(process: &Process) {
    assert_eq!(changes_after(process, saved_feed_position()).await, ["busy", "k1", "k2", "k3", "k5", "k7"]);
}

pub(super) async fn changes_after(process: &Process, position: &str) -> Vec<String> {
    let mut changed = changed_accounts(process, Some(position)).await;
    // The delayed deposit and the yearly schedule change these accounts on later dates.
    changed.remove("k4");
    changed.remove("k8");
    Vec::from_iter(changed)
}

async fn check_restore(flags: &[&str]) {
    let program = unpack("80b251e5-snapshots", app("bank"));
    let data = program.data().display().to_string();
    let store = program.path("snapshots").display().to_string();
    abide(&[&["cluster", "restore", "--from", &store, "--data", &data], flags].concat());
    let process = program.start();
    check_additions(&process).await;
    check_content(&process).await;
    let refused = process.admin.get(&format!("/feeds/Account?after={}", encoded(saved_feed_position()))).expect().await;
    assert_eq!(refused.status, 409, "{refused:?}");
    check_transactions(&process).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_of_80b251e5_restored_keep_their_content() {
    check_restore(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_of_80b251e5_restored_into_more_partitions_keep_their_content() {
    check_restore(&["--partitions", "16"]).await;
}

struct DeskUser {
    subject: String,
    token: String,
}

impl DeskUser {
    async fn sign_in(process: &Process, name: &str, role: &str) -> Self {
        let session: Value = process.ingress.json("/demo/sign-in", json!({ "name": name, "role": role })).ok().await;
        let text = |field: &str| session[field].as_str().unwrap().to_owned();
        Self { subject: text("subject"), token: text("token") }
    }

    fn path(&self, handler: &str) -> String {
        format!("/Customer/{}/{handler}", self.subject)
    }

    fn sign(&self, request: Sent) -> Sent {
        request.header("authorization", format!("Bearer {}", self.token))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn desk_of_80b251e5_upgraded_keeps_its_owners_erasures_and_unique_values() {
    check_desk("80b251e5-desk").await;
}

pub(super) async fn check_desk(archive: &str) {
    let program = unpack(archive, app("desk"));
    let process = program.start();
    let ingress = &process.ingress;
    let ada = DeskUser::sign_in(&process, "Ada", "customer").await;
    let bob = DeskUser::sign_in(&process, "Bob", "customer").await;
    let eve = DeskUser::sign_in(&process, "Eve", "customer").await;
    let kim = DeskUser::sign_in(&process, "Kim", "customer").await;

    let account: Value = ada.sign(ingress.get(&ada.path("account"))).ok().await;
    assert_eq!(account["refunded_cents"], 2500);
    assert_eq!(bob.sign(ingress.get(&ada.path("account"))).expect().await.status, 403);
    assert_eq!(eve.sign(ingress.get(&eve.path("account"))).ok::<Value>().await, Value::Null);
    for (email, status) in [("ada@example.com", 409), ("bob@example.com", 409), ("eve@example.com", 200)] {
        let profile = json!({ "name": "Kim", "email": email });
        let answer = kim.sign(ingress.json(&kim.path("register"), profile)).expect().await;
        assert_eq!(answer.status, status, "{email}: {answer:?}");
    }

    if !is_before_20_december_2036() {
        return;
    }
    let opening = json!({ "subject": "Broken", "text": "I want a refund" });
    let key: String = ada.sign(ingress.json(&ada.path("open"), opening)).key("ticket").ok().await;
    let ticket = format!("/Ticket/{}", encoded(&key));
    let messages: Vec<Value> = ada.sign(ingress.get(&format!("{ticket}/messages?offset=-1"))).ok().await;
    assert_eq!(messages.len(), 2, "{messages:?}");
    for (name, status) in [("Sam", 200), ("Tom", 410)] {
        let agent = DeskUser::sign_in(&process, name, "agent").await;
        let answer = agent.sign(ingress.post(&format!("{ticket}/approve"))).key("approve").expect().await;
        assert_eq!(answer.status, status, "{name}: {answer:?}");
    }
}
