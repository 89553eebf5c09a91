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
    let sent = ingress.json("/restate/scope/s/send/Job/work", name).header("x-restate-limit-key", key);
    let id = accepted(sent).await;
    wait::until("the job waits", || async {
        let found: Value = admin.get(&format!("/invocations/{id}")).ok().await;
        let waits = found["status"] == "suspended" && found["why"]["links"][0]["limit"]["tenant"] == path;
        if waits { Ok(()) } else { Err(found) }
    })
    .await;
    id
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
