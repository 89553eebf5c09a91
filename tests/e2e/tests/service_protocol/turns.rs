//! Handlers of a deployment that are declared as turns.

mod combined;

use e2e::Answer;
use e2e::look::{becomes, counted};
use e2e::played::{CALL, END, OUTPUT, SEND};

use super::*;

const CLEAR_STATE: u16 = 0x0404;
const CLEAR_ALL_STATE: u16 = 0x0405;
const SEND_SIGNAL: u16 = 0x0410;

fn cart() -> Value {
    object(json!({ "metadata": { "abide.turn": "true" }, "enableLazyState": true }))
}

fn id_of(attempt: &Attempt) -> String {
    attempt.headers["x-restate-invocation-id"].to_str().unwrap().to_owned()
}

fn set(attempt: &mut Attempt, field: &str, json: &str) {
    attempt.say(SET_STATE, &[(1, Text(field)), (3, Raw(&message(&[(1, Text(json))])))]);
}

fn send(attempt: &mut Attempt, key: &str, at: u64) {
    let fields =
        [(1, Text("Cart")), (2, Text("add")), (3, Text("1")), (4, Number(at)), (6, Text(key)), (10, Number(1))];
    attempt.say(SEND, &fields);
}

/// Waits for the request of a turn, which must carry the whole `state` and then end.
async fn turn(played: &mut Played, state: &[&str]) -> Attempt {
    let mut attempt = played.attempt().await;
    let (start, journal) = attempt.journal().await;
    let found: Vec<_> = start.all(4).iter().map(|entry| format!("{}={}", entry.text(1), entry.text(2))).collect();
    assert_eq!(found, state);
    assert_eq!(journal.len(), 1);
    assert_eq!(attempt.hear().await, None);
    attempt
}

async fn assert_state(process: &Process, played: &mut Played, state: &[&str]) {
    let read = call(process, "/Cart/k/show");
    turn(played, state).await.finish("0");
    assert_eq!(read.await.unwrap().status, 200);
}

async fn patch(process: &Process, path: &str, body: Value) -> Answer {
    let request = process.admin.request("PATCH".parse().unwrap(), path);
    request.header("content-type", "application/json").body(body.to_string()).expect().await
}

async fn order(process: &Process, id: &str, verb: &str) {
    let answer = process.admin.request("PATCH".parse().unwrap(), &format!("/invocations/{id}/{verb}")).expect().await;
    assert!(answer.status < 300, "{verb}: {}", answer.text());
}

#[tokio::test]
async fn busy_key_passes_its_state_on_without_the_mailbox() {
    let (process, mut played) = play(6, cart()).await;
    let calls = [(); 3].map(|()| call(&process, "/Cart/k/add"));
    let mut first = turn(&mut played, &[]).await;
    set(&mut first, "a", "1");
    set(&mut first, "ä\0", "");
    assert_state(&process, &mut played, &[]).await;
    first.finish("1");
    let mut second = turn(&mut played, &["a=1", "ä\0="]).await;
    second.say(CLEAR_STATE, &[(1, Text("a"))]);
    second.finish("2");
    let mut third = turn(&mut played, &["ä\0="]).await;
    third.say(CLEAR_ALL_STATE, &[]);
    set(&mut third, "b", "2");
    third.finish("3");
    for answer in calls {
        assert_eq!(answer.await.unwrap().status, 200);
    }
    assert_state(&process, &mut played, &["b=2"]).await;
    let direct = counted(&process.admin, "abide_host_direct_calls_total").await;
    assert_eq!(direct.get("{result=\"turn\"}"), Some(&3.0), "{direct:?}");
}

