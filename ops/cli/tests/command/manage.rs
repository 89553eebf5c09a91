//! Schedules, state and dead letters.

use serde_json::{Value, json};

use crate::fake::{CommandOutput, FakeServer};

const SCHEDULE: &str = r#"{"name":"nightly","id":"sched_1a","status":"waiting","spec":"0 3 * * *","cron":"0 3 * * *","zone":"UTC",
    "service":"Report","handler":"make","input":1,"headers":{},"catch_up":"skip","overlap":"allow","runs":0,"failed":0,
    "skipped":0,"active":0,"created_at":"2026-05-01T12:00:00Z","modified_at":"2026-05-01T12:00:00Z","version":"e1.7",
    "upcoming":[],"active_runs":[]}"#;

#[test]
fn schedule_commands_send_the_expected_requests() {
    let fake = FakeServer::start(&[
        ("PATCH /schedules/nightly/trigger", 200, r#"{"invocation_id":"inv_1a"}"#),
        ("DELETE /schedules/nightly", 204, ""),
        ("", 200, SCHEDULE),
    ]);
    let made = fake.run(&[
        "schedules",
        "create",
        "nightly",
        "Report/a/b/make",
        "--cron",
        "0 3 * * *",
        "--zone",
        "Europe/Berlin",
        "--input",
        "{\"n\":1}",
        "--header",
        "x=a=b",
        "--catch-up",
        "one",
        "--overlap",
        "cancel-other",
        "--paused",
    ]);
    assert!(made.code == 0 && made.out.contains("Report/make"), "{made:?}");
    assert_eq!(
        fake.run(&["schedules", "create", "n/m", "S/h", "--every", "90s", "--replace", "--input", "-5"]).code,
        0
    );
    assert_eq!(fake.run(&["schedules", "edit", "nightly", "--at", "2026-12-24T18:00:00Z", "--target", "S/h"]).code, 0);
    assert_eq!(fake.run(&["schedules", "pause", "nightly"]).out, "nightly paused\n");
    assert_eq!(fake.run(&["schedules", "resume", "nightly"]).out, "nightly resumed\n");
    assert_eq!(fake.run(&["schedules", "trigger", "nightly"]).out, "nightly runs now as inv_1a\n");
    assert_eq!(fake.run(&["schedules", "delete", "nightly"]).code, 2);
    assert_eq!(fake.run(&["schedules", "delete", "nightly", "-y", "--json"]).json(), json!({"deleted": "nightly"}));

    let asked = fake.requests();
    let lines: Vec<_> = asked.iter().map(|asked| asked.line.as_str()).collect();
    assert_eq!(
        lines,
        [
            "PUT /schedules/nightly?create_only=true",
            "PUT /schedules/n%2Fm",
            "PATCH /schedules/nightly",
            "PATCH /schedules/nightly/pause",
            "PATCH /schedules/nightly/resume",
            "PATCH /schedules/nightly/trigger",
            "DELETE /schedules/nightly",
        ]
    );
    assert_eq!(
        asked[0].body,
        json!({
            "cron": "0 3 * * *", "zone": "Europe/Berlin", "service": "Report", "key": "a/b", "handler": "make",
            "input": {"n": 1}, "headers": {"x": "a=b"}, "catch_up": "one", "overlap": "cancel-other", "paused": true,
        })
    );
    assert_eq!(asked[1].body, json!({"every": "90s", "service": "S", "key": null, "handler": "h", "input": -5}));
    assert_eq!(asked[2].body, json!({"at": "2026-12-24T18:00:00Z", "service": "S", "key": null, "handler": "h"}));
}

#[test]
fn schedule_edit_in_editor_sends_only_changes() {
    let fake = FakeServer::start(&[("", 200, SCHEDULE)]);
    let ran = CommandOutput::of(fake.command(&["schedules", "edit", "nightly"]).env("EDITOR", "sed -i s/3/4/"));
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(fake.requests().pop().unwrap().body, json!({"cron": "0 4 * * *", "version": "e1.7"}));
    let ran = CommandOutput::of(fake.command(&["schedules", "edit", "nightly"]).env("EDITOR", "true"));
    assert_eq!((ran.code, ran.out.as_str()), (0, "nightly is unchanged\n"));
}

const STATE: &str =
    r#"{"service":"Account","key":"a/b","version":"e1.7","fields":{"balance":5,"owner":"alice"},"queued":0}"#;
const EDITED: &str = r#"{"invocation_id":"inv_1e","applied":true}"#;

#[test]
fn state_is_set_and_cleared() {
    let fake = FakeServer::start(&[
        ("GET /services/Account/state/a%2Fb", 200, STATE),
        ("GET /services/Account/keys", 200, r#"{"keys":["a","b"]}"#),
        ("", 200, EDITED),
    ]);
    let ran = fake.run(&["state", "get", "Account", "a/b"]);
    assert!(ran.out.starts_with("Account/a/b\n  version  e1.7\n"), "{ran:?}");
    assert_eq!(fake.run(&["state", "keys", "Account", "--prefix", "a"]).out, "KEY\na\nb\n");
    let set = ["state", "set", "Account", "a/b", "balance=7", "tags=[1]", "--if-version", "e1.7"];
    assert_eq!(fake.run(&set).out, "Account/a/b: 2 fields set\n");
    assert_eq!(fake.run(&["state", "clear", "Account", "a/b", "owner"]).code, 2);
    assert_eq!(fake.run(&["state", "clear", "Account", "a/b", "owner", "-y"]).code, 0);
    assert_eq!(fake.run(&["state", "clear", "Account", "a/b", "--all", "-y", "--if-version", "e1.7"]).code, 0);
    let asked = fake.requests();
    let lines: Vec<_> = asked.iter().map(|asked| asked.line.as_str()).collect();
    assert_eq!(
        lines[1..],
        [
            "GET /services/Account/keys?prefix=a&limit=100",
            "PATCH /services/Account/state/a%2Fb",
            "PATCH /services/Account/state/a%2Fb",
            "DELETE /services/Account/state/a%2Fb?version=e1.7",
        ]
    );
    assert_eq!(asked[2].body, json!({"version": "e1.7", "set": {"balance": 7, "tags": [1]}, "clear": []}));
    assert_eq!(asked[3].body, json!({"set": {}, "clear": ["owner"]}));
}

#[test]
fn state_set_merges_file_and_arguments() {
    let queued = r#"{"invocation_id":"inv_1e","applied":false}"#;
    let fake = FakeServer::start(&[("", 202, queued)]);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("fields.json");
    std::fs::write(&file, r#"{"a":1,"b":2}"#).unwrap();
    let ran = fake.run(&["state", "set", "A", "k", "b=3", "--from", file.to_str().unwrap()]);
    assert_eq!((ran.code, ran.out.as_str()), (0, "A/k: accepted as inv_1e; it is queued after earlier invocations\n"));
    assert_eq!(fake.requests()[0].body["set"], json!({"a": 1, "b": 3}));
}

#[test]
fn state_edit_sends_the_version_it_read() {
    let fake =
        FakeServer::start(&[("GET /services/A/state/k", 200, STATE), ("PATCH /services/A/state/k", 200, EDITED)]);
    let ran = CommandOutput::of(fake.command(&["state", "edit", "A", "k"]).env("EDITOR", "sed -i /balance/d"));
    assert_eq!((ran.code, ran.out.as_str()), (0, "A/k: 0 set, 1 cleared\n"), "{ran:?}");
    assert_eq!(fake.requests().pop().unwrap().body, json!({"version": "e1.7", "set": {}, "clear": ["balance"]}));
}

#[test]
fn failed_state_edit_keeps_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let kept = || std::fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().path()).collect::<Vec<_>>();
    let changed = r#"{"message":"the state has changed"}"#;
    let fake =
        FakeServer::start(&[("GET /services/A/state/k", 200, STATE), ("PATCH /services/A/state/k", 409, changed)]);
    let edit = |editor: &str| {
        let mut command = fake.command(&["state", "edit", "A", "k"]);
        CommandOutput::of(command.env("EDITOR", editor).env("TMPDIR", folder.path()))
    };
    assert_eq!(edit("true").code, 0);
    assert_eq!(edit("false").code, 1);
    assert_eq!(edit("no-such-editor-anywhere").code, 1);
    assert!(kept().is_empty());

    let ran = edit("sed -i s/5/6/");
    assert!(
        ran.code == 4 && ran.err.contains("the state has changed") && ran.err.contains("Your text is in"),
        "{ran:?}"
    );
    let text = std::fs::read_to_string(&kept()[0]).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), json!({"balance": 6, "owner": "alice"}));

    let ran = edit("sed -i s/5/five/");
    assert!(ran.code == 2 && ran.err.contains("not valid JSON"), "{ran:?}");
    assert_eq!(kept().len(), 2);
}

