mod edits;

use abide_model::command::{CatchUp, Overlap};
use abide_model::id::{Millis, ScheduleId};
use abide_model::table::ScheduleRow;
use axum::http::Method;
use serde_json::{Value, json};

use super::*;
use crate::tests::TestApi;
use abide_engine::schedule::ScheduleDetails;

/// 2026-11-23T06:47:12Z.
const NOW: Millis = Millis(1_795_416_432_000);

impl TestApi {
    async fn send_json(&self, method: Method, path: &str, body: Value) -> (u16, Value) {
        self.send(method, path, &body.to_string()).await
    }
}

/// Returns the row of [`nightly`] as it would be stored at [`NOW`].
fn nightly_row() -> ScheduleRow {
    let schedule = body::schedule(body::read(nightly().to_string().as_bytes()).unwrap(), "s".into()).unwrap();
    let write = ScheduleWrite::Put { schedule, create_only: false, paused: None };
    let definition = write.plan("s", None, None, NOW).unwrap().unwrap();
    ScheduleRow { due: definition.first_due, definition: Some(definition), ..ScheduleRow::default() }
}

fn rendered(row: ScheduleRow) -> Value {
    json!(render::details(&ScheduleDetails { id: ScheduleId::of("s"), row: row.into() }, NOW))
}

/// Returns the rule after a patch at [`NOW`].
fn patched_spec(row: &ScheduleRow, patch: &[u8]) -> Result<String, EngineError> {
    let write = ScheduleWrite::Change(body::change(body::read(patch).unwrap()).unwrap());
    Ok(write.plan("s", None, Some(row), NOW)?.unwrap().spec)
}

fn nightly() -> Value {
    json!({
        "cron": "0 9 * * 1-5", "zone": "europe/berlin", "service": "Desk", "key": "main", "handler": "print",
        "input": { "pages": 2 }, "headers": { "X-Tenant": "a" }, "catch_up": "one", "overlap": "cancel-other",
    })
}

#[tokio::test]
async fn schedule_is_created_paused_triggered_and_deleted() {
    let api = TestApi::with_desk();
    let (status, created) = api.send_json(Method::PUT, "/schedules/nightly", nightly()).await;
    assert_eq!(status, 200, "{created}");
    for (field, value) in [
        ("name", json!("nightly")),
        ("id", json!(ScheduleId::of("nightly").to_string())),
        ("status", json!("waiting")),
        ("spec", json!("cron 0 9 * * 1-5 Europe/Berlin")),
        ("cron", json!("0 9 * * 1-5")),
        ("zone", json!("Europe/Berlin")),
        ("service", json!("Desk")),
        ("key", json!("main")),
        ("handler", json!("print")),
        ("input", json!({ "pages": 2 })),
        ("headers", json!({ "x-tenant": "a" })),
        ("catch_up", json!("one")),
        ("overlap", json!("cancel-other")),
        ("last_run", Value::Null),
        ("active_runs", json!([])),
        ("runs", json!(0)),
    ] {
        assert_eq!(created[field], value, "{field}");
    }
    let (status, refused) = api.send_json(Method::PUT, "/schedules/nightly?create_only=true", nightly()).await;
    assert_eq!((status, &refused["abide_code"]), (409, &json!("AB0400")));

    let (_, paused) = api.send_json(Method::PATCH, "/schedules/nightly/pause", Value::Null).await;
    assert_eq!(
        (&paused["status"], &paused["next_at"], &paused["upcoming"]),
        (&json!("paused"), &Value::Null, &json!([]))
    );
    let (_, resumed) = api.send_json(Method::PATCH, "/schedules/nightly/resume", Value::Null).await;
    assert_eq!(resumed["status"], "waiting");
    let (status, run) = api.send_json(Method::PATCH, "/schedules/nightly/trigger", Value::Null).await;
    let (_, described) = api.send_json(Method::GET, "/schedules/nightly", Value::Null).await;
    assert_eq!((status, &run["invocation_id"]), (200, &described["last_run"]));
    assert_eq!(described["active_runs"], json!([run["invocation_id"]]));

    let (status, gone) = api.send_json(Method::DELETE, "/schedules/nightly", Value::Null).await;
    assert_eq!((status, gone), (204, json!("")));
    for (method, path) in [
        (Method::GET, "/schedules/nightly"),
        (Method::DELETE, "/schedules/nightly"),
        (Method::PATCH, "/schedules/nightly/trigger"),
    ] {
        let (status, body) = api.send_json(method.clone(), path, Value::Null).await;
        assert_eq!((status, &body["abide_code"]), (404, &json!("AB0404")), "{method} {path}");
    }
}