#[tokio::test]
async fn failed_turn_changes_and_sends_nothing() {
    let (process, mut played) = play(6, cart()).await;
    let failure = message(&[(1, Number(409)), (2, Text("sold out"))]);
    let long_name = "n".repeat(100_000);
    for (code, fields, status, text) in [
        (OUTPUT, vec![(15, Raw(&failure))], 409, "sold out"),
        (RUN, vec![], 500, "cannot run a step: remove the metadata `abide.turn`"),
        (CALL, vec![], 500, "cannot call a handler"),
        (SLEEP, vec![], 500, "cannot sleep"),
        (ATTACH, vec![], 500, "cannot use AttachInvocation"),
        (SEND_SIGNAL, vec![(3, Text("go"))], 500, "cannot send a signal"),
        (SET_STATE, vec![(1, Text(&long_name))], 413, "the name of a state field"),
    ] {
        let answer = call(&process, "/Cart/k/add");
        let mut attempt = turn(&mut played, &[]).await;
        set(&mut attempt, "a", "1");
        send(&mut attempt, "k", 0);
        attempt.say(code, &fields);
        attempt.say(END, &[]);
        let answer = answer.await.unwrap();
        assert!(answer.status == status && answer.text().contains(text), "{}", answer.text());
    }
    let waiting = call(&process, "/Cart/k/add");
    turn(&mut played, &[]).await.say(SUSPENSION, &[(2, Number(17))]);
    assert!(waiting.await.unwrap().text().contains("cannot await an awakeable"));
    let read = call(&process, "/Cart/k/show");
    let mut attempt = turn(&mut played, &[]).await;
    send(&mut attempt, "k", 0);
    attempt.finish("0");
    assert!(read.await.unwrap().text().contains("cannot send messages as a shared handler"));
}

#[tokio::test]
async fn awaited_id_of_a_send_is_replayed_and_can_be_cancelled() {
    let (process, mut played) = play(6, cart()).await;
    let answer = call(&process, "/Cart/k/add");
    let mut attempt = turn(&mut played, &[]).await;
    send(&mut attempt, "later", now() + 3_600_000);
    attempt.say(SUSPENSION, &[(1, Number(1))]);
    let mut replay = played.attempt().await;
    let sent = replay.journal().await.1[2].text(16);
    replay.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);
    let until_status = async |wanted: u16| {
        wait::until("the message has arrived or ended", || async {
            let status = process.admin.get(&format!("/invocations/{sent}")).expect().await.status;
            if status == wanted { Ok(()) } else { Err(status) }
        })
        .await;
    };
    until_status(200).await;
    let _answer = call(&process, "/Cart/k/add");
    let mut attempt = turn(&mut played, &[]).await;
    attempt.say(SEND_SIGNAL, &[(1, Text(&sent)), (2, Number(1)), (4, Raw(&[]))]);
    attempt.finish("2");
    until_status(404).await;
}

#[tokio::test]
async fn failing_deployment_is_retried_from_the_log_until_the_policy_pauses() {
    let mut service = cart();
    service["retryPolicyMaxAttempts"] = json!(2);
    let (process, carts) = play(6, service.clone()).await;
    service["name"] = json!("Quote");
    service["ty"] = json!("SERVICE");
    let mut deployments = [carts, join(&process, 6, service).await];
    for (deployment, path) in [(0, "/Cart/k/add"), (0, "/Cart/k/show"), (1, "/Quote/add")] {
        let played = &mut deployments[deployment];
        let answer = call(&process, path);
        let direct = turn(played, &[]).await;
        let id = id_of(&direct);
        direct.refuse(502, &[]);
        for _ in 0..2 {
            turn(played, &[]).await.fail(500, "no database", &[]);
        }
        let paused = becomes(&process, &id, "paused").await;
        assert!(paused.to_string().contains("no database"), "{paused}");
        let name = paused["target_service_name"].as_str().unwrap();
        let service: Value = process.admin.get(&format!("/services/{name}")).ok().await;
        assert_eq!(paused["deployment_id"], service["deployment_id"]);
        order(&process, &id, "resume").await;
        turn(played, &[]).await.finish("7");
        assert_eq!(answer.await.unwrap().text(), "7");
    }
}

