use abide_api::InvocationOrder;
use abide_engine::engine::{Deployment, Order};
use abide_engine::request::EngineError;

use super::*;

#[tokio::test]
async fn order_status_depends_on_the_invocation() {
    let api = TestApi::default();
    for order in InvocationOrder::ALL {
        let (status, body) = api.send(Method::PATCH, &format!("/v3/invocations/{UNKNOWN}/{order}?delay=1s"), "").await;
        assert_eq!(status, 404, "{order}");
        assert_eq!(body["message"], format!("The requested invocation '{UNKNOWN}' does not exist"));
    }
    let running = api.invoke("Counter", "wait", json!({ "key": "k" })).await;
    api.listed("status=running,suspended", 1).await;
    let scheduled = api.scheduled().await;
    let completed = api.completed().await;
    for (method, id, rest, expected) in [
        (Method::PATCH, running, "/explode", 404),
        (Method::DELETE, running, "?mode=purge", 409),
        (Method::DELETE, running, "?mode=erase", 400),
        (Method::DELETE, running, "?mode=pause", 400),
        (Method::PATCH, running, "/cancel", 202),
        (Method::PATCH, scheduled, "/reschedule?delay=2h", 200),
        (Method::DELETE, scheduled, "?mode=kill", 202),
        (Method::DELETE, UNKNOWN, "?mode=kill", 404),
        (Method::PATCH, completed, "/kill", 409),
        (Method::DELETE, completed, "", 202),
        (Method::DELETE, completed, "?mode=purge", 202),
    ] {
        let (status, body) = api.send(method, &format!("/invocations/{id}{rest}"), "").await;
        assert_eq!((status, body == ""), (expected, expected < 300), "{rest}: {body}");
    }
    assert_eq!(api.send(Method::PATCH, "/invocations/inv_x/kill", "").await.0, 400);
}

#[tokio::test]
async fn refusals_map_to_status_and_code() {
    for (status, code) in [(400_u16, "AB0400"), (409, "AB0419"), (410, "AB0411"), (422, "AB0422"), (425, "AB0425")] {
        let response = parse(AdminError::refused(&Failure::new(status.into(), "no"))).await;
        assert_eq!(response, (status, json!({ "message": "no", "abide_code": code, "restate_code": null })));
    }
    let (status, body) = parse(AdminError::from(EngineError::Refused(Refusal::Overloaded))).await;
    assert_eq!((status, &body["abide_code"]), (429, &json!("AB0429")));
}

#[test]
fn order_parameters_are_parsed() {
    const NOW: Millis = Millis(1_795_416_432_191);
    let parse = |text: &str| {
        let (name, query) = text.split_once('?').unwrap_or((text, ""));
        crate::orders::parse(name, &request::Parameters(Some(query.into())), NOW)
    };
    for (order, expected) in [
        ("resume", Order::Resume { deployment: Deployment::Keep }),
        ("resume?deployment=keep", Order::Resume { deployment: Deployment::Keep }),
        ("resume?deployment=latest", Order::Resume { deployment: Deployment::Latest }),
        ("resume?deployment=dp_10000000000000000native", Order::Resume { deployment: Deployment::Latest }),
        ("resume?deployment=v%201", Order::Resume { deployment: Deployment::Version("v 1".into()) }),
        ("restart-as-new", Order::Restart { from: 0, deployment: Deployment::Latest }),
        ("restart-as-new?from=3&deployment=keep", Order::Restart { from: 3, deployment: Deployment::Keep }),
        ("reschedule?delay=10s", Order::Reschedule { at: NOW.plus(10_000) }),
        ("reschedule?at=2026-11-23T08:00:00%2B01:00", Order::Reschedule { at: Millis(1_795_417_200_000) }),
        ("reschedule?at=1795417200", Order::Reschedule { at: Millis(1_795_417_200_000) }),
    ] {
        assert_eq!(parse(order).unwrap(), expected, "{order}");
    }
    for order in [
        "resume?deployment=",
        "restart-as-new?from=first",
        "reschedule",
        "reschedule?at=1&delay=1s",
        "reschedule?at=soon",
        "reschedule?delay=soon",
    ] {
        assert_eq!(parse(order).unwrap_err().status, 400, "{order}");
    }
}

