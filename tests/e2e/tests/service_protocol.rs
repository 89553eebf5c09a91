//! Tests the service protocol with a mock deployment. `deployments.rs` covers the real SDKs.

mod callers;
mod calls;
mod credentials;
mod indexes;
mod projections;
mod registration;
mod scopes;
mod sizes;
mod turns;

use std::ops::Deref;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use e2e::look::becomes;
use e2e::played::{ATTACH, Attempt, CALL, Field, Message, Played, RUN, SET_STATE, SLEEP, SUSPENSION, message};
use e2e::{Process, Program, wait};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

use Field::{Bytes as Raw, Number, Text};

use crate::app;

struct Node {
    process: Process,
    _program: Program,
}

impl Deref for Node {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl Node {
    fn stop(self) {
        self.process.stop();
    }
}

/// Starts a node and a mock deployment that supports versions up to `protocol`.
async fn play(protocol: u32, service: Value) -> (Node, Played) {
    let program = Program::new(app("actors"));
    let node = Node { process: program.start(), _program: program };
    let played = join(&node, protocol, service).await;
    (node, played)
}

/// Registers another deployment.
async fn join(process: &Process, protocol: u32, service: Value) -> Played {
    let played = Played::start(&json!({
        "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": protocol, "services": [service],
    }))
    .await;
    let answer =
        process.admin.json("/deployments", json!({ "uri": played.uri, "metadata": { "team": "a" } })).expect().await;
    assert_eq!(answer.status, 201, "{}", answer.text());
    assert_eq!(answer.field("metadata"), json!({ "team": "a" }));
    played
}

fn object(more: Value) -> Value {
    let mut service = json!({
        "name": "Cart", "ty": "VIRTUAL_OBJECT", "handlers": [{ "name": "add" }, { "name": "show", "ty": "SHARED" }],
        "retryPolicyInitialInterval": 10, "retryPolicyExponentiationFactor": 1.0,
    });
    service.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    service
}

fn clock_service() -> Value {
    json!({ "name": "Clock", "ty": "SERVICE", "handlers": [{ "name": "tell" }] })
}

fn call(process: &Process, path: &str) -> tokio::task::JoinHandle<e2e::Answer> {
    tokio::spawn(process.ingress.json(path, "hello").header("x-my", "1").expect())
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

fn sleep(attempt: &mut Attempt, ms: u64, completion: u64) {
    // Field 99 simulates a newer SDK.
    attempt.say(SLEEP, &[(1, Number(now() + ms)), (11, Number(completion)), (99, Text("later"))]);
}

#[tokio::test]
async fn attempt_receives_input_and_state() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let answer = call(&process, "/Cart/a%20b/add?x=y");
    let mut attempt = played.attempt().await;
    assert_eq!(attempt.path, "/invoke/Cart/add");
    let header = |name: &str| attempt.headers.get(name).unwrap().to_str().unwrap().to_owned();
    assert_eq!(header("content-type"), "application/vnd.restate.invocation.v6");
    assert_eq!(header("x-restate-service-key"), "a%20b");
    let id = header("x-restate-invocation-id");
    let (start, journal) = attempt.journal().await;
    assert_eq!((start.bytes(1).len(), start.text(2), start.text(6)), (24, id.clone(), "a b".into()));
    assert_eq!(
        (start.number(3), start.number(5), start.number(7)),
        (1, 0, 0),
        "known entries, partial state, failures"
    );
    assert!(start.number(9) != 0, "a seed");
    let headers: Vec<_> = journal[0].all(1).iter().map(|header| (header.text(1), header.text(2))).collect();
    assert_eq!(headers[0], ("x-restate-ingress-path".into(), "/Cart/a%20b/add?x=y".into()));
    assert!(headers.contains(&("x-my".into(), "1".into())), "{headers:?}");
    assert_eq!(journal[0].all(14)[0].text(1), "\"hello\"");
    let value = message(&[(1, Text("3"))]);
    attempt.say(SET_STATE, &[(1, Text("count")), (3, Raw(&value))]);
    attempt.finish("7");
    let answer = answer.await.unwrap();
    assert_eq!((answer.status, answer.text(), answer.header("x-restate-id")), (200, "7".into(), id.as_str()));

    // The state persists. The result is kept for a day, even without an idempotency key.
    let next = call(&process, "/Cart/a%20b/show");
    let mut attempt = played.attempt().await;
    let state = attempt.journal().await.0.all(4);
    assert_eq!((state[0].text(1), state[0].text(2)), ("count".into(), "3".into()));
    attempt.finish("null");
    assert_eq!(next.await.unwrap().status, 200);
    let output = process.ingress.get(&format!("/restate/invocation/{id}/output")).expect().await;
    assert_eq!((output.status, output.text()), (200, "7".into()));
    let order = |order: &str| {
        let path = format!("/invocations/{id}/{order}");
        process.admin.request("PATCH".parse().unwrap(), &path).expect()
    };
    let again = order("restart-as-new").await;
    assert_eq!(again.status, 200, "{}", again.text());
    let mut attempt = played.attempt().await;
    assert_eq!(attempt.journal().await.0.text(2), again.field("new_invocation_id").as_str().unwrap());
    attempt.finish("8");
    assert_eq!(order("purge").await.status, 200);
    assert_eq!(process.ingress.get(&format!("/restate/invocation/{id}/output")).expect().await.status, 404);
    process.stop();
}

#[tokio::test]
async fn failures_are_counted_until_there_is_progress() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let answer = call(&process, "/Cart/k/add");
    let mut counts = Vec::new();
    for round in 0..4 {
        let mut attempt = played.attempt().await;
        let start = attempt.journal().await.0;
        counts.push((start.number(3), start.number(7)));
        if round == 1 {
            attempt.say(RUN, &[(11, Number(1)), (12, Text("step"))]);
        }
        match round {
            3 => attempt.finish("1"),
            _ => attempt.fail(500, "boom", &[]),
        }
    }
    assert_eq!(counts, [(1, 0), (1, 1), (2, 1), (2, 2)]);
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}

