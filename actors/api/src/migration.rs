//! The migration of stored objects to the running code.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The outcome of migrating one page of objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Migrated {
    /// The number of objects that were rewritten.
    pub migrated: u64,
    /// The number of objects that needed no change.
    pub current: u64,
    /// The objects that still need a migration.
    pub skipped: Vec<SkippedObject>,
    /// The cursor of the next page, if there may be one. Pass it as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// An object that could not be migrated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SkippedObject {
    /// The object's key.
    pub key: String,
    /// The cause.
    pub reason: String,
}
