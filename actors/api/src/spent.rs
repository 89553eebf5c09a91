//! Where the time of an invocation went.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A part of an invocation's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Spent {
    /// The category.
    pub on: SpentOn,
    /// The duration, in ms.
    pub ms: u64,
}

/// A category of an invocation's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SpentOn {
    /// Waiting for the start time or for the key.
    Start,
    /// Its own code between steps, and the platform.
    Code,
    /// Its steps.
    Steps,
    /// Invocations that it called.
    Calls,
    /// Sleeps.
    Sleep,
    /// Promises, awakeables and signals.
    Signals,
    /// Waiting for permits of cluster-wide limits.
    Limits,
    /// Attempts that failed, and the pauses after them.
    Retries,
    /// It was paused.
    Paused,
    /// A category of a later build.
    #[serde(other)]
    Unknown,
}

impl SpentOn {
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Start => "waiting to start",
            Self::Code => "own code",
            Self::Steps => "steps",
            Self::Calls => "calls",
            Self::Sleep => "sleeps",
            Self::Signals => "waiting for events",
            Self::Limits => "limits",
            Self::Retries => "failed attempts",
            Self::Paused => "paused",
            Self::Unknown => "other",
        }
    }
}
