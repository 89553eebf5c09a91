//! The steady load on the application `shop`. Each client makes one request after the other, under a name of its own.

use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_model::id::Millis;
use e2e::events::Events;
use e2e::feed::{Entry, WORDS};
use e2e::transactions;
use serde_json::json;
use tokio::task::JoinSet;

use super::DayShape;
use super::clients::{Clients, Listeners, Miss};

/// A flow whose steps are no longer than this counts as a short request.
const SHORT_STEP: Duration = Duration::from_millis(10);
/// The number of carts that a client fills in turn. Each cart lives through all releases.
const CARTS: usize = 16;
/// The shortest time of a job of the depot. Its timeouts take half of that, which a busy machine must not exceed.
const JOB_TIME_MIN: Duration = Duration::from_secs(6);
/// More blocking steps than a node runs at once for one handler.
const BLOCKING_STEPS: u32 = 100;
/// The time for which the caller of a long call waits.
const LONG_CALL: Duration = Duration::from_secs(12);
const WATCHED: &str = "/Account/watched/balance";

pub(super) fn start(clients: &Arc<Clients>, shape: DayShape, has_deployment: bool) -> JoinSet<()> {
    let longest = shape.longest_step;
    let mut tasks = JoinSet::new();
    tasks.spawn(fill_carts(Arc::clone(clients)));
    tasks.spawn(watch_deposits(Arc::clone(clients)));
    let job_time = longest.max(JOB_TIME_MIN);
    // Further copies would wait so long for a thread that the node rightly warns.
    tasks.spawn(run_jobs(Arc::clone(clients), "print_labels", 0, BLOCKING_STEPS, job_time));
    for copy in 0..shape.scale {
        for (handler, steps) in [("ship", 16), ("restock", 32), ("restock_within", 32)] {
            tasks.spawn(run_jobs(Arc::clone(clients), handler, copy, steps, job_time));
        }
        for length in [SHORT_STEP, longest / 10, longest / 3, longest * 2 / 3, longest] {
            tasks.spawn(place_orders(Arc::clone(clients), format!("order-{copy}-{}ms", length.as_millis()), length));
        }
        tasks.spawn(read_stories(Arc::clone(clients), format!("story-{copy}"), longest / 2));
        if has_deployment {
            for length in [SHORT_STEP, longest / 2, longest] {
                tasks.spawn(deliver(Arc::clone(clients), format!("parcel-{copy}-{}ms", length.as_millis()), length));
            }
        }
    }
    tasks
}

async fn place_orders(clients: Arc<Clients>, name: String, length: Duration) {
    let mut round = 0;
    while clients.next_round().await {
        round += 1;
        place_order(&clients, &format!("{name}-{round}"), length).await;
    }
}

pub(super) async fn place_order(clients: &Clients, key: &str, length: Duration) {
    if call_flow(clients, &format!("/Order/{key}/place"), length).await {
        clients.promise(key, &["reserve", "charge", "pack", "remind"]);
    }
}

/// Calls a flow with one long step. The caller expects the result on its first connection.
pub(super) async fn wait_for_charge(clients: Arc<Clients>, key: String) {
    let path = format!("/Order/{key}/charge");
    if clients.call_and_wait(&path, json!(Millis::of(LONG_CALL))).await.is_some() {
        clients.promise(&key, &["charge"]);
    }
}

/// Calls a handler of the depot, whose flows have `steps` steps and take about `length`.
async fn run_jobs(clients: Arc<Clients>, handler: &str, copy: usize, steps: u32, length: Duration) {
    let mut round = 0;
    while clients.next_round().await {
        round += 1;
        let key = format!("{handler}-{copy}-{round}");
        let job = json!({ "key": key, "steps": steps, "ms": Millis::of(length) });
        if clients.call(&format!("/Depot/{handler}"), job, &key).await.is_some() {
            for step in 0..steps {
                clients.promise(&key, &[&step.to_string()]);
            }
        }
    }
}

async fn deliver(clients: Arc<Clients>, name: String, length: Duration) {
    let mut round = 0;
    while clients.next_round().await {
        round += 1;
        let key = format!("{name}-{round}");
        if call_flow(&clients, &format!("/Courier/{key}/deliver"), length).await {
            clients.promise(&key, &["collect", "drive"]);
        }
    }
}

/// Calls a flow whose longest step takes `length`, and returns whether it has succeeded.
async fn call_flow(clients: &Clients, path: &str, length: Duration) -> bool {
    let begun = Instant::now();
    let answer = clients.call(path, json!(Millis::of(length)), "once").await;
    if length <= SHORT_STEP {
        clients.time(path, begun);
    }
    answer.is_some()
}