#[test]
fn dead_letters_are_sent_again_or_dropped() {
    let listed = r#"{"deadletters":[{"service":"Mail","partition":"p3","seq":12,"target":"Mail/send","attempt":3,"input_bytes":2,
        "failure":{"code":500,"message":"no"},"created_at":"2026-05-01T12:00:00Z","failed_at":"2026-05-01T12:00:00Z"}]}"#;
    let fake = FakeServer::start(&[
        ("GET /deadletters?", 200, listed),
        ("POST /deadletters/redrive?", 200, &letter_page(None)),
        ("POST /deadletters/Mail/p3/12/redrive", 200, r#"{"new_invocation_id":"inv_1c"}"#),
        ("DELETE /deadletters/Mail/p3/12", 204, ""),
    ]);
    let ran = fake.run(&["dl", "list", "--service", "Mail", "--absolute"]);
    assert_eq!(ran.out.lines().nth(1).unwrap(), "Mail/p3/12   Mail/send  2026-05-01T12:00:00.000Z      3  [500] no");
    assert_eq!(fake.run(&["dl", "redrive", "Mail/p3/12"]).out, "Mail/p3/12 sent again as inv_1c\n");
    assert_eq!(fake.run(&["dl", "redrive", "--service", "Mail"]).code, 2);
    assert_eq!(fake.run(&["dl", "redrive", "--service", "Mail", "-y"]).out, "1 sent again\n");
    assert_eq!(fake.run(&["dl", "drop", "Mail/p3/12"]).code, 2);
    let ran = fake.run(&["dl", "drop", "Mail/p3/12", "Mail/p3/13", "-y"]);
    assert_eq!((ran.code, ran.out.as_str()), (1, "Mail/p3/12 done\n"), "{ran:?}");
    assert_eq!(
        fake.lines(),
        [
            "GET /deadletters?service=Mail&limit=100",
            "POST /deadletters/Mail/p3/12/redrive",
            "POST /deadletters/redrive?service=Mail&limit=1000",
            "DELETE /deadletters/Mail/p3/12",
            "DELETE /deadletters/Mail/p3/13",
        ]
    );
}

