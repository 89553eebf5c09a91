//! Runs the `abide` command against the node under test.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::http::Http;
use crate::program::Process;

pub struct Cli {
    exe: PathBuf,
    admin: String,
    ingress: String,
    environment: Vec<(String, String)>,
}

/// The exit code and output of a command.
#[derive(Clone, Debug)]
pub struct Told {
    pub code: i32,
    /// Standard output as JSON, or `null` if it was empty.
    pub document: Value,
    pub stderr: String,
}

impl Cli {
    #[must_use]
    pub fn new(exe: &str, process: &Process) -> Self {
        Self::at(exe, &process.admin, &process.ingress)
    }

    #[must_use]
    pub fn at(exe: &str, admin: &Http, ingress: &Http) -> Self {
        let (admin, ingress) = (admin.base().to_owned(), ingress.base().to_owned());
        Self { exe: PathBuf::from(exe), admin, ingress, environment: Vec::new() }
    }

    #[must_use]
    pub fn env(mut self, name: &str, value: impl Into<String>) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }

    /// Runs the command non-interactively with `--json`. Splits `line` at spaces. Panics if the output is not JSON.
    #[must_use]
    pub fn run(&self, line: &str) -> Told {
        let mut command = Command::new(&self.exe);
        command.args(["--json", "--admin", &self.admin, "--ingress", &self.ingress]).args(line.split_whitespace());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        let output = command.env_remove("ABIDE_ADMIN").stdin(Stdio::null()).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let document = match text.trim() {
            "" => Value::Null,
            text => serde_json::from_str(text).unwrap_or_else(|error| panic!("`abide {line}`: {error}: {text}")),
        };
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        Told { code: output.status.code().unwrap(), document, stderr }
    }

    /// Like [`Cli::run`], but asserts exit code 0 and returns the document.
    pub fn ok(&self, line: &str) -> Value {
        let told = self.run(line);
        assert_eq!(told.code, 0, "`abide {line}`: {told:?}");
        told.document
    }
}
