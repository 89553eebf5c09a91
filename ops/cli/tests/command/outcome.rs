//! Exit codes, errors, documents.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::fake::{CommandOutput, FakeServer, bare, refusing_address};

#[test]
fn statuses_become_exit_codes() {
    for (status, code) in
        [(400, 2), (404, 3), (409, 4), (410, 4), (422, 4), (425, 4), (403, 1), (429, 1), (500, 1), (503, 1)]
    {
        let body = r#"{"message":"the reason","restate_code":null,"abide_code":"AB0419"}"#;
        let fake = FakeServer::start(&[("GET /invocations/inv_1a", status, body)]);
        let ran = fake.run(&["invocations", "describe", "inv_1a"]);
        assert_eq!((ran.code, ran.out.as_str()), (code, ""), "{status}: {ran:?}");
        let page = if status >= 429 { "Manual: ops/manual/src/reference/errors.md#requests\n" } else { "" };
        assert_eq!(ran.err, format!("abide: the reason [AB0419]\n{page}"));

        let ran = fake.run(&["inv", "describe", "inv_1a", "--json"]);
        let error = json!({"message": "the reason", "status": status, "code": "AB0419", "exit_code": code});
        assert_eq!((ran.code, ran.json()), (code, json!({ "error": error })));
    }
}

#[test]
fn as_of_without_an_offset_outside_of_utc_warns_with_both_readings() {
    let folder = tempfile::tempdir().unwrap();
    let stderr = |zone: &str, as_of: &str| {
        let mut command = bare(&["cluster", "restore", "--from", ".", "--data", "data", "--as-of", as_of]);
        CommandOutput::of(command.current_dir(folder.path()).env("TZ", zone)).err
    };
    for (zone, local) in [("EST5", "19:02"), (":Europe/Berlin", "12:02")] {
        let warning =
            format!("uses 2026-05-01T14:02:00.000Z. If you meant local time, pass 2026-05-01T{local}:00.000Z");
        let text = stderr(zone, "2026-05-01 14:02");
        assert!(text.contains(&warning), "{text}");
    }
    for (zone, as_of) in [("UTC", "2026-05-01 14:02"), ("EST5", "2026-05-01T14:02Z"), ("EST5", "5m ago")] {
        let text = stderr(zone, as_of);
        assert!(!text.contains("Warning") && !text.contains("invalid value"), "{text}");
    }
}

#[test]
fn errors_may_be_plain_text() {
    let fake = FakeServer::start(&[("PATCH /invocations/x/pause", 400, "Invalid URL: bad \u{1b}[31mid")]);
    let ran = fake.run(&["inv", "pause", "x"]);
    assert_eq!(
        (ran.code, ran.err.as_str()),
        (2, "abide: the server answered with status 400: Invalid URL: bad %1B[31mid\n")
    );
}

#[test]
fn unreachable_server_error_names_address_and_flag() {
    let (addr, _socket) = refusing_address();
    let ran = CommandOutput::of(bare(&["services", "list"]).env("ABIDE_ADMIN", format!("http://{addr}")));
    assert_eq!(ran.code, 5, "{ran:?}");
    for word in [&format!("http://{addr}"), "--admin", "ABIDE_ADMIN", "refused"] {
        assert!(ran.err.contains(word), "{word}: {ran:?}");
    }
    let ran = CommandOutput::of(&mut bare(&["inv", "attach", "inv_1a", "--ingress", &addr.to_string(), "--json"]));
    assert_eq!(ran.code, 5, "{ran:?}");
    assert!(ran.err.contains("--ingress") && ran.err.contains("ABIDE_INGRESS"), "{ran:?}");
    assert_eq!(ran.json()["error"]["exit_code"], 5);
}

#[test]
fn silent_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let ran = CommandOutput::of(&mut bare(&["status", "--admin", &addr, "--request-timeout", "200ms"]));
    assert_eq!(ran.code, 5, "{ran:?}");
    assert!(ran.err.contains("timeout"), "{ran:?}");
}

#[test]
fn non_json_response_is_reported() {
    let fake = FakeServer::start(&[("GET /services", 200, "<html>")]);
    let ran = fake.run(&["services", "list"]);
    assert_eq!(ran.code, 1);
    assert!(ran.err.contains("is it an Abide node?"), "{ran:?}");
}

#[test]
fn usage_errors_exit_with_2() {
    for args in [
        &["nonsense"][..],
        &["inv", "cancel"],
        &["inv", "reschedule", "inv_1a"],
        &["inv", "reschedule", "inv_1a", "--at", "x", "--delay", "1s"],
        &["schedules", "create", "n", "no-target", "--every", "1s"],
        &["schedules", "create", "n", "S/h"],
        &["schedules", "create", "n", "S/h", "--every", "1s", "--at", "x"],
        &["schedules", "create", "n", "S/h", "--every", "1s", "--zone", "UTC"],
        &["schedules", "create", "n", "S/h", "--every", "1s", "--input", "text"],
        &["state", "set", "A", "k"],
        &["state", "set", "A", "k", "a=b"],
        &["state", "clear", "A", "k"],
        &["dl", "drop", "Mail/p1"],
        &["dl", "redrive"],
        &["status", "--admin", "ftp://127.0.0.1:1"],
        &["inv", "list", "--limit", "0"],
    ] {
        let ran = CommandOutput::of(&mut bare(args));
        assert_eq!((ran.code, ran.out.as_str()), (2, ""), "{args:?}: {ran:?}");
    }
}

