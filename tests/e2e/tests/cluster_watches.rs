//! Watches, live queries and live streams over HTTP, through failovers, restarts and revocations.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use abide::client::{Client, HttpTransport};
use e2e::cluster::Plan;
use e2e::events::Events;
use e2e::feed::Entry;
use e2e::http::call_once;
use e2e::look::counted;
use e2e::{Cluster, Http, Sent, ranking, wait};
use hyper::Method;
use samples::bank::Account;
use serde_json::{Value, json};

use crate::app;

const BALANCE: &str = "/Account/a/balance";
const DEPOSIT: &str = "/Account/a/deposit";
const ENTRIES: &str = "/Feed/f/entries?offset=-1&live=sse";
/// Deposits that the watchers must see before and after a failover.
const DEPOSITS: i64 = 20;

async fn start(nodes: usize) -> Cluster {
    Plan::new(app("live")).env("ABIDE_PARTITIONS", "1").start(nodes).await
}

/// A watch or live query of a balance that only grows.
struct Watcher {
    events: Events,
    balance: i64,
}

async fn next_balance(events: &mut Events) -> i64 {
    let event: Value = events.next().await.expect("the watch continues");
    match event["hits"].as_array() {
        Some(hits) => hits.iter().map(|hit| hit["values"][0].as_i64().unwrap()).sum(),
        None => event.as_i64().unwrap(),
    }
}

impl Watcher {
    async fn open(http: &Http, path: &str) -> Self {
        let mut events = Events::open(http.get(path)).await;
        Self { balance: next_balance(&mut events).await, events }
    }

