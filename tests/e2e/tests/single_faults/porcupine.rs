//! Runs the checker in `services/go/linearizable`.

use std::ffi::OsString;
use std::process::{Command, Stdio};

use serde::Deserialize;
use serde_json::{Value, json};

use super::clients::{PAIRS, Request};
use crate::deployments::go_command;

pub(super) struct Porcupine {
    program: OsString,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) enum Linearizability {
    Ok,
    /// The search ran out of time.
    Unknown,
    Illegal,
}

impl Porcupine {
    pub(super) fn find() -> Option<Self> {
        Some(Self { program: go_command("linearizable")?.get_program().to_owned() })
    }

    /// Returns the worst verdict of all pairs, which are independent of each other.
    pub(super) fn check(&self, history: &[Request]) -> Linearizability {
        let verdicts =
            (0..PAIRS).map(|pair| self.run(history.iter().filter(|it| it.pair == pair).map(operation).collect()));
        verdicts.max().unwrap()
    }

    fn run(&self, operations: Value) -> Linearizability {
        let mut checker = Command::new(&self.program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        serde_json::to_writer(checker.stdin.take().unwrap(), &operations).unwrap();
        let output = checker.wait_with_output().unwrap();
        serde_json::from_value(String::from_utf8(output.stdout).unwrap().trim().into()).unwrap()
    }
}

fn operation(request: &Request) -> Value {
    json!({
        "step": u8::from(request.kind.increments()),
        "results": request.results,
        "called": request.called.as_micros(),
        "returned": request.returned.as_micros(),
    })
}
