//! Feeds of changed objects, and the projections that copy them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{IndexStatus, Time, is_default};

/// The position that starts a new pass over a feed.
pub const FEED_START: &str = "start";

/// The feeds of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FeedList {
    /// The feeds, by service.
    pub feeds: Vec<FeedSummary>,
}

/// The feed of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FeedSummary {
    /// The stored name of its service.
    pub service: String,
    /// Its state in all partitions together. It is `ready`, `missing` or `dropping`.
    pub status: IndexStatus,
    /// The number of partitions of the cluster.
    pub partitions: u32,
    /// The number of partitions that have the feed.
    pub ready_partitions: u32,
    /// The number of changes since its creation.
    pub changes: u64,
    /// The time at which it was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Time>,
}

/// A page of a feed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct FeedPage {
    /// The changes. Apply them in this order.
    pub changes: Vec<FeedChange>,
    /// The position after this page.
    pub next: String,
    /// Whether the pass has delivered all changes that were committed before the request.
    #[serde(rename = "caughtUp")]
    pub caught_up: bool,
}

/// The latest state of an object, of one of its collections, or of an entry.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FeedChange {
    /// The object's key. It is absent if the object was erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The SHA-256 of the key of an erased object, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erased: Option<String>,
    /// The object's fields whose values are JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, serde_json::Value>>")]
    pub state: Option<BTreeMap<String, Box<RawValue>>>,
    /// The object's other fields, in hexadecimal.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub binary: BTreeMap<String, String>,
    /// The id of a map or log. The field that holds it has this id in `$collection`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collection: Option<String>,
    /// The index of a trimmed log's oldest entry. Earlier entries are removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<u64>,
    /// The key of an entry in a map, or its index in a log.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub entry: Option<Box<RawValue>>,
    /// The entry's value.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub value: Option<Box<RawValue>>,
    /// Whether the entry, the collection or the object is removed, with all that it contains.
    #[serde(skip_serializing_if = "is_default")]
    pub removed: bool,
}

/// Keeps `null` apart from an absent member, because it is a valid key and value.
fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}

/// The projections of the running nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectionList {
    /// The projections, by service.
    pub projections: Vec<ProjectionSummary>,
}

/// The projection of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectionSummary {
    /// The stored name of its service.
    pub service: String,
    /// Its destination, without secrets.
    pub sink: String,
    /// The worst state among its partitions.
    pub status: ProjectionStatus,
    /// The longest time for which a partition has not caught up under its current leader, in milliseconds.
    pub lag_ms: u64,
    /// The number of partitions of the cluster.
    pub partitions: u32,
    /// The number of partitions whose status is `current`.
    pub current_partitions: u32,
    /// The number of changes that the current leaders have copied.
    pub copied: u64,
    /// The latest error on the running nodes. It stays after the projection has recovered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The time of that error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error_at: Option<Time>,
}

/// The state of a projection, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProjectionStatus {
    /// It has copied all objects, and follows their changes.
    Current,
    /// Its pass has not caught up yet.
    Copying,
    /// A partition has no leader, or its leader runs without this projection.
    Unattended,
    /// The last try failed, and the leader tries again.
    Failing,
    /// The destination holds the data of another cluster, or from before a restore. It needs a reset.
    Stopped,
    /// A status of a later build.
    #[default]
    #[serde(other)]
    Unknown,
}

impl std::fmt::Display for ProjectionStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}
