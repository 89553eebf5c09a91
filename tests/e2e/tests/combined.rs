//! Combinations of features that need real processes: restores, operators' edits, tokens and deployments.

use std::fs;
use std::sync::Arc;

use abide::client::{Client, HttpTransport};
use abide_model::id::{PartitionId, PartitionKey, ScheduleId};
use e2e::cluster::Plan;
use e2e::events::Events;
use e2e::feed::Entry;
use e2e::look::lines;
use e2e::played::Field::{Bytes, Number, Text};
use e2e::played::{Played, RUN, RUN_RESULT, SET_STATE, SUSPENSION, message};
use e2e::provider::{Job, Provider};
use e2e::{Answer, Cli, Http, Program, Sent, wait};
use samples::bank::Account;
use serde_json::{Value, json};

use crate::app;

const ABIDE: &str = env!("CARGO_BIN_EXE_e2e-abide");
const BALANCE: &str = "/Account/a/balance";
const DEPOSIT: &str = "/Account/a/deposit";
/// The field of the protocol's start message that has the state.
const START_STATE: u32 = 4;

fn shop() -> Value {
    json!({ "name": "Shop", "ty": "SERVICE", "handlers": [{ "name": "pay" }] })
}

/// Registers a mock deployment.
async fn register(admin: &Http, service: Value) -> Played {
    let manifest = json!({
        "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 6, "services": [service],
    });
    let played = Played::start(&manifest).await;
    assert_eq!(admin.json("/deployments", json!({ "uri": played.uri })).expect().await.status, 201);
    played
}

/// Builds a request from a line such as `DELETE /schedules/a`. A `body` of `null` is left out.
fn request(http: &Http, line: &str, body: Value) -> Sent {
    let (method, path) = line.split_once(' ').unwrap();
    let request = http.request(method.parse().unwrap(), path);
    if body.is_null() { request } else { request.header("content-type", "application/json").body(body.to_string()) }
}

async fn succeed(request: Sent) -> Answer {
    let answer = request.within(wait::PATIENCE).expect().await;
    assert!(answer.status < 300, "{}", answer.text());
    answer
}

async fn snapshot(admin: &Http) -> Value {
    let cut: Value = succeed(admin.json("/cluster/snapshots", json!({}))).await.json();
    assert!(cut["failed"].as_array().is_none_or(Vec::is_empty), "{cut}");
    cut
}

fn attach(http: &Http, id: &str) -> Sent {
    http.get(&format!("/restate/invocation/{id}/attach")).within(wait::PATIENCE)
}

/// Appends to the feed, and returns the offset after the entry.
async fn append(http: &Http, number: u64) -> String {
    http.json("/Feed/f/append", number).ok::<()>().await;
    http.get("/Feed/f/entries?offset=now").expect().await.header("stream-next-offset").to_owned()
}

/// Waits until `job` is the only open call.
async fn until_only(provider: &mut Provider, job: &str) {
    provider.until(job, |provider| provider.open().map(|call| &call.job).eq([job])).await;
}

/// Starts two flows that share one permit, and returns their ids.
async fn start_holder_and_waiter(http: &Http, provider: &mut Provider) -> Vec<String> {
    let mut flows = Vec::new();
    for name in ["holder", "waiter"] {
        let job =
            Job { provider: provider.address(), name: name.to_owned(), tenant: "t".to_owned(), max: 1, per: None };
        flows.push(http.json(&format!("/Caller/{name}/acquire_and_call/send"), job).expect().await.invocation());
        until_only(provider, "holder").await;
    }
    flows
}

async fn forget_killed_calls(provider: &mut Provider) {
    provider.until("the provider notices the kill", |provider| provider.open().next().is_none()).await;
    provider.peaks.clear();
}