#[tokio::test]
async fn error_of_a_paused_deployment_reaches_only_operators() {
    let policy = json!({ "retryPolicyMaxAttempts": 1, "retryPolicyOnMaxAttempts": "PAUSE" });
    let (process, mut played) = play(6, object(policy)).await;
    let sent = process.ingress.post("/Cart/k/add/send").expect().await.invocation();
    played.attempt().await.fail(500, "wrong PASSWORD", &[(3, Text("Error: wrong PASSWORD at pay"))]);
    becomes(&process, &sent, "paused").await;

    let Node { process, _program: mut program } = process;
    process.stop();
    program.set_env("ABIDE_AUTH__REQUIRED", "true");
    let process = program.start();
    let token_file = program.data().join("admin-token");
    let first = wait::until("the first token exists", || async { std::fs::read_to_string(&token_file) }).await;

    for role in ["view", "read", "operate"] {
        let create = process.admin.json("/tokens", json!({ "name": role, "role": role }));
        let token = create.header("authorization", format!("Bearer {}", first.trim())).expect().await.field("token");
        let bearer = format!("Bearer {}", token.as_str().unwrap());
        for path in [format!("/invocations/{sent}"), "/invocations".into(), format!("/ui/invocations/{sent}")] {
            let shown = process.admin.get(&path).header("authorization", &bearer).expect().await.text();
            assert!(shown.contains("the deployment reported"), "{role}, {path}: {shown}");
            assert_eq!(shown.contains("PASSWORD"), role == "operate", "{role}, {path}: {shown}");
        }
    }
    process.stop();
}

/// A requested retry delay replaces the backoff but not the attempt limit. Callers get the status, and only operators
/// see the cause.
#[tokio::test]
async fn kill_policy_shows_last_failure_only_to_operators() {
    let policy = json!({ "retryPolicyMaxAttempts": 2, "retryPolicyOnMaxAttempts": "KILL" });
    let (process, mut played) = play(6, object(policy)).await;
    let answer = call(&process, "/Cart/k/add");
    for _ in 0..2 {
        let more = [(3, Text("at pay")), (4, Number(0)), (6, Number(0x0400)), (8, Number(1))];
        played.attempt().await.fail(503, "no luck", &more);
    }
    let answer = answer.await.unwrap();
    assert_eq!(answer.status, 503);
    assert_eq!(
        (answer.field("message"), answer.field("metadata")),
        ("the last attempt failed: only operators can read the cause".into(), Value::Null),
        "{}",
        answer.text()
    );
    let shown: Value = process.admin.get(&format!("/invocations/{}", answer.header("x-restate-id"))).ok().await;
    assert_eq!(shown["outcome"]["failure"]["message"], "the last attempt failed: no luck", "{shown}");
    assert!(played.rests_for(Duration::from_millis(200)).await);
    process.stop();
}