    async fn reach(&mut self, balance: i64) {
        while self.balance < balance {
            let next = next_balance(&mut self.events).await;
            assert!(next > self.balance, "{next} follows {}", self.balance);
            self.balance = next;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_on_follower_or_node_without_replica_continues_through_killed_leader() {
    let mut cluster = start(4).await;
    let (status, leader) = (cluster.status().await, cluster.leader_of("p0").await);
    let voters = &status.partitions.iter().find(|partition| partition.id == "p0").unwrap().members.voters;
    let has_replica = |place: &usize| voters.contains(&cluster.id(&status, *place).unwrap());
    let others: Vec<_> = (0..4).filter(|place| *place != leader).collect();
    assert_eq!(others.iter().filter(|place| !has_replica(place)).count(), 1, "{status:?}");
    let nodes: Vec<_> = others.iter().map(|place| cluster.node(*place).ingress.clone()).collect();

    let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicI64::new(0)));
    let writer = tokio::spawn({
        let (nodes, stop, acknowledged) = (nodes.clone(), Arc::clone(&stop), Arc::clone(&acknowledged));
        async move {
            while !stop.load(Ordering::SeqCst) {
                let key = acknowledged.load(Ordering::SeqCst).to_string();
                acknowledged.store(call_once(&nodes, DEPOSIT, 1, &key).await, Ordering::SeqCst);
            }
        }
    });
    let mut watchers = Vec::new();
    for http in &nodes {
        ranking::count(http).await;
        for path in [BALANCE, ranking::BY_BALANCE] {
            let before = acknowledged.load(Ordering::SeqCst);
            let mut watcher = Watcher::open(http, path).await;
            assert!(watcher.balance >= before, "the first result is older than an acknowledged deposit");
            watcher.reach(before + DEPOSITS).await;
            watchers.push(watcher);
        }
    }
    cluster.kill(leader);
    let before = acknowledged.load(Ordering::SeqCst);
    for watcher in &mut watchers {
        watcher.reach(before + DEPOSITS).await;
    }
    stop.store(true, Ordering::SeqCst);
    writer.await.unwrap();
    // No later commit can hide a lost notification of the last one.
    let last = acknowledged.load(Ordering::SeqCst);
    for watcher in &mut watchers {
        watcher.reach(last).await;
        assert_eq!(watcher.balance, last);
    }
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_token_ends_its_watch_and_stream_only() {
    let mut cluster = start(3).await;
    cluster.stop(0);
    cluster.set_env(0, "ABIDE_AUTH__REQUIRED", "true");
    cluster.restart(0);
    let root = fs::read_to_string(cluster.node(0).data().join("admin-token")).unwrap();
    let with = |token: &str, request: Sent| request.header("authorization", format!("Bearer {}", token.trim()));
    let (admin, http) = (&cluster.node(1).admin, &cluster.node(2).ingress);
    wait::until("all nodes require tokens", || async {
        let anonymous = http.get(BALANCE).expect().await.status;
        let known = with(&root, admin.get("/tokens")).expect().await.status;
        if (anonymous, known) == (401, 200) { Ok(()) } else { Err((anonymous, known)) }
    })
    .await;
    let created = with(&root, admin.json("/tokens", json!({ "name": "app", "role": "invoke" }))).expect().await;
    let token = created.field("token").as_str().unwrap().to_owned();
    let write = async |number: u64| {
        with(&root, http.json(DEPOSIT, 1)).ok::<i64>().await;
        with(&root, http.json("/Feed/f/append", number)).ok::<()>().await;
    };
    let open = async |token: &str| {
        let mut watch = Events::open(with(token, http.get(BALANCE))).await;
        let mut stream = Events::open(with(token, http.get(ENTRIES))).await;
        assert_eq!((watch.next().await, stream.next().await), (Some(1), Some([Entry::Turn(0)])));
        (watch, stream)
    };
    write(0).await;
    let (mut revoked, mut valid) = (open(&token).await, open(&root).await);
    let mut idle = Events::open(with(&token, http.get("/Account/idle/balance"))).await;
    assert_eq!(idle.next().await, Some(0));
    let issued = with(&token, cluster.node(1).ingress.request(Method::POST, "/restate/live/token")).expect().await;
    let url = format!("{BALANCE}?access_token={}", issued.field("token").as_str().unwrap());
    let mut by_query = Events::open(http.get(&url)).await;
    assert_eq!(by_query.next().await, Some(1));

    with(&root, admin.request(Method::DELETE, "/tokens/app")).ok::<Value>().await;
    write(1).await;
    assert_eq!((valid.0.next().await, valid.1.next().await), (Some(2), Some([Entry::Turn(1)])));
    for events in [&mut revoked.0, &mut revoked.1, &mut idle, &mut by_query] {
        assert_eq!(events.next::<Value>().await, None);
    }
    for path in [BALANCE, ENTRIES] {
        assert_eq!(with(&token, http.get(path)).header("accept", "text/event-stream").expect().await.status, 401);
    }
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn typed_watch_after_restart_of_its_node_reconnects() {
    let mut cluster = start(3).await;
    let client = Client::new(Arc::new(HttpTransport::new(cluster.node(2).ingress.base()).unwrap()));
    let mut watch = client.object::<Account>("a").balance().watch();
    let mut next = async || tokio::time::timeout(wait::PATIENCE, watch.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(next().await, 0);

    // The watch reports a change that it missed.
    cluster.kill(2);
    call_once::<i64>(&cluster.doors(), DEPOSIT, 1, "first").await;
    let (balance, mut cluster) = tokio::join!(next(), restart(cluster, 2));
    assert_eq!(balance, 1);

    // The watch does not repeat a result that is unchanged.
    cluster.stop(2);
    let (balance, cluster) = tokio::join!(next(), async {
        let cluster = restart(cluster, 2).await;
        wait_for_watchers(&cluster.node(2).admin, 1).await;
        call_once::<i64>(&cluster.doors(), DEPOSIT, 1, "second").await;
        cluster
    });
    assert_eq!(balance, 2);
    cluster.end();
}

/// Restarts a node on another thread, so that the caller can poll a watch while the node is down.
async fn restart(mut cluster: Cluster, place: usize) -> Cluster {
    let restarted = tokio::task::spawn_blocking(move || {
        cluster.restart(place);
        cluster
    });
    restarted.await.unwrap()
}

async fn wait_for_watchers(admin: &Http, count: u32) {
    wait::until("the node has its watchers", || async {
        let watchers: f64 = counted(admin, "abide_watchers").await.values().sum();
        if watchers == f64::from(count) { Ok(()) } else { Err(watchers) }
    })
    .await;
}

/// A node that waited for its open responses would cut their connections at its deadline, and [`Events::next`] would
/// panic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_stop_with_open_watches_ends_them_instead_of_waiting() {
    let mut cluster = start(3).await;
    let leader = cluster.leader_of("p0").await;
    for place in [(leader + 1) % 3, leader] {
        let http = cluster.node(place).ingress.clone();
        let (mut watcher, mut stream) = (Watcher::open(&http, BALANCE).await, Events::open(http.get(ENTRIES)).await);
        let poll = tokio::spawn(http.get("/Feed/f/entries?offset=now&live=long-poll").within(wait::PATIENCE).expect());
        wait_for_watchers(&cluster.node(place).admin, 3).await;
        cluster.stop(place);
        assert_eq!((watcher.events.next::<Value>().await, stream.next::<Value>().await), (None, None));
        assert_eq!(poll.await.unwrap().status, 204);
        cluster.restart(place);
        cluster.wait_healthy().await;
    }
    cluster.end();
}
