//! Edits of schedules.

use std::time::Duration;

use super::*;

async fn write(api: &TestApi, method: Method, body: impl Into<Body>) -> Value {
    // Lets the clock move, so a restarted period has another start.
    tokio::time::sleep(Duration::from_millis(3)).await;
    let (status, text) = api.send_raw(method, "/schedules/s", body).await;
    assert_eq!(status, 200, "{text}");
    serde_json::from_str(&text).unwrap()
}

fn hourly(more: &str) -> String {
    format!(r#"{{"every": "1h", "service": "Counter", "key": "k", "handler": "add"{more}}}"#)
}

#[tokio::test]
async fn put_with_the_same_period_keeps_the_next_run() {
    let api = TestApi::default();
    let first = write(&api, Method::PUT, hourly("")).await;
    assert_eq!(write(&api, Method::PUT, hourly("")).await, first);
    let changed = write(&api, Method::PUT, hourly(r#", "input": 2"#)).await;
    assert_eq!((&changed["next_at"], &changed["input"]), (&first["next_at"], &json!(2)));
}

#[tokio::test]
async fn patch_of_the_period_keeps_from() {
    let api = TestApi::default();
    write(&api, Method::PUT, hourly(r#", "from": "2026-01-01T00:15:00Z""#)).await;
    assert_eq!(write(&api, Method::PATCH, r#"{"every": "2h"}"#).await["spec"], "every 2h from 2026-01-01T00:15:00Z");
}

#[tokio::test]
async fn put_with_paused_changes_an_existing_schedule() {
    let api = TestApi::default();
    for (more, status) in
        [("", "waiting"), (r#", "paused": true"#, "paused"), ("", "paused"), (r#", "paused": false"#, "waiting")]
    {
        assert_eq!(write(&api, Method::PUT, hourly(more)).await["status"], status, "{more}");
    }
}

#[tokio::test]
async fn write_with_a_stale_version_is_a_conflict() {
    let api = TestApi::default();
    let version = write(&api, Method::PUT, hourly("")).await["version"].clone();
    let edit = |input: u32| json!({ "input": input, "version": version }).to_string();
    write(&api, Method::PATCH, edit(1)).await;
    assert_eq!(api.send_raw(Method::PATCH, "/schedules/s", edit(2)).await.0, 409);
    assert_eq!(api.send_raw(Method::PUT, "/schedules/s", hourly(&format!(r#", "version": {version}"#))).await.0, 409);
    assert_eq!(write(&api, Method::GET, "").await["input"], 1);
}

#[tokio::test]
async fn input_with_large_numbers_keeps_its_text() {
    let api = TestApi::default();
    let input = r#"{"z":123456789012345678901234567890,"a":1.10}"#;
    let (_, text) = api.send_raw(Method::PUT, "/schedules/s", hourly(&format!(r#", "input": {input}"#))).await;
    assert!(text.contains(input), "{text}");
}

#[tokio::test]
async fn schedule_saved_in_other_ways_is_equal_or_names_the_cause() {
    let api = TestApi::default();
    let from = "2026-01-01T00:00:00Z";
    let text = hourly(&format!(r#", "from": "{from}""#));
    let spec = write(&api, Method::PUT, text.clone()).await["spec"].clone();
    for (old, new) in [
        ("{", "\u{feff}{"),
        (", ", ",\r\n\t"),
        ("1h", "60 Minutes"),
        ("1h", "PT1H"),
        (from, "1767225600"),
        (from, "2026-01-01 01:00:00 +0100"),
    ] {
        assert_eq!(write(&api, Method::PUT, text.replace(old, new)).await["spec"], spec, "{new}");
    }
    for (body, cause) in [
        (text.replace("1h", "3600").into_bytes(), "`3600s`"),
        (text.replace("1h", "60M").into_bytes(), "minutes or months"),
        (text.replace(from, "46023").into_bytes(), "not a Unix time"),
        (text.replace(from, "2026-01-01 00:00").into_bytes(), "no offset"),
        (format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(), "UTF-16"),
    ] {
        let (status, answer) = api.send_raw(Method::PUT, "/schedules/s", body).await;
        assert!(status == 400 && answer.contains(cause), "{cause}: {answer}");
    }
}
