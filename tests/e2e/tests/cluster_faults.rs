//! Measures the impact of faults: `cargo test -p e2e --release cluster_faults -- --ignored --nocapture`.
//!
//! `E2E_RUNS` sets the runs per fault. The default is 20 for killing and isolating the leader, and fewer for other
//! faults. `E2E_FAULTS=kill-leader,isolate-leader` selects faults and prints the table without saving it.
//!
//! A short variant runs with the regular suite.

use std::time::Duration;

use e2e::cluster::Plan;
use e2e::load::{Load, MAILBOX_MAX, Mix, RegisterDeployment};
use e2e::nemesis::Fault;
use e2e::netns::{self, Network, Place};
use e2e::random::Random;
use e2e::table::{Row, Table};
use e2e::{Cli, Cluster, transactions, verdict};
use tokio::time::Instant;

use crate::app;

const NODES: usize = 3;
/// Clients that wait for a result throughout the run.
const WAITS: usize = 200;

fn runs(fault: Fault) -> usize {
    let told = std::env::var("E2E_RUNS").ok().map(|runs| runs.parse().expect("E2E_RUNS is a number"));
    told.unwrap_or(match fault {
        Fault::KillLeader | Fault::Isolate => 20,
        Fault::KillAny | Fault::Pause => 10,
        Fault::Deafen | Fault::Mute => 6,
        Fault::SlowDisk | Fault::ClockAhead | Fault::RollingRestart | Fault::Drain | Fault::Join => 4,
        Fault::BucketDown => 2,
    })
}

#[test]
#[ignore = "it takes a quarter of an hour"]
fn measure_fault_impact() {
    let place = netns::enter("cluster_faults::measure_fault_impact");
    if place == Place::Done {
        return;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let mut plan = Plan::new(app("register")).faulty_machines();
        if place == Place::Inside {
            plan = plan.network(Network::new(NODES + 1));
        }
        make(plan).await;
    });
}

async fn make(plan: Plan) {
    let mut random = Random::from_environment();
    let chosen = std::env::var("E2E_FAULTS").ok();
    let chosen = |fault: Fault| chosen.as_ref().is_none_or(|chosen| chosen.split(',').any(|name| name == fault.name()));
    let mix = Mix { waits: WAITS, edges: true, speed_options: true, ..Mix::default() };
    let mut table = Table::default();
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let build = if cfg!(debug_assertions) { "debug" } else { "release" };
    table.notes.push(format!(
        "{NODES} nodes, their clients and the checkers on one machine with {cores} cores; {build} build."
    ));
    let (registers, ledgers, bankers) = (mix.registers, mix.ledgers, mix.bankers);
    table.notes.push(format!(
        "{} clients, {registers} for registers, {ledgers} for ledgers and {bankers} for the bank. Each runs one operation at a \
         time and pauses up to {:?} in between. After {:?} without a response, a client tries the next node. Latencies \
         include this timeout.",
        registers + ledgers + bankers,
        mix.rest,
        mix.attempt,
    ));
    table.notes.push(
        "One more client sends the same operations in batches. Half of the registers are in a deployment that declares \
         turns, and two thirds of the flows have eager steps."
            .to_owned(),
    );
    let lasting = Fault::ALL.iter().filter(|fault| !fault.duration().is_zero());
    let lasting: Vec<_> = lasting.map(|fault| format!("{} {:?}", fault.name(), fault.duration())).collect();
    table.notes.push(format!("Fault durations: {}.", lasting.join(", ")));
    table.notes.push(format!(
        "{WAITS} more clients wait for one result each through all runs of a fault: calls with and without an idempotency key, and \
         attaches. They count only under waits."
    ));
    table.notes.push(format!(
        "Two more clients reuse idempotency keys after retentions of 0 and 1 s, and one overfills mailboxes of {MAILBOX_MAX}. They \
         count in the last three columns only."
    ));
    table.notes.push(format!(
        "{} more clients run `bank-check --transactions`. They count in no column, and a violation ends the run.",
        transactions::LOAD.clients
    ));
    table.notes.push(
        "clock-ahead-at-restart: the node is killed, restarts an hour ahead, and its clock is corrected while it runs. \
         node-joins: recovery lasts from when the fourth node serves until it has its replicas. The node is drained and removed \
         between runs."
            .to_owned(),
    );
    let mut cluster = plan.start(NODES).await;
    let _deployment = RegisterDeployment::for_cluster(&cluster).await;
    for fault in Fault::ALL.into_iter().filter(|fault| chosen(*fault)) {
        if fault == Fault::BucketDown {
            // Use loopback, where the bucket is reachable.
            let mut cluster = Plan::new(app("register")).bucket().start(NODES).await;
            let _deployment = RegisterDeployment::for_cluster(&cluster).await;
            // Snapshot often enough that some are due during the outage.
            let node = cluster.node(0);
            let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &node.admin, &node.ingress);
            cli.ok("cluster config set snapshot_interval 2000");
            table.rows.push(strike(&mut cluster, fault, mix, &mut random).await);
            e2e::report(&table.rows[table.rows.len() - 1].line());
            cluster.end();
            continue;
        }
        if !fault.is_possible(&cluster) {
            let why = "network namespaces or a C compiler are missing where this was made".to_owned();
            e2e::report(&format!("skipped: {}: {why}", fault.name()));
            table.skipped.push((fault.name().to_owned(), why));
            continue;
        }
        let row = strike(&mut cluster, fault, mix, &mut random).await;
        e2e::report(&row.line());
        e2e::report(&format!("{:#?}", row.failures));
        table.rows.push(row);
    }
    cluster.end();
    e2e::report(&table.markdown());
    for row in &table.rows {
        assert!(row.verdict.is_good(), "{}", row.line());
    }
}