#[tokio::test]
async fn patch_keeps_absent_fields() {
    let api = TestApi::with_desk();
    api.send_json(Method::PUT, "/schedules/s", nightly()).await;
    for (change, field, value) in [
        (json!({ "cron": "30 4 * * *" }), "spec", json!("cron 30 4 * * * Europe/Berlin")),
        (json!({ "zone": "UTC" }), "spec", json!("cron 30 4 * * * UTC")),
        (json!({ "every": "90s" }), "every", json!("1m30s")),
        (json!({ "from": "2026-01-01T00:00:00Z" }), "spec", json!("every 1m30s from 2026-01-01T00:00:00Z")),
        (json!({ "at": "2127-01-01T00:00:00+01:00" }), "spec", json!("at 2126-12-31T23:00:00Z")),
        (json!({ "overlap": "skip" }), "overlap", json!("skip")),
        (json!({ "input": null }), "input", json!(null)),
        (json!({ "headers": {} }), "headers", json!({})),
        (json!({}), "catch_up", json!("one")),
    ] {
        let (status, changed) = api.send_json(Method::PATCH, "/schedules/s", change.clone()).await;
        assert_eq!((status, &changed[field]), (200, &value), "{change}");
        assert_eq!(changed["service"], "Desk");
    }
    let keyless = json!({ "service": "Greeter", "handler": "hi", "key": null, "input": "Ada" });
    let (status, changed) = api.send_json(Method::PATCH, "/schedules/s", keyless).await;
    assert_eq!((status, &changed["key"]), (200, &Value::Null), "{changed}");
    assert_eq!(api.send_json(Method::PATCH, "/schedules/other", json!({})).await.0, 404);
}

#[tokio::test]
async fn invalid_schedule_error_names_the_cause() {
    let api = TestApi::with_desk();
    for (changes, message) in [
        (json!({ "cron": "0 25 * * *" }), "cron expression `0 25 * * *`, at character 3 (`25`): the hour is a number"),
        (json!({ "cron": "0 0 30 2 *" }), "it never comes"),
        (json!({ "zone": "Europe/Berln" }), "time zone `Europe/Berln`: it is not in the IANA database"),
        (json!({ "every": "90s" }), "only one of `cron`, `every` and `at`"),
        (json!({ "cron": null }), "one of `cron`, `every` and `at` is missing"),
        (json!({ "cron": null, "every": "90s" }), "`zone` requires `cron`"),
        (json!({ "cron": null, "zone": null, "every": "9 parsecs" }), "`every`: `9 parsecs` is not a duration"),
        (json!({ "cron": null, "zone": null, "every": "10ms" }), "the shortest period of a schedule is 1s"),
        (json!({ "cron": null, "zone": null, "at": "tomorrow" }), "`at`: `tomorrow` is not an RFC 3339 time"),
        (json!({ "from": "2026-01-01T00:00:00Z" }), "`from` requires `every`"),
        (json!({ "service": null }), "`service` is missing"),
        (json!({ "handler": null }), "`handler` is missing"),
        (json!({ "corn": "* * * * *" }), "unknown field `corn`, expected one of `cron`, `zone`"),
        (json!({ "overlap": "queue" }), "unknown variant `queue`, expected one of `allow`, `skip`, `cancel-other`"),
        (json!({ "headers": { "x-abide-schedule": "me" } }), "the header `x-abide-schedule` is set for each run"),
        (json!({ "headers": { "no spaces": "v" } }), "`no spaces` is not a valid header name"),
        (json!({ "headers": { "x": "a\nb" } }), "the value of the header `x` contains invalid characters"),
        (json!({ "input": "x".repeat(70_000) }), "the input of the schedule is longer than 65536 bytes"),
        (json!({ "key": "k".repeat(5_000) }), "the key of the schedule is longer than 4096 bytes"),
    ] {
        let mut body = nightly();
        for (field, value) in changes.as_object().unwrap() {
            body[field] = value.clone();
        }
        let (status, answer) = api.send_json(Method::PUT, "/schedules/s", body).await;
        let response = answer["message"].as_str().unwrap_or_default();
        assert!(status == 400 && response.contains(message), "{status} {response}, expected {message}");
        assert_eq!(answer["abide_code"], "AB0400");
    }
    for (method, path, status) in [
        (Method::PUT, "/schedules/a%0Ab", 400),
        (Method::PUT, "/schedules/s?create_only=maybe", 400),
        (Method::PATCH, "/schedules/s/explode", 404),
        (Method::GET, "/schedules?limit=0", 400),
        (Method::GET, "/schedules?limit=1001", 400),
        (Method::GET, "/schedules?limit=many", 400),
        (Method::POST, "/schedules/s", 405),
    ] {
        assert_eq!(api.send_json(method.clone(), path, nightly()).await.0, status, "{method} {path}");
    }
    let (status, answer) = api.send(Method::PUT, "/schedules/s", "{\"cron\": 5").await;
    assert!(status == 400 && answer["message"].as_str().unwrap().contains("at line 1 column"), "{answer}");
    let (status, _) = api.send(Method::PUT, "/schedules/s", &" ".repeat(BODY_BYTES_MAX + 1)).await;
    assert_eq!(status, 413);
    assert_eq!(api.send(Method::GET, "/schedules", "").await.1["schedules"], json!([]));
    api.send_json(Method::PUT, "/schedules/s", nightly()).await;
    let (status, answer) = api.send_json(Method::PATCH, "/schedules/s", json!({ "paused": true })).await;
    assert!(status == 400 && answer["message"].as_str().unwrap().contains("use /pause"), "{answer}");
}

