//! Concurrency rules for scopes and limit keys, and the removal of several deployments.

use e2e::Cli;
use hyper::Method;

use super::import::{accepted, moving};
use super::*;

async fn until_running(ingress: &Http, names: &[&str]) {
    wait::until("the expected jobs run", || async {
        let running: Vec<String> = ingress.post("/Job/running").ok().await;
        if running == names { Ok(()) } else { Err(running) }
    })
    .await;
}

/// Sends a job, and waits until it is suspended in the queue of the limit for `path`.
async fn send_waiting(ingress: &Http, admin: &Http, name: &str, key: &str, path: &str) -> String {
    let id = send(ingress, "Job/work", name, key).await;
    until_waiting(admin, &id, "suspended", path).await;
    id
}

async fn send(ingress: &Http, target: &str, name: &str, key: &str) -> String {
    accepted(ingress.json(&format!("/restate/scope/s/send/{target}"), name).header("x-restate-limit-key", key)).await
}

async fn until_waiting(admin: &Http, id: &str, status: &str, path: &str) {
    wait::until("the job waits", || async {
        let found: Value = admin.get(&format!("/invocations/{id}")).ok().await;
        let waits = found["status"] == status && found["why"]["links"][0]["limit"]["tenant"] == path;
        if waits { Ok(()) } else { Err(found) }
    })
    .await;
}

async fn until_succeeded(ingress: &Http, id: &str) {
    ingress.get(&format!("/restate/invocation/{id}/attach")).ok::<Value>().await;
}

/// A node on which the job `first` holds the only permit of the scope `s`.
struct FullScope {
    process: Process,
    cli: Cli,
    deployment: String,
    holder: String,
    service: Service,
    program: Program,
}

impl FullScope {
    async fn start(suspend_after: &str) -> Option<Self> {
        let program = Program::new(app("bank")).env("ABIDE_HANDLERS__SUSPEND_AFTER", suspend_after);
        let service = moving(&program.ledger())?;
        let process = program.start();
        let deployment = register(&process.admin, &service).await["id"].as_str().unwrap().to_owned();
        let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
        cli.ok("limits set s 1");
        let holder = send(&process.ingress, "Job/work", "first", "ada").await;
        until_running(&process.ingress, &["first"]).await;
        Some(Self { process, cli, deployment, holder, service, program })
    }

    async fn kill_holder(&self) {
        self.process.admin.request(Method::PATCH, &format!("/invocations/{}/kill", self.holder)).expect().await;
    }
}

#[tokio::test]
async fn narrower_rule_added_while_flows_wait_lets_all_of_them_run() {
    let Some(scope) = FullScope::start("50ms").await else { return };
    let Process { ingress, admin, .. } = &scope.process;
    let early = send(ingress, "Book/early/note", "x", "bob").await;
    until_waiting(admin, &early, "suspended", "s").await;
    scope.cli.ok("limits set s/* 1");
    let late = send(ingress, "Book/late/note", "x", "bob").await;
    until_waiting(admin, &late, "suspended", "s").await;
    scope.kill_holder().await;
    until_succeeded(ingress, &early).await;
    until_succeeded(ingress, &late).await;
}

#[tokio::test]
async fn waiter_of_a_paused_service_leaves_its_permit_to_others() {
    for (suspend_after, status) in [("50ms", "suspended"), ("1h", "running")] {
        let Some(scope) = FullScope::start(suspend_after).await else { return };
        let Process { ingress, admin, .. } = &scope.process;
        let paused = send(ingress, "Book/paused/note", "x", "bob").await;
        until_waiting(admin, &paused, status, "s").await;
        scope.cli.ok("pause Book");
        scope.kill_holder().await;
        until_succeeded(ingress, &send(ingress, "Job/finish", "first", "cy").await).await;
        scope.cli.ok("resume Book");
        until_succeeded(ingress, &paused).await;
    }
}

#[tokio::test]
async fn waiter_that_has_not_suspended_follows_changed_deployments_and_rules() {
    let Some(scope) = FullScope::start("1h").await else { return };
    let Process { ingress, admin, .. } = &scope.process;
    let moved = send(ingress, "Job/work", "moved", "bob").await;
    until_waiting(admin, &moved, "running", "s").await;
    let replacement = moving(&scope.program.ledger()).unwrap();
    register(admin, &replacement).await;
    scope.kill_holder().await;
    // Only the replacement answers this call.
    until_running(ingress, &["moved"]).await;
    scope.cli.ok(&format!("deployments remove {} --yes", scope.deployment));
    drop(scope.service);

    for name in ["c1", "c2"] {
        let id = send(ingress, "Job/work", name, "cy").await;
        until_waiting(admin, &id, "running", "s").await;
    }
    scope.cli.ok("limits set s/cy 1");
    scope.cli.ok("limits set s 3");
    wait::until("one of the waiters runs, and the new rule holds the other", || async {
        let limits: Value = admin.get("/limits").ok().await;
        let is_full = |limit: &Value| limit["tenant"] == "s/cy" && limit["waiting"] == 1;
        if limits["limits"].as_array().unwrap().iter().any(is_full) { Ok(()) } else { Err(limits) }
    })
    .await;
}