#[tokio::test]
async fn misspelt_parameter_is_refused_and_others_are_ignored() {
    let api = TestApi::default();
    for prefix in ["", "/v3"] {
        let path = format!("{prefix}/invocations/{}/kill", api.scheduled().await);
        let (status, error) = api.send(Method::PATCH, &format!("{path}?deploymnet=latest"), "").await;
        assert!(status == 400 && error["message"].as_str().unwrap().contains("`deployment`"), "{error}");
        assert_eq!(api.send(Method::PATCH, &format!("{path}?trace=1"), "").await.0, 200);
    }
}

#[tokio::test]
async fn paused_flow_is_listed_and_resumed() {
    let api = TestApi::default();
    let engine = &api.engine;
    let id = engine.send(Headless::request("a", "stumble", "", None)).await.unwrap().invocation;
    api.listed("status=paused", 1).await;
    let (_, details) = api.send(Method::GET, &format!("/invocations/{id}"), "").await;
    assert!(details["last_failure"]["message"].as_str().unwrap().contains("no ground"), "{details}");
    let (_, journal) = api.send(Method::GET, &format!("/invocations/{id}/journal"), "").await;
    assert_eq!(journal["journal"][0]["type"], "Input");
    let path = format!("/invocations/{id}/resume");
    assert_eq!(api.send(Method::PATCH, &format!("{path}?deployment=no-such-version"), "").await.0, 400);
    assert_eq!(api.send(Method::PATCH, &path, "").await.0, 200);
    api.listed("status=paused", 1).await;
    assert_eq!(api.send(Method::PATCH, &format!("/invocations/{id}/kill"), "").await.0, 200);
    assert_eq!(api.send(Method::PATCH, &format!("/invocations/{UNKNOWN}/kill"), "").await.0, 404);
}

#[tokio::test]
async fn completed_flow_is_restarted_and_purged() {
    let api = TestApi::default();
    let engine = &api.engine;
    let order = |id: &str, order: &str| format!("/invocations/{id}/{order}");
    let id = engine.send(Headless::request("a", "kept", "3", None)).await.unwrap().invocation;
    assert_eq!(engine.attach(id).await.unwrap().outcome, Outcome::success("3".into()));
    let id = id.to_string();
    let (_, details) = api.send(Method::GET, &format!("/invocations/{id}"), "").await;
    let kinds: Vec<_> = details["journal"].as_array().unwrap().iter().map(|entry| entry["type"].clone()).collect();
    assert!(kinds.contains(&json!("Run")) && kinds.contains(&json!("RunCompletion")), "{kinds:?}");
    for query in ["", "?from=2&deployment=keep"] {
        let (status, restarted) = api.send(Method::PATCH, &order(&id, &format!("restart-as-new{query}")), "").await;
        assert_eq!(status, 200, "{restarted}");
        let new = restarted["new_invocation_id"].as_str().unwrap();
        engine.attach(new.parse().unwrap()).await.unwrap();
        let (_, new) = api.send(Method::GET, &format!("/invocations/{new}"), "").await;
        assert_eq!((&new["restarted_from"], &new["invoked_by"]), (&json!(id), &json!("restart_as_new")));
    }
    assert_eq!(api.send(Method::PATCH, &order(&id, "restart-as-new?from=99"), "").await.0, 400);
    assert_eq!(api.send(Method::PATCH, &order(&id, "cancel"), "").await.0, 409);
    assert_eq!(api.send(Method::PATCH, &order(&id, "purge-journal"), "").await.0, 200);
    let (status, gone) = api.send(Method::PATCH, &order(&id, "restart-as-new"), "").await;
    assert_eq!((status, &gone["abide_code"]), (410, &json!("AB0411")), "{gone}");
    assert!(engine.output(id.parse().unwrap()).await.unwrap().is_some());
    assert_eq!(api.send(Method::PATCH, &order(&id, "purge"), "").await.0, 200);
    assert_eq!(api.send(Method::GET, &format!("/invocations/{id}"), "").await.0, 404);
}