/// Starts streaming steps, and reads each stream while its step runs.
async fn read_stories(clients: Arc<Clients>, name: String, length: Duration) {
    let mut round = 0;
    while clients.next_round().await {
        round += 1;
        let key = format!("{name}-{round}");
        let (path, begun) = (format!("/Order/{key}/narrate/send"), Instant::now());
        let accepted = clients.call(&path, json!(Millis::of(length)), "once").await;
        clients.time(&path, begun);
        if accepted.is_none() {
            continue;
        }
        clients.promise(&key, &["narrate"]);
        let stream = format!("/Order/{key}/story");
        match tokio::time::timeout(clients.patience, read_words(&clients, &stream)).await {
            Ok(Some(words)) if !words.iter().copied().eq(0..WORDS) => clients.fail(&stream, &format!("read {words:?}")),
            Ok(_) => {}
            Err(_) => clients.fail(&stream, "the stream does not end"),
        }
    }
}

/// Reads a stream until it is closed, and applies its retry marks. Returns `None` if a request has failed.
async fn read_words(clients: &Clients, stream: &str) -> Option<Vec<u64>> {
    let mut words = Vec::new();
    let mut offset = "-1".to_owned();
    loop {
        let page = clients.read(&format!("{stream}?offset={offset}&live=long-poll")).await?;
        // A poll without entries has no body.
        for entry in page.json::<Option<Vec<Entry>>>().unwrap_or_default() {
            match entry {
                Entry::Word { index, .. } => words.push(index),
                Entry::Discard(count) => words.truncate(words.len().saturating_sub(usize::try_from(count).unwrap())),
                Entry::Turn(_) | Entry::Flow(_) => unreachable!("a story has only words"),
            }
        }
        if page.header("stream-closed") == "true" {
            return Some(words);
        }
        offset = page.header("stream-next-offset").to_owned();
    }
}

/// Adds items in turns and in transactions. Finally reads the carts, which are the ledger of these effects.
async fn fill_carts(clients: Arc<Clients>) {
    let mut round = 0;
    while clients.next_round().await {
        round += 1;
        let key = format!("item-{round}");
        let (cart, next_cart) = (format!("cart-{}", round % CARTS), format!("cart-{}", (round + 1) % CARTS));

        let (path, begun) = (format!("/Cart/{cart}/add"), Instant::now());
        if clients.call(&path, json!(format!("{key}/turn")), &key).await.is_some() {
            clients.promise(&key, &["turn"]);
        }
        clients.time(&path, begun);

        let parts = json!([
            { "service": "Cart", "key": cart, "handler": "add", "input": format!("{key}/first") },
            { "service": "Cart", "key": next_cart, "handler": "add", "input": format!("{key}/second") },
        ]);
        let begun = Instant::now();
        if clients.call(transactions::RUN, parts, &key).await.is_some() {
            clients.promise(&key, &["first", "second"]);
        }
        clients.time(transactions::RUN, begun);
    }
    for cart in 0..CARTS {
        if let Some(answer) = clients.read(&format!("/Cart/cart-{cart}/items")).await {
            let items: Vec<String> = answer.json();
            clients.record().stored.extend(items);
        }
    }
}

/// Makes deposits, and waits until a watch shows each of them.
async fn watch_deposits(clients: Arc<Clients>) {
    const DEPOSIT: &str = "/Account/watched/deposit";
    let mut watch = None;
    let mut round = 0;
    while clients.next_round().await {
        round += 1;
        let begun = Instant::now();
        let Some(answer) = clients.call(DEPOSIT, json!(1), &format!("deposit-{round}")).await else { continue };
        clients.time(DEPOSIT, begun);
        let balance: i64 = answer.json();
        match tokio::time::timeout(clients.patience, until_shown(&clients, watch.take(), balance)).await {
            Ok(open) => watch = open,
            Err(_) => clients.fail(WATCHED, &format!("the watch does not show {balance}")),
        }
    }
}

/// Reads from a watch until it shows `balance`, and reconnects if it ends. Returns the watch unless it has failed.
async fn until_shown(clients: &Clients, mut watch: Option<Events>, balance: i64) -> Option<Events> {
    loop {
        let mut events = match watch.take() {
            Some(events) => events,
            None => clients.repeat(WATCHED, open_watch).await?,
        };
        while let Some(data) = events.try_next().await {
            let Ok(shown) = data.parse::<i64>() else {
                clients.fail(WATCHED, &data);
                return None;
            };
            if shown >= balance {
                return Some(events);
            }
        }
    }
}

async fn open_watch(node: Listeners) -> Result<Events, Miss> {
    let opened = Events::try_open(node.ingress.get(WATCHED)).await?;
    opened.map_err(Miss::from)
}
