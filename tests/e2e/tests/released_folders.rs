//! Data folders written by released commits. `folders/README.md` describes their content.

mod clusters;
mod level_13;
mod level_14;
mod peers;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use abide_storage::DataDir;
use e2e::http::call_once;
use e2e::{Process, Program, ranking, transactions, wait};
use serde_json::{Value, json};

use crate::app;

const RELEASES: [&str; 10] = [
    "3afbe5d", "5a508b6", "de7fa5a", "fc3c317", "bd092dce", "be8915ac", "80b251e5", "ce7490c0", "be1b82d6", "1021b54f",
];
/// The only release that shares a cluster with this build.
pub(crate) const PREVIOUS: &str = RELEASES[RELEASES.len() - 1];

/// Returns whether the delayed deposit still waits and the stored results still exist.
fn is_before_20_december_2036() -> bool {
    SystemTime::now() < UNIX_EPOCH + Duration::from_secs(2_113_344_000)
}

/// Returns the path of `COMMIT/bank` in the folder `E2E_RELEASED`, if that exists.
pub(crate) fn released_program(commit: &str) -> Option<String> {
    let path = format!("{}/{commit}/bank", std::env::var("E2E_RELEASED").ok()?);
    Path::new(&path).exists().then_some(path)
}

/// Returns the ids, positions and times that were recorded with an archive.
fn notes(archive: &Program) -> Value {
    serde_json::from_slice(&std::fs::read(archive.path("notes.json")).unwrap()).unwrap()
}

fn format(program: &Program) -> u32 {
    DataDir::peek_identity(&program.data()).unwrap().unwrap().format
}

/// Checks the table in the README of the folders, the other work that it lists, and the index that no release had.
async fn check_content(process: &Process) {
    let rows = include_str!("../folders/README.md").lines().filter(|line| line.starts_with("| `k"));
    let rows: Vec<Vec<_>> =
        rows.map(|row| row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect()).collect();
    assert_eq!(rows.len(), 6);
    for row in rows {
        wait::until(&format!("{} has {}", row[1], row[2]), || async {
            let balance: i64 = process.ingress.get(&format!("/Account/{}/balance", row[1])).ok().await;
            if balance.to_string() == row[2] { Ok(()) } else { Err(balance) }
        })
        .await;
    }
    let only = async |path: &str, list: &str| {
        wait::until(path, || async {
            let page: Value = process.admin.get(path).ok().await;
            if page[list].as_array().unwrap().len() == 1 { Ok(page[list][0].clone()) } else { Err(page) }
        })
        .await
    };
    if is_before_20_december_2036() {
        let delayed = only("/invocations?filter=status%3Dscheduled", "invocations").await;
        assert_eq!(delayed["target"], "Account/k4/deposit");
        assert!(delayed["scheduled_start_at"].as_str().unwrap().starts_with("2036-12-21"), "{delayed}");
        let sorted =
            only("/invocations?sort=newest&filter=search%3Daccount/k4+status%3Dscheduled", "invocations").await;
        assert_eq!(sorted["id"], delayed["id"]);
    }
    let service: Value = process.admin.get("/services/Account").ok().await;
    assert_eq!(service.get("version"), Some(&Value::Null), "{service}");
    let schedule = only("/schedules", "schedules").await;
    assert!(schedule["name"] == "yearly" && schedule.to_string().contains("0 3 1 1 *"), "{schedule}");
    assert_eq!(only("/deadletters", "deadletters").await["target"], "Account/k6/deposit");

    ranking::assert_matches_accounts(&process.admin, &process.ingress).await;
    let richest: Value = process.ingress.get(&format!("{}?order=desc&limit=3", ranking::BY_BALANCE)).ok().await;
    assert_eq!(richest["hits"][0], json!({ "key": "k5", "values": [1050] }));
    assert!(richest["hits"].as_array().unwrap().len() == 3 && richest["next"].is_string(), "{richest}");
}

/// Moves money between two accounts of the release, and back.
async fn check_transactions(process: &Process) {
    let nodes = std::slice::from_ref(&process.ingress);
    for (from, to, expected) in [("k1", "k2", [0, 30]), ("k2", "k1", [25, 5])] {
        let balances: [i64; 2] = call_once(nodes, transactions::RUN, transactions::transfer(from, to, 5), from).await;
        assert_eq!(balances, expected);
    }
}

fn abide(arguments: &[&str]) {
    let output = Command::new(env!("CARGO_BIN_EXE_e2e-abide")).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn unpack(commit: &str, exe: &str) -> Program {
    let program = Program::new(exe);
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("folders/{commit}.tar.gz"));
    assert!(Command::new("tar").arg("-xzf").arg(archive).current_dir(program.path("")).status().unwrap().success());
    program
}

async fn wait_for_newest_level(process: &Process) {
    wait::until("the newest features are in force", || async {
        let level = process.admin.get("/cluster").ok::<abide_api::Cluster>().await.features;
        if level == abide_model::codec::features() { Ok(()) } else { Err(level) }
    })
    .await;
}