/// A violation fails only the attempt, because the next one may reach a fixed build.
#[tokio::test]
async fn protocol_violation_is_retried() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let answer = call(&process, "/Cart/k/show");
    let broken: [fn(&mut Attempt); 5] = [
        |attempt| attempt.say(SET_STATE, &[(1, Text("count"))]),
        // Only the node may send the input.
        |attempt| attempt.say(0x0400, &[]),
        |attempt| attempt.say(SUSPENSION, &[]),
        // The result of a step that never began.
        |attempt| attempt.say(0x0005, &[(1, Number(3)), (14, Text("1"))]),
        // An empty idempotency key.
        |attempt| attempt.say(0x040D, &[(1, Text("Cart")), (2, Text("add")), (6, Text("")), (11, Number(2))]),
    ];
    for (round, breaks) in (0..).zip(broken) {
        let mut attempt = played.attempt().await;
        let start = attempt.journal().await.0;
        assert_eq!((start.number(3), start.number(7)), (1, round), "nothing of it was taken");
        breaks(&mut attempt);
    }
    played.attempt().await.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}

#[tokio::test]
async fn deployment_failures_are_explained() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let sent = process.ingress.json("/Cart/k/add/send", 1).expect().await.invocation();
    type Fault = (fn(Attempt), &'static str);
    let faults: [Fault; 9] = [
        (|attempt| attempt.refuse(404, &[]), "does not have the handler any more"),
        (|attempt| attempt.refuse(415, &[]), "does not speak this version"),
        (|attempt| attempt.refuse(413, &[]), "the deployment's size limit"),
        (|attempt| attempt.refuse(401, &[]), "request identity"),
        (|attempt| attempt.refuse(200, &[("content-type", "text/html")]), "content type `text/html`"),
        (|mut attempt| attempt.accept(), "ended before the handler did"),
        (|mut attempt| attempt.say_bytes(&[4, 1, 0, 0, 0, 0, 0, 9, 1][..]), "ended within a message"),
        (|mut attempt| attempt.say_bytes(vec![0x7f; 64]), "the limit for a value"),
        (
            |attempt| attempt.fail(500, "no money", &[(4, Number(0)), (6, Number(0x0400))]),
            "no money (at command 0, Input)",
        ),
    ];
    let described = async || process.admin.get(&format!("/invocations/{sent}")).ok::<Value>().await;
    for (fault, words) in faults {
        let attempt = played.attempt().await;
        fault(attempt);
        wait::until(words, || async {
            let told = described().await.to_string();
            if told.contains(words) { Ok(()) } else { Err(told) }
        })
        .await;
    }
    // Retries cannot fix a journal mismatch, so it soon needs an operator.
    played.attempt().await.fail(570, "another step was here", &[]);
    becomes(&process, &sent, "paused").await;
    process.stop();
}

/// With an inactivity timeout of 0, the request ends after the journal and each wait needs a new attempt. Entries are
/// replayed byte for byte.
#[tokio::test]
async fn wait_suspends_and_journal_is_replayed() {
    let (process, mut played) = play(6, object(json!({ "inactivityTimeout": 0 }))).await;
    let answer = call(&process, "/Cart/k/add");
    let mut attempt = played.attempt().await;
    let (_, journal) = attempt.journal().await;
    assert_eq!(attempt.hear().await, None, "the request has ended");
    let until = now() + 300;
    let fields = [(1, Number(until)), (11, Number(1)), (99, Text("of a later SDK"))];
    attempt.say(SLEEP, &fields);
    attempt.say(SUSPENSION, &[(1, Raw(&[1])), (2, Raw(&[1]))]);
    drop(attempt);
    let mut attempt = played.attempt().await;
    assert!(now() >= until, "it woke up early");
    let (start, again) = attempt.journal().await;
    let slept = Message { code: 0x800C, flags: 0, payload: message(&[(1, Number(1)), (4, Raw(&[]))]) };
    let sleep = Message { code: SLEEP, flags: 0, payload: message(&fields) };
    assert_eq!((start.number(7), again), (0, vec![journal[0].clone(), sleep, slept]));
    attempt.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}