/// Returns the response of a bulk route that has handled one letter.
fn letter_page(next: Option<&str>) -> String {
    let succeeded = json!([{"service": "Mail", "partition": "p3", "seq": 12}]);
    json!({"matched": 1, "succeeded": succeeded, "failed": [], "more": next.is_some(), "next": next}).to_string()
}

#[test]
fn bulk_operation_on_letters_follows_the_cursor_with_progress() {
    for (verb, done) in [("redrive", "sent again"), ("drop", "deleted")] {
        let fake = FakeServer::scripted(&[("POST", 200, &letter_page(Some("c1"))), ("POST", 200, &letter_page(None))]);
        let ran = fake.run(&["dl", verb, "--service", "Mail", "--handler", "send", "-y"]);
        assert_eq!((ran.code, ran.out, ran.err), (0, format!("2 {done}\n"), format!("1 {done} so far\n")));
        let first = format!("POST /deadletters/{verb}?service=Mail&handler=send&limit=1000");
        assert_eq!(fake.lines(), [first.clone(), format!("{first}&after=c1")]);
    }
}

#[test]
fn bulk_operation_on_letters_that_stops_early_names_its_cursor() {
    let fake = FakeServer::scripted(&[("POST", 200, &letter_page(Some("c1"))), ("POST", 503, "")]);
    let ran = fake.run(&["dl", "redrive", "--service", "Mail", "-y"]);
    assert!(ran.code == 1 && ran.err.contains("add --after c1"), "{ran:?}");

    let fake = FakeServer::start(&[("POST", 200, &letter_page(Some("c2")))]);
    let ran = fake.run(&["dl", "redrive", "--service", "Mail", "--after", "c1", "--limit", "1", "-y"]);
    assert!(ran.code == 0 && ran.err.contains("add --after c2"), "{ran:?}");
    assert_eq!(fake.lines(), ["POST /deadletters/redrive?service=Mail&limit=1&after=c1"]);
    assert_eq!(fake.run(&["dl", "drop", "Mail/p3/12", "--handler", "send", "-y"]).code, 2);
}

