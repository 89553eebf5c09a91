//! Flows, state and dead letters across several builds that share a data directory.

use std::process::Command;

use e2e::cluster::Plan;
use e2e::look::{becomes, lines};
use e2e::{Cli, Process, Program, wait};
use serde_json::{Value, json};
use test_s3::TestS3;

use crate::app;

fn cli(process: &Process) -> Cli {
    Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), process)
}

fn application() -> (Program, Process) {
    let program = Program::new(app("build-1")).env("ABIDE_HANDLERS__SUSPEND_AFTER", "20ms");
    let process = program.start();
    (program, process)
}

/// Starts a first-build flow that waits midway. Returns the invocation and awakeable ids.
async fn begin(program: &Program, process: &Process, key: &str, handler: &str) -> (String, String) {
    let id = process.ingress.post(&format!("/Order/{key}/{handler}/send")).expect().await.invocation();
    let awakeable = lines(program, key, 1).await.remove(0);
    becomes(process, &id, "suspended").await;
    (id, awakeable)
}

async fn resolve(process: &Process, awakeable: &str, value: &str) {
    let answer = process.ingress.json(&format!("/restate/a/{awakeable}/resolve"), value).expect().await;
    assert_eq!(answer.status, 202, "{}", answer.text());
}

async fn waits_for_code(process: &Process, id: &str) -> Value {
    let known = becomes(process, id, "backing-off").await;
    assert!(known["last_failure"]["message"].as_str().unwrap().contains("AB0572"), "{known}");
    assert_eq!((&known["retry_count"], &known["version"]), (&json!(0), &json!("1")), "{known}");
    known
}

#[tokio::test]
async fn flow_finishes_on_its_original_code() {
    let (mut program, process) = application();
    let (id, awakeable) = begin(&program, &process, "o", "ship").await;
    process.stop();
    // The second build lacks the code, so the flow reports that it waits, even after a restart.
    program.set_exe(app("build-2"));
    let process = program.start();
    resolve(&process, &awakeable, "parcel-7").await;
    waits_for_code(&process, &id).await;
    process.kill();
    let process = program.start();
    waits_for_code(&process, &id).await;
    let shown = cli(&process).ok("invocations list --filter version=1");
    assert_eq!(shown["invocations"][0]["id"], id.as_str(), "{shown}");
    assert_eq!(cli(&process).run(&format!("invocations output {id}")).code, 4);
    // New flows run on the new code meanwhile, on other keys.
    let (new, handle) = {
        let id = process.ingress.post("/Order/n/ship/send").expect().await.invocation();
        (id, lines(&program, "n", 1).await.remove(0))
    };
    resolve(&process, &handle, "parcel-8").await;
    let answer: String = process.ingress.get(&format!("/restate/invocation/{new}/attach")).ok().await;
    assert_eq!(answer, "new code, parcel-8");
    process.stop();
    // The third build has the code. Resuming skips the wait for the periodic retry.
    program.set_env("E2E_KEEP", "1");
    let process = program.start();
    let resumed = cli(&process).run(&format!("invocations resume {id}"));
    // The flow may find its code and complete first.
    assert!(resumed.code == 0 || resumed.document["error"]["code"] == "AB0419", "{resumed:?}");
    let answer: String = process.ingress.get(&format!("/restate/invocation/{id}/attach")).ok().await;
    assert_eq!(answer, "old code, parcel-7");
    assert_eq!(lines(&program, "o", 1).await.len(), 1, "the step ran again");
    process.stop();
}

