//! The restore of one object to an earlier state.

use std::collections::BTreeMap;

use abide_model::collection::{CollectionRow, EntryChange};
use abide_model::image::StateImage;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// Identifies the current state of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StateDigest {
    /// The condition for a restore. It differs between two reads of an absent object.
    pub version: String,
    /// A hash of the fields and entries. It is equal for an earlier state and its restore.
    pub digest: String,
    /// Whether the object has state.
    pub exists: bool,
}

/// The whole earlier state of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateRestore {
    /// The key of the object, with its scope.
    pub key: String,
    /// The `version` of the digest that the plan has shown.
    pub version: String,
    /// The time of the earlier state, for the audit log.
    pub as_of: Time,
    /// The stored values in base64. Without any, the object is deleted.
    pub fields: BTreeMap<String, String>,
    /// The maps and logs that these fields refer to.
    #[serde(default)]
    pub collections: Vec<RestoredCollection>,
    /// The number that ties stored results to the earlier state. Unless the key still has it, a new life begins.
    #[serde(default)]
    pub life: u64,
    /// The `occupied` turns that had last received `true`. They learn how their rooms have changed since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub occupied: Vec<String>,
}

impl StateRestore {
    /// Creates the request for `image`. The caller sets `rows`, `staged` and `entries` of each collection.
    #[must_use]
    pub fn new(key: String, version: String, as_of: Time, image: &StateImage) -> Self {
        let fields = image.fields.iter().map(|(name, value)| (name.clone(), STANDARD.encode(value))).collect();
        let collections = image.collections.iter().map(Into::into).collect();
        Self { key, version, as_of, fields, collections, life: image.life, occupied: image.occupied.clone() }
    }
}

/// A map or log of an earlier state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoredCollection {
    /// The id in the earlier reference.
    pub collection: String,
    /// Whether it is a log.
    pub is_log: bool,
    /// The number of entries, including those that a conversion has left in the field.
    pub length: u64,
    /// The index of a log's oldest entry.
    pub first: u64,
    /// Whether a log is closed, or a migration of a map's keys is unfinished.
    pub closed: bool,
    /// The earlier restores of a log.
    #[serde(default)]
    pub epochs: Vec<LogEpoch>,
    /// The number of staged entries and `entries` together.
    pub rows: u64,
    /// The id of the staged entries, if portions were sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staged: Option<String>,
    /// The other entries, in the order of their keys.
    #[serde(default)]
    pub entries: Vec<RawEntry>,
}

impl From<&CollectionRow> for RestoredCollection {
    fn from(row: &CollectionRow) -> Self {
        Self {
            collection: row.id.to_string(),
            is_log: row.head.is_log,
            length: row.head.len,
            first: row.head.first,
            closed: row.head.closed,
            epochs: row.restores.iter().map(|restore| LogEpoch { from: restore.end, epoch: restore.epoch }).collect(),
            ..Self::default()
        }
    }
}

/// The entries that a log has received after one restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogEpoch {
    /// The index of the first one.
    pub from: u64,
    /// The number in their offsets.
    pub epoch: u64,
}

/// An entry as it is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RawEntry {
    /// The encoded key, in base64.
    pub key: String,
    /// The value, in base64.
    pub value: String,
}

impl From<&EntryChange> for RawEntry {
    fn from(entry: &EntryChange) -> Self {
        Self { key: STANDARD.encode(&entry.key), value: STANDARD.encode(entry.value.as_deref().unwrap_or_default()) }
    }
}

/// Entries of a large collection, which wait for the restore of their object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestorePortion {
    /// The key of the object, with its scope.
    pub key: String,
    /// The `version` of the digest that the plan has shown.
    pub version: String,
    /// The id in the earlier reference.
    pub collection: String,
    /// The id from the response to the first portion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staged: Option<String>,
    /// The entries, in the order of their keys.
    pub entries: Vec<RawEntry>,
}

/// The result of a portion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PortionStaged {
    /// The id of the staged entries.
    pub staged: String,
    /// The invocation that stages the portion.
    pub invocation_id: String,
    /// Whether the portion is staged. If not, its commit is still pending.
    pub applied: bool,
}
