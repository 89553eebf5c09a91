//! Races of two turns for an order that waits in `cx.until` get one true answer each, through kills and a rolling deploy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use e2e::cluster::Plan;
use e2e::http::{call_once, outcome_once};
use e2e::program::copy_with_new_fingerprint;
use e2e::{Http, report, told, wait};

use crate::app;

const NODES: usize = 3;
const KILLS: usize = 2;
/// The least number of races, unless `E2E_RACES` is set. They go on until the last fault is over.
const RACES: usize = 1_000;
const CLIENTS: usize = 32;
/// Orders that wait through all faults before their race.
const PARKED_ORDERS: usize = 16;
const CUSTOMERS: usize = 10;
/// An idempotency key counts per handler and object, so all requests can use one.
const ONCE: &str = "once";

/// Returns the customer and the price in cents. No two prices are equal, so two mistakes are unlikely to cancel out.
fn purchase(order: usize) -> (String, i64) {
    (format!("customer-{}", order % CUSTOMERS), 100 + i64::try_from(order).unwrap())
}

/// Returns the nodes in the order in which a request tries them.
fn starting_at(nodes: &[Http], first: usize) -> Vec<Http> {
    let mut nodes = nodes.to_vec();
    nodes.rotate_left(first % NODES);
    nodes
}

async fn place(nodes: &[Http], order: usize) {
    let path = format!("/DeliveryOrder/{order}/place/send");
    let answer = outcome_once(&starting_at(nodes, order), &path, purchase(order), ONCE).await;
    assert_eq!(answer.status, 202, "order {order}: {}", answer.text());
}

/// Accepts and withdraws a placed order at once, through two nodes. Returns whether the kitchen has won.
async fn race(nodes: &[Http], order: usize) -> bool {
    let path = |handler: &str| format!("/DeliveryOrder/{order}/{handler}");
    let [accept, withdraw, place] = ["accept", "withdraw", "place"].map(path);
    let [kitchen_nodes, customer_nodes] = [order, order + 1].map(|first| starting_at(nodes, first));
    let (accepted, withdrawn) = tokio::join!(
        outcome_once(&kitchen_nodes, &accept, (), ONCE),
        outcome_once(&customer_nodes, &withdraw, (), ONCE)
    );

    let is_accepted = accepted.status == 200;
    let (winner, loser, stage) =
        if is_accepted { (accepted, withdrawn, "Accepted") } else { (withdrawn, accepted, "Withdrawn") };
    assert_eq!((winner.status, loser.status), (200, 409), "order {order}: {} and {}", winner.text(), loser.text());
    assert!(loser.text().contains(&format!("the order is {stage}")), "order {order}: {}", loser.text());

    // The call repeats the key of the send, so it returns the result of that flow.
    let result: String = call_once(&customer_nodes, &place, purchase(order), ONCE).await;
    assert_eq!(result, stage, "order {order}");
    is_accepted
}

struct RaceProgress {
    next_order: AtomicUsize,
    is_over: AtomicBool,
}

impl RaceProgress {
    async fn reach(&self, orders: usize) {
        wait::until("the races go on", || async {
            let begun = self.next_order.load(Ordering::SeqCst);
            if begun >= orders { Ok(()) } else { Err(begun) }
        })
        .await;
    }
}

/// Runs one race after another, and returns the accepted orders.
async fn run_client(nodes: Vec<Http>, progress: Arc<RaceProgress>) -> Vec<usize> {
    let mut accepted = Vec::new();
    while !progress.is_over.load(Ordering::SeqCst) {
        let order = progress.next_order.fetch_add(1, Ordering::SeqCst);
        place(&nodes, order).await;
        if race(&nodes, order).await {
            accepted.push(order);
        }
    }
    accepted
}

async fn assert_purses(nodes: &[Http], accepted: &[usize]) {
    let mut expected: BTreeMap<String, i64> = (0..CUSTOMERS).map(|order| (purchase(order).0, 0)).collect();
    for order in accepted {
        let (customer, cents) = purchase(*order);
        *expected.entry(customer).or_default() -= cents;
        *expected.entry("kitchen".to_owned()).or_default() += cents;
    }
    for (owner, cents) in expected {
        let stored: i64 = call_once(nodes, &format!("/Purse/{owner}/cents"), (), ONCE).await;
        assert_eq!(stored, cents, "the purse of {owner}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn races_of_accept_and_withdraw_through_faults_get_one_true_answer() {
    let races = told("E2E_RACES").unwrap_or(RACES);
    let folder = tempfile::tempdir().unwrap();
    let next_build = copy_with_new_fingerprint(app("deliveries"), folder.path());
    let mut cluster = Plan::new(app("deliveries")).env("ABIDE_PARTITIONS", "4").start(NODES).await;
    let nodes = cluster.doors();
    for order in 0..PARKED_ORDERS {
        place(&nodes, order).await;
    }

    let progress = Arc::new(RaceProgress { next_order: PARKED_ORDERS.into(), is_over: false.into() });
    let clients: Vec<_> =
        (0..CLIENTS).map(|_| tokio::spawn(run_client(nodes.clone(), Arc::clone(&progress)))).collect();
    let faults = KILLS + NODES;
    for fault in 0..faults {
        progress.reach(races * (fault + 1) / (faults + 1)).await;
        let node = if fault < KILLS { cluster.leader_of(&format!("p{fault}")).await } else { fault - KILLS };
        if fault < KILLS {
            cluster.kill(node);
        } else {
            cluster.stop(node);
            cluster.set_exe(node, &next_build);
        }
        cluster.restart(node);
        cluster.wait_healthy().await;
    }
    progress.reach(races).await;
    progress.is_over.store(true, Ordering::SeqCst);

    let mut accepted = Vec::new();
    for client in clients {
        accepted.extend(client.await.unwrap());
    }
    for order in 0..PARKED_ORDERS {
        if race(&nodes, order).await {
            accepted.push(order);
        }
    }
    let orders = progress.next_order.load(Ordering::SeqCst);
    report(&format!("the kitchen has won {} of {orders} races", accepted.len()));
    assert!((1..orders).contains(&accepted.len()), "one side has won every race");
    assert_purses(&nodes, &accepted).await;
    cluster.end();
}
