//! Running steps at stops and leader moves, new handlers during a deploy, and a held feature level.
//!
//! A closed [`LedgerGate`] keeps the steps of `shop` running, so the results do not depend on the machine's speed.

use std::fs;
use std::process::Command;
use std::time::Duration;

use e2e::cluster::Plan;
use e2e::ledger::{self, LedgerGate};
use e2e::{Answer, Cli, Cluster, Http, Process, Program, wait};
use hyper::Method;
use serde_json::Value;

use crate::app;
use crate::ordinary_day::{
    ABIDE, POLL_INTERVAL, RELEASE, STOP_WAIT, level, partition_of, pin, times_begun, until_begun, until_level,
};

const KEY: &str = "order";
const WAITING: &str = "waiting for running steps";
const CUT_OFF: &str = "abide_steps_cut_off_total";
/// A wait that outlasts the harness's timeout for an exit.
const ENDLESS_WAIT: &str = "5m";

#[tokio::test]
async fn single_node_stopped_during_steps_repeats_none() {
    let program = single_node();
    let process = program.start();
    let gate = LedgerGate::close(&program.ledger());
    let mut charges = Vec::new();
    for number in 0..20 {
        let key = format!("{KEY}-{number}");
        let id = send(&process.ingress, &key, "charge", 2_000).await;
        charges.push((key, id));
    }
    for (key, _) in &charges {
        until_begun(&program.ledger(), key, 1).await;
    }
    process.terminate();
    let line = until_logged(&process, WAITING).await;
    assert!(line.contains(" INFO "), "{line}");
    drop(gate);
    let ended = process.ended();
    assert_eq!(ended.code, Some(0), "{ended:?}");

    let process = program.start();
    for (key, id) in &charges {
        assert_eq!(attach(&process.ingress, id).await.status, 200, "{key}");
        assert_eq!(times_begun(&program.ledger(), key), 1, "{key}");
    }
}

#[tokio::test]
async fn single_node_that_waits_for_a_step_keeps_serving() {
    let store = tempfile::tempdir().unwrap();
    let with_backups = single_node().env("ABIDE_SNAPSHOT__TO", store.path().display().to_string());
    for program in [single_node(), with_backups] {
        let process = program.start();
        let gate = LedgerGate::close(&program.ledger());
        send(&process.ingress, KEY, "charge", 0).await;
        until_begun(&program.ledger(), KEY, 1).await;
        process.terminate();
        until_logged(&process, WAITING).await;

        assert_eq!(process.ingress.json("/Account/ada/deposit", 100).ok::<i64>().await, 100);
        process.ingress.json("/Order/short/narrate", 0).ok::<()>().await;
        let sent = send(&process.ingress, "sent", "narrate", 0).await;
        assert_eq!(attach(&process.ingress, &sent).await.status, 200);
        drop(gate);
        assert_eq!(process.ended().code, Some(0));
    }
}

#[tokio::test]
async fn single_node_that_restores_itself_acknowledges_nothing_after_its_early_cut() {
    let store = tempfile::tempdir().unwrap();
    let program = single_node()
        .env("RUST_LOG", "info")
        .env("ABIDE_SNAPSHOT__TO", store.path().display().to_string())
        .env("ABIDE_SNAPSHOT__RESTORE", "if-empty");
    let process = program.start();
    let _gate = LedgerGate::close(&program.ledger());
    send(&process.ingress, KEY, "charge", 0).await;
    until_begun(&program.ledger(), KEY, 1).await;
    process.terminate();
    until_logged(&process, "saved a backup before the wait").await;
    Http::new(process.ingress.base().to_owned()).json("/Account/ada/deposit", 1).answer().await.unwrap_err();
    process.kill();
}

