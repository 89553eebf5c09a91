//! The values and failures of user code.

use std::collections::BTreeMap;
use std::fmt;

use abide_model::protocol::VALUES_METADATA;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::is_default;

/// A user value, as text or else as base64. Long values are truncated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Content {
    /// The text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value in base64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// Whether the value is truncated.
    #[serde(default, skip_serializing_if = "is_default")]
    pub value_cut: bool,
}

/// An error with its code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    /// An HTTP status, or a stable code of Abide without its letters.
    pub code: u32,
    /// A human-readable description.
    pub message: String,
    /// Additional key-value details.
    #[serde(default, skip_serializing_if = "is_default")]
    pub metadata: BTreeMap<String, String>,
}

impl Failure {
    /// Returns the values that the message omits. The role `view` does not receive them.
    #[must_use]
    pub fn values(&self) -> Option<&str> {
        self.metadata.get(VALUES_METADATA).map(String::as_str)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}", self.code, self.message)?;
        self.values().map_or(Ok(()), |values| write!(f, " Details: {values}"))
    }
}
