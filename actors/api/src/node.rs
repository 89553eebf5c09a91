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

/// The response to `GET /health` from a ready node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// The offset of the node's clock from the majority of nodes, in ms. Positive means ahead.
    pub clock_off_ms: i64,
    /// The lead of the log time over the wall clock in the partitions that the node leads, in ms.
    pub logs_ahead_ms: u64,
}