#[tokio::test]
async fn flow_without_code_is_moved_by_operator() {
    let (mut program, process) = application();
    let (fits, payment) = begin(&program, &process, "fits", "settle").await;
    let (differs, parcel) = begin(&program, &process, "differs", "ship").await;
    process.stop();
    program.set_exe(app("build-2"));
    let process = program.start();
    let cli = cli(&process);
    resolve(&process, &payment, "42").await;
    resolve(&process, &parcel, "parcel-7").await;
    for id in [&fits, &differs] {
        waits_for_code(&process, id).await;
        let told = cli.run(&format!("invocations resume {id} --deployment 9"));
        assert_eq!((told.code, told.document["error"]["code"].as_str()), (2, Some("AB0400")), "{told:?}");
        cli.ok(&format!("invocations resume {id} --deployment latest"));
    }
    assert_eq!(cli.ok(&format!("invocations attach {fits}"))["value"], "new code, 42");
    // Incompatible code must not continue the journal.
    let known = wait::until("the mismatch is seen", || async {
        let known = cli.ok(&format!("invocations describe {differs}"));
        if known["last_failure"]["code"] == 570 { Ok(known) } else { Err(known) }
    })
    .await;
    let reason = known["last_failure"]["message"].as_str().unwrap();
    for word in ["journal mismatch", "ask the old warehouse", "ask the new warehouse"] {
        assert!(reason.contains(word), "{reason}");
    }
    assert_ne!(known["status"], "completed", "{known}");
    assert_eq!(lines(&program, "differs", 1).await.len(), 1, "the new step ran");
    cli.ok(&format!("invocations kill {differs} -y"));
    assert_eq!(process.ingress.json("/Order/differs/pay", 1).ok::<i64>().await, -1);
    process.stop();
}

#[tokio::test]
async fn state_is_read_by_the_struct_of_a_later_build() {
    let (mut program, process) = application();
    process.ingress.json("/Order/s/open", "alice").ok::<()>().await;
    assert!(process.ingress.get("/Order/s/audited").ok::<bool>().await);
    process.stop();
    program.set_exe(app("build-2"));
    let process = program.start();
    let renewed = |balance: i64| json!({ "balance": balance, "owner": "alice", "currency": null, "cents": 700 });
    assert_eq!(process.ingress.get("/Order/s/look").ok::<Value>().await, renewed(100));
    // A read leaves stored state unchanged. The next write migrates it.
    let stored = || async { process.admin.get("/services/Order/state/s").expect().await.field("fields") };
    assert_eq!(stored().await, json!({ "total": 100, "owner": "alice", "audited": true, "price": 7 }));
    assert_eq!(process.ingress.json("/Order/s/pay", 30).ok::<i64>().await, 70);
    // `audited` stays, because neither `migrate` nor `removed` names it.
    let moves = json!({ "total": "balance" });
    let fields = ["balance", "cents", "currency", "owner"];
    let assumed = json!({ "currency": { "json": "null", "beside": ["audited"] } });
    let migrated = json!({
        "$abide.moved": moves,
        "$abide.readers": { "assumed": assumed, "fields": fields, "retired": ["price"] },
        "audited": true,
        "balance": 70,
        "cents": 700,
        "currency": null,
        "owner": "alice",
    });
    assert_eq!(stored().await, migrated);
    process.kill();
    let process = program.start();
    assert_eq!(process.ingress.get("/Order/s/look").ok::<Value>().await, renewed(70));
    process.stop();
}

