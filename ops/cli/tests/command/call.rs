//! `abide call` against a node in this process.

use std::fs::{self, File};
use std::process::Command;

use abide::prelude::*;
use abide::{Config, Running, Server};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::fake::{CommandOutput, FakeServer, bare};

#[object(eager_steps = true)]
struct Till {
    amounts: Vec<i64>,
}

#[handlers]
impl Till {
    fn add(&mut self, _cx: &mut Turn, amount: i64) -> Result<(), Terminal> {
        self.amounts.push(amount);
        if amount < 0 { Err(Terminal::new(422, "negative\u{1b}")) } else { Ok(()) }
    }

    #[handler(retention = "1ms")]
    fn add_briefly(&mut self, _cx: &mut Turn, amount: i64) {
        self.amounts.push(amount);
    }

    fn book(&mut self, _cx: &mut Turn, record: Value) {
        self.amounts.extend(record["amount"].as_i64());
    }

    async fn wait(&mut self, cx: &mut Flow, seconds: u64) -> Result<(), Terminal> {
        cx.sleep(std::time::Duration::from_secs(seconds)).await
    }

    #[handler(eager_steps = false)]
    async fn close(&mut self, _cx: &mut Flow) {
        self.amounts.clear();
    }

    fn amounts(&self, _cx: &Read) -> Vec<i64> {
        self.amounts.clone()
    }
}

struct TillNode {
    node: Option<Running>,
    runtime: Runtime,
    dir: TempDir,
}

impl TillNode {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config { data: dir.path().join("data"), partitions: 1, ..Config::default() };
        for addr in [&mut config.ingress.addr, &mut config.admin.addr, &mut config.peer.addr] {
            *addr = ([127, 0, 0, 1], 0).into();
        }
        config.ingress.body_bytes_max = serde_json::from_value(json!("64 KiB")).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let node = runtime.block_on(Server::builder().bind::<Till>().config(config).start()).unwrap();
        Self { node: Some(node), runtime, dir }
    }

    fn url(&self) -> String {
        self.node.as_ref().unwrap().ingress_url()
    }

    fn command(&self, args: &str) -> Command {
        let mut command = bare(&["call", "--json"]);
        command.args(args.split_whitespace()).current_dir(&self.dir).env("ABIDE_INGRESS", self.url());
        command
    }

    fn call(&self, args: &str) -> CommandOutput {
        CommandOutput::of(&mut self.command(args))
    }

    fn import(&self, args: &str, lines: &str) -> CommandOutput {
        fs::write(self.dir.path().join("input"), lines).unwrap();
        self.call(&format!("{args} --lines input"))
    }

    /// Runs an import whose first batch reaches the node, while the command gets no result.
    fn import_with_lost_response(&self, args: &str, lines: &str) {
        let proxy = FakeServer::start(&[("POST", 502, "")]);
        // The timeout ends the retries. It also limits each request, so a slow machine needs a longer one.
        let attempts = ["500ms", "5s", "30s"].into_iter().find_map(|timeout| {
            let earlier = proxy.requests().len();
            let output = self.import(&format!("{args} --ingress {} --request-timeout {timeout}", proxy.addr), lines);
            let mut attempts = proxy.requests().split_off(earlier);
            attempts.retain(|request| request.line.starts_with("POST"));
            let (_, last_error) = output.err.split_once("Repeat the command")?;
            (attempts.len() >= 3 && last_error.contains("502")).then(|| {
                assert_reports(&output, 1, &["retrying"]);
                attempts
            })
        });
        let mut attempts = attempts.expect("the import stops after at least three responses with 502");
        for (number, attempt) in attempts.iter_mut().enumerate() {
            for item in attempt.body.as_array_mut().unwrap() {
                let age = item.as_object_mut().unwrap().remove("retryAgeMs");
                assert!(number == 0 || age.is_some(), "a retry must state its age: {item}");
            }
        }
        assert!(attempts.iter().all(|attempt| attempt.body == attempts[0].body), "a retry changed the batch");
        let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
        let request = agent.post(format!("{}/restate/batch/call", self.url())).content_type("application/json");
        request.send(attempts[0].body.to_string()).unwrap();
    }

    fn amounts(&self, key: &str) -> Value {
        self.call(&format!("Till/{key}/amounts")).json()["value"].take()
    }
}