/// The node closes an idle request, then aborts the attempt if the service does not suspend.
#[tokio::test]
async fn attempt_that_does_not_suspend_is_aborted() {
    let (process, mut played) = play(6, object(json!({ "inactivityTimeout": 200, "abortTimeout": 300 }))).await;
    // The node's timer starts with the request, and a slow test may not restart it in time.
    let begun = Instant::now();
    let answer = call(&process, "/Cart/k/add");
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    sleep(&mut attempt, 60_000, 1);
    assert_eq!(attempt.hear().await, None, "it is asked to put itself away");
    assert!(begun.elapsed() >= Duration::from_millis(200));
    let mut next = played.attempt().await;
    assert!(begun.elapsed() >= Duration::from_millis(500));
    assert_eq!(next.journal().await.0.number(7), 1, "it counts as a failure");
    drop(attempt);
    next.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}

/// In version 7 a wait is a tree. Delivered completions do not wake the service again.
#[tokio::test]
async fn wait_for_all_ends_with_last() {
    let (process, mut played) = play(7, object(json!({ "inactivityTimeout": 0 }))).await;
    let mut clock = join(&process, 7, clock_service()).await;
    let answer = call(&process, "/Cart/k/add");
    // Wait for both completions 1 and 2.
    let all = message(&[(1, Raw(&[1, 2])), (5, Number(2))]);
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    sleep(&mut attempt, 100, 1);
    attempt.say(CALL, &[(1, Text("Clock")), (2, Text("tell")), (10, Number(3)), (11, Number(2))]);
    attempt.say(SUSPENSION, &[(4, Raw(&all))]);
    drop(attempt);
    // If the first completion wakes it early, it repeats the wait.
    let mut attempt = played.attempt().await;
    assert_eq!(attempt.journal().await.0.number(3), 5);
    attempt.say(SUSPENSION, &[(4, Raw(&all))]);
    drop(attempt);
    assert!(played.rests_for(Duration::from_millis(300)).await, "it was woken by what it had");
    clock.attempt().await.finish("1");
    let mut attempt = played.attempt().await;
    assert_eq!(attempt.journal().await.0.number(3), 6);
    attempt.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}

/// Any response pins the invocation, even without progress. A deployment that never responded is not pinned.
#[tokio::test]
async fn invocation_is_pinned_to_responding_deployment() {
    let service = || object(json!({}));
    let (process, mut first) = play(6, service()).await;
    let taken = call(&process, "/Cart/a/add");
    let responding = first.attempt().await;
    let refused = call(&process, "/Cart/b/add");
    let refusing = first.attempt().await;
    let mut second = join(&process, 6, service()).await;
    responding.fail(500, "not yet", &[]);
    refusing.refuse(500, &[]);
    second.attempt().await.finish("\"second\"");
    first.attempt().await.finish("\"first\"");
    assert_eq!((taken.await.unwrap().text(), refused.await.unwrap().text()), ("\"first\"".into(), "\"second\"".into()));
    process.stop();
}

#[tokio::test]
async fn busy_service_sets_retry_delay() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let answer = call(&process, "/Cart/k/add");
    let begun = Instant::now();
    played.attempt().await.refuse(429, &[("retry-after", "1")]);
    played.attempt().await.finish("1");
    assert!(begun.elapsed() >= Duration::from_secs(1));
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}