#[tokio::test]
async fn running_flow_is_paused_and_scheduled_call_is_moved() {
    let api = TestApi::default();
    let engine = &api.engine;
    let id = engine.send(Headless::request("a", "wait", "", None)).await.unwrap().invocation;
    api.listed("status=running", 1).await;
    let (status, _) = api.send(Method::PATCH, &format!("/invocations/{id}/pause"), "").await;
    assert!(matches!(status, 200 | 202), "{status}");
    assert_eq!(api.listed("status=paused", 1).await, [id.to_string()]);
    assert_eq!(api.send(Method::PATCH, &format!("/invocations/{id}/pause"), "").await.0, 200);
    let (status, running) = api.send(Method::PATCH, &format!("/invocations/{id}/purge"), "").await;
    assert_eq!((status, &running["abide_code"]), (409, &json!("AB0419")), "{running}");
    assert_eq!(api.send(Method::PATCH, &format!("/invocations/{id}/resume"), "").await.0, 200);
    let value = SignalResult::Value(Content { content: Bytes::from_static(b"\"go\"") });
    engine.signal(id, "go".into(), value).await.unwrap();
    engine.attach(id).await.unwrap();

    let mut later = Headless::request("b", "add", "1", None);
    later.execute_at = Some(engine.clock().plus(3_600_000));
    let id = engine.send(later).await.unwrap().invocation;
    let (status, early) = api.send(Method::PATCH, &format!("/invocations/{id}/resume"), "").await;
    assert_eq!((status, &early["abide_code"]), (425, &json!("AB0425")), "{early}");
    let (status, moved) = api.send(Method::PATCH, &format!("/invocations/{id}/reschedule?delay=0s"), "").await;
    assert_eq!(status, 200, "{moved}");
    assert_eq!(engine.attach(id).await.unwrap().outcome, Outcome::success("1".into()));
}

#[tokio::test]
async fn workflow_runs_once_until_purged() {
    let api = TestApi::default();
    let engine = &api.engine;
    let run = || InvokeRequest { service: "Signup".into(), ..Headless::request("anna", "run", "\"a@b\"", None) };
    let first = engine.send(run()).await.unwrap();
    assert_eq!((first.invocation, first.known), (InvocationId::workflow("Signup", "anna"), false));
    assert_eq!(engine.attach(first.invocation).await.unwrap().outcome, Outcome::success("3".into()));
    assert!(engine.send(run()).await.unwrap().known);
    let (_, again) = engine.call(run()).unwrap();
    let refused = again.await.unwrap().unwrap_err();
    assert!(matches!(&refused, Refusal::Invalid(failure) if failure.code == 409), "{refused:?}");
    let (_, state) = api.send(Method::GET, "/services/Signup/state/anna", "").await;
    assert_eq!(state["fields"], json!({ "email": "a@b" }));
    let set = json!({ "set": { "email": "c@d" } }).to_string();
    assert_eq!(api.send(Method::PATCH, "/services/Signup/state/anna", &set).await.0, 200);
    let email = InvokeRequest { service: "Signup".into(), ..Headless::request("anna", "email", "", None) };
    let (_, email) = engine.call(email).unwrap();
    assert_eq!(email.await.unwrap().unwrap().outcome, Outcome::success("\"c@d\"".into()));
    let path = format!("/invocations/{}", first.invocation);
    assert_eq!(api.send(Method::PATCH, &format!("{path}/restart-as-new"), "").await.0, 422);
    assert_eq!(api.send(Method::DELETE, &format!("{path}?mode=purge"), "").await.0, 202);
    assert!(!engine.send(run()).await.unwrap().known);
}
