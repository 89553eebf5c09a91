//! SQL statements and their results.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Refused, is_default};

/// The body of `POST /query`. Unknown fields are ignored, because Restate's tools may send more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueryBody {
    /// One read-only SQL statement.
    pub query: String,
    /// Ends the result after this many rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_rows: Option<usize>,
}

/// A query result with ordered columns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueryTable {
    pub columns: Vec<QueryColumn>,
    /// Each row has one value per column.
    pub rows: Vec<Vec<serde_json::Value>>,
    /// Whether `max_rows` left rows out.
    #[serde(skip_serializing_if = "is_default")]
    pub truncated: bool,
    /// The failure that ended the query after the response began. The rows are then incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Refused>,
}

impl QueryTable {
    /// The `Accept` value that selects this format.
    pub const MEDIA_TYPE: &str = "application/vnd.abide.table+json";
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueryColumn {
    pub name: String,
    /// `text`, `number`, `boolean`, `time`, `duration`, `binary` or `other`.
    #[serde(rename = "type")]
    pub kind: String,
}
