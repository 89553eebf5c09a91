//! Copies for tests that start with the settings of the original. Lines in the ledger stand for mails.

use std::fs;
use std::path::Path;

use e2e::look::lines;
use e2e::{Cli, Process, Program, ledger, wait};
use hyper::Method;
use serde_json::{Value, json};

use super::{ABIDE, offline, restore, vault};

fn production(place: &str) -> Program {
    vault(place).env("ABIDE_PARTITIONS", "2").env("ABIDE_SNAPSHOT__RESTORE", "if-empty")
}

/// Returns a program with the settings of production, and a copy in its data folder.
fn staging(place: &str) -> Program {
    let program = production(place);
    fs::create_dir_all(program.data()).unwrap();
    assert_eq!(restore(&program, place, &["--copy"])["copy"], true);
    program
}

async fn send(process: &Process, path: &str) -> String {
    process.ingress.post(path).expect().await.invocation()
}

async fn until_held(process: &Process, id: &str) {
    wait::until("the invocation waits for the release", || async {
        let why = process.admin.get(&format!("/invocations/{id}")).ok::<Value>().await["why"].take();
        let last = why["links"].as_array().and_then(|links| links.last());
        if last.is_some_and(|link| link["hold"]["cause"] == "restored") { Ok(()) } else { Err(why) }
    })
    .await;
}

fn clusters(place: &Path) -> usize {
    fs::read_dir(place).unwrap().filter(|entry| entry.as_ref().unwrap().path().join("cluster").exists()).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_runs_new_calls_but_restored_work_only_after_its_release() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    let original = production(&place).start();
    let cli = Cli::new(ABIDE, &original);
    // The pauses keep the work unfinished for the backup. Resumes of single keys end them, and release nothing.
    cli.ok("pause Gate/flow/*");
    cli.ok("pause Gate/turn/*");
    let flow = send(&original, "/Gate/flow/hold/send").await;
    let turn = send(&original, "/Gate/turn/pass/send").await;
    let delayed = original.ingress.json("/Clock/tick/send?delay=1h", "late").expect().await.invocation();
    let schedule = json!({ "every": "1s", "service": "Clock", "handler": "tick", "input": "beat" });
    let put = original.admin.request(Method::PUT, "/schedules/beat").header("content-type", "application/json");
    put.body(schedule.to_string()).ok::<Value>().await;
    cli.ok("snapshot create");

    let program = staging(&place);
    let copy = program.start();
    let cli = Cli::new(ABIDE, &copy);
    cli.ok("resume Gate/flow/*");
    cli.ok("resume Gate/turn/*");
    let due = copy.admin.request(Method::PATCH, &format!("/invocations/{delayed}/reschedule?delay=1ms"));
    assert!(due.expect().await.status < 300);
    let behind = send(&copy, "/Gate/turn/pass/send").await;
    until_held(&copy, &turn).await;
    copy.kill();

    let copy = program.start();
    let cli = Cli::new(ABIDE, &copy);
    for id in [&flow, &turn, &delayed, &behind] {
        until_held(&copy, id).await;
    }
    assert_eq!(copy.ingress.post("/Gate/new/pass").ok::<u64>().await, 1);
    send(&copy, "/Gate/new/hold/send").await;
    // The schedule is due twice before this message.
    copy.ingress.json("/Clock/tick/send?delay=2s", "new").expect().await;
    lines(&program, "gate-new", 1).await;
    lines(&program, "tick-new", 1).await;
    let has_run = |prefix| !ledger::read(&program.ledger(), prefix).is_empty();
    assert_eq!(["gate-flow", "tick-late", "tick-beat"].map(has_run), [false; 3]);
    assert_eq!(copy.ingress.get("/Gate/turn/passed").ok::<u64>().await, 0);
    let now = copy.admin.get("/now").expect().await.text();
    assert!(now.contains("is a copy of cl_") && now.contains("abide resume SERVICE"), "{now}");

    let resumed = cli.ok("resume Gate/pass");
    assert_eq!((&resumed["ended"][0]["scope"], &resumed["remaining"]), (&json!("Gate/pass"), &json!([])));
    assert_eq!(copy.ingress.get(&format!("/restate/invocation/{behind}/attach")).ok::<u64>().await, 2);
    until_held(&copy, &flow).await;
    cli.ok("resume *");
    for prefix in ["gate-flow", "tick-late", "tick-beat"] {
        lines(&program, prefix, 1).await;
    }
    copy.stop();
    assert_eq!(clusters(folder.path()), 1, "the copy wrote to the store");
    original.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_runs_a_restored_repeating_timer_only_after_its_release() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    let original = production(&place).start();
    assert_eq!(original.ingress.post("/Gate/bell/open").expect().await.status, 200);
    original.stop();

    let program = staging(&place);
    let copy = program.start();
    // The timer is due twice before this message.
    copy.ingress.json("/Clock/tick/send?delay=3s", "new").expect().await;
    lines(&program, "tick-new", 1).await;
    let rings = || ledger::read(&program.ledger(), "ring").len();
    assert_eq!(rings(), 0);

    Cli::new(ABIDE, &copy).ok("resume Gate");
    wait::until("the timer runs", || async { if rings() > 0 { Ok(()) } else { Err(()) } }).await;
    copy.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn joined_node_of_a_copy_holds_restored_work_and_saves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    let original = production(&place).start();
    Cli::new(ABIDE, &original).ok("pause Gate/flow/*");
    let flow = send(&original, "/Gate/flow/hold/send").await;
    original.stop();

    let program = staging(&place);
    let first = program.start();
    let joiner = vault(&place).env("ABIDE_JOIN", first.peer.clone());
    let second = joiner.start();
    let cli = Cli::new(ABIDE, &second);
    cli.ok("cluster nodes drain n1 --wait");
    cli.ok("resume Gate/flow/*");
    until_held(&second, &flow).await;
    send(&second, "/Gate/new/hold/send").await;
    lines(&joiner, "gate-new", 1).await;
    assert!(ledger::read(&joiner.ledger(), "gate-flow").is_empty());
    cli.ok("resume Gate");
    lines(&joiner, "gate-flow", 1).await;
    assert_eq!(clusters(folder.path()), 1, "the copy wrote to the store");
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_stays_closed_refuses_the_original_tokens_and_never_replaces_the_original() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    let bearer = |token: &str| format!("Bearer {}", token.trim());
    let admin_token = |program: &Program| fs::read_to_string(program.data().join("admin-token")).unwrap();
    let program = production(&place).env("ABIDE_AUTH__REQUIRED", "true");
    let original = program.start();
    let create = original.admin.json("/tokens", json!({ "name": "shop", "role": "admin" }));
    let token = create.header("authorization", bearer(&admin_token(&program))).expect().await.field("token");
    let token = bearer(token.as_str().unwrap());
    original.stop();

    let copied = staging(&place);
    let copy = copied.start();
    assert_eq!(copy.admin.get("/tokens").expect().await.status, 401);
    assert_eq!(copy.admin.get("/tokens").header("authorization", &token).expect().await.status, 401);
    copy.admin.get("/tokens").header("authorization", bearer(&admin_token(&copied))).ok::<Value>().await;
    copy.stop();

    let (code, _, stderr) = offline(&["snapshot", "create", "--data", copied.data().to_str().unwrap(), "--to", &place]);
    assert_eq!((code, clusters(folder.path())), (0, 2), "{stderr}");
    assert_eq!(restore(&copied, &place, &[])["copy"], false);
    let successor = production(&place).start();
    successor.admin.get("/tokens").header("authorization", &token).ok::<Value>().await;
}
