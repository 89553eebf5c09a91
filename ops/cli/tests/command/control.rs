//! Tests of invocation orders: confirmation, requests and output.

use serde_json::json;

use crate::fake::FakeServer;

#[test]
fn irreversible_orders_need_confirmation() {
    for verb in ["cancel", "kill", "purge", "purge-journal"] {
        let fake = FakeServer::start(&[("PATCH /invocations/inv_1a/", 200, "")]);
        let ran = fake.run(&["inv", verb, "inv_1a"]);
        assert_eq!(ran.code, 2, "{verb}: {ran:?}");
        assert!(ran.err.contains("--yes"), "{ran:?}");
        assert_eq!(fake.lines(), [""; 0], "{verb}");

        let ran = fake.run(&["inv", verb, "inv_1a", "-y"]);
        assert_eq!(ran.code, 0, "{verb}: {ran:?}");
        assert_eq!(fake.lines(), [format!("PATCH /invocations/inv_1a/{verb}")]);
    }
}

#[test]
fn reversible_orders_need_no_confirmation() {
    let fake = FakeServer::start(&[
        ("PATCH /invocations/inv_1a/restart-as-new", 200, r#"{"new_invocation_id":"inv_1n"}"#),
        ("PATCH /invocations/inv_1a/pause", 202, ""),
        ("PATCH /invocations/inv_1a/", 200, ""),
    ]);
    assert_eq!(fake.run(&["inv", "pause", "inv_1a"]).out, "inv_1a requested to be paused\n");
    assert_eq!(fake.run(&["inv", "resume", "inv_1a", "--deployment", "latest"]).out, "inv_1a resumed\n");
    let ran = fake.run(&["inv", "restart", "inv_1a", "--from", "3", "--deployment", "v 2"]);
    assert_eq!(ran.out, "inv_1a restarted as inv_1n\n");
    assert_eq!(fake.run(&["inv", "reschedule", "inv_1a", "--delay", "10m"]).code, 0);
    assert_eq!(fake.run(&["inv", "reschedule", "inv_1a", "--at", "2026-12-24T18:00:00Z"]).code, 0);
    assert_eq!(
        fake.lines(),
        [
            "PATCH /invocations/inv_1a/pause",
            "PATCH /invocations/inv_1a/resume?deployment=latest",
            "PATCH /invocations/inv_1a/restart-as-new?from=3&deployment=v%202",
            "PATCH /invocations/inv_1a/reschedule?delay=10m",
            "PATCH /invocations/inv_1a/reschedule?at=2026-12-24T18%3A00%3A00Z",
        ]
    );
}

#[test]
fn second_restart_of_one_id_needs_a_confirmation_and_several_ids_get_none() {
    let answers = [
        ("PATCH /invocations/inv_1a/restart-as-new?again=inv_1c", 200, r#"{"new_invocation_id":"inv_1n"}"#),
        ("PATCH /invocations/", 409, r#"{"message":"already repeated as inv_1b","abide_code":"AB0439"}"#),
        ("GET /invocations/inv_1a", 200, &serde_json::to_string(&repeated_invocation()).unwrap()),
    ];
    let fake = FakeServer::start(&answers);
    let is_confirmed = |fake: &FakeServer| fake.lines().iter().any(|line| line.contains("again="));

    let ran = fake.run(&["inv", "restart", "inv_1a"]);
    assert!(ran.code == 2 && ran.err.contains("inv_1c") && ran.err.contains("--again"), "{ran:?}");
    assert_eq!(fake.run(&["inv", "restart", "inv_1a", "-y"]).code, 2);
    assert_eq!(fake.run(&["inv", "restart", "inv_1a", "inv_1z", "-y"]).code, 1);
    assert!(!is_confirmed(&fake));

    assert_eq!(fake.run(&["inv", "restart", "inv_1a", "--again"]).out, "inv_1a restarted as inv_1n\n");
}

fn repeated_invocation() -> abide_api::InvocationDetails {
    abide_api::InvocationDetails { latest_repeat: Some("inv_1c".into()), ..Default::default() }
}

#[test]
fn failed_order_does_not_stop_the_others() {
    let fake = FakeServer::start(&[
        ("PATCH /invocations/inv_1a/kill", 409, r#"{"message":"already completed"}"#),
        ("PATCH /invocations/inv_1b/kill", 200, ""),
    ]);
    let ran = fake.run(&["inv", "kill", "-y", "inv_1a", "inv_1b"]);
    assert_eq!((ran.code, ran.out.as_str()), (1, "inv_1b killed\n"));
    assert_eq!(ran.err, "inv_1a: already completed\nabide: 1 of 2 failed\n");

    let document = fake.run(&["inv", "kill", "-y", "--json", "inv_1a", "inv_1b"]).json();
    assert_eq!(document["succeeded"], json!(["inv_1b"]));
    assert_eq!(document["failed"], json!([{"invocation_id": "inv_1a", "error": "already completed"}]));
    // With a single id, the exit code is that of its error.
    assert_eq!(fake.run(&["inv", "kill", "-y", "inv_1a"]).code, 4);
}

const BATCH: &str = "POST /internal/invocations_batch_operations/resume";
const MATCHED: &str = r#"{"matched":2,"invocation_ids":["inv_1a","inv_1b"],
    "succeeded":["inv_1a"],"failed":[{"invocation_id":"inv_1b","error":"gone"}],"more":true}"#;
const SAMPLE: &str = r#"{"invocations":[{
    "id":"inv_1a","status":"paused","target":"A/k/h","target_service_name":"A","target_handler_name":"h",
    "created_at":"2026-05-01T12:00:00Z","modified_at":"2026-05-01T12:00:00Z","invoked_by":"ingress","attempt":0,
    "retry_count":0,"journal_size":0,"deployment_id":"dp_native","completion_retention":"PT0S","journal_retention":"PT0S"
}]}"#;