/// Runs `--check` of the second build, and returns its exit code and report.
fn check(source: &str) -> (Option<i32>, Value) {
    let mut command = Command::new(app("build-2"));
    command.args(["--check", source, "--json"]);
    command.env("ABIDE_SNAPSHOT__ACCESS_KEY_ID", test_s3::ACCESS_KEY_ID);
    command.env("ABIDE_SNAPSHOT__SECRET_ACCESS_KEY", test_s3::SECRET_ACCESS_KEY);
    let output = command.output().unwrap();
    (output.status.code(), serde_json::from_slice(&output.stdout).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_through_any_node_or_s3_finds_the_same_until_the_state_is_migrated() {
    const ORDERS: u64 = 20;
    let s3 = TestS3::start();
    let bucket = s3.location("orders");
    let plan = Plan::new(app("build-1")).env("ABIDE_PARTITIONS", "2").env("ABIDE_SNAPSHOT__TO", &bucket);
    let plan = plan.env("ABIDE_SNAPSHOT__ACCESS_KEY_ID", test_s3::ACCESS_KEY_ID);
    // Four nodes share six replicas, so some lack a partition.
    let mut cluster = plan.env("ABIDE_SNAPSHOT__SECRET_ACCESS_KEY", test_s3::SECRET_ACCESS_KEY).start(4).await;
    for order in 0..ORDERS {
        e2e::http::call_once::<()>(&cluster.doors(), &format!("/Order/{order}/open"), "alice", "open").await;
    }
    let command = |node: &e2e::cluster::Node| Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &node.admin, &node.ingress);
    command(cluster.node(0)).ok("snapshot create");
    let (code, saved) = check(&bucket);
    let found = (code, &saved["findings"][0]["id"], &saved["read"]["objects"]);
    assert_eq!(found, (Some(1), &json!("hidden:Order.audited"), &json!(ORDERS)), "{saved}");
    assert_eq!(saved["rollback"]["risks"][0]["id"], "unknown:", "snapshots do not describe the running code");
    let is_migration = |note: &Value| note["id"] == "migrated:Order.cents";
    for place in 0..4 {
        let (_, live) = check(cluster.node(place).admin.base());
        assert_eq!((&live["findings"][0]["count"], &live["read"]), (&json!(ORDERS), &saved["read"]), "{live}");
        assert!(live["notes"].as_array().unwrap().iter().any(is_migration), "{live}");
        let risks = live["rollback"]["risks"].as_array().unwrap();
        assert!(risks.iter().any(|it| it["id"] == "rollback:Order.cents"), "{live}");
    }

    for place in 0..4 {
        cluster.stop(place);
        cluster.set_exe(place, app("build-2"));
        cluster.restart(place);
        cluster.wait_healthy().await;
    }
    let cli = command(cluster.node(3));
    assert_eq!(cli.ok("state migrate Order -y"), json!({ "migrated": ORDERS, "current": 0, "skipped": 0 }));
    assert_eq!(cli.ok("state migrate Order -y"), json!({ "migrated": 0, "current": ORDERS, "skipped": 0 }));
    let (_, after) = check(cluster.node(3).admin.base());
    assert!(!after["notes"].as_array().unwrap().iter().any(is_migration), "{after}");
    assert_eq!(after["rollback"]["verdict"], "safe", "{after}");
}

#[tokio::test]
async fn dead_letters_are_redriven_after_handler_fix() {
    let (mut program, process) = application();
    for letter in ["one", "two", "three"] {
        let path = "/Mail/deliver/send";
        assert_eq!(process.ingress.json(path, letter).expect().await.status, 202);
    }
    let found = wait::until("the letters are dead", || async {
        let list = cli(&process).ok("deadletters list --service Mail");
        let letters = list["deadletters"].as_array().unwrap().clone();
        if letters.len() == 3 { Ok(letters) } else { Err(list) }
    })
    .await;
    let name = |letter: &Value| {
        format!("{}/{}/{}", letter["service"].as_str().unwrap(), letter["partition"].as_str().unwrap(), letter["seq"])
    };
    assert_eq!(found[0]["failure"]["code"], 500, "{found:?}");
    // The handler is still broken, so the redriven message fails again.
    let again = cli(&process).ok(&format!("deadletters redrive {}", name(&found[0])));
    wait::until("it is dead again", || async {
        let list = cli(&process).ok("deadletters list");
        if list["deadletters"].as_array().unwrap().len() == 3 { Ok(()) } else { Err((list, again.clone())) }
    })
    .await;
    process.stop();
    program.set_exe(app("build-2"));
    let process = program.start();
    let cli = cli(&process);
    let list = cli.ok("deadletters list");
    let dropped = list["deadletters"].as_array().unwrap().iter().map(name).next_back().unwrap();
    let input = cli.ok(&format!("deadletters describe {dropped}"))["input"].clone();
    cli.ok(&format!("deadletters drop {dropped} -y"));
    assert_eq!(cli.run(&format!("deadletters redrive {dropped}")).code, 3);
    let redriven = cli.ok("deadletters redrive --service Mail -y");
    assert_eq!(redriven["succeeded"].as_array().unwrap().len(), 2, "{redriven}");
    let mut delivered = lines(&program, "mail", 2).await;
    delivered.sort();
    let mut expected: Vec<_> =
        ["one", "three", "two"].into_iter().filter(|letter| input != format!("\"{letter}\"")).collect();
    expected.sort_unstable();
    assert_eq!(delivered, expected, "{input}");
    assert_eq!(cli.ok("deadletters list")["deadletters"], json!([]));
    process.stop();
}
