//! Restores as clients and operators see them: deployments, stream readers, surviving nodes and reports.

use std::fs;
use std::time::Duration;

use e2e::cluster::Plan;
use e2e::played::Played;
use e2e::{Answer, Cli, Http, Process, Program, wait};
use hyper::Method;
use serde_json::{Value, json};

use super::{ABIDE, flip, metric, objects, offline, restore};
use crate::app;

/// Returns a program with one partition, and the folder of its snapshots.
fn with_store(exe: &str) -> (Program, String) {
    let program = Program::new(exe).env("ABIDE_PARTITIONS", "1");
    let store = program.path("snapshots").display().to_string();
    (program.env("ABIDE_SNAPSHOT__TO", &store), store)
}

#[tokio::test(flavor = "multi_thread")]
async fn deployment_after_restore_keeps_its_options_and_finishes_its_work() {
    let (program, store) = with_store(app("vault"));
    let process = program.start();
    let service = json!({ "name": "Nap", "ty": "SERVICE", "handlers": [{ "name": "sleep" }] });
    let manifest = json!({
        "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 6, "services": [service],
    });
    let mut played = Played::start(&manifest).await;
    let body = json!({ "uri": played.uri, "additional_headers": { "x-key": "hidden" }, "metadata": { "team": "a" } });
    let id = process.admin.json("/deployments", body).expect().await.field("id");
    let change = process.admin.request(Method::PATCH, "/services/Nap").header("content-type", "application/json");
    change.body(json!({ "journal_retention": "3h" }).to_string()).ok::<Value>().await;
    let describe =
        async |admin: &Http| admin.get(&format!("/deployments/{}", id.as_str().unwrap())).ok::<Value>().await;
    let before = describe(&process.admin).await;
    // The first attempt never answers, so the invocation is unfinished in the snapshot.
    let invocation = process.ingress.post("/Nap/sleep/send").expect().await.invocation();
    let mut first = played.attempt().await;
    first.journal().await;
    Cli::new(ABIDE, &process).ok("snapshot create");
    process.kill();

    let report = restore(&program, &store, &[]);
    assert_eq!(report["deployments"], json!([{ "id": id, "uri": played.uri, "services": ["Nap"], "restored": true }]));
    let process = program.start();
    let mut attempt = played.attempt().await;
    assert_eq!(attempt.headers["x-key"], "hidden");
    attempt.journal().await;
    attempt.finish("7");
    assert_eq!(process.ingress.get(&format!("/restate/invocation/{invocation}/attach")).ok::<u64>().await, 7);
    assert_eq!(describe(&process.admin).await, before);
    process.kill();

    let source = report["from_cluster_id"].as_str().unwrap();
    let report = restore(&program, &store, &["--cluster", source, "--without-deployments"]);
    assert_eq!(report["deployments"][0]["restored"], false, "{report}");
    let process = program.start();
    assert_eq!(process.ingress.post("/Nap/sleep").expect().await.status, 404);
    wait::until("the status names the work without a service", || async {
        let now = process.admin.get("/now").expect().await.text();
        if now.contains("Nap") { Ok(()) } else { Err(now) }
    })
    .await;
    assert!(played.rests_for(Duration::from_millis(100)).await, "the copy called the deployment");
    process.kill();
    let report = restore(&program, &store, &["--cluster", source, "--copy"]);
    assert_eq!(report["deployments"][0]["restored"], false, "{report}");
}

async fn append(http: &Http, numbers: &[u64]) {
    for number in numbers {
        assert_eq!(http.json("/Feed/f/append", number).expect().await.status, 200);
    }
}

async fn read_from(http: &Http, offset: &str) -> Answer {
    http.get(&format!("/Feed/f/entries?offset={offset}")).expect().await
}

