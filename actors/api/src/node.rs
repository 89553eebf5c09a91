//! The version and health of the responding node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /version`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Version {
    /// The version of the build.
    pub version: String,
    /// The oldest version of this API that is served.
    pub min_admin_api_version: u32,
    /// The newest version of this API that is served.
    pub max_admin_api_version: u32,
    /// The address of the ingress.
    pub ingress_endpoint: String,
    /// The feature flags that Restate's clients check.
    pub features: VersionFeatures,
}

/// The feature flags that Restate's clients check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VersionFeatures {
    /// Virtual queues.
    pub vqueues: bool,
    /// Version 7 of the service protocol.
    pub protocol_v7: bool,
}

/// `GET /health` of a node that serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// How far its clock is ahead of those of most nodes, in ms.
    pub clock_off_ms: i64,
    /// How far the logs that it leads are ahead of the time of day, in ms.
    pub logs_ahead_ms: u64,
}
