//! The largest values, keys and header lists.

use e2e::played::{CALL, OUTPUT, RUN_RESULT, SEND};

use super::*;

const LIMIT: usize = 32 << 20;
/// The head of an Output of 64 MiB.
pub(super) const HUGE_FRAME: &[u8] = &[4, 1, 0, 0, 4, 0, 0, 0];

fn set_state(attempt: &mut Attempt, value: &[u8]) {
    attempt.say(SET_STATE, &[(1, Text("a")), (3, Raw(&message(&[(1, Raw(value))])))]);
}

fn run_step(attempt: &mut Attempt, value: &[u8]) {
    attempt.say(RUN, &[(11, Number(1))]);
    attempt.say(RUN_RESULT, &[(1, Number(1)), (14, Raw(value))]);
}

fn call_show(attempt: &mut Attempt, value: &[u8]) {
    let fields =
        [(1, Text("Cart")), (2, Text("show")), (3, Raw(value)), (5, Text("k")), (10, Number(2)), (11, Number(3))];
    attempt.say(CALL, &fields);
}

fn output(attempt: &mut Attempt, value: &[u8]) {
    attempt.say(OUTPUT, &[(14, Raw(&message(&[(1, Raw(value))])))]);
}

#[tokio::test]
async fn values_of_32_mib_are_accepted() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let value = "1".repeat(LIMIT);
    let id = process.ingress.post("/Cart/k/add/send").expect().await.invocation();
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    run_step(&mut attempt, value.as_bytes());
    assert_eq!(attempt.hear().await.unwrap().all(5)[0].bytes(1).len(), LIMIT);
    set_state(&mut attempt, value.as_bytes());
    call_show(&mut attempt, value.as_bytes());
    let mut callee = played.attempt().await;
    callee.accept();
    let (start, journal) = callee.journal().await;
    assert_eq!((start.all(4)[0].bytes(2).len(), journal[0].all(14)[0].bytes(1).len()), (LIMIT, LIMIT));
    attempt.finish("1");
    callee.finish(&value);
    for (id, bytes) in [(id, 1), (start.text(2), LIMIT)] {
        let answer = process.ingress.get(&format!("/restate/invocation/{id}/attach")).expect().await;
        assert_eq!((answer.status, answer.body.len()), (200, bytes));
    }
}

#[tokio::test]
async fn oversized_value_pauses_a_flow_that_can_change_state_and_fails_others() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let value = vec![b'1'; LIMIT + 1];
    let huge_frame = |attempt: &mut Attempt, _: &[u8]| attempt.say_bytes(HUGE_FRAME);
    for send in [set_state, run_step, huge_frame] {
        let answer = call(&process, "/Cart/k/add");
        let mut attempt = played.attempt().await;
        let start = attempt.journal().await.0;
        assert!(start.all(4).is_empty(), "no state was stored");
        send(&mut attempt, &value);
        let paused = becomes(&process, &start.text(2), "paused").await;
        assert!(paused["last_failure"].to_string().contains(&LIMIT.to_string()), "{paused}");
        let resume = format!("/invocations/{}/resume", start.text(2));
        assert_eq!(process.admin.request("PATCH".parse().unwrap(), &resume).expect().await.status, 200);
        played.attempt().await.finish("1");
        assert_eq!(answer.await.unwrap().status, 200);
    }
    for send in [call_show, output, huge_frame] {
        let answer = call(&process, "/Cart/k/show");
        let mut attempt = played.attempt().await;
        send(&mut attempt, &value);
        let answer = answer.await.unwrap();
        assert_eq!((answer.status, answer.header("x-restate-error-source")), (413, "invocation"));
        assert!(answer.text().contains(&LIMIT.to_string()), "{}", answer.text());
    }
}

#[tokio::test]
async fn empty_key_long_state_name_and_large_manifest_are_accepted() {
    let (process, mut played) = play(7, object(json!({ "documentation": "d".repeat(300_000) }))).await;
    let name = "n".repeat(4_096);
    process.ingress.post("/Cart//add/send").key("i").expect().await.invocation();
    let mut attempt = played.attempt().await;
    attempt.say(SET_STATE, &[(1, Text(&name)), (3, Raw(&message(&[(1, Text("1"))])))]);
    attempt.say(SEND, &[(1, Text("Cart")), (2, Text("add")), (10, Number(1))]);
    attempt.finish("7");
    assert_eq!(process.ingress.get("/restate/invocation/Cart//add/i/attach").expect().await.text(), "7");
    let mut sent = played.attempt().await;
    assert_eq!(sent.journal().await.0.all(4)[0].text(1), name);

    let _answer = call(&process, "/restate/scope/eu/call/Cart//add");
    let mut scoped = played.attempt().await;
    assert!(scoped.journal().await.0.all(4).is_empty(), "the scope has its own object");
    for sort in ["", "&sort=newest"] {
        let found: Value = process.admin.get(&format!("/invocations?filter=key=%22%22{sort}")).ok().await;
        assert_eq!(found["invocations"].as_array().unwrap().len(), 2, "{found}");
    }
    for (path, status, text) in [
        ("/services/Cart/state/", 200, name.as_str()),
        ("/v2/services/Cart/state/", 200, name.as_str()),
        ("/ui/objects/Cart?key=", 200, name.as_str()),
        ("/ui/objects?service=Cart", 200, "/ui/objects/Cart?key="),
        ("/services/Counter/state/", 404, "empty key"),
    ] {
        let answer = process.admin.get(path).expect().await;
        assert!(answer.status == status && answer.text().contains(text), "{path}: {}", answer.text());
    }
    for native in ["/Counter//add", "/restate/scope/eu/call/Counter//add"] {
        let refused = process.ingress.json(native, 1).expect().await;
        assert!(refused.status == 400 && refused.text().contains("empty key"), "{}", refused.text());
    }
    let bracketed = process.ingress.json("/Counter/%E2%9F%A6eu%E2%9F%A7/add", 1).expect().await;
    assert_eq!(bracketed.status, 200, "a key that looks like a scope is not empty");
}

#[tokio::test]
async fn long_keys_and_70_headers_are_accepted() {
    let (process, mut played) = play(7, object(json!({}))).await;
    let (key, idempotency_key) = ("k".repeat(1_500), "i".repeat(300));
    let request = process.ingress.post(&format!("/Cart/{key}/add/send")).key(&idempotency_key);
    let request = (0..70).fold(request, |request, n| request.header("x-many", n.to_string()));
    assert_eq!(request.expect().await.status, 202);
    let (start, journal) = played.attempt().await.journal().await;
    assert_eq!((start.text(6), start.text(12)), (key, idempotency_key));
    assert_eq!(journal[0].all(1).iter().filter(|header| header.text(1) == "x-many").count(), 70);
}
