use abide_model::command::{FieldChange, StateEdit};
use abide_model::id::ObjectId;
use axum::http::StatusCode;
use tokio::sync::oneshot;

use super::*;
use crate::state::wait_for_edit;

async fn add(engine: &Engine, key: &str, amount: i64) -> String {
    let (_, added) = engine.call(Headless::request(key, "add", &amount.to_string(), None)).unwrap();
    match added.await.unwrap().unwrap().outcome.kind {
        Some(abide_model::command::OutcomeKind::Success(value)) => String::from_utf8(value.to_vec()).unwrap(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn state_is_read_as_it_is_stored() {
    let api = TestApi::with_desk();
    let fields = [("big", &b"123456789012345678901234567890"[..]), ("raw", b"\xff\x00")];
    let changes = fields.map(|(field, value)| FieldChange { field: field.into(), value: Some(value.into()) }).into();
    let object = ObjectId { service: "Desk".into(), key: "a/b".into() };
    let (_, edited) = api.engine.edit(object, &StateEdit { expected: None, replace: true, changes }).unwrap();
    edited.await.unwrap().unwrap();
    let (_, text) = api.send_raw(Method::GET, "/services/Desk/state/a%2Fb", "").await;
    let expected = r#""fields":{"big":123456789012345678901234567890},"binary":{"raw":"/wA="},"expires_at":"#;
    assert!(text.contains(expected), "{text}");

    api.invoke("Desk", "wait", json!({ "key": "k" })).await;
    let empty = api.get("/services/Desk/state/k").await;
    assert_eq!(empty, json!({ "service": "Desk", "key": "k", "version": "0.0", "fields": {}, "queued": 1 }));
    for (path, status) in
        [("Unknown/state/a", 404), ("Unknown/keys", 404), ("Greeter/state/a", 400), ("Greeter/keys", 400)]
    {
        assert_eq!(api.send(Method::GET, &format!("/services/{path}"), "").await.0, status, "{path}");
    }
}

#[tokio::test]
async fn patch_merges_and_post_replaces() {
    let api = TestApi::with_desk();
    for (method, path, body, status, fields) in [
        (Method::PATCH, "state/a", r#"{"set":{"price": 1.50}}"#, 200, r#"{"price":1.50}"#),
        (Method::PATCH, "state/a", r#"{"set":{"count":2}}"#, 200, r#"{"count":2,"price":1.50}"#),
        (Method::PATCH, "state/a", r#"{"clear":["count"]}"#, 200, r#"{"price":1.50}"#),
        (Method::POST, "state", r#"{"object_key":"a","new_state":{"count":[53]}}"#, 202, r#"{"count":5}"#),
        (Method::POST, "state", r#"{"object_key":"a","new_state":{},"version":"9.9"}"#, 409, r#"{"count":5}"#),
        (Method::POST, "state", r#"{"object_key":"a","new_state":{}}"#, 202, "{}"),
    ] {
        assert_eq!(api.send(method, &format!("/services/Desk/{path}"), body).await.0, status, "{body}");
        let (_, state) = api.send_raw(Method::GET, "/services/Desk/state/a", "").await;
        assert!(state.contains(&format!(r#""fields":{fields}"#)), "{body}: {state}");
    }
}

#[tokio::test(start_paused = true)]
async fn queued_edit_is_202_and_lost_edit_is_504() {
    let (_sender, queued) = oneshot::channel();
    let response = parse(wait_for_edit(UNKNOWN, queued.into(), StatusCode::OK).await).await;
    assert_eq!(response, (202, json!({ "invocation_id": UNKNOWN.to_string(), "applied": false })));

    let (_, lost) = oneshot::channel();
    let (status, error) = parse(wait_for_edit(UNKNOWN, lost.into(), StatusCode::OK).await).await;
    assert_eq!((status, &error["abide_code"]), (504, &json!("AB0504")));
}

#[tokio::test]
async fn malformed_edits_are_refused() {
    let api = TestApi::with_desk();
    let long = "f".repeat(limits::STATE_NAME_BYTES_MAX + 1);
    let large = format!("{{\"set\":{{\"a\":\"{}\"}}}}", "x".repeat(limits::STATE_VALUE_BYTES_MAX));
    for (method, path, body, status) in [
        (Method::POST, "/services/Desk/state", "{", 400),
        (Method::POST, "/services/Desk/state", "{\"object_key\":1,\"new_state\":{}}", 422),
        (Method::POST, "/services/Desk/state", "{\"object_key\":\"a\",\"new_state\":{\"n\":[256]}}", 422),
        (Method::POST, "/services/Desk/state", "{\"object_key\":\"a\",\"new_state\":{},\"scope\":\"a b\"}", 400),
        (Method::POST, "/services/Nobody/state", "{\"object_key\":\"a\",\"new_state\":{}}", 404),
        (Method::POST, "/services/Greeter/state", "{\"object_key\":\"a\",\"new_state\":{}}", 400),
        (Method::PATCH, "/services/Desk/state/a", "{}", 400),
        (Method::PATCH, "/services/Desk/state/a", "{\"set\":{\"a\":1},\"clear\":[\"a\"]}", 400),
        (Method::PATCH, "/services/Desk/state/a", "{\"set\":{\"\":1}}", 400),
        (Method::PATCH, "/services/Desk/state/a", &format!("{{\"clear\":[\"{long}\"]}}"), 400),
        (Method::PATCH, "/services/Desk/state/a", &large, 413),
        (Method::PATCH, "/services/Desk/state/a", "{\"clear\":[\"a\"],\"version\":\"4\"}", 400),
        (Method::DELETE, "/services/Desk/state/a?version=x.y", "", 400),
    ] {
        let (answered, response) = api.send(method, path, body).await;
        assert_eq!(answered, status, "{response}");
        assert!(response["message"].is_string());
    }
    assert_eq!(api.get("/services/Desk/keys").await, json!({ "keys": [] }));
}

#[tokio::test]
async fn state_and_its_keys_are_read() {
    let api = TestApi::default();
    let engine = &api.engine;
    for n in 0..20 {
        let (_, added) = engine.call(Headless::request(&format!("k{n:02}"), "add", &n.to_string(), None)).unwrap();
        added.await.unwrap().unwrap();
    }
    let (_, state) = api.send(Method::GET, "/services/Counter/state/k07", "").await;
    assert_eq!(state["fields"], json!({ "value": 7 }));
    assert!(state["version"].as_str().unwrap().starts_with("1."), "{state}");
    let mut keys = Vec::new();
    let mut query = String::new();
    loop {
        let (_, page) = api.send(Method::GET, &format!("/services/Counter/keys?limit=3{query}"), "").await;
        keys.extend(page["keys"].as_array().unwrap().iter().map(|key| key.as_str().unwrap().to_owned()));
        let Some(next) = page["next"].as_str() else { break };
        query = format!("&after={next}");
    }
    keys.sort();
    assert_eq!(keys, (0..20).map(|n| format!("k{n:02}")).collect::<Vec<_>>());
    let (_, some) = api.send(Method::GET, "/services/Counter/keys?prefix=k1", "").await;
    assert_eq!(some["keys"].as_array().unwrap().len(), 10);
    for path in ["keys?after=p99.s", "keys?after=x"] {
        assert_eq!(api.send(Method::GET, &format!("/services/Counter/{path}"), "").await.0, 400, "{path}");
    }
    let (_, letters) = api.send(Method::GET, "/deadletters?service=Counter", "").await;
    assert_eq!(letters, json!({ "deadletters": [] }));
    assert_eq!(api.send(Method::POST, "/deadletters/Counter/p1/1/redrive", "").await.0, 404);
    assert_eq!(api.send(Method::DELETE, "/deadletters/Counter/p99/1", "").await.0, 404);
}

#[tokio::test]
async fn state_edit_that_does_not_fit_the_type_is_refused() {
    let api = TestApi::default();
    let engine = &api.engine;
    assert_eq!(add(engine, "a", 5).await, "5");
    for (field, value) in [("value", json!("many")), ("valeu", json!(1))] {
        let change = json!({ "set": { field: value } });
        let replacement = json!({ "object_key": "a", "new_state": { field: value.to_string().into_bytes() } });
        for (method, path, body) in [(Method::PATCH, "state/a", change), (Method::POST, "state", replacement)] {
            let (status, error) = api.send(method, &format!("/services/Counter/{path}"), &body.to_string()).await;
            assert_eq!(status, 400, "{error}");
            assert!(error["message"].as_str().unwrap().contains(&format!("field `{field}`")), "{error}");
        }
    }
    assert_eq!(add(engine, "a", 1).await, "6");
}

#[tokio::test]
async fn state_is_edited_between_turns() {
    let api = TestApi::default();
    let engine = &api.engine;
    let path = "/services/Counter/state/a";
    let (_, added) = engine.call(Headless::request("a", "add", "5", None)).unwrap();
    added.await.unwrap().unwrap();
    let (_, before) = api.send(Method::GET, path, "").await;
    let change = json!({ "version": before["version"], "set": { "value": 40 } }).to_string();
    let (status, changed) = api.send(Method::PATCH, path, &change).await;
    assert_eq!((status, &changed["applied"]), (200, &json!(true)), "{changed}");
    let (status, conflict) = api.send(Method::PATCH, path, &change).await;
    assert_eq!((status, &conflict["abide_code"]), (409, &json!("AB0419")), "{conflict}");
    assert_eq!(add(engine, "a", 2).await, "42");
    let replace = json!({ "object_key": "a", "new_state": { "value": b"7".to_vec() } }).to_string();
    assert_eq!(api.send(Method::POST, "/services/Counter/state", &replace).await.0, 202);
    assert_eq!(add(engine, "a", 1).await, "8");
    assert_eq!(api.send(Method::DELETE, &format!("{path}?version=1.1"), "").await.0, 409);
    assert_eq!(api.send(Method::DELETE, path, "").await.0, 200);
    let (_, cleared) = api.send(Method::GET, path, "").await;
    assert_eq!(cleared["fields"], json!({}));
    assert_eq!(add(engine, "a", 1).await, "1");
    // An edit also creates state for an unused key.
    let fresh = json!({ "version": "0.0", "set": { "value": 3 } }).to_string();
    assert_eq!(api.send(Method::PATCH, "/services/Counter/state/new", &fresh).await.0, 200);
    assert_eq!(add(engine, "new", 1).await, "4");
    // Earlier builds allowed an empty key. Calls to such objects are refused, but an operator may clear their state.
    assert!(engine.call(Headless::request("", "add", "1", None)).is_err());
    let old = json!({ "object_key": "", "new_state": {} }).to_string();
    assert_eq!(api.send(Method::POST, "/services/Counter/state", &old).await.0, 202);
}
