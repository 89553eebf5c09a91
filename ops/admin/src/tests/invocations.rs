use abide_api::{Invocation, JournalEntry};
use abide_model::command::{Access, Form, Target};
use abide_model::protocol::{Call, Code, Input, Notification, NotificationId, NotificationResult, RawMessage, Sleep};
use abide_model::table::{Awaiting, InvocationRow, JournalRow, Status};

use super::*;

fn target() -> Target {
    Target {
        service: "Counter".into(),
        handler: "add".into(),
        key: Some("k".into()),
        access: Access::Exclusive as i32,
        form: Form::Flow as i32,
        ..Target::default()
    }
}

fn entries() -> Vec<JournalEntry> {
    let value = |bytes: &'static [u8]| Content { content: Bytes::from_static(bytes) };
    let input = Input { value: Some(value(b"5")), ..Input::default() };
    let call = Call {
        service_name: "Account".into(),
        handler_name: "pay".into(),
        key: "a".into(),
        parameter: Bytes::from_static(b"{}"),
        invocation_id_notification_idx: 1,
        result_completion_id: 2,
        name: "first".into(),
        ..Call::default()
    };
    let sleep = Sleep { wake_up_time: 1_000, result_completion_id: 3, name: String::new() };
    let done = Notification {
        id: Some(NotificationId::Completion(2)),
        result: Some(NotificationResult::Value(value(b"\xff\x00"))),
    };
    [
        RawMessage::new(Code::INPUT, &input),
        RawMessage::new(Code::CALL, &call),
        RawMessage::new(Code::SLEEP, &sleep),
        RawMessage::new(Code::CALL_DONE, &done),
        RawMessage { code: Code::SLEEP, payload: Bytes::from_static(b"\xff") },
    ]
    .into_iter()
    .zip(0..)
    .map(|(message, index)| abide_inspect::entry(index, &JournalRow::new(message, Millis(1_000))))
    .collect()
}

fn active(id: InvocationId) -> Invocation {
    let row = InvocationRow {
        target: Some(target()),
        status: Some(Status::Suspended(Awaiting { completions: vec![3], signals: vec![1], names: vec!["go".into()] })),
        version: Some("v1".into()),
        schedule: "nightly".into(),
        journal_len: 5,
        journal_retention_ms: 1_500,
        ..InvocationRow::default()
    };
    abide_inspect::active(id, row)
}

#[test]
fn journal_entries_serialize_with_their_decoded_fields() {
    let at = "1970-01-01T00:00:01Z";
    assert_eq!(
        json!(entries()),
        json!([
            { "index": 0, "code": "0400", "type": "Input", "appended_at": at, "bytes": 5, "headers": 0, "value": "5" },
            { "index": 1, "code": "040d", "type": "Call", "appended_at": at, "bytes": 32, "name": "first",
              "target": "Account/a/pay", "value": "{}", "invocation_id_completion_id": 1, "completion_id": 2 },
            { "index": 2, "code": "040c", "type": "Sleep", "appended_at": at, "bytes": 5,
              "wake_up_at": "1970-01-01T00:00:01Z", "completion_id": 3 },
            { "index": 3, "code": "800d", "type": "CallCompletion", "appended_at": at, "bytes": 8,
              "completion_id": 2, "value_base64": "/wA=" },
            { "index": 4, "code": "040c", "type": "Sleep", "appended_at": at, "bytes": 1 },
        ])
    );
}

#[test]
fn suspended_invocation_serializes_with_its_waits() {
    let expected = json!({
        "status": "suspended", "invoked_by": "schedule", "schedule": "nightly", "version": "v1", "journal_size": 5,
        "journal_retention": "PT1.500S", "suspended_waiting_for_completions": [3], "suspended_waiting_for_signals": [1],
        "suspended_waiting_for_named_signals": ["go"],
    });
    assert_fields(&json!(active(UNKNOWN)), &expected);
}