#[tokio::test]
async fn silent_turn_and_flow_are_reported_and_found_by_their_deployment() {
    let handlers = json!([{ "name": "add", "metadata": { "abide.turn": "true" } }, { "name": "pay" }]);
    let (process, mut played) = play(6, object(json!({ "handlers": handlers, "inactivityTimeout": 10 }))).await;
    let mut attempts = Vec::new();
    // The delay makes the turn enter the log.
    for path in ["/Cart/a/add/send?delay=1ms", "/Cart/b/pay/send"] {
        process.ingress.post(path).expect().await.invocation();
        attempts.push(played.attempt().await);
    }
    let until_silent = async |names: &[&str]| {
        wait::until("the silent handlers are listed", || async {
            let now: Value = process.admin.get("/now").ok().await;
            let silent = now["problems"].as_array().unwrap().iter().filter(|row| row["kind"] == "silent");
            let mut found: Vec<_> = silent.map(|row| row["name"].as_str().unwrap()).collect();
            found.sort_unstable();
            if found == names { Ok(()) } else { Err(now.to_string()) }
        })
        .await;
    };
    until_silent(&["Cart/add", "Cart/pay"]).await;
    let service: Value = process.admin.get("/services/Cart").ok().await;
    for (id, count) in [(service["deployment_id"].as_str().unwrap(), 2), (abide_api::NATIVE_DEPLOYMENT, 0)] {
        for sort in ["", "&sort=newest"] {
            let path = format!("/invocations?filter=service=Cart%20deployment={id}{sort}");
            let found: Value = process.admin.get(&path).ok().await;
            assert_eq!(found["invocations"].as_array().unwrap().len(), count, "{path}: {found}");
        }
    }
    attempts.remove(0).finish("1");
    until_silent(&["Cart/pay"]).await;
}

#[tokio::test]
async fn hanging_turn_enters_the_log_where_an_operator_sees_and_kills_it() {
    let (process, mut played) = play(6, cart()).await;
    let first = call(&process, "/Cart/k/add");
    let direct = turn(&mut played, &[]).await;
    let id = id_of(&direct);
    let second = call(&process, "/Cart/k/add");
    let mut logged = turn(&mut played, &[]).await;
    assert_eq!(id_of(&logged), id);
    let other_key = call(&process, "/Cart/other/add");
    turn(&mut played, &[]).await.finish("0");
    assert_eq!(other_key.await.unwrap().status, 200);
    let described = becomes(&process, &id, "pending").await;
    assert_eq!(described["why"]["links"][0]["cause"], "code", "{described}");
    order(&process, &id, "kill").await;
    assert_eq!(first.await.unwrap().status, 409);
    let next = turn(&mut played, &[]).await;
    set(&mut logged, "late", "1");
    logged.finish("1");
    next.finish("2");
    assert_eq!(second.await.unwrap().text(), "2");
    assert_state(&process, &mut played, &[]).await;
}

#[tokio::test]
async fn edit_during_a_turn_runs_it_again_on_the_new_state() {
    let (process, mut played) = play(6, cart()).await;
    let answer = call(&process, "/Cart/k/add");
    let mut outdated = turn(&mut played, &[]).await;
    assert_eq!(patch(&process, "/services/Cart/state/k", json!({ "set": { "a": 5 } })).await.status, 200);
    set(&mut outdated, "a", "1");
    outdated.finish("1");
    let mut again = turn(&mut played, &["a=5"]).await;
    set(&mut again, "a", "6");
    again.finish("6");
    assert_eq!(answer.await.unwrap().text(), "6");
    assert_state(&process, &mut played, &["a=6"]).await;
}

#[tokio::test]
async fn repeated_idempotency_key_gets_the_first_result_and_changes_nothing() {
    let (process, mut played) = play(6, cart()).await;
    for (state, value) in [(&[][..], "1"), (&["a=1"], "2")] {
        let answer = tokio::spawn(process.ingress.json("/Cart/k/add", 1).key("once").expect());
        let mut attempt = turn(&mut played, state).await;
        set(&mut attempt, "a", value);
        attempt.finish(value);
        assert_eq!(answer.await.unwrap().text(), "1");
    }
    assert_state(&process, &mut played, &["a=1"]).await;
}