/// The protocol derives awakeable ids from the invocation id.
#[tokio::test]
async fn awakeable_is_completed_by_protocol_id() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let answer = call(&process, "/Cart/k/add");
    let mut attempt = played.attempt().await;
    let id = attempt.journal().await.0.text(2).parse().unwrap();
    let awakeable = abide::prelude::AwakeableId { invocation: id, token: None, signal: 17 };
    assert_eq!(awakeable.to_string().len(), "sign_1VIrjy6VAVbMmYkdo9Y2sQrj8QREdfHnIAAAAEQ".len());
    let resolved = process.ingress.json(&format!("/restate/awakeables/{awakeable}/resolve"), "paid").expect().await;
    assert_eq!(resolved.status, 202);
    let signal = attempt.hear().await.unwrap();
    assert_eq!((signal.code, signal.number(2), signal.all(5)[0].text(1)), (0xFBFF, 17, "\"paid\"".into()));
    attempt.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}

#[tokio::test]
async fn attach_finds_invocation_by_idempotency_or_workflow_key() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let workflow = json!({ "name": "Trip", "ty": "WORKFLOW", "handlers": [{ "name": "run", "ty": "WORKFLOW" }] });
    let mut trips = join(&process, 6, workflow).await;
    let trip = call(&process, "/Trip/rome/run");
    trips.attempt().await.finish("\"home\"");
    let keyed = tokio::spawn(process.ingress.json("/Cart/k/add", 1).key("once").expect());
    played.attempt().await.finish("\"added\"");
    assert_eq!((trip.await.unwrap().status, keyed.await.unwrap().status), (200, 200));

    let answer = call(&process, "/Cart/other/add");
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    let by_workflow = message(&[(1, Text("Trip")), (2, Text("rome"))]);
    let by_key = message(&[(1, Text("Cart")), (2, Text("k")), (3, Text("add")), (4, Text("once"))]);
    for (completion, field, target, expected) in [(1, 4, by_workflow, "\"home\""), (2, 3, by_key, "\"added\"")] {
        attempt.say(ATTACH, &[(field, Raw(&target)), (11, Number(completion))]);
        let found = attempt.hear().await.unwrap();
        assert_eq!((found.code, found.number(1)), (0x8012, completion));
        assert_eq!(found.all(5)[0].text(1), expected);
    }
    attempt.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}

#[tokio::test]
async fn call_is_retried_until_callee_is_registered() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let answer = call(&process, "/Cart/k/add");
    let calls = |attempt: &mut Attempt| {
        attempt.say(
            0x040D,
            &[(1, Text("Late")), (2, Text("greet")), (3, Text("\"me\"")), (10, Number(1)), (11, Number(2))],
        );
    };
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    calls(&mut attempt);
    assert_eq!(attempt.hear().await, None, "the call fails the attempt");
    let service = json!({ "name": "Late", "ty": "SERVICE", "handlers": [{ "name": "greet" }] });
    let mut late = join(&process, 6, service).await;
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    calls(&mut attempt);
    assert!(attempt.hear().await.is_some(), "the callee has an id");
    late.attempt().await.finish("\"hello me\"");
    let result = attempt.hear().await.unwrap();
    assert_eq!((result.code, result.number(1), result.all(5)[0].text(1)), (0x800D, 2, "\"hello me\"".into()));
    attempt.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}

/// Deployed handlers accept GET, but not from a cross-site link.
#[tokio::test]
async fn methods_and_private_handlers_follow_protocol() {
    let service = json!({
        "name": "Clock", "ty": "SERVICE", "handlers": [{ "name": "tell" }, { "name": "wind", "ingressPrivate": true }],
    });
    let (process, mut played) = play(6, service).await;
    let told = tokio::spawn(process.ingress.get("/Clock/tell").expect());
    played.attempt().await.finish("\"noon\"");
    assert_eq!(told.await.unwrap().text(), "\"noon\"");
    let link =
        process.ingress.get("/Clock/tell").header("sec-fetch-site", "cross-site").header("sec-fetch-mode", "navigate");
    assert_eq!(link.expect().await.status, 405);
    let private = process.ingress.json("/Clock/wind", 1).expect().await;
    assert_eq!((private.status, private.field("source")), (400, "ingress".into()), "{}", private.text());
    assert!(played.rests_for(Duration::from_millis(100)).await);
    process.stop();
}

