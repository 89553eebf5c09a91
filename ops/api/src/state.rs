//! State of objects, and edits of it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{Time, is_default};

/// A page of keys that have state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Keys {
    /// They.
    pub keys: Vec<String>,
    /// Where the next page begins, as long as there may be one: pass it as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The state of an object.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct State {
    /// Its service.
    pub service: String,
    /// Its key.
    pub key: String,
    /// Which state it is: to be passed with an edit.
    pub version: String,
    /// Values that are JSON, by field.
    pub fields: BTreeMap<String, Box<RawValue>>,
    /// Values that are not, as base64.
    #[serde(default, skip_serializing_if = "is_default")]
    pub binary: BTreeMap<String, String>,
    /// When it is forgotten unless it is changed before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Exclusive invocations that are queued or running.
    pub queued: u64,
}

/// Some fields to change.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateChange {
    /// The state that was read: an edit of another one is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// New values.
    #[serde(default)]
    pub set: BTreeMap<String, Box<RawValue>>,
    /// Fields to remove.
    #[serde(default)]
    pub clear: Vec<String>,
}

/// A whole state, as the reference writes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateReplacement {
    /// The state that was read: an edit of another one is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The object.
    pub object_key: String,
    /// The scope of the object, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// Bytes by field.
    pub new_state: BTreeMap<String, Vec<u8>>,
}

/// What became of an edit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Edited {
    /// The invocation that makes it.
    pub invocation_id: String,
    /// Whether it is made; otherwise it will be, unless its invocation is cancelled.
    pub applied: bool,
}
