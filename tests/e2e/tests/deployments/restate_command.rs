//! Restate's own command line against a node that also has native services.

mod queries;

use std::path::PathBuf;
use std::process::{Command, Stdio};

use abide_api::NATIVE_DEPLOYMENT;
use e2e::{Process, Program, wait};
use serde_json::{Value, json};

use super::{MODES, Sdk, installed, probe};
use crate::app;

pub(crate) struct RestateCommand<'a> {
    launcher: PathBuf,
    program: &'a Program,
    process: &'a Process,
}

impl<'a> RestateCommand<'a> {
    pub(crate) fn new(program: &'a Program, process: &'a Process) -> Option<Self> {
        installed("typescript", "node_modules/.bin/restate").map(|(_, launcher)| Self { launcher, program, process })
    }

    /// Splits `arguments` at spaces.
    fn command(&self, arguments: &str) -> Command {
        let Self { launcher, program, process } = self;
        let mut command = Command::new(launcher.with_file_name("node"));
        command.arg(launcher).arg("--yes").args(arguments.split(' ')).stdin(Stdio::null());
        // The developer's own profile, tokens and proxies must not apply.
        command.env_clear().current_dir(program.path("")).env("RESTATE_CLI_CONFIG_HOME", program.path("restate"));
        command.env("RESTATE_ADMIN_URL", process.admin.base()).env("RESTATE_INGRESS_URL", process.ingress.base());
        command.env("DO_NOT_TRACK", "1").env("NO_COLOR", "1").env("EDITOR", program.path("editor"));
        command
    }

    /// Asserts that the command succeeds and prints every `expected` text. Returns its output.
    pub(crate) fn ok(&self, arguments: &str, expected: &[&str]) -> String {
        let output = self.command(arguments).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "restate {arguments}: {text}");
        for part in expected {
            assert!(text.contains(part), "restate {arguments} does not print `{part}`: {text}");
        }
        text
    }
}

#[tokio::test]
async fn restate_command_registers_lists_describes_and_configures() {
    let Some((name, service)) = probe(Sdk::TypeScript, &MODES[0], "") else { return };
    let program = Program::new(app("bank"));
    let process = program.start();
    let Some(command) = RestateCommand::new(&program, &process) else { return };
    let restate = |arguments: &str, expected: &[&str]| command.ok(arguments, expected);
    wait::until("the service listens", || async {
        let answer = process.admin.json("/deployments", json!({ "uri": service.uri, "dry_run": true })).expect().await;
        if answer.status < 300 { Ok(()) } else { Err(answer.text()) }
    })
    .await;

    let register = format!("deployments register {}", service.uri);
    restate(&register, &[&name]);
    assert!(!process.ingress.post(&format!("/{name}/k/kept")).ok::<bool>().await);
    restate(&register, &["already exists"]);
    restate(&format!("{register} --force"), &[&name]);
    let described: Value = process.admin.get(&format!("/services/{name}")).ok().await;
    let id = described["deployment_id"].as_str().unwrap();

    restate("deployments list", &[id, &service.uri, NATIVE_DEPLOYMENT, "Account"]);
    restate("services list", &[&name, "Account"]);
    for (id, name, handler) in [(id, name.as_str(), "together"), (NATIVE_DEPLOYMENT, "Account", "deposit")] {
        restate(&format!("deployments describe {id}"), &[id, name]);
        restate(&format!("services describe {name}"), &[id, handler, "application/json"]);
        let settings = restate(&format!("services config view {name}"), &["Journal retention"]);
        assert!(!settings.contains(handler), "`{handler}` overrides nothing: {settings}");
    }
    restate(&format!("services config patch {name} --journal-retention 3h"), &[]);
    restate(&format!("services config view {name}"), &["3h"]);
    restate("subscriptions list", &[]);
    restate("kafka-clusters list", &[]);

    // The command counts the invocations that still run on an older deployment.
    for key in 0..7 {
        process.ingress.post(&format!("/{name}/{key}/cancelled/send")).expect().await.invocation();
    }
    let query =
        |text: &str| process.admin.json("/query", json!({ "query": text })).header("accept", "application/json");
    let count = format!(
        "select count(1) as n from sys_invocation_status where pinned_deployment_id = '{id}' and status != 'completed'"
    );
    wait::until("all have started", || async {
        let rows = query(&count).expect().await.field("rows");
        if rows == json!([{ "n": 7 }]) { Ok(()) } else { Err(rows.to_string()) }
    })
    .await;
    let other = query(&format!("{count} and 1 = 0")).expect().await;
    assert!(other.status == 422 && other.text().contains("feature `sql`"), "{}", other.text());
    let (_, newer) = probe(Sdk::TypeScript, &MODES[0], "").unwrap();
    super::register(&process.admin, &newer).await;
    for arguments in [&format!("services describe {name}"), "deployments list --extra"] {
        let text = restate(arguments, &[]);
        assert!(text.lines().any(|line| line.contains(id) && line.contains(" 7 ")), "{text}");
    }
    process.stop();
}