/// Registration and lookup describe services in the same form as `/services`.
#[tokio::test]
async fn deployment_is_described_with_its_services() {
    let handler = json!({
        "name": "add", "metadata": { "b": "2" }, "abortTimeout": 5_000, "input": { "jsonSchema": { "type": "integer" } },
    });
    let service = object(json!({ "handlers": [handler], "metadata": { "a": "1" }, "documentation": "Carts." }));
    let (process, played) = play(7, service).await;
    let again =
        process.admin.json("/deployments", json!({ "uri": played.uri, "additional_headers": null })).expect().await;
    assert_eq!(again.status, 200);
    let id = again.field("id").as_str().unwrap().to_owned();
    let old = process.admin.json("/v2/deployments", json!({ "uri": played.uri, "force": false })).expect().await;
    assert_eq!(old.status, 409, "{}", old.text());
    let deployed: Value = process.admin.get(&format!("/deployments/{id}")).ok().await;
    let alone: Value = process.admin.get("/services/Cart").ok().await;
    for found in [&deployed["services"][0], &alone] {
        for (field, expected) in [
            ("/ty", json!("VirtualObject")),
            ("/metadata/a", json!("1")),
            ("/journal_retention", json!("1d")),
            ("/idempotency_retention", json!("1d")),
            ("/inactivity_timeout", json!("1m")),
            ("/abort_timeout", json!("10m")),
            ("/retry_policy/max_attempts", json!(70)),
            ("/handlers/0/metadata/b", json!("2")),
            ("/handlers/0/abort_timeout", json!("5s")),
            ("/handlers/0/input_json_schema/type", json!("integer")),
        ] {
            assert_eq!(found.pointer(field), Some(&expected), "{field} of {found}");
        }
    }
    process.stop();
}

/// Outbound buffers are bounded, so a service that does not read cannot exhaust memory.
#[tokio::test]
async fn stalled_service_does_not_block_others() {
    const CALLS: usize = 40;
    let (process, mut played) = play(6, object(json!({}))).await;
    let mut clock = join(&process, 6, clock_service()).await;
    let large = format!("\"{}\"", "x".repeat(1 << 20));
    let mut calls = JoinSet::new();
    for number in 0..CALLS {
        let call = process.ingress.post(&format!("/Cart/k{number}/add")).header("content-type", "application/json");
        calls.spawn(call.body(large.clone()).expect());
    }
    let mut unread = vec![played.attempt().await];
    while let Some(attempt) = played.attempt_within(Duration::from_millis(500)).await {
        unread.push(attempt);
    }
    assert!(unread.len() < CALLS / 2, "{} attempts are on their way", unread.len());
    let told = call(&process, "/Clock/tell");
    clock.attempt().await.finish("\"noon\"");
    assert_eq!(told.await.unwrap().status, 200);

    // Read concurrently, because the streams share one flow-control window.
    let (mut reads, missing) = (JoinSet::new(), CALLS - unread.len());
    let mut read = |mut attempt: Attempt| {
        let bytes = large.len();
        reads.spawn(async move {
            attempt.accept();
            let (_, journal) = attempt.journal().await;
            assert_eq!(journal[0].all(14)[0].bytes(1).len(), bytes);
            attempt.finish("1");
        });
    };
    unread.into_iter().for_each(&mut read);
    for _ in 0..missing {
        read(played.attempt().await);
    }
    while let Some(answer) = calls.join_next().await {
        assert_eq!(answer.unwrap().status, 200);
    }
    process.stop();
}

#[tokio::test]
async fn journal_of_11_000_steps_is_replayed_in_order() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let answer = call(&process, "/Cart/a/add");
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    let result = |step: u64| step.to_string().repeat(if step.is_multiple_of(100) { 1_000 } else { 1 });
    for step in 1..=11_000 {
        attempt.say(RUN, &[(11, Number(step))]);
        attempt.say(0x0005, &[(1, Number(step)), (14, Text(&result(step)))]);
        if step.is_multiple_of(20) {
            for _ in 0..20 {
                attempt.hear().await.unwrap();
            }
        }
    }
    attempt.fail(500, "again", &[]);
    let mut attempt = played.attempt().await;
    let (_, journal) = attempt.journal().await;
    assert!(journal[1..].chunks(2).map(|step| step[1].all(5)[0].text(1)).eq((1..=11_000).map(result)));
    attempt.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
    process.stop();
}