#[test]
fn help_lists_exit_codes_and_completions_are_generated() {
    let ran = CommandOutput::of(&mut bare(&["--help"]));
    assert_eq!(ran.code, 0);
    for word in ["130", "ABIDE_ADMIN", "deadletters", "cannot be reached"] {
        assert!(ran.out.contains(word), "{word}");
    }
    for (shell, word) in [("bash", "complete -F"), ("zsh", "#compdef abide"), ("fish", "complete -c abide")] {
        let ran = CommandOutput::of(&mut bare(&["completions", shell]));
        assert!(ran.code == 0 && ran.out.contains(word) && ran.out.contains("restart"), "{shell}");
    }
}

const LIST: &str = r#"{"next":"p1.a","invocations":[{
    "id":"inv_1a","status":"paused","target":"Account/k\u001b[2J/h","target_service_name":"Account","target_handler_name":"h",
    "created_at":"2026-05-01T12:00:00Z","modified_at":"2026-05-01T12:00:00Z","invoked_by":"ingress","attempt":0,
    "retry_count":0,"journal_size":0,"deployment_id":"dp_native","completion_retention":"PT0S","journal_retention":"PT0S"
}]}"#;

#[test]
fn list_prints_a_table_or_the_raw_document() {
    let fake = FakeServer::start(&[("GET /invocations?", 200, LIST)]);
    let ran = fake.run(&["inv", "list", "--status", "paused", "--key", "a b", "--after", "p0.x", "--json"]);
    assert_eq!(ran.json(), serde_json::from_str::<Value>(LIST).unwrap());
    let ran = fake.run(&["inv", "list", "--limit", "7", "--absolute"]);
    assert_eq!(
        ran.out,
        "ID      STATUS  TARGET                AGE\n\
         inv_1a  paused  Account/k\\u{1b}[2J/h  2026-05-01T12:00:00.000Z\n\
         Next page: --after p1.a\n"
    );
    assert_eq!(
        fake.lines(),
        [
            "GET /invocations?filter=status%3Dpaused%20key%3D%22a%20b%22&limit=100&after=p0.x",
            "GET /invocations?limit=7&sort=newest"
        ]
    );
}

#[test]
fn list_without_a_partition_prints_a_lower_bound_and_fails() {
    let page = r#"{"invocations":[],"matches":{"total":7,"offset":0,"statuses":{},"failed":0,"purgeable":0,"restartable":0,"missing":["p3"]}}"#;
    let fake = FakeServer::start(&[("GET /invocations?", 200, page)]);
    let ran = fake.run(&["inv", "list", "Failing", "--count"]);
    assert_eq!((ran.out.as_str(), ran.code), ("at least 7 (no response from p3)\n", 1));
    assert_eq!(fake.lines(), ["GET /invocations?filter=status%3Dfailing&limit=100&sort=newest"]);
}

#[test]
fn columns_variable_sets_the_width() {
    let fake = FakeServer::start(&[("GET /invocations?", 200, LIST)]);
    let ran = CommandOutput::of(fake.command(&["inv", "list"]).env("COLUMNS", "32"));
    assert_eq!(ran.out.lines().nth(1).unwrap(), "inv_1a  paused  Account/k\\u{1b}…");
}

#[test]
fn watch_with_json_prints_one_line_per_refresh() {
    let fake = FakeServer::start(&[("GET /invocations?", 200, LIST)]);
    let mut child = fake.command(&["inv", "list", "--watch=10ms", "--json"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for _ in 0..3 {
        let document: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
        assert_eq!(document["next"], "p1.a");
    }
    // The command exits when its pipe closes.
    drop(lines);
    assert!(child.wait().unwrap().success());
}

#[test]
fn status_counts_unfinished_invocations() {
    let version = r#"{"version":"0.1.0","min_admin_api_version":2,"max_admin_api_version":4,
        "ingress_endpoint":"http://127.0.0.1:8080/","features":{}}"#;
    let now = r#"{"at":"2026-05-01T12:00:00Z","handlers":[{"service":"A","handler":"h","counts":{"paused":2}}],"troubles":[],
        "problems":[{"kind":"paused","severity":"note","name":"A/h","cause":"is paused","count":2,"since":"2026-05-01T11:00:00Z"}]}"#;
    let fake = FakeServer::start(&[
        ("GET /version", 200, version),
        ("GET /health", 200, ""),
        ("GET /services", 200, r#"{"services":[]}"#),
        ("GET /now", 200, now),
    ]);
    let ran = fake.run(&["status"]);
    assert!(ran.code == 0 && ran.out.contains("healthy") && ran.out.contains("2 paused\n"), "{ran:?}");
    assert!(ran.out.contains(" A/h: is paused\n  2 invocations; for 1h\n"), "{ran:?}");
    let document = fake.run(&["status", "--json"]).json();
    assert_eq!(document["invocations"], json!({"paused": 2}));
    assert_eq!(document["now"], serde_json::from_str::<Value>(now).unwrap());

    let stopping = FakeServer::start(&[
        ("GET /version", 200, version),
        ("GET /health", 503, r#"{"message":"the node is stopping"}"#),
    ]);
    let ran = stopping.run(&["status"]);
    assert!(ran.code == 1 && ran.out.contains("not ready") && ran.err.contains("stopping"), "{ran:?}");
    assert_eq!(stopping.run(&["status", "--json"]).json()["error"]["status"], 503);
}
