//! The audit log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Role, Time};

/// A request to the admin port and its result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditEntry {
    pub time: Time,
    /// The name of the token, or the subject of the JWT. Anonymous requests have none.
    pub name: Option<String>,
    /// The issuer of the JWT.
    pub issuer: Option<String>,
    pub role: Option<Role>,
    /// The client's IP address.
    pub address: Option<String>,
    /// The node that received the request.
    pub node: String,
    pub method: String,
    /// The path, with the query parameters that the route knows.
    pub path: String,
    /// The subject of the request if the path does not name it, or the reason for a refusal.
    pub detail: Option<String>,
    /// The HTTP status of the response.
    pub status: u16,
    /// The number of requests that this entry represents. Repeated refusals share an entry.
    pub count: u32,
}

/// A page of the audit log, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Audit {
    pub entries: Vec<AuditEntry>,
    /// The cursor of the next page, if there may be one. Pass it as `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}
