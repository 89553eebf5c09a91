//! Counts the commits of a call with each published SDK.

use e2e::look::counted;

use super::*;

/// Maximum calls per count. The node's own commands count too, such as those after its start.
const CALLS_MAX: usize = 50;

/// Checks that three calls in a row propose `expected` commands each. A lone call needs at most one sync per command.
async fn assert_commits(process: &Process, path: &str, argument: Option<Value>, expected: f64) {
    let proposed = async || counted(&process.admin, "abide_commands_proposed_total").await.values().sum::<f64>();
    let mut counts = Vec::new();
    while !counts.ends_with(&[expected; 3]) {
        assert!(counts.len() < CALLS_MAX, "{path} took {counts:?} commits, expected {expected}");
        let before = proposed().await;
        let call = argument.as_ref().map_or_else(|| process.ingress.post(path), |it| process.ingress.json(path, it));
        call.ok::<Value>().await;
        counts.push(proposed().await - before);
    }
}

async fn check(sdk: Sdk) {
    let Some(service) = cashback(sdk) else { return };
    // A busy machine delays messages past the default, and each such delay adds a commit.
    let program = Program::new(app("bank")).env("ABIDE_DEPLOYMENTS__HOLD_TIME", "1h");
    let process = program.start();
    register(&process.admin, &service).await;
    assert_commits(&process, "/Parcel/ship", Some(json!("a lamp")), 5.0).await;
    assert_commits(&process, "/Cashback/ann/spend", Some(json!(1)), 2.0).await;
    assert_commits(&process, "/Points/ann/add", Some(json!(1)), 1.0).await;
    assert_commits(&process, "/Points/ann/total", None, 0.0).await;

    let adds = (0..50).map(|_| process.ingress.json("/Points/bob/add", 1).ok::<u64>());
    let mut totals = futures_util::future::join_all(adds).await;
    totals.sort_unstable();
    assert_eq!(totals, Vec::from_iter(1..=50));
    assert_eq!(process.ingress.post("/Points/bob/total").ok::<u64>().await, 50);

    let cli = e2e::Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), &process);
    assert_eq!(cli.ok("services configure Parcel --turns ship")["handlers"][0]["turn"], true);
    let refused = process.ingress.json("/Parcel/ship", "a lamp").expect().await.text();
    assert!(refused.contains("cannot run a step") && refused.contains("abide.turn"), "{refused}");
    cli.ok("services configure Parcel --no-turns");
    process.ingress.json("/Parcel/ship", "a lamp").ok::<String>().await;
}

#[tokio::test]
async fn typescript_sdk_commits_only_when_it_waits() {
    check(Sdk::TypeScript).await;
}

#[tokio::test]
async fn python_sdk_commits_only_when_it_waits() {
    check(Sdk::Python).await;
}

#[tokio::test]
async fn rust_sdk_commits_only_when_it_waits() {
    check(Sdk::Rust).await;
}

#[tokio::test]
async fn go_sdk_commits_only_when_it_waits() {
    check(Sdk::Go).await;
}

#[tokio::test]
async fn java_sdk_commits_only_when_it_waits() {
    check(Sdk::Java).await;
}
