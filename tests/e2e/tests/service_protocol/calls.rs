//! Calls that a deployment's handler makes.

use e2e::played::CALL;

use super::*;

fn call_add(attempt: &mut Attempt, key: &str) {
    attempt.say(CALL, &[(1, Text("Cart")), (2, Text("add")), (5, Text(key)), (10, Number(1)), (11, Number(2))]);
}

#[tokio::test]
async fn self_call_waits_and_why_names_the_cycle() {
    let (process, mut played) = play(6, object(json!({}))).await;
    let answer = call(&process, "/Cart/k/add");
    let mut attempt = played.attempt().await;
    let id = attempt.journal().await.0.text(2);
    call_add(&mut attempt, "k");
    let callee = attempt.hear().await.unwrap().text(16);
    let details: Value = process.admin.get(&format!("/invocations/{id}")).ok().await;
    let last = &details["why"]["links"][1];
    assert_eq!((&last["cause"], &last["invocation_id"]), (&json!("cycle"), &json!(callee)), "{details}");

    sleep(&mut attempt, 10, 3);
    assert_eq!(attempt.hear().await.unwrap().number(1), 3, "the sleep wins the race");
    attempt.finish("0");
    assert_eq!(answer.await.unwrap().status, 200);
    assert_eq!(played.attempt().await.journal().await.0.text(2), callee);
}

#[tokio::test]
async fn failure_metadata_is_left_out_in_protocol_5() {
    for (protocol, has_metadata) in [(5, false), (6, true)] {
        let (process, mut played) = play(protocol, object(json!({}))).await;
        let _answer = call(&process, "/Cart/a/add");
        let mut caller = played.attempt().await;
        caller.journal().await;
        caller.say(CALL, &[(1, Text("Cart")), (2, Text("show")), (5, Text("b")), (10, Number(1)), (11, Number(2))]);
        caller.hear().await.unwrap();
        // The platform fails the callee, with its error code as metadata.
        played.attempt().await.say_bytes(sizes::HUGE_FRAME);
        let live = caller.hear().await.unwrap();
        caller.fail(500, "replay", &[]);
        let replayed = played.attempt().await.journal().await.1.pop().unwrap();
        for notification in [live, replayed] {
            let failure = &notification.all(6)[0];
            assert_eq!((failure.number(1), !failure.all(3).is_empty()), (413, has_metadata), "version {protocol}");
        }
    }
}

#[tokio::test]
async fn generic_call_of_a_transaction_commits_all_parts_or_none() {
    let (process, mut played) = play(7, object(json!({}))).await;
    let _answer = call(&process, "/Cart/k/add");
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    let mut completion = 0;
    let mut transact = async |service: &str, handler: &str, input: u16| {
        let first = json!({ "service": "Counter", "key": "a", "handler": "add", "input": 1 });
        let parts = json!([first, { "service": service, "key": "b", "handler": handler, "input": input }]).to_string();
        let request = [(1, Text("abide.transaction")), (2, Text("run")), (3, Text(&parts)), (7, Text("s"))];
        completion += 2;
        attempt.say(CALL, &[&request[..], &[(10, Number(completion - 1)), (11, Number(completion))]].concat());
        // The invocation's id precedes its result.
        attempt.hear().await.unwrap();
        attempt.hear().await.unwrap()
    };
    for (service, handler, code) in [("Counter", "refuse", 402), ("Cart", "add", 400)] {
        let failure = transact(service, handler, 402).await.all(6).remove(0);
        assert!(failure.number(1) == code && failure.text(2).starts_with("part 1 ("), "{}", failure.text(2));
    }
    assert_eq!(transact("Counter", "add", 2).await.all(5)[0].text(1), "[1,2]");
    assert_eq!(process.ingress.get("/restate/scope/s/call/Counter/b/get").ok::<i64>().await, 2);
}
