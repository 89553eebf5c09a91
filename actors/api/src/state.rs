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
    /// The time at which the state expires unless it changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Exclusive invocations that are queued or running.
    pub queued: u64,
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