async fn strike(cluster: &mut Cluster, fault: Fault, mix: Mix, random: &mut Random) -> Row {
    let node = cluster.node(0);
    Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &node.admin, &node.ingress)
        .ok(&format!("cluster config set mailbox_max {MAILBOX_MAX}"));
    let load = Load::start(cluster.doors(), mix, random).await;
    let bank_check = transactions::start_check(cluster).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (mut windows, mut recoveries) = (Vec::new(), Vec::new());
    for run in 0..runs(fault) {
        let from = load.recorder().now();
        let blow = fault.strike(cluster, random).await;
        // Let requests that were in flight at recovery finish.
        tokio::time::sleep(Duration::from_millis(500)).await;
        windows.push((from, load.recorder().now()));
        recoveries.push(blow.recovery);
        fault.undo(cluster).await;
        e2e::report(&format!("{} {run}: {blow:?}", fault.name()));
    }
    transactions::assert_passes(bank_check).await;
    let (history, verdict) = verdict::conclude(load, &cluster.node(0).ingress, &cluster.ledger()).await;
    let runs = windows.into_iter().map(|(from, to)| history.measure(from, to)).collect();
    Row {
        fault: fault.name().to_owned(),
        runs,
        recoveries,
        verdict,
        failures: history.failures_by_kind(),
        waits: history.waits(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_waits_under_faults_complete_exactly_once() {
    /// The timeout for finding a leader. Waits are older than this when a leader fails.
    const PATIENCE: Duration = Duration::from_secs(10);
    let plan = Plan::new(app("register"));
    let plan = plan.env("ABIDE_CLUSTER__LEADER_PATIENCE", format!("{}s", PATIENCE.as_secs()));
    let mut cluster = plan.start(NODES).await;
    let mut random = Random::from_environment();
    let _deployment = RegisterDeployment::for_cluster(&cluster).await;
    // Keep the load light for small machines.
    let mix = Mix { registers: 2, ledgers: 2, bankers: 2, waits: WAITS / 4, speed_options: true, ..Mix::default() };
    let load = Load::start(cluster.doors(), mix, &mut random).await;
    let bank_check = transactions::start_check(&cluster).await;
    let old = Instant::now() + PATIENCE;
    Fault::Drain.strike(&mut cluster, &mut random).await;
    tokio::time::sleep_until(old).await;
    for fault in [Fault::KillLeader, Fault::RollingRestart] {
        let blow = fault.strike(&mut cluster, &mut random).await;
        e2e::report(&format!("cluster_faults: {}: {blow:?}", fault.name()));
    }
    transactions::assert_passes(bank_check).await;
    let (history, verdict) = verdict::conclude(load, &cluster.node(0).ingress, &cluster.ledger()).await;
    let (waits, asked_again) = history.waits();
    e2e::report(&format!("cluster_faults: {waits} waits, asked again {asked_again} times; {}", verdict.summary()));
    assert!(verdict.is_good(), "{}", verdict.summary());
    // Each node was stopped once.
    assert!(waits == WAITS / 4 && asked_again > 0, "{waits} waits, asked again {asked_again} times");
    cluster.end();
}