fn next_offset(answer: &Answer) -> &str {
    answer.header("stream-next-offset")
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_after_restore_refuses_only_offsets_of_the_lost_period() {
    let (program, store) = with_store(app("live"));
    let process = program.start();
    append(&process.ingress, &[1, 2]).await;
    let saved = read_from(&process.ingress, "-1").await;
    Cli::new(ABIDE, &process).ok("snapshot create");
    append(&process.ingress, &[3, 4]).await;
    let lost = read_from(&process.ingress, "-1").await;
    process.kill();

    let source = restore(&program, &store, &[])["from_cluster_id"].as_str().unwrap().to_owned();
    let process = program.start();
    let http = &process.ingress;
    let revalidate = async |known: &Answer| {
        let request = http.get("/Feed/f/entries?offset=-1").header("if-none-match", known.header("etag"));
        request.expect().await.status
    };
    assert_eq!(revalidate(&saved).await, 304);
    // The last entry equals the lost one, so only its history tells the two logs apart.
    append(http, &[30, 4]).await;
    assert_eq!(revalidate(&lost).await, 200);
    append(http, &[5]).await;
    for mode in ["", "&live=long-poll", "&live=sse"] {
        let refused = read_from(http, &format!("{}{mode}", next_offset(&lost))).await;
        assert_eq!(refused.status, 410, "{mode}: {}", refused.text());
    }
    let rewritten = read_from(http, next_offset(&saved)).await;
    assert_eq!(rewritten.json::<Vec<Value>>().len(), 3);
    assert!(next_offset(&rewritten) > next_offset(&saved), "clients compare offsets as text");
    Cli::new(ABIDE, &process).ok("snapshot create");
    append(http, &[6]).await;
    let lost_again = read_from(http, next_offset(&rewritten)).await;
    let restored_id = cluster_id(&process.admin).await;
    process.kill();

    // Each restore adds to the history of the log.
    restore(&program, &store, &["--cluster", &restored_id]);
    let process = program.start();
    append(&process.ingress, &[60, 70]).await;
    for (answer, status) in [(&saved, 200), (&lost, 410), (&rewritten, 200), (&lost_again, 410)] {
        assert_eq!(read_from(&process.ingress, next_offset(answer)).await.status, status);
    }
    process.kill();

    // A second restore of the first snapshot loses the period after the first restore, too.
    restore(&program, &store, &["--cluster", &source]);
    let process = program.start();
    append(&process.ingress, &[300, 400, 500]).await;
    for (answer, status) in [(&saved, 200), (&lost, 410), (&rewritten, 410)] {
        assert_eq!(read_from(&process.ingress, next_offset(answer)).await.status, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conditional_edit_with_a_version_of_the_lost_period_is_refused() {
    const STATE: &str = "/services/Account/state/a";
    async fn edit(admin: &Http, body: Value) -> Answer {
        let request = admin.request(Method::PATCH, STATE).header("content-type", "application/json");
        request.body(body.to_string()).expect().await
    }
    /// Returns the versions that a turn and then an operator write.
    async fn write(process: &Process, amount: u64) -> [Value; 2] {
        process.ingress.json("/Account/a/deposit", json!(amount)).ok::<Value>().await;
        let of_turn = process.admin.get(STATE).expect().await.field("version");
        assert_eq!(edit(&process.admin, json!({ "set": { "balance": amount } })).await.status, 200);
        [of_turn, process.admin.get(STATE).expect().await.field("version")]
    }

    let (program, store) = with_store(app("bank"));
    let process = program.start();
    Cli::new(ABIDE, &process).ok("snapshot create");
    process.kill();
    // The lost period has the term that follows the snapshot's.
    let process = program.start();
    let lost = write(&process, 1).await;
    process.kill();

    restore(&program, &store, &[]);
    let process = program.start();
    let new = write(&process, 2).await;
    assert_ne!(new[0], lost[0]);
    let refused = edit(&process.admin, json!({ "version": lost[1], "set": { "balance": 9 } })).await;
    assert_eq!(refused.status, 409, "{}", refused.text());
}

async fn cluster_id(admin: &Http) -> String {
    admin.get("/cluster/snapshots").expect().await.field("cluster_id").as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn survivor_of_two_lost_disks_yields_work_after_the_last_snapshot() {
    let (restored, store) = with_store(app("vault"));
    let mut cluster =
        Plan::new(app("vault")).env("ABIDE_PARTITIONS", "1").env("ABIDE_SNAPSHOT__TO", &store).start(3).await;
    // The leader's log has every acknowledged entry.
    let survivor = cluster.leader_of("p0").await;
    let node = cluster.node(survivor);
    let ingress = node.ingress.clone();
    let admin = node.admin.clone();
    let data = node.data();
    ingress.json("/Account/a/deposit", 1).ok::<i64>().await;
    Cli::at(ABIDE, &admin, &ingress).ok("snapshot create");
    assert_eq!(ingress.json("/Account/a/deposit", 100).ok::<i64>().await, 101);
    (0..3).filter(|place| *place != survivor).for_each(|place| cluster.kill(place));
    let status = wait::until("the status reports the lost quorum", || async {
        let status = admin.get("/cluster").expect().await.text();
        if status.contains("without a quorum") { Ok(status) } else { Err(status) }
    })
    .await;
    // A killed node has its newest changes only in its log.
    cluster.kill(survivor);

    let (code, document, _) = offline(&["snapshot", "create", "--data", data.to_str().unwrap(), "--to", &store]);
    assert_eq!((code, &document["missing_entries"]), (0, &json!(0)), "{document}");
    let of_cut = restored.path("cut").display().to_string();
    let (_, report, _) = offline(&["cluster", "restore", "--from", &store, "--data", &of_cut]);
    assert_eq!(report["newer_outside_cut"], json!(["p0"]), "{report}");
    let data = restored.data().display().to_string();
    let (_, report, _) = offline(&["cluster", "restore", "--from", &store, "--data", &data, "--newest-of-each"]);
    assert_eq!(report["newer_outside_cut"], json!([]), "{report}");
    assert_eq!(restored.start().ingress.get("/Account/a/balance").ok::<i64>().await, 101);
    assert!(status.contains("abide snapshot create --data"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_found_by_verify_raises_the_metric() {
    const DAMAGED: &str = "abide_snapshot_damaged_total";
    let (program, store) = with_store(app("vault"));
    let process = program.start();
    let cli = Cli::new(ABIDE, &process);
    process.ingress.json("/Account/a/deposit", 1).ok::<i64>().await;
    let id = cli.ok("snapshot create")["snapshots"][0]["id"].as_str().unwrap().to_owned();
    let parts = objects(store.as_ref(), 0, "parts");
    let checked = parts.first().unwrap().parent().unwrap().with_file_name("checked");
    let passed_at = wait::until("the periodic check has passed", || async { fs::read(&checked) }).await;
    cli.ok(&format!("snapshot verify {id}"));
    assert!(metric(&process, DAMAGED).await < 1.0);

    parts.iter().for_each(|part| flip(part));
    assert_eq!(cli.run(&format!("snapshot verify {id}")).document["sound"], false);
    assert!(metric(&process, DAMAGED).await >= 1.0);
    // The damage begins a new cut, which the leader then reads back.
    wait::until("the next check has passed", || async {
        fs::read(&checked).ok().filter(|time| *time != passed_at).ok_or("no later check")
    })
    .await;
}
