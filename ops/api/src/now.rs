//! What needs somebody, and what is under way.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Status, Time, Why, is_default};

/// What needs somebody now, and how many invocations are under way.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Now {
    /// When this was so; an answer may be a second old.
    pub at: Time,
    /// What needs somebody, the worst first; the same of many invocations is said once.
    pub troubles: Vec<Trouble>,
    /// Handlers with invocations that have not ended, or that did something of late.
    pub handlers: Vec<HandlerNow>,
    /// Partitions that did not answer, or that count nothing before all nodes have been upgraded: what is in them is missing here.
    #[serde(default, skip_serializing_if = "is_default")]
    pub silent: Vec<String>,
    /// Mailboxes that are at least half full, the longest first; at most 20.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mailboxes: Vec<CrowdedMailbox>,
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

    /// Describes the mailbox for operators. The key is not escaped.
    #[must_use]
    pub fn sentence(&self) -> String {
        let Self { service, key, queued, limit } = self;
        let state = if self.is_full() { "is full and refuses clients" } else { "is filling up" };
        format!("The mailbox of {service}/{key} {state}: {queued} of {limit} invocations.")
    }
}

/// Something that needs somebody: one invocation, or several with the same cause.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Trouble {
    /// What kind.
    pub kind: TroubleKind,
    /// What the invocation runs: `Service/key/handler`.
    pub target: String,
    /// The invocation, or one of them.
    pub invocation_id: String,
    /// What it waits for, and why.
    pub why: Why,
    /// How many invocations have this cause.
    pub count: u64,
    /// How many wait for its key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub waiting: u64,
    /// Since when nothing has changed.
    pub since: Time,
    /// A filter that finds all of them.
    pub filter: String,
}

/// Kinds of trouble, the worst first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TroubleKind {
    /// Paused: nothing happens before somebody resumes it.
    Paused,
    /// No node has the version of the code that it runs on.
    Version,
    /// Attempts fail, and are tried again.
    Failing,
    /// It waits for something and holds a key that others wait for.
    #[default]
    #[serde(other)]
    Held,
}

/// Invocations of a handler that have not ended, and what it did of late.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HandlerNow {
    /// Its service.
    pub service: String,
    /// Its name.
    pub handler: String,
    /// How many there are, by status; those of which there are none are left out.
    pub counts: BTreeMap<Status, u64>,
    /// What it did in the last minutes, if anything.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activity: Option<Activity>,
}

/// What a handler did in the last minutes, on all nodes that answered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Activity {
    /// How long a slot is, in ms.
    pub slot_ms: u64,
    /// Invocations that ended in each slot; the last one is not over.
    pub ended: Vec<u32>,
    /// How many of them failed.
    pub failed: Vec<u32>,
    /// Half of the requests from outside were answered within this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answered_p50_ms: Option<f64>,
    /// 99 of 100 requests from outside were answered within this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answered_p99_ms: Option<f64>,
}

impl HandlerNow {
    /// All of them.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }
}

impl Now {
    /// How many there are, by status.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<Status, u64> {
        let mut all = BTreeMap::new();
        for (status, count) in self.handlers.iter().flat_map(|handler| &handler.counts) {
            *all.entry(*status).or_default() += count;
        }
        all
    }
}