#[tokio::test]
async fn rules_limit_each_level_through_a_crash_and_apply_changes_to_waiting_flows() {
    let program = Program::new(app("bank")).env("ABIDE_HANDLERS__SUSPEND_AFTER", "50ms");
    let Some(service) = moving(&program.ledger()) else { return };
    let process = program.start();
    let Process { ingress, admin, .. } = &process;
    register(admin, &service).await;
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    cli.ok("limits set * 2");
    cli.ok("limits set s/* 1");

    let delegated = accepted(ingress.json("/Job/delegate/send", "a1")).await;
    until_running(ingress, &["a1"]).await;
    send_waiting(ingress, admin, "a2", "ada", "s/ada").await;
    accepted(ingress.json("/restate/scope/s/send/Job/work?limit-key=bob", "b1")).await;
    until_running(ingress, &["a1", "b1"]).await;
    let cancelled = send_waiting(ingress, admin, "c0", "cy", "s").await;
    admin.request(Method::PATCH, &format!("/invocations/{cancelled}/cancel")).expect().await;
    assert_eq!(ingress.get(&format!("/restate/invocation/{cancelled}/attach")).expect().await.status, 409);
    send_waiting(ingress, admin, "c1", "cy", "s").await;

    ingress.json("/Job/finish", "a1").ok::<Value>().await;
    let attach = format!("/restate/invocation/{delegated}/attach");
    assert_eq!(ingress.get(&attach).ok::<String>().await, "ada", "the handler receives its limit key");
    until_running(ingress, &["b1", "c1"]).await;
    cli.ok("limits set s 3");
    until_running(ingress, &["a2", "b1", "c1"]).await;
    send_waiting(ingress, admin, "a3", "ada", "s/ada").await;

    process.kill();
    let process = program.start();
    let Process { ingress, admin, .. } = &process;
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    assert_eq!(cli.ok("limits rules")["rules"].as_array().unwrap().len(), 3);
    for pattern in ["s", "*", "s/*"] {
        cli.ok(&format!("limits unset {pattern}"));
    }
    until_running(ingress, &["a2", "a3", "b1", "c1"]).await;
    for name in ["a2", "a3", "b1", "c1"] {
        wait::until("the job has ended", || async {
            ingress.json("/Job/finish", name).ok::<Value>().await;
            let left: Value = admin.get("/invocations?filter=handler=work+status=running,suspended").ok().await;
            if name != "c1" || left["invocations"] == json!([]) { Ok(()) } else { Err(left) }
        })
        .await;
    }
    wait::until("all permits have returned", || async {
        let limits: Value = admin.get("/limits").ok().await;
        if limits["limits"] == json!([]) { Ok(()) } else { Err(limits) }
    })
    .await;
}

#[tokio::test]
async fn refused_changes_of_rules_and_deployments_name_their_cause() {
    let program = Program::new(app("bank"));
    let Some(service) = moving(&program.ledger()) else { return };
    let Process { ingress, admin, .. } = &program.start();
    let id = register(admin, &service).await["id"].clone();
    let put = async |body: Value| admin.request(Method::PUT, "/limits/rules").body(body.to_string()).expect().await;
    let first = json!({ "pattern": "a", "limits": { "concurrency": 1 } });
    assert_eq!(put(json!([first])).await.json::<Value>()[0]["version"], 1);
    for (status, second) in [
        (409, json!({ "pattern": "a", "precondition": { "type": "does_not_exist" } })),
        (409, json!({ "pattern": "a", "precondition": { "type": "matches", "version": 2 } })),
        (422, json!({ "pattern": "a b" })),
        (422, json!({ "pattern": "a", "limits": { "concurrency": 0 } })),
        (422, json!({ "pattern": "a", "limits": { "concurency": 1 } })),
        (413, json!({ "pattern": "a", "description": "x".repeat(257) })),
    ] {
        assert_eq!(put(json!([{ "pattern": "b" }, second])).await.status, status);
    }
    let removed = admin.json("/limits/rules/bulk-delete", json!([{ "pattern": "a" }, { "pattern": "b" }]));
    assert_eq!(removed.ok::<Value>().await, json!(["a"]), "a refused batch changes nothing");
    assert_eq!(ingress.json("/restate/scope/s/send/Job/work?limit-key=a/b/c", "x").expect().await.status, 400);

    let remove = async |force: bool| {
        let body = json!({ "deployment_ids": [id, id, "dp_1unknown"], "force": force });
        let report: Value = admin.json("/deployments/bulk-delete", body).ok().await;
        let reasons: Vec<_> = report["failed"].as_array().unwrap().iter().map(|it| &it["reason"]).collect();
        json!([report["succeeded"], reasons])
    };
    assert_eq!(remove(false).await, json!([[], ["in_use", "not_found"]]));
    assert_eq!(remove(true).await, json!([[id], ["not_found"]]));
    assert_eq!(ingress.post("/Job/running").expect().await.status, 404);
}
