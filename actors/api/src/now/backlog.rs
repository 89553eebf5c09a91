//! The invocations of a handler that are due and cannot run yet.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Time, is_default};

/// The invocations of one handler that wait for a key, a slot or a permit. Delays, sleeps and retries are not waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backlog {
    /// Invocations that wait for their object's key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key: u64,
    /// Invocations that wait for a slot of `concurrency` or `limits.flows`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub slot: u64,
    /// Invocations that wait for a permit of a cluster-wide limit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub permit: u64,
    /// The start of the longest of these waits.
    pub since: Time,
}

impl Backlog {
    /// Returns the number of waiting invocations.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.key + self.slot + self.permit
    }

    /// Names what the invocations wait for, as in `10 for a slot, 2 for their key`.
    #[must_use]
    pub fn breakdown(&self) -> String {
        let parts = [(self.key, "their key"), (self.slot, "a slot"), (self.permit, "a permit")];
        let present = parts.into_iter().filter(|(count, _)| *count > 0);
        present.map(|(count, awaited)| format!("{count} for {awaited}")).collect::<Vec<_>>().join(", ")
    }
}
