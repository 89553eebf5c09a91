//! Panics, pauses, cancel, kill and resume through the admin API.

use e2e::look::{becomes, committed, lines};
use e2e::{Cli, Process, Program, ledger, wait};
use hyper::Method;
use serde_json::Value;

use crate::app;

fn actors() -> (Program, Process) {
    let program = Program::new(app("actors"));
    let process = program.start();
    (program, process)
}

async fn order(process: &Process, id: &str, verb: &str) -> u16 {
    process.admin.request(Method::PATCH, &format!("/invocations/{id}/{verb}")).expect().await.status
}

#[tokio::test]
async fn panic_is_retried_and_then_pauses() {
    let (program, process) = actors();
    let http = &process.ingress;
    assert_eq!(http.json("/Counter/p/add", 1).ok::<i64>().await, 1);
    let id = http.post("/Counter/p/explode/send").expect().await.invocation();
    let paused = becomes(&process, &id, "paused").await;
    assert_eq!(ledger::read(&program.ledger(), "p").len(), 3);
    let reason = paused["last_failure"]["message"].as_str().unwrap();
    assert!(reason.contains("this handler always panics"), "{paused}");
    assert_eq!(paused["target_service_name"], "Counter");
    assert_eq!(paused["target_handler_name"], "explode");
    assert_eq!(paused["target_service_key"], "p");
    // The panic discards the turn's changes and blocks only its own key.
    assert_eq!(http.get("/Counter/p/get").ok::<i64>().await, 1);
    assert_eq!(http.json("/Counter/q/add", 1).ok::<i64>().await, 1);
    let behind = http.json("/Counter/p/add/send", 1).expect().await.invocation();
    assert_eq!(http.get(&format!("/restate/invocation/{behind}/output")).expect().await.status, 470);
    // The pause survives a process kill.
    process.kill();
    let process = program.start();
    becomes(&process, &id, "paused").await;
    // Resuming resets the attempt count.
    assert!(matches!(order(&process, &id, "resume").await, 200 | 202));
    lines(&program, "p", 6).await;
    becomes(&process, &id, "paused").await;
    assert_eq!(ledger::read(&program.ledger(), "p").len(), 6);
    // Killing the invocation frees the key.
    assert!(matches!(order(&process, &id, "kill").await, 200 | 202));
    let result = process.ingress.get(&format!("/restate/invocation/{id}/attach")).expect().await;
    assert_eq!((result.status, result.header("x-restate-error-source")), (409, "invocation"), "{}", result.text());
    assert_eq!(process.ingress.get(&format!("/restate/invocation/{behind}/attach")).ok::<i64>().await, 2);
    assert_eq!(order(&process, &id, "kill").await, 409);
    process.stop();
}

#[tokio::test]
async fn transient_panic_is_hidden_from_caller() {
    let (program, process) = actors();
    assert_eq!(process.ingress.json("/Counter/f/flaky", 3).ok::<i64>().await, 1);
    assert_eq!(ledger::read(&program.ledger(), "f").len(), 3);
    assert_eq!(process.ingress.get("/Counter/f/get").ok::<i64>().await, 1);
    process.stop();
}

/// Recordings are the input of `abide::testing::rehearse`.
#[tokio::test]
async fn flows_in_flight_are_recorded() {
    let (_program, process) = actors();
    let id = process.ingress.post("/Steps/r/explode/send").expect().await.invocation();
    becomes(&process, &id, "paused").await;
    let command = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    let recorded = command.ok("invocations record --service Steps");
    assert_eq!((&recorded["id"], &recorded["handler"]), (&Value::from(id), &"explode".into()));
    assert_eq!(recorded["journal"][0]["code"], 0x0400);
    assert_eq!(command.run("invocations record --service Nobody").document, Value::Null);
    process.stop();
}

#[tokio::test]
async fn paused_flow_resumes_with_fixed_code() {
    let (mut program, process) = actors();
    let id = process.ingress.post("/Steps/r/explode/send").expect().await.invocation();
    becomes(&process, &id, "paused").await;
    process.stop();
    program.set_env("E2E_FIXED", "1");
    let process = program.start();
    becomes(&process, &id, "paused").await;
    assert!(matches!(order(&process, &id, "resume").await, 200 | 202));
    assert_eq!(process.ingress.get(&format!("/restate/invocation/{id}/attach")).ok::<u64>().await, 7);
    // The step before the panic ran only once.
    assert_eq!(ledger::read(&program.ledger(), "r"), ["before"]);
    process.stop();
}