#[test]
fn filter_is_previewed_before_the_order() {
    let fake = FakeServer::start(&[(BATCH, 200, MATCHED), ("GET /invocations?", 200, SAMPLE)]);
    let asked = |fake: &FakeServer| {
        let batches = fake.requests().into_iter().filter(|asked| asked.line.starts_with("POST"));
        batches.map(|asked| (asked.line, asked.body["dry_run"].as_bool().unwrap())).collect::<Vec<_>>()
    };

    let ran = fake.run(&["inv", "resume", "--filter", "status=paused"]);
    assert_eq!(ran.code, 2, "{ran:?}");
    for word in ["2 invocations", "`status=paused`", "inv_1a", "… and 1 more", "--yes"] {
        assert!(ran.err.contains(word), "{word}: {ran:?}");
    }
    let ran = fake.run(&["inv", "resume", "--filter", "status=paused", "--dry-run", "-y"]);
    assert_eq!((ran.code, ran.out.as_str()), (0, "Dry run: 2 invocations would be resumed; nothing was changed.\n"));
    assert_eq!(asked(&fake), [(BATCH.to_owned(), true), (BATCH.to_owned(), true)]);

    let ran = fake.run(&["inv", "resume", "-f", "status=paused", "--limit", "1", "-y", "--deployment", "latest"]);
    assert_eq!((ran.code, ran.out.as_str()), (1, "inv_1a resumed\n"));
    assert!(ran.err.contains("inv_1b: gone") && ran.err.contains("More match than --limit allows"), "{ran:?}");
    let last = fake.requests().pop().unwrap();
    assert_eq!(last.line, BATCH);
    assert_eq!(last.body, json!({"invocation_ids": ["inv_1a"], "deployment": "latest"}));
}

#[test]
fn filter_order_with_json_prints_one_document() {
    let fake = FakeServer::start(&[(BATCH, 200, MATCHED)]);
    let ran = fake.run(&["inv", "resume", "--service", "A", "-y", "--json"]);
    assert_eq!(ran.code, 1);
    assert_eq!(
        ran.json(),
        json!({
            "verb": "resume", "dry_run": false, "matched": 2, "more": false, "succeeded": ["inv_1a"], "requested": [],
            "new_invocation_ids": {}, "failed": [{"invocation_id": "inv_1b", "error": "gone"}],
        })
    );
    assert_eq!(fake.run(&["inv", "resume", "--service", "A", "--dry-run", "--json"]).json()["dry_run"], true);
}

