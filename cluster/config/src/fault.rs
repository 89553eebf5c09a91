//! Configuration errors.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fault {
    /// The source of the value: a flag, a variable, a file name or `defaults`.
    pub origin: String,
    /// The affected setting, or `None` if the source itself is faulty.
    pub key: Option<String>,
    /// Describes the problem and how to fix it.
    pub message: String,
}

impl Fault {
    pub(super) fn new(origin: impl Into<String>, key: Option<&str>, message: impl Into<String>) -> Self {
        Self { origin: origin.into(), key: key.map(str::to_owned), message: message.into() }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Some(key) => write!(f, "{}: `{key}` {}", self.origin, self.message),
            None => write!(f, "{}: {}", self.origin, self.message),
        }
    }
}

/// The faults of an invalid configuration, in the order of their sources.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the configuration has {}:{}", count(.faults), list(.faults))]
#[non_exhaustive]
pub struct ConfigError {
    /// Never empty.
    pub faults: Vec<Fault>,
}

fn count(faults: &[Fault]) -> String {
    if faults.len() == 1 { "a fault".to_owned() } else { format!("{} faults", faults.len()) }
}

fn list(faults: &[Fault]) -> String {
    faults.iter().map(|fault| format!("\n  {fault}")).collect()
}