#[tokio::test]
async fn blocking_steps_that_wait_for_a_thread_at_the_stop_run_once() {
    // The steps need five rounds of threads, and the node waits for only two.
    const STEPS: usize = 300;
    let program = single_node().env(STOP_WAIT, "5s");
    let process = program.start();
    let job = serde_json::json!({ "key": "labels", "steps": STEPS, "ms": 6_000 });
    let id = process.ingress.json("/Depot/print_labels/send", job).expect().await.invocation();
    wait::until("a step has begun", || async { ledger::read(&program.ledger(), "begun").pop().ok_or(()) }).await;
    process.stop();

    let process = program.start();
    let result = process.ingress.get(&format!("/restate/invocation/{id}/attach")).within(wait::PATIENCE);
    assert_eq!(result.expect().await.status, 200);
    assert_eq!(ledger::read(&program.ledger(), "begun").len(), STEPS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_of_a_stopping_member_waits_longer_than_the_drain() {
    let cluster = three_nodes(shop().env(STOP_WAIT, ENDLESS_WAIT)).await;
    move_leader(&cluster, 1).await;
    let gate = LedgerGate::close(&cluster.ledger());
    let stopping = cluster.node(0);
    let call = stopping.ingress.json(&format!("/Order/{KEY}/charge"), 0).within(wait::PATIENCE).expect();
    assert_eq!(answer_after_stop(&cluster, gate, call).await.status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attached_caller_of_a_stopping_member_waits_longer_than_the_drain() {
    let cluster = three_nodes(shop().env(STOP_WAIT, ENDLESS_WAIT)).await;
    move_leader(&cluster, 1).await;
    let gate = LedgerGate::close(&cluster.ledger());
    let stopping = cluster.node(0);
    let id = send(&stopping.ingress, KEY, "charge", 0).await;
    let call = stopping.ingress.get(&format!("/restate/invocation/{id}/attach")).within(wait::PATIENCE).expect();
    assert_eq!(answer_after_stop(&cluster, gate, call).await.status, 200);
}

/// Stops the first node during `call`, and lets the step of the order [`KEY`] end only after the drain would have.
async fn answer_after_stop(cluster: &Cluster, gate: LedgerGate, call: impl Future<Output = Answer>) -> Answer {
    let stopping = cluster.node(0);
    let stop = async {
        until_begun(&cluster.ledger(), KEY, 1).await;
        wait::until("the call has arrived", || async {
            let page = stopping.admin.get("/metrics").expect().await.text();
            page.lines()
                .any(|line| line == r#"abide_door_requests_in_flight{door="ingress"} 1"#)
                .then_some(())
                .ok_or("no request is in flight")
        })
        .await;
        stopping.terminate();
        // Other requests get 5 s.
        tokio::time::sleep(Duration::from_secs(7)).await;
        drop(gate);
    };
    tokio::join!(call, stop).0
}

#[tokio::test]
async fn turn_queued_behind_a_flow_at_the_stop_is_answered() {
    let program = single_node();
    let process = program.start();
    let gate = LedgerGate::close(&program.ledger());
    send(&process.ingress, KEY, "place", 0).await;
    wait::until("the first step has begun", || async { ledger::read(&program.ledger(), "begun").pop().ok_or(()) })
        .await;
    let call = process.ingress.post(&format!("/Order/{KEY}/touch")).expect();
    let stop = async {
        wait::until("the turn is queued", || async {
            let listed = process.admin.get("/invocations").expect().await.text();
            if listed.contains("touch") { Ok(()) } else { Err(listed) }
        })
        .await;
        process.terminate();
        wait::until("the node stops", || async {
            let status = process.admin.get("/ready").expect().await.status;
            if status == 503 { Ok(()) } else { Err(status) }
        })
        .await;
        drop(gate);
    };
    assert_eq!(tokio::join!(call, stop).0.status, 200);
}

#[tokio::test]
async fn wait_after_second_signal_ends_and_reports_the_step() {
    let program = single_node();
    let process = program.start();
    let gate = LedgerGate::close(&program.ledger());
    let id = send(&process.ingress, KEY, "charge", 0).await;
    until_begun(&program.ledger(), KEY, 1).await;
    process.terminate();
    until_logged(&process, WAITING).await;
    process.stop();

    drop(gate);
    let process = program.start();
    assert_eq!(attach(&process.ingress, &id).await.status, 200);
    assert_eq!(times_begun(&program.ledger(), KEY), 2);
    wait::within(wait::PATIENCE, POLL_INTERVAL, "a problem names the step", || async {
        let now: Value = process.admin.get("/now").ok().await;
        let is_listed = now["problems"].as_array().unwrap().iter().any(|row| row["kind"] == "cut-off");
        if is_listed { Ok(()) } else { Err(now) }
    })
    .await;
    until_cut_off_is_counted(&[&process.admin]).await;
}

#[tokio::test]
async fn single_node_killed_during_wait_restores_its_last_write() {
    let store = tempfile::tempdir().unwrap();
    let place = store.path().display().to_string();
    let program = single_node().env("RUST_LOG", "info").env("ABIDE_SNAPSHOT__TO", place.as_str());
    let process = program.start();
    let _gate = LedgerGate::close(&program.ledger());
    send(&process.ingress, KEY, "charge", 0).await;
    until_begun(&program.ledger(), KEY, 1).await;
    assert_eq!(process.ingress.json("/Account/ada/deposit", 100).ok::<i64>().await, 100);
    let cli = Cli::new(ABIDE, &process);
    process.terminate();
    until_logged(&process, "saved a backup before the wait").await;
    process.kill();

    fs::remove_dir_all(program.data()).unwrap();
    cli.ok(&format!("cluster restore --from {place} --data {}", program.data().display()));
    let process = program.start();
    assert_eq!(process.ingress.get("/Account/ada/balance").ok::<i64>().await, 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn step_longer_than_wait_is_cut_off_and_counted() {
    let mut cluster = three_nodes(shop().env(STOP_WAIT, "1s")).await;
    let gate = LedgerGate::close(&cluster.ledger());
    let id = begin_on_first_node(&cluster, "charge", 0).await;
    cluster.stop(0);
    until_begun(&cluster.ledger(), KEY, 2).await;
    drop(gate);
    assert_eq!(attach(&cluster.node(1).ingress, &id).await.status, 200);
    until_cut_off_is_counted(&[&cluster.node(1).admin, &cluster.node(2).admin]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timeout_after_leader_move_ends_the_race_with_a_step() {
    let cluster = three_nodes(shop()).await;
    let _gate = LedgerGate::close(&cluster.ledger());
    let id = begin_on_first_node(&cluster, "charge_within", 4_000).await;
    move_leader(&cluster, 1).await;
    let outcome = attach(&cluster.node(1).ingress, &id).await;
    assert_eq!((outcome.status, outcome.text().as_str()), (200, "false"));
    assert_eq!(times_begun(&cluster.ledger(), KEY), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancellation_after_leader_move_lets_the_step_finish() {
    let cluster = three_nodes(shop()).await;
    let gate = LedgerGate::close(&cluster.ledger());
    let id = begin_on_first_node(&cluster, "charge", 0).await;
    move_leader(&cluster, 1).await;
    let leader = cluster.node(1);
    let cancelled = leader.admin.request(Method::PATCH, &format!("/invocations/{id}/cancel")).expect().await;
    assert_eq!(cancelled.status, 202, "{}", cancelled.text());
    drop(gate);
    assert_eq!(attach(&leader.ingress, &id).await.status, 200);
    assert_eq!(times_begun(&cluster.ledger(), KEY), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_after_leader_move_has_its_cause_in_the_history() {
    let store = tempfile::tempdir().unwrap();
    let place = store.path().display().to_string();
    let settings = [("TO", place.as_str()), ("WINDOW", "1h"), ("KEY", "plain")];
    let plan =
        settings.into_iter().fold(shop(), |plan, (name, value)| plan.env(&format!("ABIDE_SNAPSHOT__{name}"), value));
    let cluster = three_nodes(plan).await;
    move_leader(&cluster, 0).await;
    wait::until("the backup has begun", || async {
        let status: Value = cluster.node(0).admin.get("/cluster").ok().await;
        status["backups"]["continuous"]["ranges"].get(0).map(drop).ok_or(())
    })
    .await;
    let gate = LedgerGate::close(&cluster.ledger());
    send(&cluster.node(0).ingress, KEY, "place", 0).await;
    wait::until("the first step has begun", || async { ledger::read(&cluster.ledger(), "begun").pop().ok_or(()) })
        .await;
    move_leader(&cluster, 1).await;
    drop(gate);

    let first = wait::within(wait::PATIENCE, POLL_INTERVAL, "the history has the write", || async {
        let mut command = Command::new(ABIDE);
        command.args(["--admin", cluster.node(1).admin.base(), "state", "history", "Order", KEY, "--json"]);
        let output = command.env("ABIDE_SNAPSHOT__TO", &place).output().unwrap();
        let mut documents = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        documents.find_map(|document| document.unwrap().get("change").cloned()).ok_or(output.stderr)
    })
    .await;
    assert_eq!(first["causes"][0]["handler"], "place", "{first}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flow_on_killed_former_leader_completes() {
    let mut cluster = three_nodes(shop()).await;
    let gate = LedgerGate::close(&cluster.ledger());
    let id = begin_on_first_node(&cluster, "charge", 0).await;
    move_leader(&cluster, 1).await;
    assert_eq!(times_begun(&cluster.ledger(), KEY), 1, "the step continues on the former leader");
    cluster.kill(0);
    drop(gate);
    assert_eq!(attach(&cluster.node(1).ingress, &id).await.status, 200);
    assert_eq!(times_begun(&cluster.ledger(), KEY), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn message_to_new_handler_runs_right_after_the_deploy() {
    // A retry timer for missing code would take a minute.
    const PATIENCE: Duration = Duration::from_secs(20);
    let mut cluster = three_nodes(shop()).await;
    let mut cart = "cart".to_owned();
    while partition_of(&cluster, &cart).await == partition_of(&cluster, KEY).await {
        cart.push('s');
    }
    deploy_new_release(&mut cluster, 0).await;
    // The canary runs the order, while the old release still runs the cart.
    move_leader(&cluster, 0).await;
    cluster.node(0).ingress.json(&format!("/Order/{KEY}/request_wrapping"), &cart).ok::<()>().await;
    wait::within(wait::PATIENCE, POLL_INTERVAL, "the message waits for its handler", || async {
        let rows = cluster.node(0).admin.get("/now").expect().await.text();
        if rows.contains("wrap") { Ok(()) } else { Err(rows) }
    })
    .await;
    deploy_new_release(&mut cluster, 1).await;
    deploy_new_release(&mut cluster, 2).await;
    wait::within(PATIENCE, POLL_INTERVAL, "the message has run", || async {
        let items = cluster.node(0).ingress.get(&format!("/Cart/{cart}/items")).expect().await.text();
        if items == r#"["paper"]"# { Ok(()) } else { Err(items) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_feature_level_rises_only_after_the_last_node_lifts_it() {
    const SETTING: &str = "ABIDE_UPGRADE__HOLD_LEVEL";
    const HELD: u32 = abide_model::codec::FLOOR as u32;
    let mut cluster = shop().env(SETTING, HELD.to_string()).start(3).await;
    until_level(&cluster, HELD).await;
    for place in 0..3 {
        assert_eq!(level(&cluster, place).await, HELD, "node {place} still holds the level");
        cluster.stop(place);
        cluster.remove_env(place, SETTING);
        cluster.restart(place);
        cluster.wait_healthy().await;
    }
    until_level(&cluster, abide_model::codec::features()).await;
}

fn single_node() -> Program {
    Program::new(app("shop")).env("ABIDE_PARTITIONS", "2").env(STOP_WAIT, ENDLESS_WAIT)
}

fn shop() -> Plan {
    Plan::new(app("shop")).env("ABIDE_PARTITIONS", "2")
}

async fn three_nodes(plan: Plan) -> Cluster {
    let cluster = plan.start(3).await;
    until_level(&cluster, abide_model::codec::features()).await;
    cluster
}

async fn deploy_new_release(cluster: &mut Cluster, place: usize) {
    cluster.stop(place);
    cluster.set_env(place, RELEASE, "new");
    cluster.restart(place);
    cluster.wait_healthy().await;
}

/// Starts a flow of the order [`KEY`], and returns its id once its step runs on the first node.
async fn begin_on_first_node(cluster: &Cluster, handler: &str, argument_ms: u64) -> String {
    move_leader(cluster, 0).await;
    let id = send(&cluster.node(0).ingress, KEY, handler, argument_ms).await;
    until_begun(&cluster.ledger(), KEY, 1).await;
    id
}

async fn move_leader(cluster: &Cluster, place: usize) {
    let partition = partition_of(cluster, KEY).await;
    pin(cluster, &partition, place).await;
}

async fn send(ingress: &Http, key: &str, handler: &str, argument_ms: u64) -> String {
    ingress.json(&format!("/Order/{key}/{handler}/send"), argument_ms).expect().await.invocation()
}

async fn attach(ingress: &Http, id: &str) -> Answer {
    ingress.get(&format!("/restate/invocation/{id}/attach")).expect().await
}

/// Returns the first line of the log that contains `text`.
async fn until_logged(process: &Process, text: &str) -> String {
    wait::within(wait::PATIENCE, POLL_INTERVAL, &format!("the log has `{text}`"), || async {
        let log = process.said();
        let found = log.lines().find(|line| line.contains(text)).map(str::to_owned);
        found.ok_or(log)
    })
    .await
}

/// Waits until one of the nodes has counted a step that a stop cut off.
async fn until_cut_off_is_counted(admins: &[&Http]) {
    wait::within(wait::PATIENCE, POLL_INTERVAL, "the metric counts the step", || async {
        let mut series = Vec::new();
        for admin in admins {
            let page = admin.get("/metrics").expect().await.text();
            series.extend(page.lines().filter(|line| line.starts_with(CUT_OFF)).map(str::to_owned));
        }
        let is_counted = series.iter().any(|line| line.contains(r#"reason="stopped""#) && line.ends_with(" 1"));
        if is_counted { Ok(()) } else { Err(series) }
    })
    .await;
}