async fn finish_one_at_a_time(http: &Http, provider: &mut Provider, flows: &[String]) {
    for (job, id) in ["holder", "waiter"].into_iter().zip(flows) {
        until_only(provider, job).await;
        provider.respond(job, 200);
        assert_eq!(provider.during(attach(http, id).expect()).await.status, 200, "{job}");
    }
    assert_eq!(provider.peaks["t"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_into_more_partitions_keeps_permits_and_stream_offsets() {
    let (program, store) = with_store(app("live"), 8);
    let process = program.start();
    let cli = Cli::new(ABIDE, &process);
    let mut provider = Provider::start();
    let flows = start_holder_and_waiter(&process.ingress, &mut provider).await;
    let saved_offset = append(&process.ingress, 1).await;
    snapshot(&process.admin).await;
    let lost_offset = append(&process.ingress, 2).await;
    process.kill();
    forget_killed_calls(&mut provider).await;

    fs::remove_dir_all(program.data()).unwrap();
    cli.ok(&format!("cluster restore --from {store} --data {} --partitions 32", program.data().display()));
    let program = program.env("ABIDE_PARTITIONS", "32");
    let process = program.start();
    finish_one_at_a_time(&process.ingress, &mut provider, &flows).await;
    append(&process.ingress, 20).await;
    for (offset, status) in [(saved_offset, 200), (lost_offset, 410)] {
        assert_eq!(process.ingress.get(&format!("/Feed/f/entries?offset={offset}")).expect().await.status, status);
    }
    assert_eq!(snapshot(&process.admin).await["snapshots"].as_array().unwrap().len(), 33, "all partitions and meta");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_cluster_with_a_late_node_continues_watches_limits_schedules_and_deployments() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().display().to_string();
    let mut cluster =
        Plan::new(app("live")).env("ABIDE_PARTITIONS", "1").env("ABIDE_SNAPSHOT__TO", &store).start(1).await;
    let http = cluster.node(0).ingress.clone();
    let admin = cluster.node(0).admin.clone();
    let cli = Cli::at(ABIDE, &admin, &http);
    let mut played = register(&admin, shop()).await;
    let bonus = json!({ "every": "365d", "service": "Account", "key": "a", "handler": "deposit", "input": 5 });
    succeed(request(&admin, "PUT /schedules/bonus", bonus)).await;
    let mut provider = Provider::start();
    let flows = start_holder_and_waiter(&http, &mut provider).await;
    http.json(DEPOSIT, 1).ok::<i64>().await;
    let saved_offset = append(&http, 1).await;
    snapshot(&admin).await;

    // The restore loses this period.
    http.json(DEPOSIT, 100).ok::<i64>().await;
    let lost_offset = append(&http, 2).await;
    succeed(request(&admin, "DELETE /schedules/bonus", Value::Null)).await;
    succeed(request(&admin, &format!("PATCH /invocations/{}/kill", flows[0]), Value::Null)).await;
    until_only(&mut provider, "waiter").await;
    let client = Client::new(Arc::new(HttpTransport::new(http.base()).unwrap()));
    let mut watch = client.object::<Account>("a").balance().watch();
    let mut next_balance = async || tokio::time::timeout(wait::PATIENCE, watch.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(next_balance().await, 101);
    cluster.kill(0);
    forget_killed_calls(&mut provider).await;
    cluster.empty(0);
    cli.ok(&format!("cluster restore --from {store} --data {}", cluster.node(0).data().display()));
    cluster.restart(0);

    assert_eq!(next_balance().await, 1);
    finish_one_at_a_time(&http, &mut provider, &flows).await;

    let [_, place] = [cluster.grow(), cluster.grow()];
    cluster.wait_healthy().await;
    let late = cluster.node(place);
    append(&late.ingress, 20).await;
    for (offset, status) in [(saved_offset, 200), (lost_offset, 410)] {
        assert_eq!(late.ingress.get(&format!("/Feed/f/entries?offset={offset}")).expect().await.status, status);
    }
    let mut balances = Events::open(late.ingress.get(BALANCE)).await;
    assert_eq!(balances.next().await, Some(1));
    succeed(request(&late.admin, "PATCH /schedules/bonus/trigger", Value::Null)).await;
    assert_eq!(balances.next().await, Some(6));
    let id = late.ingress.post("/Shop/pay/send").expect().await.invocation();
    played.attempt().await.finish("7");
    assert_eq!(attach(&late.ingress, &id).ok::<u64>().await, 7);
}

/// Returns a program that stores snapshots, and their folder.
fn with_store(exe: &str, partitions: u32) -> (Program, String) {
    let program = Program::new(exe).env("ABIDE_PARTITIONS", partitions.to_string());
    let store = program.path("snapshots").display().to_string();
    (program.env("ABIDE_SNAPSHOT__TO", &store), store)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promise_completed_in_the_lost_period_is_open_after_a_restore() {
    let (program, store) = with_store(app("life"), 1);
    let process = program.start();
    let cli = Cli::new(ABIDE, &process);
    let id = process.ingress.json("/Approval/a/run/send", "plan").expect().await.invocation();
    let mut statuses = Events::open(process.ingress.get("/Approval/a/status")).await;
    while statuses.next::<String>().await.unwrap() != "waiting" {}
    snapshot(&process.admin).await;
    process.ingress.json("/Approval/a/decide", "no").ok::<()>().await;
    assert_eq!(attach(&process.ingress, &id).ok::<String>().await, "plan: no");
    process.kill();

    fs::remove_dir_all(program.data()).unwrap();
    cli.ok(&format!("cluster restore --from {store} --data {}", program.data().display()));
    let process = program.start();
    assert_eq!(process.ingress.post("/Approval/a/decision").ok::<Option<String>>().await, None);
    process.ingress.json("/Approval/a/decide", "yes").ok::<()>().await;
    assert_eq!(attach(&process.ingress, &id).ok::<String>().await, "plan: yes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_and_stream_follow_edits_and_end_with_the_expiry_of_their_token() {
    let program = Program::new(app("live")).env("ABIDE_PARTITIONS", "1").env("ABIDE_AUTH__REQUIRED", "true");
    let process = program.start();
    let http = &process.ingress;
    let root = fs::read_to_string(program.data().join("admin-token")).unwrap().trim().to_owned();
    let with = |token: &str, request: Sent| request.header("authorization", format!("Bearer {token}"));
    let operate = async |line: &str, body: Value| succeed(with(&root, request(&process.admin, line, body))).await;

    with(&root, http.json("/Catalog/c/change", [(1, "a")])).ok::<u64>().await;
    let mut pages = Events::open(with(&root, http.get("/Catalog/c/page?argument=0"))).await;
    assert_eq!(pages.next().await, Some(json!([[1, "a"]])));
    operate("PATCH /services/Catalog/state/c/entries/items", json!({ "set": [{ "key": 1, "value": "b" }] })).await;
    assert_eq!(pages.next().await, Some(json!([[1, "b"]])));
    operate("DELETE /services/Catalog/state/c", Value::Null).await;
    assert_eq!(pages.next().await, Some(json!([])));

    with(&root, http.json("/Feed/f/append", 1)).ok::<()>().await;
    let mut entries = Events::open(with(&root, http.get("/Feed/f/entries?offset=-1&live=sse"))).await;
    assert_eq!(entries.next().await, Some([Entry::Turn(1)]));
    let tail = with(&root, http.get("/Feed/f/entries?offset=now")).expect().await;
    let offset = tail.header("stream-next-offset");
    operate("DELETE /services/Feed/state/f", Value::Null).await;
    assert_eq!(entries.next::<Value>().await, None);
    assert_eq!(with(&root, http.get(&format!("/Feed/f/entries?offset={offset}"))).expect().await.status, 410);

    // A token can expire before its requests arrive, so each round creates one that lasts longer.
    for seconds in 1.. {
        let body = json!({ "name": format!("t{seconds}"), "role": "invoke", "expires": format!("{seconds}s") });
        let token = operate("POST /tokens", body).await.field("token");
        let token = token.as_str().unwrap();
        let follow = |path| with(token, http.get(path)).header("accept", "text/event-stream").within(wait::PATIENCE);
        let (watch, stream) =
            tokio::join!(follow(BALANCE).expect(), follow("/Feed/f/entries?offset=-1&live=sse").expect());
        if watch.status != 401 && stream.status != 401 {
            assert_eq!([watch.status, stream.status], [200; 2]);
            assert_eq!(follow(BALANCE).expect().await.status, 401);
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workflow_of_a_deployment_after_its_retention_runs_again_without_state() {
    let program = Program::new(app("life")).env("ABIDE_PARTITIONS", "1");
    let process = program.start();
    let run = json!({ "name": "run", "ty": "WORKFLOW", "workflowCompletionRetention": 50 });
    let mut played = register(&process.admin, json!({ "name": "Trip", "ty": "WORKFLOW", "handlers": [run] })).await;
    for round in 0..2 {
        let id = process.ingress.post("/Trip/rome/run/send").expect().await.invocation();
        let mut attempt = played.attempt().await;
        let (start, _) = attempt.journal().await;
        assert_eq!(start.all(START_STATE).len(), 0, "round {round}");
        attempt.say(SET_STATE, &[(1, Text("city")), (3, Bytes(&message(&[(1, Text("1"))])))]);
        attempt.finish("1");
        wait::until("the run has expired", || async {
            let status = process.admin.get(&format!("/invocations/{id}")).expect().await.status;
            if status == 404 { Ok(()) } else { Err(status) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_deployment_that_awaits_a_kept_awakeable_fails_instead_of_waiting() {
    let program = Program::new(app("life")).env("ABIDE_PARTITIONS", "1");
    let process = program.start();
    let mut played = register(&process.admin, shop()).await;
    let id = process.ingress.post("/Shop/pay/send").expect().await.invocation();
    // The step hands out the id of awakeable 17. Its result is entry 2.
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    attempt.say(RUN, &[(11, Number(1))]);
    attempt.say(RUN_RESULT, &[(1, Number(1)), (14, Text("null"))]);
    attempt.hear().await.unwrap();
    attempt.finish("0");
    attach(&process.ingress, &id).ok::<u64>().await;

    let restart = request(&process.admin, &format!("PATCH /invocations/{id}/restart-as-new?from=2"), Value::Null);
    let restarted = restart.expect().await.field("new_invocation_id").as_str().unwrap().to_owned();
    let mut attempt = played.attempt().await;
    assert_eq!(attempt.journal().await.1.len(), 3);
    attempt.say(SUSPENSION, &[(2, Bytes(&[1, 17]))]);
    drop(attempt);
    let details = wait::until("the attempt has ended", || async {
        let details: Value = process.admin.get(&format!("/invocations/{restarted}")).ok().await;
        if details["status"] == "running" { Err(details) } else { Ok(details) }
    })
    .await;
    let now: Value = process.admin.get("/now").ok().await;
    assert_eq!(details["status"], "completed", "{}\n{}", details["why"], now["problems"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schedule_whose_run_a_restore_has_lost_runs_again() {
    let (program, store) = with_store(app("life"), 2);
    let process = program.start();
    let cli = Cli::new(ABIDE, &process);
    let home = PartitionId::of(ScheduleId::of("job").partition_key(), 2);
    let key = (0..).map(|number| format!("k{number}")).find(|key| PartitionId::of(PartitionKey::of(key), 2) != home);
    let key = key.unwrap();
    // The first cut has the partition of the run before the run.
    snapshot(&process.admin).await;
    let job = json!({ "every": "1s", "service": "Job", "key": key, "handler": "wait", "overlap": "skip" });
    succeed(request(&process.admin, "PUT /schedules/job", job)).await;
    lines(&program, &key, 1).await;
    wait::until("the message of the run is acknowledged", || async {
        let schedule: Value = process.admin.get("/schedules/job").ok().await;
        if schedule["skipped"].as_u64() >= Some(2) { Ok(()) } else { Err(schedule) }
    })
    .await;
    let cut = snapshot(&process.admin).await;
    process.kill();
    let mut snapshots = cut["snapshots"].as_array().unwrap().iter();
    let other = snapshots.find(|it| it["partition"] != home.to_string() && it["partition"] != "meta").unwrap();
    let files = e2e::files::snapshot(store.as_ref());
    let manifest = files.keys().find(|path| path.ends_with(other["id"].as_str().unwrap())).unwrap();
    fs::write(manifest, "damaged").unwrap();

    fs::remove_dir_all(program.data()).unwrap();
    let report =
        cli.ok(&format!("cluster restore --from {store} --data {} --newest-of-each", program.data().display()));
    assert_eq!(report["messages"]["lost"], 1, "{report}");
    let process = program.start();
    let schedule = wait::until("the schedule has been due eight times", || async {
        let schedule: Value = process.admin.get("/schedules/job").ok().await;
        if schedule["skipped"].as_u64() >= Some(8) || schedule["runs"] != 1 { Ok(schedule) } else { Err(schedule) }
    })
    .await;
    let now: Value = process.admin.get("/now").ok().await;
    let run = process.admin.get(&format!("/invocations/{}", schedule["last_run"].as_str().unwrap())).expect().await;
    assert_eq!(schedule["runs"], 2, "{schedule}\nthe run: {}\n{}", run.status, now["problems"]);
}
