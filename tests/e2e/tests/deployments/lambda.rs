//! Deployments on AWS Lambda, through AWS's emulator. Commands block a thread, so the gateway needs another.

mod aws;

use axum::http::StatusCode;
use e2e::{Cli, Http, Process, wait};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use self::aws::{CREDENTIALS, LocalAws, NODE_KEY, ROLE_KEY};
use super::restate_command::RestateCommand;
use super::{IDENTITY, MODES, Sdk, operations};

const FUNCTION: &str = "arn:aws:lambda:eu-west-1:123456789012:function:probe";
const ROLE: &str = "arn:aws:iam::123456789012:role/invoker";

async fn register(process: &Process, body: Value) -> Value {
    let answer = process.admin.json("/deployments", body).expect().await;
    assert_eq!(answer.status, 201, "{}", answer.text());
    answer.json()
}

/// Waits until the audit log has an entry whose fields have the `expected` values.
async fn until_audited(admin: &Http, expected: Value) {
    let is_expected = |entry: &Value| expected.as_object().unwrap().iter().all(|(name, value)| entry[name] == *value);
    wait::until("the audit log has the entry", || async {
        let audit: Value = admin.get("/audit").ok().await;
        if audit["entries"].as_array().unwrap().iter().any(is_expected) { Ok(()) } else { Err(audit) }
    })
    .await;
}

