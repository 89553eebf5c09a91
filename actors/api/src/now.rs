//! Current problems and activity.

mod backlog;
mod problem;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Rollout, Status, Time, Why, is_default};
pub use backlog::Backlog;
pub use problem::{ProblemKind, ProblemRow};

/// The problems that need an operator, and the counts of unfinished invocations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Now {
    /// The time of this data, which may be a second old.
    pub at: Time,
    /// The reason why requests to this node would fail, as `GET /ready` reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_ready: Option<String>,
    /// The problems of all kinds, most severe first.
    pub problems: Vec<ProblemRow>,
    /// The number of further problems that exceed the limit of their kind.
    #[serde(default, skip_serializing_if = "is_default")]
    pub problems_omitted: u64,
    /// The problems of unfinished invocations, which `problems` also covers. Invocations with the same cause share one entry.
    pub troubles: Vec<Trouble>,
    /// The handlers with unfinished invocations or recent activity.
    pub handlers: Vec<HandlerNow>,
    /// The partitions missing from this data, because they did not respond.
    #[serde(default, skip_serializing_if = "is_default")]
    pub silent: Vec<String>,
    /// Whether a partition or a node has not reported, or has not finished counting. A problem may then be missing.
    #[serde(skip)]
    pub is_partial: bool,
    /// Mailboxes that are at least half full, the longest first; at most 20.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mailboxes: Vec<CrowdedMailbox>,
    /// The deploy or restart that is in progress, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
}

/// The mailbox of an object that is at least half full.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CrowdedMailbox {
    /// The service of the object.
    pub service: String,
    /// The key of the object.
    pub key: String,
    /// Invocations in the mailbox. Messages of handlers can raise this above `limit`.
    pub queued: u64,
    /// The length at which the mailbox refuses clients: the cluster setting `mailbox_max`.
    pub limit: u64,
}

impl CrowdedMailbox {
    /// Returns whether the mailbox refuses clients.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.queued >= self.limit
    }
}

/// One or more invocations that need an operator for the same reason.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Trouble {
    /// The kind of problem.
    pub kind: TroubleKind,
    /// The invocation's target: `Service/key/handler`.
    pub target: String,
    /// The invocation, or one of them.
    pub invocation_id: String,
    /// The reason for waiting.
    pub why: Why,
    /// How many invocations have this cause.
    pub count: u64,
    /// The number of invocations that wait for its key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub waiting: u64,
    /// The time of the first failure, of the pause, or at which the key was taken.
    pub since: Time,
    /// A filter that finds all of them.
    pub filter: String,
}

/// The kind of a problem, most severe first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TroubleKind {
    /// The invocation is paused until an operator resumes it.
    Paused,
    /// No node has the version of the code that it runs on.
    Version,
    /// Attempts fail, and are tried again.
    Failing,
    /// A waiting invocation holds a key that other invocations need.
    #[default]
    #[serde(other)]
    Held,
}

/// A handler's unfinished invocations and recent activity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HandlerNow {
    /// The name of the service.
    pub service: String,
    /// The name of the handler.
    pub handler: String,
    /// The number of invocations by status. Zero counts are omitted.
    pub counts: BTreeMap<Status, u64>,
    /// The activity of the last few minutes, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activity: Option<Activity>,
    /// The invocations that wait for a key, a slot or a permit, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog: Option<Backlog>,
    /// The number of invocations whose last three attempts have failed, or whose code is missing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failing: u64,
}

/// A handler's activity in the last few minutes, across all nodes that responded.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Activity {
    /// How long a slot is, in ms.
    pub slot_ms: u64,
    /// The number of invocations that ended in each slot. The last slot is still open.
    pub ended: Vec<u32>,
    /// How many of them failed, including refusals with a 4xx code. Cancellations do not count.
    pub failed: Vec<u32>,
    /// How many of the failures were faults, whose codes are not 4xx.
    pub faults: Vec<u32>,
    /// The number of attempts that failed in each slot.
    pub failed_attempts: Vec<u32>,
    /// The median time from the due time to completion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answered_p50_ms: Option<f64>,
    /// The 99th percentile of that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answered_p99_ms: Option<f64>,
}

impl HandlerNow {
    /// Returns the number of unfinished invocations.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }
}

impl Now {
    /// Returns the number of unfinished invocations by status.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<Status, u64> {
        let mut all = BTreeMap::new();
        for (status, count) in self.handlers.iter().flat_map(|handler| &handler.counts) {
            *all.entry(*status).or_default() += count;
        }
        all
    }
}
