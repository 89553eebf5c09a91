//! The output that a new user sees first: the options, the startup lines and the program's own log.

use std::process::Command;

use e2e::{Program, wait};
use serde_json::{Value, json};

const AGENT: &str = env!("CARGO_BIN_EXE_e2e-agent");
const SHORT_HELP_LINES_MAX: usize = 20;

fn program() -> Program {
    Program::new(AGENT).env("MODEL_URL", "")
}

fn help(flag: &str) -> String {
    String::from_utf8(Command::new(AGENT).arg(flag).output().unwrap().stdout).unwrap()
}

#[test]
fn short_help_names_join_and_omits_the_settings() {
    let short = help("-h");
    assert!(short.contains("--join") && short.lines().count() <= SHORT_HELP_LINES_MAX, "{short}");
    let long = help("--help");
    assert!(long.starts_with(&short) && long.contains("storage.reserve_bytes"), "{long}");
}

#[tokio::test]
async fn startup_lines_name_the_ui_the_services_the_release_and_the_log() {
    let mut program = program();
    program.set_prelude(Some("unset RUST_LOG; exec >&2"));
    let node = program.begin();
    let lines = wait::until("the hint is printed", || async {
        Some(node.said()).filter(|lines| lines.contains("MODEL_KEY")).ok_or("not yet")
    })
    .await;
    let release = format!("release  {}, on abide {}\n", env!("CARGO_PKG_VERSION"), abide::VERSION);
    for expected in ["web UI   http://127.", "services Agent, Budget, Chat\n", &release, "RUST_LOG", "has no login"] {
        assert!(lines.contains(expected), "{expected}: {lines}");
    }
}

#[tokio::test]
async fn default_log_has_the_info_lines_of_the_program_only() {
    let mut program = program();
    program.set_prelude(Some("unset RUST_LOG"));
    let node = program.start();
    node.ingress.json("/Chat/a/ask", "email").expect().await;
    let number = wait::until("an approval waits", || async {
        let status: Value = node.ingress.get("/Agent/a/status").ok().await;
        status["approval"]["number"].as_u64().ok_or(status)
    })
    .await;
    node.ingress.json("/Agent/a/decide", json!({ "number": number, "is_approved": true })).expect().await;
    wait::until("the tool has logged", || async { node.said().find("pretending to send").ok_or("not yet") }).await;
    assert_eq!(node.said().matches(" INFO ").count(), 1, "{}", node.said());
}
