//! State of objects, and edits of it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{Time, is_default};

/// A page of keys that have state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Keys {
    /// The keys.
    pub keys: Vec<String>,
    /// The cursor of the next page, if there may be one. Pass it as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The number of keys with the prefix, if the request had `count=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
    /// Whether counting stopped early, so that `total` is a lower bound.
    #[serde(default, skip_serializing_if = "is_default")]
    pub total_cut: bool,
}

/// The state of an object.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct State {
    /// Its service.
    pub service: String,
    /// The object's key.
    pub key: String,
    /// The version of the state, to pass with an edit.
    pub version: String,
    /// Values that are JSON, by field.
    pub fields: BTreeMap<String, Box<RawValue>>,
    /// Values that are not JSON, in base64.
    #[serde(default, skip_serializing_if = "is_default")]
    pub binary: BTreeMap<String, String>,
    /// The maps and logs, by field. `fields` has only references to them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub collections: BTreeMap<String, Collection>,
    /// The time at which the state expires unless it changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Exclusive invocations that are queued or running.
    pub queued: u64,
}

/// A map or log, whose entries are stored apart from its field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Collection {
    /// Its type.
    pub kind: CollectionKind,
    /// The number of entries, without trimmed ones.
    pub entries: u64,
    /// The index of a log's oldest entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<u64>,
    /// Whether a log is closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closed: Option<bool>,
    /// The size of the stored keys and values, in bytes. Trimmed entries count until they are deleted.
    pub bytes: u64,
}

/// The type of a collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CollectionKind {
    /// Entries in the order of their keys.
    Map,
    /// Entries that are appended and numbered.
    Log,
    /// A type of a later build.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Collection {
    /// Describes the collection without its size, as in `closed log of 3 entries from index 7`.
    #[must_use]
    pub fn words(&self) -> String {
        let kind = match self.kind {
            CollectionKind::Map => "map",
            CollectionKind::Log if self.closed == Some(true) => "closed log",
            CollectionKind::Log => "log",
            CollectionKind::Unknown => "collection",
        };
        let first = self.first.filter(|first| *first > 0).map(|first| format!(" from index {first}"));
        let noun = if self.entries == 1 { "entry" } else { "entries" };
        format!("{kind} of {} {noun}{}", self.entries, first.unwrap_or_default())
    }
}

/// A page of a collection's entries, in the order of their keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CollectionPage {
    /// The whole collection.
    pub collection: Collection,
    /// The entries of this page.
    pub entries: Vec<CollectionEntry>,
    /// The cursor of the next page, if there may be one. Pass it as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// An entry of a map or log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CollectionEntry {
    /// The key in a map, or the index in a log.
    pub key: serde_json::Value,
    /// The stored value.
    pub value: Box<RawValue>,
}

/// Some fields to change.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateChange {
    /// The version that was read. The edit is refused if the state has changed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// New values.
    #[serde(default)]
    pub set: BTreeMap<String, Box<RawValue>>,
    /// Fields to remove.
    #[serde(default)]
    pub clear: Vec<String>,
}

/// Some entries of a map or log to change.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EntriesChange {
    /// The version of the state that was read. The edit is refused if the state has changed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// New entries or values. In a log, the index must exist.
    #[serde(default)]
    pub set: Vec<EntryValue>,
    /// The keys to remove from a map.
    #[serde(default)]
    pub remove: Vec<Box<RawValue>>,
}

/// The new value of an entry.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EntryValue {
    /// The key in a map, or the index in a log.
    pub key: Box<RawValue>,
    /// The value to store.
    pub value: Box<RawValue>,
}

/// A complete state in Restate's format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateReplacement {
    /// The version that was read. The edit is refused if the state has changed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The object's key.
    pub object_key: String,
    /// The scope of the object, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// Bytes by field.
    pub new_state: BTreeMap<String, Vec<u8>>,
}

/// The result of an edit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Edited {
    /// The invocation that applies the edit.
    pub invocation_id: String,
    /// Whether the edit is applied. If not, it will be applied later unless its invocation is cancelled.
    pub applied: bool,
}

/// The objects whose state a list shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewBody {
    /// Up to 100 keys.
    pub keys: Vec<String>,
    /// The scope of the keys, unless they are qualified or have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
}

/// The start of the state of several objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatePreviews {
    /// One entry for each requested key, in the same order.
    pub previews: Vec<StatePreview>,
}

/// The start of an object's state, as text for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatePreview {
    /// The key, qualified with its scope.
    pub key: String,
    /// The first fields. A long value ends in `…`.
    pub fields: BTreeMap<String, String>,
    /// Whether the object may have more fields.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fields_cut: bool,
}
