//! Services and their handlers.
//!
//! Fields are named as the reference names them; those that it does not have are left out where nothing is said.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The deployment of all handlers that are compiled into a node. Restate's tools require `dp_1` and 22 base-62 digits.
pub const NATIVE_DEPLOYMENT: &str = "dp_10000000000000000native";

/// Kind of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceKind {
    /// Without keys.
    #[default]
    Service,
    /// With state by key.
    VirtualObject,
    /// Whose `run` is executed once for each key.
    Workflow,
    /// A kind of a later build.
    #[serde(other)]
    Unknown,
}

impl ServiceKind {
    /// The word that the SDK and texts use.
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
    /// Beside others.
    Shared,
    /// Once for each key.
    Workflow,
    /// A kind of a later build.
    #[serde(other)]
    Unknown,
}

impl HandlerKind {
    /// The word for it.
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
    /// Its name.
    pub name: String,
    /// Its kind.
    #[serde(rename = "ty")]
    pub kind: ServiceKind,
    /// Its handlers.
    pub handlers: Vec<Handler>,
    /// The deployment of its code.
    pub deployment_id: String,
    /// How often its code was registered anew.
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
    /// After which time a waiting flow leaves memory.
    pub inactivity_timeout: String,
    /// After which time an attempt that does not leave is cut off.
    pub abort_timeout: String,
    /// Whether handlers fetch state when they need it.
    pub enable_lazy_state: bool,
    /// What follows failed attempts.
    pub retry_policy: RetryPolicy,
    /// The version of the code.
    pub version: Option<String>,
    /// State is forgotten when it was not changed for this long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_ttl: Option<String>,
    /// What its author wrote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub documentation: Option<String>,
    /// What its author says for tools.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Limits of all handlers together.
    #[serde(flatten)]
    pub limits: Limits,
}

/// How a service of a deployment is to run, until it is registered again. What is absent stays. Times are durations: `1d`, `PT1H`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceChange {
    /// Whether it can be called from outside.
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
    /// How long an attempt may be silent before it is asked to put itself away.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inactivity_timeout: Option<String>,
    /// How long it may take for that before it is cut off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abort_timeout: Option<String>,
}

/// All services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Services {
    /// They.
    pub services: Vec<Service>,
}

/// A handler.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Handler {
    /// Its name.
    pub name: String,
    /// Of a keyed service: whether it waits for others.
    #[serde(rename = "ty", skip_serializing_if = "Option::is_none")]
    pub kind: Option<HandlerKind>,
    /// What its author wrote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub documentation: Option<String>,
    /// What its author says for tools.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Retention of results, if the handler overrides its service's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_retention: Option<String>,
    /// Retention of the result and the state of the workflow that it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workflow_completion_retention: Option<String>,
    /// Retention of journals, if the handler overrides its service's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub journal_retention: Option<String>,
    /// After which time a waiting attempt leaves memory, where it says so itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inactivity_timeout: Option<String>,
    /// After which time an attempt that does not leave is cut off, where it says so itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abort_timeout: Option<String>,
    /// Whether it fetches state when it needs it, where it says so itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enable_lazy_state: Option<bool>,
    /// Whether it can be called from outside.
    pub public: bool,
    /// The content type of its argument, or `none`.
    pub input_description: String,
    /// The content type of its result, or `none`.
    pub output_description: String,
    /// The JSON Schema of what it takes, where its type has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_json_schema: Option<Value>,
    /// The JSON Schema of what it answers, where its type has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_json_schema: Option<Value>,
    /// What follows failed attempts, where it says so itself.
    #[serde(default)]
    pub retry_policy: RetryPolicy,
    /// Its own limits.
    #[serde(flatten)]
    pub limits: Limits,
}

/// All handlers of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Handlers {
    /// They.
    pub handlers: Vec<Handler>,
}

/// Limits, the priority, and what requests may say, where that is said.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Limits {
    /// Invocations in a time: `5 per 1s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// The same, for each key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_rate: Option<String>,
    /// Invocations at the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The class of its invocations: `high`, `normal` or `low`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<String>,
    /// Whether requests may name a priority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_priority: Option<bool>,
    /// Credentials of requests that handlers are given: names of headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Vec<String>>,
}

/// What follows failed attempts. Of a handler that says nothing all is absent: its service's holds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RetryPolicy {
    /// The first pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial_interval: Option<String>,
    /// Each pause is this many times the one before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exponentiation_factor: Option<f64>,
    /// After how many attempts it ends; absent is never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u32>,
    /// The longest pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_interval: Option<String>,
    /// What comes after the last attempt: `Pause` or `Kill`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_max_attempts: Option<String>,
}
