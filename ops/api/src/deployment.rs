//! Deployments: services in any language that run elsewhere.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Service, Time};

/// The request to register a deployment. Clients of the reference may say more; what is not here has no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentBody {
    /// Where it is: `http://host:9080`.
    pub uri: String,
    /// Headers of every request to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub additional_headers: Option<BTreeMap<String, String>>,
    /// What tools are to know of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<BTreeMap<String, String>>,
    /// It speaks HTTP/1.1, not HTTP/2.
    #[serde(default)]
    pub use_http_11: bool,
    /// One that is registered is asked again, and what it offers now is used. Under `/v2` this is so unless it is `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
    /// Services may become ones of another kind.
    #[serde(default)]
    pub breaking: bool,
    /// Handlers receive the headers `authorization` and `cookie` by default, which are stored with the request. `false` removes them,
    /// and `true` adds `proxy-authorization`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<bool>,
    /// Nothing changes; the answer says what would.
    #[serde(default)]
    pub dry_run: bool,
}

/// What is to be different about a deployment. What is absent stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeploymentChange {
    /// Where it is now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uri: Option<String>,
    /// Headers of every request to it: all that there are to be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub additional_headers: Option<BTreeMap<String, String>>,
    /// It speaks HTTP/1.1, not HTTP/2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub use_http_11: Option<bool>,
    /// As in [`DeploymentBody`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<bool>,
    /// It may lack services and handlers that it had: what needs them fails until they are back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overwrite: bool,
    /// Nothing changes; the answer says what would.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// A deployment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Deployment {
    /// Its id, `dp_1…`.
    pub id: String,
    /// How it is reached: `http`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Where it is.
    pub uri: String,
    /// `BidiStream` when requests stay open while the code runs, `RequestResponse` otherwise.
    pub protocol_type: String,
    /// The version of HTTP that it is asked in.
    pub http_version: String,
    /// Headers of every request to it; their values are not shown.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub additional_headers: BTreeMap<String, String>,
    /// What tools are to know of it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Whether its handlers receive the credential headers of requests to this node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub credentials: bool,
    /// Notices for the operator, in the answer to a registration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub info: Vec<DeploymentNotice>,
    /// When it was first registered; absent for one that only would be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Time>,
    /// Oldest version of the service protocol that it speaks.
    pub min_protocol_version: u32,
    /// Newest version of the service protocol that it speaks.
    pub max_protocol_version: u32,
    /// Its SDK, where it tells.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sdk_version: Option<String>,
    /// What it offers.
    pub services: Vec<DeployedService>,
}

/// A notice about a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentNotice {
    /// The text.
    pub message: String,
}

/// A service of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DeployedService {
    /// The service as it is there. In a list of deployments without JSON Schemas.
    #[serde(flatten)]
    pub service: Service,
    /// Where its new invocations run: this deployment, a later one, or none yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
}

/// All deployments, the latest first. The services that are compiled into the node come last.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Deployments {
    /// The deployments.
    pub deployments: Vec<Deployment>,
    /// The public half of the key that signs requests to them, where there is one: a service that is told it takes no others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
}