#[tokio::test]
async fn changed_setting_lets_accepted_flows_and_turns_finish() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let configure = async |turns: Value| patch(&process, "/services/Cart", json!({ "turns": turns })).await.status;
    assert_eq!(configure(json!(["missing"])).await, 400);
    let flow = call(&process, "/Cart/k/add");
    let mut attempt = played.attempt().await;
    set(&mut attempt, "a", "1");
    assert_eq!(configure(json!(["add"])).await, 200);
    attempt.fail(500, "again", &[]);
    let mut retry = played.attempt().await;
    assert_eq!(retry.journal().await.1.len(), 2, "the flow keeps its journal");
    let queued = call(&process, "/Cart/k/add");
    retry.finish("1");
    assert_eq!(flow.await.unwrap().text(), "1");

    let attempt = turn(&mut played, &["a=1"]).await;
    assert_eq!(configure(json!([])).await, 200);
    attempt.fail(500, "again", &[]);
    let mut as_flow = played.attempt().await;
    as_flow.journal().await;
    sleep(&mut as_flow, 1, 1);
    assert!(as_flow.hear().await.is_some(), "the sleep ends");
    as_flow.finish("2");
    assert_eq!(queued.await.unwrap().text(), "2");
}

#[tokio::test]
async fn queued_turns_wait_for_the_successor_of_a_removed_deployment() {
    let (process, mut old) = play(6, cart()).await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        ids.push(process.ingress.json("/Cart/k/add/send", 1).expect().await.invocation());
    }
    let mut running = turn(&mut old, &[]).await;
    let service: Value = process.admin.get("/services/Cart").ok().await;
    let path = format!("/deployments/{}?force=true", service["deployment_id"].as_str().unwrap());
    assert_eq!(process.admin.request("DELETE".parse().unwrap(), &path).expect().await.status, 202);
    set(&mut running, "a", "1");
    running.finish("1");
    becomes(&process, &ids[1], "backing-off").await;
    let mut new = join(&process, 6, cart()).await;
    turn(&mut new, &["a=1"]).await.finish("2");
    becomes(&process, &ids[1], "completed").await;
}

#[tokio::test]
async fn restarted_node_keeps_the_setting_and_runs_the_accepted_turn() {
    let (Node { process, _program: program }, mut played) = play(6, object(json!({}))).await;
    assert_eq!(patch(&process, "/services/Cart", json!({ "turns": ["add"] })).await.status, 200);
    let id = process.ingress.json("/Cart/k/add/send", 1).expect().await.invocation();
    let mut lost = turn(&mut played, &[]).await;
    set(&mut lost, "a", "1");
    process.kill();
    let process = program.start();
    turn(&mut played, &[]).await.finish("1");
    becomes(&process, &id, "completed").await;
}

#[tokio::test]
async fn backlog_above_the_budget_of_requests_runs_completely() {
    const KEYS: usize = 1_050;
    let program = Program::new(app("actors")).env("ABIDE_HANDLERS__THREADS", "1");
    let process = program.start();
    let mut played = join(&process, 6, cart()).await;
    for keys in Vec::from_iter(0..KEYS).chunks(50) {
        let sends = keys.iter().map(|key| process.ingress.json(&format!("/Cart/{key}/add/send"), 1).expect());
        assert!(futures_util::future::join_all(sends).await.iter().all(|answer| answer.status == 202));
    }
    let mut open = Vec::new();
    while open.len() < 1_024 {
        open.push(turn(&mut played, &[]).await);
    }
    assert!(played.rests_for(Duration::from_millis(100)).await, "further turns wait");
    let mut ids = std::collections::BTreeSet::new();
    while ids.len() < KEYS {
        let attempt = if let Some(attempt) = open.pop() { attempt } else { turn(&mut played, &[]).await };
        assert!(ids.insert(id_of(&attempt)), "each turn runs once");
        attempt.finish("1");
    }
}

#[tokio::test]
async fn exclusive_turn_cannot_be_watched() {
    let (process, _played) = play(6, cart()).await;
    let watch = process.ingress.get("/Cart/k/add?argument=1").header("accept", "text/event-stream").expect().await;
    assert!(watch.status == 400 && watch.text().contains("can be watched"), "{}", watch.text());
}
