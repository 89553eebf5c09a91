//! Erasures of keys, and the compaction that removes their bytes from the data folders.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// A request to erase objects. It needs exactly one of `key` and `prefix`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ErasureBody {
    /// The object or workflow.
    pub service: String,
    /// Erases this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Erases every key with this prefix, which must not be empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
}

/// The progress of an erasure. It does not name the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Erasure {
    pub id: String,
    pub service: String,
    pub started_at: Time,
    /// Absent while the erasure runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// The number of partitions that have not finished.
    pub partitions_left: u32,
    pub removed: ErasedCounts,
    /// Present if a projection may still hold the erased rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The numbers of items that an erasure has removed so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErasedCounts {
    pub objects: u64,
    /// Unfinished invocations, including delayed messages.
    pub invocations: u64,
    pub results: u64,
    pub dead_letters: u64,
    pub schedules: u64,
}

impl ErasedCounts {
    /// Returns a text such as `1 object, 2 results`, or `nothing`.
    #[must_use]
    pub fn words(&self) -> String {
        let counts = [
            (self.objects, "object"),
            (self.invocations, "unfinished invocation"),
            (self.results, "result"),
            (self.dead_letters, "dead letter"),
            (self.schedules, "schedule"),
        ];
        let plural = |(count, noun): (u64, &str)| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        let words: Vec<_> = counts.into_iter().filter(|(count, _)| *count > 0).map(plural).collect();
        if words.is_empty() { "nothing".to_owned() } else { words.join(", ") }
    }
}

/// The outcome of a compaction. It lists each member of the cluster once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Compacted {
    /// The nodes whose data folders hold no erased bytes.
    pub compacted: Vec<String>,
    /// The nodes that may still hold erased bytes. The status is 503 if there are any.
    pub failed: Vec<NodeFailure>,
}

/// A node that was not compacted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeFailure {
    pub node: String,
    pub error: String,
}