/// Sends a call, and waits until an attempt has failed with `text`. Returns the invocation.
async fn failed(process: &Process, path: &str, argument: Value, text: &str) -> Value {
    let id = process.ingress.json(&format!("{path}/send"), argument).expect().await.invocation();
    wait::until("an attempt fails", || async {
        let invocation: Value = process.admin.get(&format!("/invocations/{id}")).ok().await;
        let failure = invocation["last_failure"].to_string();
        if failure.contains(text) { Ok(invocation) } else { Err(failure) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_works_on_lambda() {
    let aws = LocalAws::start().await;
    let program = aws.program().env("ABIDE_DEPLOYMENTS__IDENTITY", "identity.pem");
    std::fs::write(program.path("identity.pem"), IDENTITY).unwrap();
    let process = program.start();
    let identity = process.admin.get("/deployments").ok::<Value>().await["identity"].as_str().unwrap().to_owned();
    for sdk in [Sdk::TypeScript, Sdk::Python] {
        for mode in &MODES {
            let Some(name) = aws.deploy(sdk, mode, &identity).await else { return };
            let arn = format!("{FUNCTION}{name}:1");
            let deployment = register(&process, json!({ "arn": arn })).await;
            assert_eq!([&deployment["type"], &deployment["arn"]], ["lambda", arn.as_str()]);
            assert!(!deployment["info"].to_string().contains("Warning"), "{deployment}");
            operations(&process, sdk, &name, &name).await;
        }
    }
    let is_signed = |header: &String| header.contains(NODE_KEY) && header.contains("/eu-west-1/lambda/aws4_request");
    assert!(aws.traffic().invocations.iter().all(is_signed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn role_is_assumed_once_and_credentials_stay_secret() {
    let aws = LocalAws::start().await;
    let Some(_) = aws.deploy(Sdk::TypeScript, &MODES[0], "").await else { return };
    let program = aws.program().env("ABIDE_LAMBDA__ROLES", ROLE).env("ABIDE_LAMBDA__EXTERNAL_ID", "tenant7");
    let program = program.env("RUST_LOG", "trace");
    let process = program.start();
    let arn = format!("{FUNCTION}:1");
    for (body, reason) in [
        (json!({}), "needs `uri` or `arn`"),
        (json!({ "arn": FUNCTION }), "must end with a version"),
        (json!({ "arn": arn, "uri": "http://127.0.0.1:1" }), "not both"),
        (json!({ "uri": "http://127.0.0.1:1", "assume_role_arn": ROLE }), "not a URL"),
        (json!({ "arn": arn, "assume_role_arn": format!("{ROLE}2") }), "`lambda.roles`"),
    ] {
        let answer = process.admin.json("/deployments", body).expect().await;
        assert!(answer.status == 400 && answer.text().contains(reason), "{}", answer.text());
    }
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    let deployment = cli.ok(&format!("deployments register {FUNCTION}:live --assume-role-arn {ROLE} -y"));
    assert_eq!([&deployment["assume_role_arn"], &deployment["compression"]], [ROLE, "Zstd"]);
    assert!(deployment["info"].to_string().contains("`live` can move"), "{deployment}");
    let detail = format!(r#"uri="{FUNCTION}:live" assume_role_arn="{ROLE}" dry_run=false force=false"#);
    until_audited(&process.admin, json!({ "path": "/deployments", "status": 201, "detail": detail })).await;
    assert_eq!(process.ingress.post("/Edge/k/steps").ok::<u32>().await, 6);
    assert!(aws.traffic().invocations.iter().all(|header| header.contains(ROLE_KEY)));
    let assumed = aws.traffic().assumed.clone();
    assert!(assumed.len() == 1 && assumed[0].contains("ExternalId=tenant7"), "{assumed:?}");

    aws.traffic().refusals.push_back(StatusCode::FORBIDDEN);
    let refused = process.admin.json("/deployments", json!({ "arn": arn, "assume_role_arn": ROLE })).expect().await;
    assert!(refused.status == 502 && refused.text().contains("403: SomeException"), "{}", refused.text());
    let shown = [refused.text(), process.admin.get("/deployments").expect().await.text(), process.said()].concat();
    for credential in CREDENTIALS {
        assert!(!shown.contains(credential), "{credential}");
    }

    process.kill();
    let process = program.env("RUST_LOG", "warn").env("ABIDE_LAMBDA__ROLES", format!("{ROLE}2")).start();
    failed(&process, "/Edge/k/echo", "a".into(), "`lambda.roles`").await;
    let cli = Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    let id = deployment["id"].as_str().unwrap();
    cli.ok(&format!("deployments update {id} --assume-role-arn= -y"));
    assert_eq!(process.ingress.json("/Edge/other/echo", "b").ok::<String>().await, "b");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_of_lambda_cause_no_needless_invocation() {
    let aws = LocalAws::start().await;
    let Some(_) = aws.deploy(Sdk::TypeScript, &MODES[0], "").await else { return };
    let program = aws.program().env("ABIDE_RETRY__MAX_ATTEMPTS", "1").env("ABIDE_INGRESS__BODY_BYTES_MAX", "16 MiB");
    let process = program.start();
    let ingress = &process.ingress;
    register(&process, json!({ "arn": format!("{FUNCTION}:1") })).await;
    until_audited(&process.admin, json!({ "status": 201, "detail": format!(r#"arn="{FUNCTION}:1""#) })).await;
    let take_count = || std::mem::take(&mut aws.traffic().invocations).len();
    take_count();
    assert_eq!((ingress.post("/Edge/k/steps").ok::<u32>().await, take_count()), (6, 4));
    assert_eq!(ingress.json("/Edge/k/slowTurn", 3_500).ok::<String>().await, "late");
    assert_eq!(take_count(), 1, "a turn waits out a cold start");

    aws.traffic().refusals.extend([StatusCode::TOO_MANY_REQUESTS; 2]);
    assert_eq!(ingress.json("/Edge/k/echo", "a").ok::<String>().await, "a", "throttling uses up no attempt");
    assert_eq!(take_count(), 3);

    let large = "a".repeat(7 << 20);
    assert!(ingress.json("/Edge/k/echo", &large).ok::<String>().await == large, "both directions are compressed");
    let paused = failed(&process, "/Edge/response/noise", (6 << 20).into(), "the response exceeds").await;
    assert_eq!(paused["status"], "paused");
    let noise: String = ingress.json("/Edge/k/noise", 3 << 20).ok().await;
    let other: String = ingress.json("/Edge/k/noise", 2 << 20).ok().await;
    take_count();
    let paused = failed(&process, "/Edge/request/echo", (noise + &other).into(), "of which entry 0 has").await;
    assert_eq!((&paused["status"], take_count()), (&"paused".into(), 0));

    failed(&process, "/Edge/crash/crash", Value::Null, "the deployment reported: Runtime.ExitError").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_above_the_limit_of_lambda_is_read_lazily() {
    let aws = LocalAws::start().await;
    let Some(_) = aws.deploy(Sdk::TypeScript, &MODES[0], "").await else { return };
    let program = aws.program();
    let process = program.start();
    register(&process, json!({ "arn": format!("{FUNCTION}:1") })).await;
    // Each flow exceeds the limit after an eager read. The turn falls below it after lazy reads.
    assert_eq!(process.ingress.json("/Edge/k/grow", "a").ok::<Value>().await, Value::Null);
    assert_eq!(process.ingress.json("/Edge/k/grow", "b").ok::<Value>().await, "a");
    let shrunk: Value = process.ingress.post("/Edge/k/shrinkTurn").ok().await;
    assert_eq!(shrunk, json!([["a", "b", "last"], null]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_with_an_unanswered_first_request_waits_for_the_flow() {
    let aws = LocalAws::start().await;
    let Some(_) = aws.deploy(Sdk::TypeScript, &MODES[0], "").await else { return };
    let cluster = aws.plan().env("ABIDE_PARTITIONS", "2").start(3).await;
    let node = cluster.node(0);
    let register = async |version: u32| {
        let answer = node.admin.json("/deployments", json!({ "arn": format!("{FUNCTION}:{version}") })).expect().await;
        answer.field("id").as_str().unwrap().to_owned()
    };
    let old = register(1).await;
    let (delay, delayed) = oneshot::channel();
    aws.traffic().delay = Some(delayed);
    let flow = node.ingress.post("/Edge/k/steps/send").expect().await.invocation();
    wait::until("the request arrives", || async { aws.traffic().delay.is_none().then_some(()).ok_or(()) }).await;
    let current = register(2).await;

    // Only one of the nodes runs the attempt.
    for place in 0..cluster.len() {
        let removal = cluster.node(place).admin.json("/deployments/bulk-delete", json!({ "deployment_ids": [old] }));
        let report: Value = removal.ok().await;
        assert_eq!(report["failed"][0]["reason"], "in_use", "{report}");
    }
    let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &node.admin, &node.ingress);
    let refused = cli.run(&format!("deployments remove {current} --wait --yes"));
    assert!(refused.code != 0 && format!("{refused:?}").contains("receives new invocations"), "{refused:?}");
    let expected = json!({ "path": format!("/deployments/{old}"), "status": 409 });
    let removal = tokio::task::spawn_blocking(move || cli.ok(&format!("deployments remove {old} --wait --yes")));
    until_audited(&node.admin, expected).await;
    drop(delay);
    removal.await.unwrap();
    assert_eq!(node.ingress.get(&format!("/restate/invocation/{flow}/output")).ok::<u32>().await, 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restate_command_registers_an_arn() {
    let aws = LocalAws::start().await;
    let Some(name) = aws.deploy(Sdk::Python, &MODES[0], "").await else { return };
    let program = aws.program();
    let process = program.start();
    let Some(command) = RestateCommand::new(&program, &process) else { return };
    command.ok(&format!("deployments register {FUNCTION}:1 --assume-role-arn {ROLE}"), &[&name]);
    assert!(!process.ingress.post(&format!("/{name}/k/kept")).ok::<bool>().await);
    assert_eq!(aws.traffic().assumed.len(), 1);
    command.ok("services list", &[&name]);
    let listed: Value = process.admin.get("/deployments").ok().await;
    command.ok("deployments list", &[&name]);
    command
        .ok(&format!("deployments describe {}", listed["deployments"][0]["id"].as_str().unwrap()), &[FUNCTION, ROLE]);
}