#[tokio::test]
async fn cancel_allows_cleanup_and_kill_does_not() {
    let (program, process) = actors();
    for (key, verb, cleaned) in [("c", "cancel", true), ("k", "kill", false)] {
        let id = process.ingress.post(&format!("/Steps/{key}/wait/send")).expect().await.invocation();
        // A cancellation during the first step would end the flow before its cleanup.
        committed(&process.admin, &id, 1).await;
        assert!(matches!(order(&process, &id, verb).await, 200 | 202));
        let result = process.ingress.get(&format!("/restate/invocation/{id}/attach")).expect().await;
        assert_eq!((result.status, result.header("x-restate-error-source")), (409, "invocation"), "{}", result.text());
        let last = ledger::read(&program.ledger(), key).last().cloned().unwrap();
        assert_eq!(last == "failed", cleaned, "{verb}: {last}");
        let ended = becomes(&process, &id, "completed").await;
        assert_eq!(ended["outcome"]["result"], "failure", "{ended}");
        // The object is free again.
        let plan = serde_json::json!({ "steps": 1, "work_ms": 0, "gap_ms": 0 });
        assert_eq!(process.ingress.json(&format!("/Steps/{key}/run"), plan).ok::<u64>().await, 0);
    }
    process.stop();
}

#[tokio::test]
async fn command_pauses_and_resumes_a_key() {
    let (_program, process) = actors();
    let command = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    command.ok("pause Counter/a/* --reason repair");
    // Enough refusals for a failure rate, which they must not cause.
    for _ in 0..20 {
        let refused = process.ingress.json("/Counter/a/add", 1).expect().await;
        assert!(refused.status == 503 && refused.text().contains("repair"), "{}", refused.text());
    }
    let status = command.ok("status");
    let problems = status["now"]["problems"].as_array().unwrap();
    let kinds: Vec<_> = problems.iter().filter(|row| row["service"] == "Counter").map(|row| &row["kind"]).collect();
    assert_eq!(kinds, ["hold"]);
    assert_eq!(command.ok("holds")["holds"][0]["key"], "a");
    assert_eq!(command.run("pause Counter/").code, 2);
    assert_eq!(command.run("resume Counter/a/add").code, 4);
    command.ok("resume Counter");
    assert_eq!(process.ingress.json("/Counter/a/add", 1).ok::<i64>().await, 1);
    process.stop();
}

#[tokio::test]
async fn stuck_turn_is_named_until_its_key_is_erased() {
    let program = Program::new(app("trouble")).env("ABIDE_HANDLERS__STUCK_AFTER", "1s");
    let process = program.start();
    process.ingress.json("/Printer/lobby/print/send", 600).expect().await;
    let call = wait::until("the turn is stuck", || async {
        let now: abide_api::Now = process.admin.get("/now").ok().await;
        let is_held = now.problems.iter().any(|row| row.hold.is_some());
        now.problems.iter().find_map(|row| row.call.clone()).filter(|_| is_held).ok_or(now.problems)
    })
    .await;
    assert_eq!((call.scope.as_str(), call.phase.as_str()), ("Printer/lobby/print", "turn"));
    let command = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    command.ok("erase Printer lobby -y");
    wait::until("no report names the key", || async {
        let report = process.admin.get("/holds").expect().await.text();
        if report.contains("lobby") { Err(report) } else { Ok(()) }
    })
    .await;
    process.kill();
}

#[tokio::test]
async fn invalid_admin_requests_are_refused() {
    let (_program, process) = actors();
    let admin = &process.admin;
    assert_eq!(order(&process, "inv_nonsense", "kill").await, 400);
    assert_eq!(admin.get("/invocations/inv_nonsense").expect().await.status, 400);
    let lookup = serde_json::json!({
        "target": "idempotentInvocation", "service": "Counter", "key": "c", "handler": "add", "idempotencyKey": "never",
    });
    let never: Value = process.ingress.json("/restate/lookup", lookup).ok().await;
    let never = never["invocationId"].as_str().unwrap();
    assert_eq!(admin.get(&format!("/invocations/{never}")).expect().await.status, 404);
    for verb in ["cancel", "kill", "resume"] {
        assert_eq!(order(&process, never, verb).await, 404, "{verb}");
    }
    assert_eq!(order(&process, never, "explode").await, 404);
    // A foreign `Host` header indicates a web page and is refused.
    let foreign = admin.get("/services").header("host", "evil.example").expect().await;
    assert_eq!(foreign.status, 403, "{}", foreign.text());
    let services: Value = admin.get("/services").ok().await;
    assert_eq!(services["services"].as_array().unwrap().len(), 5);
    process.stop();
}

#[tokio::test]
async fn described_routes_are_served() {
    let (_program, process) = actors();
    let described: Value = process.admin.get("/openapi").ok().await;
    for (path, operations) in described["paths"].as_object().unwrap() {
        let parameter = |segment: &str| if segment.starts_with('{') { "none".to_owned() } else { segment.to_owned() };
        let path = path.split('/').map(parameter).collect::<Vec<_>>().join("/");
        for method in operations.as_object().unwrap().keys() {
            let method: Method = method.to_uppercase().parse().unwrap();
            let answer = process.admin.request(method.clone(), &path).expect().await;
            let text = answer.text();
            assert!(answer.status != 405 && !text.contains("there is no such route"), "{method} {path}: {text}");
        }
    }
    let counter: Value = process.admin.get("/services/Counter/openapi").ok().await;
    let add = &counter["paths"]["/restate/call/Counter/{key}/add"]["post"];
    assert_eq!(add["requestBody"]["content"]["application/json"]["schema"]["type"], "integer", "{counter}");
    assert_eq!(counter["servers"][0]["url"], process.ingress.base());
}
