//! Scopes: the same key has separate state, queues and ids in each.

use e2e::played::{CALL, SEND};

use super::*;

#[tokio::test]
async fn each_scope_has_its_own_state_and_queue() {
    let (process, mut played) = play(7, object(json!({}))).await;
    // All three hold the key `k` at the same time.
    let mut holders = Vec::new();
    for (prefix, scope) in [("/restate/scope/a", "a"), ("/restate/scope/b", "b"), ("/restate", "")] {
        assert_eq!(process.ingress.post(&format!("{prefix}/send/Cart/k/add")).expect().await.status, 202);
        let mut attempt = played.attempt().await;
        let start = attempt.journal().await.0;
        assert_eq!((start.text(6), start.text(10), start.all(4).len()), ("k".into(), scope.into(), 0));
        attempt.say(SET_STATE, &[(1, Text("owner")), (3, Raw(&message(&[(1, Text(scope))])))]);
        holders.push(attempt);
    }
    let mut caller = holders.pop().unwrap();
    let target = [(1, Text("Cart")), (2, Text("add"))];
    caller.say(CALL, &[&target[..], &[(5, Text("k")), (7, Text("a")), (10, Number(1)), (11, Number(2))]].concat());
    caller.say(SEND, &[&target[..], &[(6, Text("k")), (8, Text("b")), (10, Number(3))]].concat());
    for (holder, scope) in holders.into_iter().zip(["a", "b"]) {
        holder.finish("1");
        let mut callee = played.attempt().await;
        let start = callee.journal().await.0;
        assert_eq!((start.text(10), start.all(4)[0].text(2)), (scope.into(), scope.into()));
        callee.finish("2");
    }

    for (prefix, sum) in [("/restate/scope/a", 1), ("/restate/scope/a", 2), ("/restate/scope/b", 1), ("/restate", 1)] {
        let native = process.ingress.json(&format!("{prefix}/call/Counter/c/add"), 1);
        assert_eq!(native.ok::<i64>().await, sum, "{prefix}");
    }
    let edit = json!({ "object_key": "c", "scope": "a", "new_state": {} });
    assert_eq!(process.admin.json("/services/Counter/state", edit).expect().await.status, 202);
    assert_eq!(process.ingress.json("/restate/scope/a/call/Counter/c/add", 1).ok::<i64>().await, 1);
}

#[tokio::test]
async fn idempotency_keys_and_workflows_are_found_within_their_scope() {
    let (process, mut mail) =
        play(7, json!({ "name": "Mail", "ty": "SERVICE", "handlers": [{ "name": "post" }] })).await;
    let mut trip =
        join(&process, 7, json!({ "name": "Trip", "ty": "WORKFLOW", "handlers": [{ "name": "run" }] })).await;
    for scope in ["a", "b"] {
        let send = |path: &str| process.ingress.post(&format!("/restate/scope/{scope}/send/{path}"));
        let posted = send("Mail/post").key("once").expect().await.invocation();
        let mut attempt = mail.attempt().await;
        let start = attempt.journal().await.0;
        assert_eq!((start.text(10), start.text(12)), (scope.into(), "once".into()));
        let run = send("Trip/t/run").expect().await.invocation();
        trip.attempt().await.finish(scope);
        let workflow = message(&[(1, Text("Trip")), (2, Text("t")), (3, Text(scope))]);
        attempt.say(ATTACH, &[(4, Raw(&workflow)), (11, Number(1))]);
        assert_eq!(attempt.hear().await.unwrap().all(5)[0].text(1), scope);
        attempt.finish("1");
        for (mut target, id) in [
            (
                json!({ "target": "idempotentInvocation", "service": "Mail", "handler": "post", "idempotencyKey": "once" }),
                posted,
            ),
            (json!({ "target": "workflow", "workflowName": "Trip", "workflowKey": "t" }), run),
        ] {
            target["scope"] = scope.into();
            assert_eq!(process.ingress.json("/restate/lookup", target).ok::<Value>().await["invocationId"], id);
        }
    }
}
