//! Deployments: services in any language that run elsewhere.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Service, Time};

/// A request to register a deployment. Other fields, which Restate's clients may send, are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentBody {
    /// The address, such as `http://host:9080`. Required without `arn`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uri: String,
    /// The ARN of an AWS Lambda function, with its version or alias.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arn: Option<String>,
    /// The role that nodes assume to invoke the function.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assume_role_arn: Option<String>,
    /// Headers to send with every request to the deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub additional_headers: Option<BTreeMap<String, String>>,
    /// Metadata for tools.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<BTreeMap<String, String>>,
    /// Use HTTP/1.1 instead of HTTP/2.
    #[serde(default)]
    pub use_http_11: bool,
    /// Discover the services of a registered deployment again and use them. The default under `/v2` is `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
    /// Allow services to change their kind.
    #[serde(default)]
    pub breaking: bool,
    /// Handlers receive the headers `authorization` and `cookie` by default, which are stored with the request. `false` removes them,
    /// and `true` adds `proxy-authorization`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<bool>,
    /// Report the changes without applying them.
    #[serde(default)]
    pub dry_run: bool,
}

/// A change to a deployment. Absent fields keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeploymentChange {
    /// The new address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uri: Option<String>,
    /// The new ARN of an AWS Lambda function.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arn: Option<String>,
    /// The role that nodes assume to invoke the function. An empty text removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assume_role_arn: Option<String>,
    /// Headers to send with every request to the deployment. They replace all existing headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub additional_headers: Option<BTreeMap<String, String>>,
    /// Use HTTP/1.1 instead of HTTP/2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub use_http_11: Option<bool>,
    /// As in [`DeploymentBody`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<bool>,
    /// Allow the deployment to drop services and handlers. Invocations that need them fail until they return.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overwrite: bool,
    /// Send new invocations of its services to this deployment again. Started ones finish where they began.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub activate: bool,
    /// Report the changes without applying them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// A deployment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Deployment {
    /// Its id, `dp_1…`.
    pub id: String,
    /// The transport: `http` or `lambda`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The address: a URL or an ARN.
    pub uri: String,
    /// The ARN of its AWS Lambda function.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arn: Option<String>,
    /// The role that nodes assume to invoke the function.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assume_role_arn: Option<String>,
    /// `Zstd` if the function supports compression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<String>,
    /// `BidiStream` when requests stay open while the code runs, `RequestResponse` otherwise.
    pub protocol_type: String,
    /// The HTTP version of requests to the deployment.
    pub http_version: String,
    /// Headers of every request to it; their values are not shown.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub additional_headers: BTreeMap<String, String>,
    /// Metadata for tools.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Whether its handlers receive the credential headers of requests to this node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub credentials: bool,
    /// Notices for the operator, in the answer to a registration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub info: Vec<DeploymentNotice>,
    /// The time of the first registration. Absent in a dry run for a new deployment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<Time>,
    /// The oldest supported version of the service protocol.
    pub min_protocol_version: u32,
    /// The newest supported version of the service protocol.
    pub max_protocol_version: u32,
    /// The SDK version, if the deployment reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sdk_version: Option<String>,
    /// The services of the deployment.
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
    /// The service as this deployment defines it. Lists of deployments omit the JSON Schemas.
    #[serde(flatten)]
    pub service: Service,
    /// The deployment that receives new invocations of the service, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
}

/// All deployments, the latest first. The services that are compiled into the node come last.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Deployments {
    /// The deployments.
    pub deployments: Vec<Deployment>,
    /// The public key for verifying requests to deployments, if they are signed. A service configured with it rejects other requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
}

/// A request to remove several deployments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentRemoval {
    /// Up to 1,000 ids. Repeated ones are ignored.
    pub deployment_ids: Vec<String>,
    /// Remove them even if invocations need them.
    #[serde(default)]
    pub force: bool,
}

/// The result of removing several deployments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentsRemoved {
    /// The ids of the removed deployments.
    pub succeeded: Vec<String>,
    /// The others.
    pub failed: Vec<FailedRemoval>,
}

/// A deployment that was not removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedRemoval {
    /// Its id.
    pub deployment_id: String,
    /// `not_found` or `in_use`.
    pub reason: String,
    /// The cause as a sentence.
    pub error: String,
}