/// A release refuses a folder whose `IDENTITY` has a format above `released_format`.
async fn upgrade(commit: &str, released_format: u32) {
    let mut program = unpack(commit, app("bank"));
    assert_eq!(format(&program), released_format);
    let process = program.start();
    if released_format == 13 {
        level_13::check_additions(&process).await;
        level_13::check_feed_continues(&process).await;
    } else if released_format >= 14 {
        level_14::check_additions(&process).await;
        level_14::check_feed_continues(&program, &process).await;
    }
    check_content(&process).await;
    wait_for_newest_level(&process).await;
    assert_eq!(process.ingress.json("/Account/gold/deposit", 100).ok::<i64>().await, 100);
    check_transactions(&process).await;
    assert!(format(&program) > released_format, "released builds would open the folder and misread it");
    process.stop();

    for released in RELEASES.into_iter().filter_map(released_program) {
        program.set_exe(&released);
        let ended = program.run();
        assert!(ended.code == Some(1) && ended.stderr.contains("DD004"), "{released}: {ended:?}");
    }
    program.set_exe(app("bank"));
    let process = program.start();
    check_content(&process).await;
    assert_eq!(process.ingress.get("/Account/gold/balance").ok::<i64>().await, 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_3afbe5d_upgraded_keeps_its_data_and_refuses_rollback() {
    upgrade(RELEASES[0], 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_5a508b6_upgraded_keeps_its_data_and_refuses_rollback() {
    upgrade(RELEASES[1], 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_de7fa5a_upgraded_keeps_its_data_and_refuses_rollback() {
    upgrade(RELEASES[2], 9).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_fc3c317_upgraded_keeps_its_data_and_refuses_rollback() {
    upgrade(RELEASES[3], 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_bd092dce_upgraded_keeps_its_data_and_refuses_rollback() {
    upgrade(RELEASES[4], 11).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_be8915ac_upgraded_keeps_its_data_and_refuses_rollback() {
    upgrade(RELEASES[5], 12).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_80b251e5_upgraded_keeps_its_data_and_finishes_its_work() {
    upgrade(RELEASES[6], 13).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_ce7490c0_upgraded_keeps_its_data_and_its_paused_work() {
    upgrade(RELEASES[7], 14).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_be1b82d6_upgraded_keeps_its_data_and_its_paused_work() {
    upgrade(RELEASES[8], 15).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_1021b54f_upgraded_keeps_its_data_and_its_paused_work() {
    upgrade(RELEASES[9], 16).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chat_of_be8915ac_upgraded_keeps_its_log_offsets_and_tokens() {
    // The inboxes expire on 25 January 2027.
    let inboxes_exist = SystemTime::now() < UNIX_EPOCH + Duration::from_secs(1_800_800_000);
    let program = unpack("be8915ac-chat", app("chat"));
    let process = program.start();
    let texts = async |offset: &str| {
        let history: Vec<Value> = process.ingress.get(&format!("/Room/lobby/history?offset={offset}")).ok().await;
        history.iter().map(|message| message["text"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let expected: Vec<_> = (1..=120).map(|number| format!("message {number}")).collect();
    assert_eq!(process.ingress.get("/Room/lobby/members").ok::<Value>().await, json!(["ada", "bob"]));
    assert_eq!(texts("-1").await, expected);
    assert_eq!(texts("001798300214285_00000000000000000100").await, expected[100..]);
    for member in ["bob", "eve"].into_iter().filter(|_| inboxes_exist) {
        assert_eq!(process.ingress.get(&format!("/Inbox/{member}/count")).ok::<u64>().await, 100);
    }
    let tokens: Value = process.admin.get("/tokens").ok().await;
    assert_eq!(tokens["tokens"][0]["name"], "reader", "{tokens}");

    wait_for_newest_level(&process).await;
    let said = process.ingress.json("/Room/lobby/say", json!({ "from": "bob", "text": "again" })).ok::<u64>().await;
    assert_eq!(said, 121);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_of_bd092dce_converted_to_a_log_keeps_its_messages() {
    let program = unpack(RELEASES[4], app("large"));
    let texts = async |process: &Process| {
        let said: Vec<Value> = process.ingress.get("/Room/lobby/said").ok().await;
        said.iter().map(|message| message["text"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let process = program.start();
    assert_eq!(texts(&process).await, ["one", "two", "three"]);
    wait_for_newest_level(&process).await;
    assert_eq!(process.ingress.json("/Room/lobby/say", json!({ "from": "bob", "text": "four" })).ok::<u64>().await, 4);
    process.kill();
    assert_eq!(texts(&program.start()).await, ["one", "two", "three", "four"]);
}

/// Those of `80b251e5` have more content, so [`level_13`] tests them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_of_earlier_releases_restored_keep_their_content() {
    for commit in [RELEASES[0], RELEASES[1], RELEASES[5]] {
        let program = unpack(&format!("{commit}-snapshots"), app("bank"));
        let data = program.data().display().to_string();
        let store = program.path("snapshots").display().to_string();
        abide(&["cluster", "restore", "--from", &store, "--data", &data]);
        let process = program.start();
        check_content(&process).await;
        check_transactions(&process).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn released_folder_saved_and_restored_keeps_its_content() {
    for (commit, partitions) in [(RELEASES[0], "8"), (RELEASES[5], "8"), (RELEASES[0], "32"), (RELEASES[5], "24")] {
        let program = unpack(commit, app("bank"));
        let data = program.data().display().to_string();
        let store = program.path("snapshots").display().to_string();
        abide(&["snapshot", "create", "--data", &data, "--to", &store]);
        std::fs::remove_dir_all(&data).unwrap();
        abide(&["cluster", "restore", "--from", &store, "--data", &data, "--partitions", partitions]);
        let process = program.start();
        check_content(&process).await;
        check_transactions(&process).await;
    }
}