#[test]
fn filter_without_matches_needs_no_confirmation() {
    let fake =
        FakeServer::start(&[("POST /internal", 200, r#"{"matched":0,"succeeded":[],"failed":[],"more":false}"#)]);
    let ran = fake.run(&["inv", "purge", "--filter", "older=30d"]);
    assert_eq!((ran.code, ran.out.as_str()), (0, "Nothing to do.\n"));
    assert_eq!(fake.lines().len(), 1);
}

#[test]
fn invalid_filter_prints_the_server_error() {
    let fake = FakeServer::start(&[("POST /internal", 400, r#"{"message":"filter, at character 1: no such status"}"#)]);
    let ran = fake.run(&["inv", "kill", "--filter", "status=x", "-y"]);
    assert_eq!((ran.code, ran.err.as_str()), (2, "abide: filter, at character 1: no such status\n"));
}

#[test]
fn results_come_from_the_ingress() {
    let fake = FakeServer::start(&[
        ("GET /restate/invocation/inv_1a/attach", 200, r#"{"paid":true}"#),
        ("GET /restate/invocation/inv_1a/output", 470, r#"{"code":470,"message":"not ready","source":"ingress"}"#),
        ("GET /restate/invocation/inv_1b/output", 409, r#"{"code":409,"message":"too late","source":"invocation"}"#),
        ("GET /restate/invocation/inv_1e/output", 470, r#"{"code":470,"message":"my own","source":"invocation"}"#),
        (
            "GET /restate/invocation/inv_1c/output",
            404,
            r#"{"code":404,"message":"invocation not found","source":"ingress"}"#,
        ),
        ("GET /restate/invocation/inv_1d/output", 200, ""),
    ]);
    let ran = fake.run(&["inv", "attach", "inv_1a"]);
    assert_eq!((ran.code, ran.out.as_str()), (0, "{\"paid\":true}\n"));
    let document = fake.run(&["inv", "attach", "inv_1a", "--json"]).json();
    assert_eq!(document, json!({"invocation_id": "inv_1a", "value": {"paid": true}}));
    let ran = fake.run(&["inv", "output", "inv_1a"]);
    assert!(ran.code == 4 && ran.err.contains("attach inv_1a"), "{ran:?}");
    let ran = fake.run(&["inv", "output", "inv_1b"]);
    assert_eq!((ran.code, ran.err.as_str()), (1, "abide: the invocation failed with code 409: too late\n"));
    assert_eq!(fake.run(&["inv", "output", "inv_1c"]).code, 3);
    let ran = fake.run(&["inv", "output", "inv_1e"]);
    assert_eq!((ran.code, ran.err.as_str()), (1, "abide: the invocation failed with code 470: my own\n"));
    let ran = fake.run(&["inv", "output", "inv_1d"]);
    assert_eq!((ran.code, ran.out.as_str()), (0, ""));
}

#[test]
fn restart_of_several_pages_names_only_the_confirmed_ids() {
    let ids: Vec<_> = (0..2_500).map(|number| format!("inv_1{number}")).collect();
    let matched = json!({ "matched": ids.len(), "invocation_ids": ids, "succeeded": [], "failed": [] }).to_string();
    let fake = FakeServer::start(&[("POST /internal", 200, &matched)]);
    assert_eq!(fake.run(&["inv", "restart", "--service", "A", "-y", "--json"]).code, 0);
    let (dry, orders): (Vec<_>, Vec<_>) =
        fake.requests().into_iter().map(|asked| asked.body).partition(|body| body["dry_run"] == true);
    assert!(dry.last().unwrap()["limit"].as_u64().unwrap() >= 2_500);
    assert_eq!(orders, ids.chunks(1_000).map(|ids| json!({ "invocation_ids": ids })).collect::<Vec<_>>());
}

#[test]
fn delay_without_a_clear_unit_is_not_sent() {
    let fake = FakeServer::start(&[("", 200, "")]);
    for delay in ["5M", "3600"] {
        let ran = fake.run(&["inv", "reschedule", "inv_1a", "--delay", delay]);
        assert!(ran.code == 2 && ran.err.contains("for example"), "{ran:?}");
    }
    assert_eq!(fake.lines(), [""; 0]);
}

#[test]
fn record_adds_default_statuses_unless_the_filter_has_a_status_condition() {
    for (filter, has_default) in
        [("key=status=new", true), (r#"error="got status=500""#, true), ("status=paused", false)]
    {
        let fake = FakeServer::start(&[("GET /invocations?", 200, r#"{"invocations":[]}"#)]);
        assert_eq!(fake.run(&["inv", "record", "--filter", filter]).code, 0);
        assert_eq!(fake.lines()[0].contains("%20status%3Drunning"), has_default, "{filter}");
    }
}

#[test]
fn preview_samples_only_invocations_that_the_order_applies_to() {
    for (verb, status) in [("kill", "scheduled"), ("purge", "completed")] {
        let fake = FakeServer::start(&[("POST /internal", 200, MATCHED), ("GET /invocations?", 200, SAMPLE)]);
        assert_eq!(fake.run(&["inv", verb, "--service", "A", "--dry-run"]).code, 0);
        assert!(fake.lines()[1].contains(&format!("service%3DA%20status%3D{status}")), "{:?}", fake.lines());
    }
}

#[test]
fn preview_of_a_restart_omits_the_invocations_that_it_skips() {
    for (selected, is_shown) in [("inv_1a", true), ("inv_1z", false)] {
        let matched = json!({ "matched": 1, "invocation_ids": [selected], "succeeded": [], "failed": [] }).to_string();
        let fake = FakeServer::start(&[("POST /internal", 200, &matched), ("GET /invocations?", 200, SAMPLE)]);
        let ran = fake.run(&["inv", "restart", "--status", "failed", "--dry-run"]);
        assert_eq!((ran.code, ran.err.contains("inv_1a")), (0, is_shown), "{ran:?}");
        assert!(ran.err.contains("Cancelled invocations are skipped"), "{ran:?}");
    }
}

#[test]
fn deployment_drain_continues_after_an_empty_page() {
    let fake = FakeServer::start(&[
        ("GET /invocations?after=p1.s", 200, r#"{"invocations":[]}"#),
        ("GET /invocations?", 200, r#"{"invocations":[],"next":"p1.s"}"#),
        ("DELETE /deployments/dp_1", 202, ""),
    ]);
    assert_eq!(fake.run(&["dp", "remove", "dp_1", "--wait", "-y"]).code, 0);
    assert!(fake.lines()[1].contains("after=p1.s"), "{:?}", fake.lines());
}

#[test]
fn resolve_needs_one_decision_and_a_confirmation() {
    let fake = FakeServer::start(&[
        ("POST /invocations/inv_1a/resolve", 200, ""),
        ("POST /invocations/inv_1b/resolve", 409, r#"{"message":"still active"}"#),
    ]);
    for flags in [&["-y"][..], &["--commit"], &["-y", "--commit", "--abort"]] {
        assert_eq!(fake.run(&[&["inv", "resolve", "inv_1a"][..], flags].concat()).code, 2, "{flags:?}");
    }
    assert_eq!(fake.run(&["inv", "resolve", "inv_1a", "-y", "--commit"]).out, "inv_1a resolved: commit\n");
    let refused = fake.run(&["inv", "resolve", "inv_1b", "-y", "--abort"]);
    assert!(refused.code != 0 && refused.err.contains("still active"), "{refused:?}");
    assert_eq!(
        fake.lines(),
        ["POST /invocations/inv_1a/resolve?decision=commit", "POST /invocations/inv_1b/resolve?decision=abort"]
    );
}