#[tokio::test]
async fn details_include_failures_cause_and_outcome() {
    let api = TestApi::default();
    let id = api.invoke("Counter", "stumble", json!({ "key": "k" })).await;
    api.listed("status=paused", 1).await;
    let details = api.get(&format!("/invocations/{id}")).await;
    let expected = json!({
        "id": id.to_string(), "target": "Counter/k/stumble", "target_service_key": "k", "attempts_failed": 1,
        "last_failure_error_code": 500, "waiting_for_result": 0,
    });
    assert_fields(&details, &expected);
    assert_fields(&details["why"]["links"][0], &json!({ "invocation_id": id.to_string(), "cause": "operator" }));
    assert_fields(
        &details["attempts"][0],
        &json!({ "attempt": 1, "failure": details["last_failure"], "next": "pause" }),
    );
    assert_eq!(api.get(&format!("/invocations/{id}/recording")).await["handler"], "stumble");

    let completed = api.get(&format!("/invocations/{}", api.completed().await)).await;
    assert_eq!(completed["outcome"], json!({ "result": "success", "bytes": 2, "value": "70" }));

    let (status, unknown) = api.send(Method::GET, &format!("/invocations/{UNKNOWN}"), "").await;
    assert_eq!(status, 404);
    assert_eq!(unknown["message"], format!("The requested invocation '{UNKNOWN}' does not exist"));
    let (status, malformed) = api.send(Method::GET, "/invocations/inv_x", "").await;
    assert_eq!(status, 400);
    assert!(malformed["message"].as_str().unwrap().contains("'invocation_id' is invalid. Reason: bad format"));
}

#[tokio::test]
async fn journal_is_paged() {
    let api = TestApi::default();
    let path = format!("/invocations/{}/journal", api.completed().await);
    let size = api.get(&path).await["journal"].as_array().unwrap().len();
    assert_fields(&api.get(&format!("{path}?limit=2")).await, &json!({ "journal_size": size, "next": 2 }));
    let last = api.get(&format!("{path}?from={}&limit=2", size - 2)).await;
    assert_eq!((&last["journal"][0]["index"], &last["next"]), (&json!(size - 2), &Value::Null));
    assert_fields(&api.get(&format!("{path}?from=99")).await, &json!({ "journal": [], "next": null }));
    assert_eq!(api.send(Method::GET, &format!("{path}?from=x"), "").await.0, 400);
    assert_eq!(api.send(Method::GET, &format!("/invocations/{UNKNOWN}/journal"), "").await.0, 404);
}

#[tokio::test]
async fn list_is_filtered_and_paged() {
    let api = TestApi::default();
    api.completed().await;
    for _ in 0..3 {
        api.scheduled().await;
    }
    let ids = api.listed("status=scheduled", 3).await;
    let path = "/invocations?filter=status%3Dscheduled+service%3DCounter&limit=2";
    let first = api.get(path).await;
    assert_eq!(first["invocations"].as_array().unwrap().len(), 2);
    assert_fields(&first["invocations"][0], &json!({ "id": ids[0], "status": "scheduled", "journal": null }));
    let last = api.get(&format!("{path}&after={}", first["next"].as_str().unwrap())).await;
    assert_eq!((&last["invocations"][0]["id"], &last["next"]), (&json!(ids[2]), &Value::Null));

    for (query, message) in [
        ("filter=status%3Dsuspended+colour%3Dred", "filter, at character 18, `colour=red`"),
        ("limit=0", "between 1 and 1000"),
        ("limit=1001", "between 1 and 1000"),
        ("after=x", "`next`"),
    ] {
        let (status, body) = api.send(Method::GET, &format!("/invocations?{query}"), "").await;
        assert_eq!((status, &body["abide_code"]), (400, &json!("AB0400")), "{query}");
        assert!(body["message"].as_str().unwrap().contains(message), "{body}");
    }
}

#[tokio::test]
async fn scheduled_invocations_are_listed_by_start_time() {
    let api = TestApi::default();
    let engine = &api.engine;
    let mut ids = Vec::new();
    for seconds in [30, 10, 20] {
        let mut request = Headless::request("same", "add", "1", None);
        request.execute_at = Some(engine.clock().plus(seconds * 1_000));
        ids.push(engine.send(request).await.unwrap().invocation.to_string());
    }
    assert_eq!(api.listed("status=scheduled", 3).await, [ids[1].as_str(), &ids[2], &ids[0]]);
    assert_eq!(api.send(Method::PATCH, &format!("/invocations/{}/cancel", ids[1]), "").await.0, 200);
    api.listed("status=scheduled", 2).await;
}
