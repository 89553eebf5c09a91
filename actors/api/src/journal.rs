//! Journal entries, decoded for display.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Content, Failure, Time};

/// A journal entry. Fields that do not apply to its type are omitted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct JournalEntry {
    /// The position in the journal, from 0.
    pub index: u32,
    /// The protocol's code of its type, in four hexadecimal digits.
    pub code: String,
    /// Its type: `Input`, `Run`, `Call`, `SleepCompletion` and so on.
    #[serde(rename = "type")]
    pub kind: String,
    /// When it was written.
    pub appended_at: Time,
    /// The run time of a step, if this entry is its result and the time is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u32>,
    /// The stored size, in bytes.
    pub bytes: usize,
    /// The name from user code, for example the name of a step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A description of an access to collections or of a permit. The keys and values of entries are only in `value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The number of request headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<usize>,
    /// An input, a result, the value of a state field, or entries of collections.
    #[serde(flatten)]
    pub value: Content,
    /// How it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// A state field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// All state fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<String>>,
    /// The target of a call: `Service/key/handler`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The idempotency key of a call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
    /// When a delayed message is due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invoke_at: Option<Time>,
    /// When a sleep ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wake_up_at: Option<Time>,
    /// Another invocation: one that was called, attached to or signalled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invocation_id: Option<String>,
    /// The name of a promise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promise: Option<String>,
    /// The awakeable that is completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awakeable_id: Option<String>,
    /// The signal that is sent, or was received.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<Signal>,
    /// The id of the completion that holds this command's result. A completion has its own id here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completion_id: Option<u32>,
    /// The id of the completion that holds the callee's invocation id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invocation_id_completion_id: Option<u32>,
}

impl JournalEntry {
    /// Returns whether the entry is a completion or a signal rather than a command.
    #[must_use]
    pub fn is_notification(&self) -> bool {
        // The protocol's codes of notifications have the highest bit.
        self.code.starts_with(['8', '9', 'a', 'b', 'c', 'd', 'e', 'f'])
    }
}

/// A signal. The protocol and awakeables use numbers, and user code uses names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Signal {
    /// By number.
    Number(u32),
    /// By name.
    Name(String),
}

/// A part of a journal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Journal {
    /// The invocation id.
    pub id: String,
    /// The total number of entries.
    pub journal_size: u32,
    /// The entries of this page.
    pub journal: Vec<JournalEntry>,
    /// The index of the next entry, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<u32>,
}