impl Drop for TillNode {
    fn drop(&mut self) {
        self.runtime.block_on(self.node.take().unwrap().stop());
    }
}

#[track_caller]
fn assert_reports(output: &CommandOutput, code: i32, texts: &[&str]) {
    assert!(output.code == code && texts.iter().all(|text| output.err.contains(text)), "{output:?}");
    assert!(!output.err.contains('\u{1b}'), "{output:?}");
}

#[test]
fn single_call_prints_its_result_or_its_error() {
    let node = TillNode::start();
    assert_eq!(node.call("Till/a/add 5 --idempotency-key k").json(), json!({ "value": null }));
    assert_eq!(node.call("Till/a/add 5 --idempotency-key k --send").json()["status"], "PreviouslyAccepted");
    assert_reports(&node.call("Till/a/add -1"), 1, &["422: negative"]);
    assert_reports(&node.call("Till/a/add five"), 2, &["not JSON"]);
    assert_reports(&node.call("Till/a/missing"), 3, &["no handler"]);
    assert_eq!(node.amounts("a"), json!([5]));
}

#[test]
fn description_names_the_flows_that_inherit_eager_steps() {
    let node = TillNode::start();
    let admin = node.node.as_ref().unwrap().admin_url();
    let output = CommandOutput::of(&mut bare(&["services", "describe", "Till", "--admin", &admin]));
    assert!(output.out.contains("  eager steps         wait\n"), "{output:?}");
}

#[test]
fn line_with_a_withheld_result_never_runs_again() {
    let node = TillNode::start();
    let withheld = r#"[{"error":{"code":410,"message":"","source":"invocation","abide_code":"AB0435"}}]"#;
    let proxy = FakeServer::scripted(&[("GET", 404, ""), ("GET", 404, ""), ("POST", 200, withheld)]);
    assert_reports(&node.import(&format!("Till/a/add --ingress {}", proxy.addr), "1\n"), 0, &["line 1: it ran"]);
    assert_eq!(node.import("Till/a/add --retry-failed --yes", "1\n").json()["skipped"], 1);
}

#[test]
fn repeated_import_runs_only_corrected_and_new_lines() {
    let node = TillNode::start();
    let add = |lines| node.import("Till/a/add", lines);
    assert_reports(&add("{\"a\":\n1\n}"), 2, &["not JSON Lines", "jq -c"]);
    let faulty = "1\n1\n\n-2\nthree\n4\n";
    assert_reports(&add(faulty), 1, &["line 4: the invocation failed", "line 5: it is not one JSON", "2 of 5"]);
    assert_reports(&add(faulty), 1, &["line 4: it failed in an earlier run", "line 5"]);
    assert_reports(&node.import("Till/a/add --retry-failed", faulty), 1, &["line 4: the invocation failed"]);
    assert_reports(&add("1\n1\n\n4\n"), 2, &["line 6 or its target differs"]);
    assert_reports(&node.import("Till/b/add", faulty), 2, &["line 1 or its target differs"]);
    let corrected = add("\u{feff}1\r\n 1\r\n\r\n2\r\n3\r\n4\r\n1");
    assert_eq!(corrected.json(), json!({ "succeeded": 3, "skipped": 3, "failed": 0 }));
    assert_eq!(node.amounts("a"), json!([1, 1, 4, 2, 3, 1]));
}

#[test]
fn interrupted_import_runs_no_line_twice() {
    let node = TillNode::start();
    node.import_with_lost_response("Till/a/add", "1\n1\n");
    assert_reports(&node.import("Till/a/add", "1\n1\n"), 2, &["another --ingress"]);
    assert_reports(&node.import("Till/a/add --yes", "1\n2\n"), 2, &["line 2", "may have run"]);
    assert_reports(&node.import("Till/a/add --yes", "1\n1\n2\n"), 0, &["Continuing"]);
    assert_eq!(node.amounts("a"), json!([1, 1, 2]));
}

