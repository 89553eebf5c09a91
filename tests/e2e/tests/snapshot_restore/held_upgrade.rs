//! An upgrade from the real previous release with a held feature level, a rollback and a second upgrade, all under load.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use abide_model::id::Millis;
use e2e::cluster::Plan;
use e2e::{Cli, Cluster, Http, Program, report, wait};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::continuous::{moment, until_restorable};
use super::{ABIDE, ACCOUNTS, OPENING, account, open_accounts, wait_for_transactions, wait_sum};
use crate::app;
use crate::ordinary_day::{level, until_level};
use crate::released_folders::{PREVIOUS, released_program};

const HOLD: &str = "ABIDE_UPGRADE__HOLD_LEVEL";
const CLIENTS: u64 = 4;
/// The rounds that the load completes before the test goes on.
const ROUNDS_PER_WAIT: i64 = 20;

/// The programs of one version of Abide.
struct Version {
    bank: String,
    command: String,
}

#[derive(Default)]
struct Progress {
    rounds: AtomicI64,
    is_closed: AtomicBool,
    /// The deposits to the account `retried`. Each has its number as its key, and returned that number.
    retried: AtomicI64,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released programs: see folders/README.md"]
async fn single_node_with_held_level_goes_back_and_forward() {
    go_back_and_forward(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released programs: see folders/README.md"]
async fn cluster_with_held_level_goes_back_and_forward() {
    go_back_and_forward(3).await;
}

async fn go_back_and_forward(nodes: usize) {
    let bank = released_program(PREVIOUS).expect("E2E_RELEASED has the previous release");
    let command = Path::new(&bank).with_file_name("abide").display().to_string();
    let released = &Version { bank, command };
    let released_level = u32::from(abide_model::codec::FLOOR);
    let current = Version { bank: app("bank").to_owned(), command: ABIDE.to_owned() };
    let store = tempfile::tempdir().unwrap();
    let place = store.path().display().to_string();
    let plan = Plan::new(&released.bank).env("ABIDE_SNAPSHOT__TO", &place).env("ABIDE_SNAPSHOT__KEY", "plain");
    let mut cluster = plan.env(HOLD, released_level.to_string()).start(nodes).await;
    let (ingress, admin) = (cluster.node(0).ingress.clone(), cluster.node(0).admin.clone());
    until_level(&cluster, released_level).await;
    Cli::at(ABIDE, &admin, &ingress).ok("cluster config set snapshot_window 1d");
    until_restorable(&admin).await;
    open_accounts(&ingress).await;
    let progress = Arc::new(Progress::default());
    let mut load = JoinSet::new();
    for client in 0..CLIENTS {
        load.spawn(run_client(client, cluster.doors(), Arc::clone(&progress)));
    }

    let mut moments = vec![mark_phase(&cluster, &progress).await];
    for version in [&current, released, &current] {
        roll(&mut cluster, &progress, |cluster, node| cluster.set_exe(node, &version.bank)).await;
        moments.push(mark_phase(&cluster, &progress).await);
        assert_eq!(level(&cluster, 0).await, released_level);
    }
    check_restores(released, &place, &moments).await;

    roll(&mut cluster, &progress, |cluster, node| cluster.remove_env(node, HOLD)).await;
    until_level(&cluster, abide_model::codec::features()).await;
    moments.push(mark_phase(&cluster, &progress).await);
    progress.is_closed.store(true, Ordering::Relaxed);
    load.join_all().await;
    let rounds = progress.rounds.load(Ordering::Relaxed);
    assert_eq!(ingress.get("/Account/tally/balance").ok::<i64>().await, rounds);
    wait_sum(&ingress, OPENING * ACCOUNTS as i64).await;
    report(&format!("{rounds} rounds on {nodes} nodes"));
    check_restores(&current, &place, &moments).await;
    cluster.end();
}

/// Each round leaves the sum of the accounts unchanged, and adds 1 to the account `tally`.
async fn run_client(client: u64, doors: Vec<Http>, progress: Arc<Progress>) {
    let mut round = 0;
    while !progress.is_closed.load(Ordering::Relaxed) {
        round += 1;
        let (from, to) = (account(client + round), account(client + round + 1));
        let requests = [
            (format!("/Account/{from}/transfer"), json!({ "to": to, "amount": 1 })),
            (format!("/Account/{to}/wire"), json!({ "to": from, "amount": 1 })),
            ("/Account/tally/deposit".to_owned(), json!(2)),
            ("/Account/tally/pay_out".to_owned(), json!(1)),
        ];
        for (path, argument) in requests {
            call(&doors, &path, &argument, &format!("{client}-{round}")).await;
        }
        progress.rounds.fetch_add(1, Ordering::Relaxed);
    }
}

/// Repeats a request on each node in turn until it succeeds.
async fn call(doors: &[Http], path: &str, argument: &Value, key: &str) {
    wait::until(path, || async {
        let mut refusals = Vec::new();
        for door in doors {
            match door.json(path, argument).key(key).answer().await {
                Ok(answer) if answer.status == 200 => return Ok(()),
                other => refusals.push(other),
            }
        }
        Err(refusals)
    })
    .await;
}

/// Restarts one node after the other, each with `change`.
async fn roll(cluster: &mut Cluster, progress: &Progress, change: impl Fn(&mut Cluster, usize)) {
    for node in cluster.running() {
        cluster.stop(node);
        change(cluster, node);
        cluster.restart(node);
        cluster.wait_healthy().await;
        retry_all_deposits(cluster, progress).await;
        until_advanced(progress).await;
    }
}

/// Makes one more deposit, and checks on every node that a retry of each gets its first result.
async fn retry_all_deposits(cluster: &Cluster, progress: &Progress) {
    let deposits = progress.retried.fetch_add(1, Ordering::Relaxed) + 1;
    for door in cluster.doors() {
        for number in 1..=deposits {
            let deposit = door.json("/Account/retried/deposit", 1).key(number.to_string());
            assert_eq!(deposit.ok::<i64>().await, number);
        }
    }
}

async fn until_advanced(progress: &Progress) {
    let wanted = progress.rounds.load(Ordering::Relaxed) + ROUNDS_PER_WAIT;
    wait::until("the load advances", || async {
        let rounds = progress.rounds.load(Ordering::Relaxed);
        if rounds >= wanted { Ok(()) } else { Err(rounds) }
    })
    .await;
}

/// Adds 1 to the account `phase`, and returns a restorable moment after that.
async fn mark_phase(cluster: &Cluster, progress: &Progress) -> Millis {
    cluster.node(0).ingress.json("/Account/phase/deposit", 1).ok::<i64>().await;
    retry_all_deposits(cluster, progress).await;
    until_advanced(progress).await;
    let marked = moment().await;
    until_restorable(&cluster.node(0).admin).await;
    marked
}

async fn check_restores(version: &Version, place: &str, moments: &[Millis]) {
    for (phase, moment) in (1..).zip(moments) {
        let program = Program::new(&version.bank);
        let mut restore = Command::new(&version.command);
        restore.args(["cluster", "restore", "--from", place, "--as-of", &moment.to_string(), "--data"]);
        let output = restore.arg(program.data()).output().unwrap();
        assert!(output.status.success(), "phase {phase}: {output:?}");
        let process = program.start();
        assert_eq!(process.ingress.get("/Account/phase/balance").ok::<i64>().await, phase);
        wait_for_transactions(&process.ingress).await;
        wait_sum(&process.ingress, OPENING * ACCOUNTS as i64).await;
    }
}