#[tokio::test]
async fn list_continues_from_the_cursor() {
    let api = TestApi::with_desk();
    for name in ["a", "b b", "c"] {
        api.send_json(Method::PUT, &format!("/schedules/{}", name.replace(' ', "%20")), nightly()).await;
    }
    let (_, first) = api.send_json(Method::GET, "/schedules?limit=2", Value::Null).await;
    let names = |page: &Value| -> Vec<String> {
        page["schedules"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(first["next"], names(&first)[1]);
    assert!(first["schedules"][0].get("input").is_none(), "lists omit inputs");
    let after = names(&first)[1].replace(' ', "%20");
    let (_, second) = api.send(Method::GET, &format!("/schedules?limit=2&after={after}"), "").await;
    let mut all = [names(&first), names(&second)].concat();
    all.sort();
    assert_eq!(all, ["a", "b b", "c"]);
    assert_eq!(second["next"], Value::Null);
}

#[test]
fn upcoming_runs_follow_the_time_zone() {
    let expected: Vec<_> = (23..=27).map(|day| format!("2026-11-{day}T08:00:00Z")).collect();
    assert_eq!(rendered(nightly_row())["upcoming"], json!(expected));
}

/// The rule may be damaged, or come from a later build.
#[test]
fn unreadable_rule_is_reported() {
    let mut row = nightly_row();
    row.definition.as_mut().unwrap().spec = "moon full".into();
    let shown = rendered(row.clone());
    assert_eq!(shown["upcoming"], json!([]));
    assert!(shown["spec_fault"].as_str().unwrap().contains("`moon`"), "{shown}");
    assert!(matches!(patched_spec(&row, br#"{"overlap":"skip"}"#), Err(EngineError::Invalid { .. })));
    assert_eq!(patched_spec(&row, br#"{"every":"90s"}"#).unwrap(), "every 1m30s from 2026-11-23T06:47:12Z");
}

#[test]
fn body_policies_convert_to_the_model() {
    let body = body::read(br#"{"catch_up":"all","overlap":"allow","input":null}"#).unwrap();
    let change = body::change(body).unwrap();
    assert_eq!((change.catch_up, change.overlap), (Some(CatchUp::All), Some(Overlap::Allow)));
    assert_eq!(change.input, Some(Bytes::from_static(b"null")));
}