#[test]
fn import_asks_after_a_change_of_cluster_but_not_of_address() {
    let node = TillNode::start();
    assert_reports(&node.import("Till/a/add", "1\n"), 0, &[]);
    let alias = node.url().replace("127.0.0.1", "localhost");
    assert_reports(&node.import(&format!("Till/a/add --ingress {alias}"), "1\n"), 0, &["Continuing"]);
    let other = TillNode::start();
    assert_reports(&node.import(&format!("Till/a/add --ingress {}", other.url()), "1\n2\n"), 2, &["before a restore"]);
    assert_eq!(other.amounts("a"), json!([]));
}

#[test]
fn import_under_a_new_handler_name_skips_the_lines_that_ran() {
    let node = TillNode::start();
    assert_reports(&node.import("Till/a/add_briefly", "1\n"), 0, &[]);
    assert_reports(&node.import("Till/a/add", "1\n2\n"), 2, &["--was"]);
    assert_reports(&node.import("Till/a/add --was add_briefly", "1\n2\n"), 0, &[]);
    assert_eq!(node.amounts("a"), json!([1, 2]));
}

#[test]
fn line_in_flight_during_a_rename_is_repeated_under_its_earlier_name() {
    let node = TillNode::start();
    node.import_with_lost_response("Till/a/add --yes", "1\n");
    assert_reports(&node.import("Till/a/add_briefly --yes", "1\n2\n"), 2, &["--was"]);
    assert_reports(&node.import("Till/a/add_briefly --yes --was add", "1\n2\n"), 0, &[]);
    assert_eq!(node.amounts("a"), json!([1, 2]));
}

#[test]
fn line_in_flight_to_a_removed_handler_needs_a_decision() {
    let node = TillNode::start();
    node.import_with_lost_response("Till/a/removed --yes", "1\n");
    let args = "Till/a/add --yes --was removed";
    assert_reports(&node.import(args, "1\n2\n"), 1, &["line 1: it may have run, and its earlier handler is gone"]);
    assert_eq!(node.amounts("a"), json!([2]));
    assert_reports(&node.import(&format!("{args} --unknown run"), "1\n2\n"), 0, &[]);
    assert_eq!(node.amounts("a"), json!([2, 1]));
}

#[test]
fn failed_line_after_a_rename_does_not_run_again() {
    let node = TillNode::start();
    assert_reports(&node.import("Till/a/add", "-1\n"), 1, &["negative"]);
    assert_reports(&node.import("Till/a/add_briefly --was add", "-1\n"), 1, &["--retry-failed"]);
}

#[test]
fn line_that_never_ends_is_reported_and_can_be_sent() {
    let node = TillNode::start();
    assert_reports(&node.import("Till/a/wait --request-timeout 2s", "0\n3600\n"), 1, &["lines 1 to 2", "--send"]);
    assert_reports(&node.import("Till/a/wait --send", "0\n3600\n"), 0, &[]);
}

#[test]
fn line_whose_result_may_have_expired_needs_a_decision() {
    let node = TillNode::start();
    let args = "Till/a/add_briefly --yes";
    node.import_with_lost_response(args, "1");
    assert_reports(&node.import(args, "1"), 1, &["line 1: it may have run"]);
    fs::copy(node.dir.path().join("input.progress"), node.dir.path().join("copy")).unwrap();
    assert_eq!(node.import(&format!("{args} --unknown skip"), "1").json()["skipped"], 1);
    assert_eq!(node.amounts("a"), json!([1]));
    assert_eq!(node.import(&format!("{args} --unknown run --progress copy"), "1").json()["succeeded"], 1);
}

