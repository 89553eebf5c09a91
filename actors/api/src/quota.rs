//! Quotas of tokens and services.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The limits of a quota. An absent limit is removed, and at least one must remain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaBody {
    /// Ingress requests per second, on all nodes together.
    pub requests_per_second: Option<u32>,
    /// A number of bytes, or a size such as `10 GiB`.
    pub stored_bytes: Option<Value>,
}

/// A quota with its usage in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Quota {
    /// `token/NAME` or `service/NAME`.
    pub name: String,
    pub requests_per_second: Option<u32>,
    pub stored_bytes: Option<u64>,
    /// Requests in the last second, including refused ones.
    pub used_requests_per_second: u32,
    /// The last measurement. It is absent before the first one, and without a limit on stored bytes.
    pub used_bytes: Option<u64>,
}

/// All quotas, ordered by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Quotas {
    pub quotas: Vec<Quota>,
}