#[test]
fn list_of_one_handler_skips_empty_pages() {
    let letter = json!({
        "service": "Mail", "partition": "p3", "seq": 2, "target_handler_name": "send", "attempt": 1,
        "input_bytes": 0, "created_at": "2026-05-01T12:00:00Z", "failed_at": "2026-05-01T12:00:00Z",
    });
    let last = json!({"deadletters": [letter]}).to_string();
    let fake = FakeServer::start(&[
        ("GET /deadletters?service=Mail&handler=send&limit=100&after=c1", 200, &last),
        ("GET /deadletters?", 200, r#"{"deadletters":[],"next":"c1"}"#),
    ]);
    let listed = fake.run(&["dl", "list", "--service", "Mail", "--handler", "send"]).out;
    assert!(listed.contains("Mail/p3/2"), "{listed}");
}

#[test]
fn large_numbers_survive_edits_and_output() {
    let value = r#"{"wei":123456789012345678901234567890,"note":"old"}"#;
    let state = STATE.replace(r#""alice""#, value);
    let schedule = SCHEDULE.replace(r#""input":1"#, &format!(r#""input":{value}"#));
    let fake = FakeServer::start(&[
        ("GET /services", 200, &state),
        ("PATCH /services", 200, EDITED),
        ("GET /restate", 200, value),
        ("", 200, &schedule),
    ]);
    for command in [&["state", "edit", "A", "k"][..], &["schedules", "edit", "nightly"]] {
        let ran = CommandOutput::of(fake.command(command).env("EDITOR", "sed -i s/old/new/"));
        let sent = fake.requests().pop().unwrap();
        assert!(sent.raw.contains(&value.replace("old", "new")), "{sent:?} {ran:?}");
        assert_eq!(sent.body["version"], "e1.7");
    }
    for command in [&["schedules", "describe", "nightly"][..], &["inv", "output", "inv_1a", "--json"]] {
        assert!(fake.run(command).out.contains("123456789012345678901234567890"), "{command:?}");
    }
}

#[test]
fn state_deeper_than_serde_limit_is_exported_and_edited() {
    let deep = format!("{}{}", "[".repeat(1000), "]".repeat(1000));
    let state = STATE.replace(r#""alice""#, &deep);
    let fake = FakeServer::start(&[("GET /services", 200, &state), ("PATCH /services", 200, EDITED)]);
    assert!(fake.run(&["state", "get", "A", "k"]).out.contains("[[[["));
    let exported = fake.run(&["state", "get", "A", "k", "--json"]).out;
    assert!(exported.replace([' ', '\n'], "").contains(&deep));

    // The editor deletes the lines with the deepest indentation.
    let ran = CommandOutput::of(fake.command(&["state", "edit", "A", "k"]).env("EDITOR", r"sed -i -E /^\s{64}\S/d"));
    assert_eq!(ran.code, 0, "{ran:?}");
    let repaired = format!("{}{}", "[".repeat(31), "]".repeat(31));
    assert_eq!(fake.requests().pop().unwrap().body["set"]["owner"].to_string(), repaired);
}
