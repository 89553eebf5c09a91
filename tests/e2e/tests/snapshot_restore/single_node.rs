//! The backups of a single node across stops, lost disks and rollbacks.

use std::fs;
use std::time::Duration;

use abide_api::Cluster;
use e2e::{Cli, Process, Program, wait};
use serde_json::json;
use test_s3::{Fault, TestS3};

use super::{ABIDE, restore, until_cluster, vault};

fn small_vault(place: &str, restore: &str) -> Program {
    vault(place).env("ABIDE_PARTITIONS", "2").env("ABIDE_SNAPSHOT__RESTORE", restore)
}

/// Returns the new balance.
async fn deposit(process: &Process, amount: i64) -> i64 {
    process.ingress.json("/Account/ada/deposit", amount).ok().await
}

async fn until_first_cut(program: &Program) {
    let note = program.data().join("RESTORED");
    wait::until("the restored cluster is saved", || async { (!note.exists()).then_some(()).ok_or(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_disk_continues_after_the_last_cut_and_displaces_the_earlier_disk() {
    let s3 = TestS3::start();
    let place = s3.location("single");
    // Without a heartbeat, a running node looks dead.
    let silent = |()| small_vault(&place, "if-empty").env("ABIDE_SNAPSHOT__HEARTBEAT", "0s");
    let [first, second, third] = [(); 3].map(silent);
    let process = first.start();
    deposit(&process, 100).await;
    process.stop();

    s3.set_fault(Some(Fault::Denied));
    let ended = second.run();
    assert!(ended.code != Some(0) && ended.stderr.contains("cannot restore"), "{ended:?}");
    s3.set_fault(None);
    let displaced = second.start();
    // Otherwise an upload could overlap the next restore.
    until_first_cut(&second).await;
    assert_eq!(deposit(&displaced, 1).await, 101);

    let third = third.env("ABIDE_SNAPSHOT__STOP_TIMEOUT", "200ms");
    let process = third.start();
    assert_eq!(deposit(&process, 2).await, 102);
    displaced.terminate();
    let ended = displaced.ended();
    assert!(ended.stderr.contains("SN018"), "its last cut must not hide the new history: {ended:?}");
    let ended = first.run();
    assert!(ended.code == Some(70) && ended.stderr.contains("another node has restored"), "{ended:?}");

    s3.set_fault(Some(Fault::Slow(Duration::from_hours(1))));
    process.terminate();
    let ended = process.ended();
    assert!(ended.code == Some(74) && ended.stderr.contains("the last backup failed"), "{ended:?}");
    assert_eq!(deposit(&third.start(), 1).await, 103, "a node with data starts without its store");
}

#[tokio::test(flavor = "multi_thread")]
async fn last_node_of_a_larger_cluster_saves_a_last_cut() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    let program = small_vault(&place, "if-empty");
    let process = program.start();
    let joiner = small_vault(&place, "never").env("ABIDE_JOIN", process.peer.clone());
    let second = joiner.start();
    let cli = Cli::new(ABIDE, &process);
    cli.ok("cluster nodes drain n2 --wait");
    cli.ok("cluster nodes remove n2 -y");
    drop(second);
    deposit(&process, 100).await;
    process.stop();

    fs::remove_dir_all(program.data()).unwrap();
    assert_eq!(deposit(&program.start(), 1).await, 101);
}

#[tokio::test(flavor = "multi_thread")]
async fn last_node_of_a_larger_cluster_starts_its_heartbeat() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    let founder = small_vault(&place, "never").env("ABIDE_SNAPSHOT__HEARTBEAT", "0s");
    let first = founder.start();
    let joiner = small_vault(&place, "never").env("ABIDE_JOIN", first.peer.clone());
    // The first heartbeat must not wait for the interval.
    let joiner = joiner.env("ABIDE_SNAPSHOT__HEARTBEAT", "5m");
    let second = joiner.start();
    let has_heartbeat = || fs::read_dir(&place).unwrap().any(|entry| entry.unwrap().path().join("heartbeat").exists());
    let cli = Cli::new(ABIDE, &second);
    cli.ok("cluster nodes drain n1 --wait");
    assert!(!has_heartbeat());

    cli.ok("cluster nodes remove n1 -y");
    wait::until("the store has a heartbeat", || async { has_heartbeat().then_some(()).ok_or(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_of_an_erasure_survives_the_next_restore() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    let program = small_vault(&place, "never");
    let process = program.start();
    let cli = Cli::new(ABIDE, &process);
    deposit(&process, 100).await;
    assert_eq!(cli.ok("erase Account --prefix a --dry-run --yes"), json!({ "keys": ["ada"], "total": 1 }));
    assert_eq!(cli.ok("erase Account a --dry-run"), json!({ "keys": [], "total": 0 }));
    let unconfirmed = cli.run("erase Account --prefix a");
    assert!(unconfirmed.code == 2 && unconfirmed.stderr.contains("state: 1\n  ada"), "{unconfirmed:?}");
    let saved = cli.ok("cluster snapshots create");
    let saved: abide_api::SnapshotsMade = serde_json::from_value(saved).unwrap();
    let good = saved.snapshots.iter().map(|snapshot| snapshot.created_at.0).max().unwrap().to_string();
    cli.ok("erase Account --prefix a --yes");
    let retention =
        async || process.admin.get("/cluster").ok::<serde_json::Value>().await["settings"]["snapshot_retention"].take();
    assert_eq!(retention().await, "86400000");
    cli.ok("cluster config set snapshot_keep 1");
    assert_eq!(retention().await, "86400000", "a count does not shorten the retention");
    cli.ok("cluster snapshots create");
    cli.ok("cluster config set snapshot_retention 2d");
    assert_eq!(retention().await, "172800000");
    process.stop();

    restore(&program, &place, &["--as-of", &good, "--keep-cluster-id", "--undo-erasure", "all", "--yes"]);
    let process = program.start();
    until_first_cut(&program).await;
    process.kill();
    let report = restore(&program, &place, &[]);
    let process = program.start();
    assert_eq!(deposit(&process, 1).await, 101);
    process.stop();

    fs::remove_dir_all(program.data()).unwrap();
    let ended = program.run();
    assert!(ended.code == Some(1) && ended.stderr.contains(report["cluster_id"].as_str().unwrap()), "{ended:?}");
    let program = program.env("ABIDE_SNAPSHOT__RESTORE", "start-empty");
    let names = |cluster: &Cluster, field: &str| {
        let mention = format!("{} (last saved", report[field].as_str().unwrap());
        cluster.problems.iter().any(|problem| problem.text.contains(&mention))
    };
    let is_reported = |cluster: &Cluster| names(cluster, "cluster_id") && !names(cluster, "from_cluster_id");
    until_cluster(&program.start(), "the empty node names the newest cluster", is_reported).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_disk_replaces_a_dead_node_but_not_a_running_one() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    // The empty node starts within the first interval, and three intervals outlast the stalls of a busy disk.
    let process = small_vault(&place, "never").env("ABIDE_SNAPSHOT__HEARTBEAT", "5s").start();
    deposit(&process, 100).await;
    Cli::new(ABIDE, &process).ok("snapshot create");

    let empty = small_vault(&place, "if-empty");
    let ended = empty.run();
    assert!(ended.code == Some(1) && ended.stderr.contains("still running"), "{ended:?}");
    process.kill();
    assert_eq!(deposit(&empty.start(), 1).await, 101);
}

#[test]
fn empty_disk_with_a_missing_backup_folder_founds_no_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().join("unmounted");
    let program = small_vault(place.to_str().unwrap(), "if-empty");
    let ended = program.run();
    assert!(ended.code == Some(1) && ended.stderr.contains("is missing; mount it"), "{ended:?}");
    fs::create_dir(place).unwrap();
    program.start().stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_that_begins_to_require_tokens_saves_a_cut_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    let program = small_vault(&place, "if-empty");
    program.start().stop();
    let program = program.env("ABIDE_AUTH__REQUIRED", "true");
    let process = program.start();
    let cli = Cli::new(ABIDE, &process);
    wait::within(wait::PATIENCE, Duration::from_secs(1), "a restore has the node's token", || async {
        let data = tempfile::tempdir().unwrap();
        let report = cli.ok(&format!("cluster restore --from {place} --data {}", data.path().display()));
        if report["tokens"] == json!(["admin-n1"]) { Ok(()) } else { Err(report) }
    })
    .await;
    process.kill();
}
