//! The subcommands of `restate` that send SQL.

use std::os::unix::fs::PermissionsExt as _;

use e2e::{Program, wait};
use serde_json::{Value, json};

use super::RestateCommand;
use crate::deployments::{MODES, Sdk, probe, register};
use crate::sql::{rows, until_rows};

#[tokio::test]
async fn restate_command_lists_describes_and_orders_invocations() {
    let Some((name, service)) = probe(Sdk::TypeScript, &MODES[2], "") else { return };
    let program = Program::new(env!("CARGO_BIN_EXE_e2e-sql"));
    let process = program.start();
    let Some(restate) = RestateCommand::new(&program, &process) else { return };
    let (admin, ingress) = (&process.admin, &process.ingress);
    let deployment = register(admin, &service).await["id"].as_str().unwrap().to_owned();
    let send = async |path: &str| {
        ingress.post(&format!("/{name}{path}/send")).header("cookie", "secret").expect().await.invocation()
    };
    let reaches = async |id: &str, status: &str| {
        until_rows(admin, &format!("SELECT status FROM sys_invocation WHERE id = '{id}'"), json!([[status]])).await;
    };

    ingress.json(&format!("/{name}Gate/g/open"), "w").ok::<Value>().await;
    for (path, expected) in [
        ("/a/state", &["SetState key a", "Notification: GetLazyStateKeys"][..]),
        ("/a/refuse", &["[418] no"]),
        ("/b/together", &["Call Account/b/deposit inv_1", "Run [two]", "Sleep until"]),
        ("/c/calls", &["OneWayCall Account/c/deposit", "AttachInvocation"]),
        ("/d/awakeable", &["Notification: Signal"]),
        ("Gate/g/run", &["GetPromise"]),
    ] {
        let id = send(path).await;
        reaches(&id, "completed").await;
        restate.ok(&format!("invocations describe {id}"), expected);
    }
    let promises = rows(admin, "SELECT service_key, key, completion_success_value_utf8 FROM sys_promise").await;
    assert_eq!(promises, json!([["g", "word", "\"w\""]]));
    let woken = rows(admin, "SELECT invoked_by_target FROM sys_invocation WHERE target_handler_name = 'wake'").await;
    assert_eq!(woken, json!([[format!("{name}/d/awakeable")]]));
    let refused = format!("{name}/a/refuse");
    assert!(!restate.ok("invocations list --completion-result failure", &[&refused]).contains("/a/state"));

    let (holder, queued) = (send("/k/cancelled").await, send("/k/signal").await);
    until_rows(admin, "SELECT journal_size FROM sys_invocation WHERE status = 'running'", json!([[2]])).await;
    assert_eq!(rows(admin, "SELECT id FROM sys_inbox WHERE service_key = 'k'").await, json!([[queued]]));
    let masked = "SELECT entry_json || encode(raw, 'hex') FROM sys_journal WHERE index = 0";
    let input = rows(admin, masked).await.to_string();
    assert!(input.contains("cookie") && !input.contains("secret") && !input.contains("736563726574"), "{input}");
    for options in ["", " --key k", " --virtual-objects-only", " --status running,pending --oldest-first"] {
        restate.ok(&format!("invocations list{options}"), &[&holder, &queued, "Showing 2/2"]);
    }
    restate.ok("invocations list --all", &[&holder, &refused]);
    restate.ok("services status", &[&holder, "Account"]);
    restate.ok(&format!("services status {name}"), &[&holder, &queued]);
    restate.ok(&format!("deployments describe {deployment} --extra"), &["cancelled"]);
    restate.ok("sql --jsonl SELECT\tid\tFROM\tsys_inbox", &[&json!({ "id": queued }).to_string()]);
    restate.ok("rules list", &[]);
    restate.ok("vqueues list", &[]);
    restate.ok("rules set a/* --concurrency 3 --description tenants", &[]);
    restate.ok("rules disable a/*", &[]);
    restate.ok("rules list --extra", &["a/*", "tenants"]);
    restate.ok("rules delete a/*", &[]);
    assert!(!restate.ok("rules list", &[]).contains("a/*"));

    for (order, status) in [("pause", "paused"), ("resume", "running"), ("cancel", "completed")] {
        restate.ok(&format!("invocations {order} {holder}"), &[]);
        reaches(&holder, status).await;
    }
    restate.ok(&format!("invocations kill {name}/k"), &[&queued]);
    reaches(&queued, "completed").await;
    restate.ok(&format!("invocations restart-as-new {refused}"), &[]);
    let restarted = "SELECT target, status FROM sys_invocation WHERE invoked_by = 'restart_as_new'";
    until_rows(admin, restarted, json!([[refused, "completed"]])).await;
    restate.ok(&format!("invocations purge {name}"), &[&holder]);
    until_rows(admin, &format!("SELECT id FROM sys_invocation WHERE target LIKE '{name}/%'"), json!([])).await;
    restate.ok(&format!("deployments remove --force {deployment}"), &[]);
    until_rows(admin, "SELECT ty, count(*) FROM sys_service GROUP BY 1", json!([["virtual_object", 2]])).await;
    process.stop();
}

#[tokio::test]
async fn restate_command_edits_state_unless_it_changed() {
    let program = Program::new(env!("CARGO_BIN_EXE_e2e-sql"));
    let process = program.start();
    let Some(restate) = RestateCommand::new(&program, &process) else { return };
    let deposit = async |key: &str| process.ingress.json(&format!("/Account/{key}/deposit"), 100).ok::<i64>().await;
    let editor = |script: &str| {
        std::fs::write(program.path("editor"), format!("#!/bin/sh\n{script}\necho '{{\"balance\":7}}' >\"$1\"\n"))
            .unwrap();
        std::fs::set_permissions(program.path("editor"), std::fs::Permissions::from_mode(0o755)).unwrap();
    };
    deposit("a").await;
    deposit("b").await;
    restate.ok("state get Account a", &["balance", "100"]);
    restate.ok(r#"state patch Account a --patch [{"op":"replace","path":"/balance","value":5}]"#, &[]);
    assert_eq!(deposit("a").await, 105);
    editor("");
    restate.ok("state edit Account a", &[]);
    assert_eq!(deposit("a").await, 107);

    editor(": >opened; while [ -e opened ]; do /bin/sleep 0.05; done");
    let mut edit = restate.command("state edit Account a");
    let edit = std::thread::spawn(move || edit.output().unwrap());
    wait::until("the editor is open", || async { std::fs::metadata(program.path("opened")) }).await;
    deposit("a").await;
    std::fs::remove_file(program.path("opened")).unwrap();
    let output = edit.join().unwrap();
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("Conflict"), "{output:?}");
    assert_eq!(deposit("a").await, 307);

    restate.ok("state clear Account/a", &[]);
    until_rows(&process.admin, "SELECT service_key FROM state", json!([["b"]])).await;
    restate.ok("state clear Account", &[]);
    until_rows(&process.admin, "SELECT service_key FROM state", json!([])).await;
    process.stop();
}
