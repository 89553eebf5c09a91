//! Services and their handlers.
//!
//! Fields have Restate's names. Fields that only Abide has are omitted when unset.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The deployment of all handlers that are compiled into a node. Restate's tools require `dp_1` and 22 base-62 digits.
pub const NATIVE_DEPLOYMENT: &str = "dp_10000000000000000native";

/// Kind of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceKind {
    /// A service without keys or state.
    #[default]
    Service,
    /// An object, which has state for each key.
    VirtualObject,
    /// A workflow, whose `run` handler executes once for each key.
    Workflow,
    /// A kind of a later build.
    #[serde(other)]
    Unknown,
}

impl ServiceKind {
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::VirtualObject => "object",
            Self::Workflow => "workflow",
            Self::Unknown => "unknown",
        }
    }

    /// Whether its handlers are invoked with a key.
    #[must_use]
    pub const fn is_keyed(self) -> bool {
        matches!(self, Self::VirtualObject | Self::Workflow)
    }
}

/// Whether handlers of a keyed service wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HandlerKind {
    /// One at a time for each key.
    Exclusive,
    /// Concurrently with other handlers.
    Shared,
    /// Once for each key.
    Workflow,
    /// A kind of a later build.
    #[serde(other)]
    Unknown,
}

impl HandlerKind {
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Exclusive => "exclusive",
            Self::Shared => "shared",
            Self::Workflow => "workflow",
            Self::Unknown => "unknown",
        }
    }
}

/// A service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Service {
    /// The name of the service.
    pub name: String,
    /// Its kind.
    #[serde(rename = "ty")]
    pub kind: ServiceKind,
    /// Its handlers.
    pub handlers: Vec<Handler>,
    /// The deployment of its code.
    pub deployment_id: String,
    /// The revision, which increases with new registrations.
    pub revision: u64,
    /// Whether it can be called from outside.
    pub public: bool,
    /// How long results are kept.
    pub idempotency_retention: String,
    /// How long the result and the state of a workflow are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workflow_completion_retention: Option<String>,
    /// How long journals are kept.
    pub journal_retention: String,
    /// The time after which a waiting flow suspends.
    pub inactivity_timeout: String,
    /// The time after which an attempt that fails to suspend is aborted.
    pub abort_timeout: String,
    /// Whether handlers fetch state when they need it.
    pub enable_lazy_state: bool,
    /// The retry policy.
    pub retry_policy: RetryPolicy,
    /// The version of the code.
    pub version: Option<String>,
    /// The time without a change after which state expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_ttl: Option<String>,
    /// The author's documentation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub documentation: Option<String>,
    /// Metadata for tools.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Limits of all handlers together.
    #[serde(flatten)]
    pub limits: Limits,
}

/// Overrides for a deployment's service. Absent fields keep their values. Times are durations, such as `1d` or `PT1H`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceChange {
    /// Whether it can be called from outside. `false` also holds for later registrations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public: Option<bool>,
    /// How long results are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_retention: Option<String>,
    /// How long the result and the state of a workflow are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workflow_completion_retention: Option<String>,
    /// How long journals are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub journal_retention: Option<String>,
    /// How long an attempt may be inactive before it is asked to suspend.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inactivity_timeout: Option<String>,
    /// How long an attempt may take to suspend before it is aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abort_timeout: Option<String>,
    /// The handlers that run as turns. All others run as flows, whatever their metadata declares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub turns: Option<Vec<String>>,
}

/// All services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Services {
    /// The services.
    pub services: Vec<Service>,
}

/// A handler.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Handler {
    /// The name of the handler.
    pub name: String,
    /// The concurrency mode, for handlers of objects and workflows.
    #[serde(rename = "ty", skip_serializing_if = "Option::is_none")]
    pub kind: Option<HandlerKind>,
    /// The author's documentation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub documentation: Option<String>,
    /// Metadata for tools.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Retention of results. Absent for the `run` handler of a workflow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_retention: Option<String>,
    /// Retention of the result and the state of the workflow that it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workflow_completion_retention: Option<String>,
    /// Retention of journals. Restate's command receives only the retentions that the handler itself sets.
    #[schemars(required)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub journal_retention: Option<String>,
    /// The time after which a waiting attempt suspends, if the handler overrides it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inactivity_timeout: Option<String>,
    /// The time after which an attempt that fails to suspend is aborted, if the handler overrides it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abort_timeout: Option<String>,
    /// Whether state is fetched on demand, if the handler overrides it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enable_lazy_state: Option<bool>,
    /// Whether it can be called from outside.
    pub public: bool,
    /// Whether it runs as a turn, which has no journal and commits once.
    #[serde(default)]
    pub turn: bool,
    /// The content type of its argument, or `none`.
    pub input_description: String,
    /// The content type of its result, or `none`.
    pub output_description: String,
    /// The JSON Schema of the argument, if its type has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_json_schema: Option<Value>,
    /// The JSON Schema of the result, if its type has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_json_schema: Option<Value>,
    /// The retry policy, if the handler overrides it.
    #[serde(default)]
    pub retry_policy: RetryPolicy,
    /// Its own limits.
    #[serde(flatten)]
    pub limits: Limits,
}

/// All handlers of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Handlers {
    /// The handlers.
    pub handlers: Vec<Handler>,
}

/// The limits, priority and request options that are explicitly set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Limits {
    /// The rate limit for invocations, such as `5 per 1s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// The rate limit for each key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_rate: Option<String>,
    /// The maximum number of concurrent invocations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The class of its invocations: `high`, `normal` or `low`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<String>,
    /// Whether requests may name a priority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_priority: Option<bool>,
    /// The names of the credential headers that handlers receive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Vec<String>>,
}

/// A retry policy. All fields are absent for a handler that uses the policy of its service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RetryPolicy {
    /// The delay before the first retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial_interval: Option<String>,
    /// The factor by which each delay grows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exponentiation_factor: Option<f64>,
    /// The maximum number of attempts. Absent means unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u32>,
    /// The maximum delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_interval: Option<String>,
    /// The action after the last attempt: `Pause` or `Kill`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_max_attempts: Option<String>,
}