#[test]
fn line_that_expired_before_its_retention_was_raised_needs_a_decision() {
    let node = TillNode::start();
    let earlier =
        FakeServer::start(&[("GET /restate/retention/Till/add", 200, r#"{"retentionMs":1}"#), ("POST", 502, "")]);
    let lost = node.import(&format!("Till/a/add --ingress {} --request-timeout 5s", earlier.addr), "1");
    assert_reports(&lost, 1, &["502"]);
    assert_reports(&node.import("Till/a/add --yes", "1"), 1, &["line 1: it may have run"]);
    assert_eq!(node.amounts("a"), json!([]));
}

#[test]
fn records_beyond_one_request_keep_their_order_and_an_oversized_one_fails_alone() {
    let node = TillNode::start();
    let mut lines: Vec<_> =
        (0..1_100).map(|amount| json!({ "id": amount % 500, "amount": amount }).to_string()).collect();
    lines[1] = json!({ "id": "large", "text": "x".repeat(70_000) }).to_string();
    lines[2] = json!({ "id": 1.5 }).to_string();
    let output = node.import("Till/book --key-field id", &lines.join("\n"));
    assert_reports(&output, 1, &["line 2: ", "line 3: its field `id`", "2 of 1100"]);
    assert_eq!(node.amounts("7"), json!([7, 507, 1007]));
}

#[test]
fn standard_input_needs_a_progress_file_of_its_own() {
    let node = TillNode::start();
    let input = node.dir.path().join("items");
    fs::write(&input, r#"{"service":"Till","key":"a","handler":"add","input":1}"#).unwrap();
    let run = |args| CommandOutput::of(node.command(args).stdin(File::open(&input).unwrap()));
    assert_reports(&run("--lines -"), 2, &["--progress"]);
    assert_reports(&run("--lines - --progress items"), 1, &["another kind of file"]);
    assert_eq!(run("--lines - --progress p --send").json()["succeeded"], 1);
    assert_eq!(run("--lines - --progress p --send").json()["skipped"], 1);
    let progress = File::open(node.dir.path().join("p")).unwrap();
    progress.lock().unwrap();
    assert_reports(&run("--lines - --progress p"), 1, &["is using it"]);
}

#[test]
fn emptied_or_escaped_line_is_skipped_and_a_moved_one_is_reported() {
    let node = TillNode::start();
    let book = |lines: &[&str]| node.import("Till/a/book", &lines.join("\n"));
    let first = r#"{"name":"Zoë/😀","amount":1}"#;
    assert_reports(&book(&[first]), 0, &[]);
    assert_eq!(book(&[r#"{"name": "Zo\u00eb\/\ud83d\ude00", "amount": 1}"#]).json()["skipped"], 1);
    assert_reports(&book(&["", first]), 1, &["line 2: it may have run as line 1"]);
    assert_reports(&book(&["", r#"{"amount":2}"#]), 0, &[]);
    assert_eq!(node.amounts("a"), json!([1, 2]));
}

#[test]
fn array_runs_by_element_and_other_formats_are_named() {
    let node = TillNode::start();
    let book = |text: &str| node.import("Till/book --key-field id", text);
    assert_reports(&book("id,amount\na,1\n"), 2, &["CSV"]);
    assert_reports(&book(r#"[{"id":"a","amount":9},"#), 2, &["nothing of the JSON array was sent"]);
    assert!(!node.dir.path().join("input.progress").exists());
    assert_reports(&book(r#"[{"id":"a","amount":1},{"amount":2}]"#), 1, &["line 2: its field `id`"]);
    assert_reports(&book(&format!("\n{:#}", json!([null, { "id": "a", "amount": 2 }]))), 0, &[]);
    assert_reports(&node.import("Till/a/add --progress numbers", "[\n3,\n4\n]"), 0, &[]);
    assert_reports(&node.import("Till/a/add --progress numbers", "[\nnull,\n4\n]"), 0, &[]);
    assert_eq!(node.amounts("a"), json!([1, 2, 3, 4]));
    assert_eq!(node.import("Till/a/book --progress argument", "[5, 6]").json()["succeeded"], 1);
    fs::write(node.dir.path().join("packed"), [0x1f, 0x8b, 8, 0]).unwrap();
    assert_reports(&node.call("--lines packed"), 2, &["gzip"]);
}

#[test]
fn control_characters_of_results_and_errors_are_escaped() {
    let text = "a\u{1b}[2J\r\u{7f}\u{9b}\u{202e}";
    for (status, body) in [(200, json!([{ "output": text }])), (400, json!({ "message": text }))] {
        let server = FakeServer::start(&[("POST", status, &body.to_string())]);
        let output = CommandOutput::of(&mut bare(&["call", "Till/a/amounts", "--ingress", &server.addr.to_string()]));
        let printed = format!("{}{}", output.out, output.err);
        assert!(printed.contains(r"\u007f\u009b\u202e") && !printed.contains(['\u{1b}', '\r']), "{printed:?}");
        assert!(status != 200 || output.json() == text, "{output:?}");
    }
}
