//! Validates a deployment's manifest (service protocol §1.2) and converts it into service descriptors.
//!
//! A flow keeps its protocol version where that decides its random seed, which the SDK chooses in version 5.

mod ignored;
mod metadata;
mod turns;

use std::collections::BTreeMap;
use std::time::Duration;

use abide_model::command::Access;
use abide_model::limits;
use abide_model::table::ServiceOverrides;
use abide_sdk::service::{
    CREDENTIALS, Exhausted, HandlerDescriptor, Kind, Media, Options, Payload, RetryPolicy, ServiceDescriptor,
};
use serde::Deserialize;
use serde_json::Value;

pub use self::metadata::resembles_require;
use crate::buffered::HOLD_TIME;

/// The oldest supported protocol version.
pub const PROTOCOL_MIN: u32 = 5;
/// The newest supported protocol version.
pub const PROTOCOL_MAX: u32 = 7;

/// Settings for services that do not declare their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// Silence after which an attempt is asked to suspend.
    pub inactivity: Duration,
    /// Further silence after which it is aborted.
    pub abort: Duration,
    /// Maximum time for which commands wait to share a commit with later ones.
    pub hold_time: Duration,
    /// Retention of journals.
    pub journal: Duration,
    /// Retention of workflow results.
    pub workflow: Duration,
    /// The newest protocol version to use with deployments that also support an older one.
    pub protocol_max: u32,
}

impl Default for Defaults {
    /// The protocol's defaults (service protocol §1.2).
    fn default() -> Self {
        let day = Duration::from_secs(24 * 60 * 60);
        let inactivity = Duration::from_secs(60);
        let abort = Duration::from_secs(600);
        Self { inactivity, abort, hold_time: HOLD_TIME, journal: day, workflow: day, protocol_max: PROTOCOL_MAX }
    }
}

/// A deployment's description of its services. Unknown fields are ignored.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub protocol_mode: ProtocolMode,
    pub min_protocol_version: u32,
    pub max_protocol_version: u32,
    pub(crate) services: Vec<ManifestService>,
    #[serde(default)]
    lambda_compression: Value,
    /// Grows with each registration and change. A flow records it with its protocol version.
    #[serde(skip)]
    pub edition: u64,
}

/// How requests and responses overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ProtocolMode {
    /// Both are open at the same time.
    BidiStream,
    /// The response begins when the request has ended.
    RequestResponse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum ServiceType {
    Service,
    VirtualObject,
    Workflow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum HandlerType {
    Exclusive,
    Shared,
    Workflow,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ManifestService {
    name: String,
    ty: ServiceType,
    handlers: Vec<ManifestHandler>,
    #[serde(default)]
    documentation: Option<String>,
    #[serde(flatten)]
    declared: ManifestOptions,
    /// The names of the turns, if they replace the declarations in the metadata.
    #[serde(skip)]
    turns: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestHandler {
    name: String,
    #[serde(default)]
    ty: Option<HandlerType>,
    #[serde(default)]
    input: Option<ManifestPayload>,
    #[serde(default)]
    output: Option<ManifestPayload>,
    #[serde(default)]
    documentation: Option<String>,
    #[serde(default)]
    workflow_completion_retention: Option<u64>,
    #[serde(flatten)]
    declared: ManifestOptions,
}

/// The input or output of a handler.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestPayload {
    #[serde(default)]
    content_type: Option<String>,
    /// Applies to inputs only.
    #[serde(default)]
    required: bool,
    /// Applies to outputs only.
    #[serde(default)]
    set_content_type_if_empty: bool,
    #[serde(default)]
    json_schema: Option<Value>,
}

/// The options of a service or handler. Durations are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestOptions {
    #[serde(default)]
    metadata: Option<BTreeMap<String, String>>,
    #[serde(default)]
    inactivity_timeout: Option<u64>,
    #[serde(default)]
    abort_timeout: Option<u64>,
    #[serde(default)]
    journal_retention: Option<u64>,
    #[serde(default)]
    idempotency_retention: Option<u64>,
    #[serde(default)]
    enable_lazy_state: Option<bool>,
    /// The only keys to send at the start of an attempt.
    #[serde(default)]
    eager_state_keys_whitelist: Option<Vec<String>>,
    #[serde(default)]
    ingress_private: Option<bool>,
    #[serde(default)]
    retry_policy_initial_interval: Option<u64>,
    #[serde(default)]
    retry_policy_max_interval: Option<u64>,
    #[serde(default)]
    retry_policy_max_attempts: Option<u32>,
    #[serde(default)]
    retry_policy_exponentiation_factor: Option<f64>,
    #[serde(default)]
    retry_policy_on_max_attempts: Option<OnMaxAttempts>,
    /// Options of a later SDK.
    #[serde(flatten)]
    unknown: BTreeMap<String, Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum OnMaxAttempts {
    Pause,
    Kill,
}

/// The effective settings for the attempts of one handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AttemptSettings {
    pub(crate) inactivity: Duration,
    pub(crate) abort: Duration,
    pub(crate) state: EagerState,
}

/// The state that an attempt receives at its start. It requests the rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EagerState {
    All,
    /// Only these keys. The list may be empty.
    Some(Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    #[error("the deployment's manifest is malformed: {0}")]
    Malformed(String),
    #[error(
        "the deployment speaks versions {min} to {max} of the service protocol, and this node {PROTOCOL_MIN} to {PROTOCOL_MAX}: use \
         another version of its SDK"
    )]
    Protocol { min: u32, max: u32 },
    #[error("{0}: this name is reserved for the platform")]
    Reserved(String),
    #[error("{what}: {reason}")]
    Invalid { what: String, reason: String },
}

impl Manifest {
    /// Returns whether a Lambda function with this manifest supports zstd.
    #[must_use]
    pub fn offers_compression(&self) -> bool {
        self.lambda_compression == "zstd"
    }

    /// Parses and validates a manifest.
    pub fn parse(json: &[u8]) -> Result<Self, ManifestError> {
        let manifest: Self =
            serde_json::from_slice(json).map_err(|error| ManifestError::Malformed(error.to_string()))?;
        manifest.protocol()?;
        if manifest.services.is_empty() {
            return Err(invalid("the deployment", "it has no services"));
        }
        for (number, service) in manifest.services.iter().enumerate() {
            service.check()?;
            if manifest.services[..number].iter().any(|other| other.name == service.name) {
                return Err(invalid(&service.name, "there are two services of this name"));
            }
        }
        Ok(manifest)
    }

    /// Validates the options for a new registration. Existing deployments need not pass, because earlier builds checked
    /// less.
    pub fn check_terms(&self) -> Result<(), ManifestError> {
        self.services.iter().try_for_each(ManifestService::check_terms)
    }

    /// Returns the newest protocol version that both sides support.
    pub fn protocol(&self) -> Result<u32, ManifestError> {
        let min = self.min_protocol_version;
        let max = self.max_protocol_version;
        if min > PROTOCOL_MAX || max < PROTOCOL_MIN || min > max {
            return Err(ManifestError::Protocol { min, max });
        }
        Ok(max.min(PROTOCOL_MAX))
    }

    /// Applies operators' overrides to the services. A handler's own options still take precedence, except that making
    /// a service private makes all its handlers private.
    pub fn apply_overrides(&mut self, overrides: &[ServiceOverrides]) {
        for changed in overrides {
            let Some(service) = self.services.iter_mut().find(|service| service.name == changed.service) else {
                continue;
            };
            service.turns = changed.turns.as_ref().map(|turns| turns.names.clone());
            let set = |ms: &mut Option<u64>, wanted: Option<u64>| *ms = wanted.or(*ms);
            let declared = &mut service.declared;
            set(&mut declared.idempotency_retention, changed.idempotency_retention);
            set(&mut declared.journal_retention, changed.journal_retention);
            set(&mut declared.inactivity_timeout, changed.inactivity_timeout);
            set(&mut declared.abort_timeout, changed.abort_timeout);
            declared.ingress_private = changed.public.map(|public| !public).or(declared.ingress_private);
            for handler in &mut service.handlers {
                if changed.public == Some(false) {
                    handler.declared.ingress_private = None;
                }
                set(&mut handler.workflow_completion_retention, changed.workflow_completion_retention);
            }
        }
    }

    /// Returns whether the code sets the retention of results for all of `service`.
    #[must_use]
    pub fn declares_idempotency_retention(&self, service: &str) -> bool {
        self.services.iter().any(|known| known.name == service && known.declared.idempotency_retention.is_some())
    }

    /// Returns whether the code sets the retention of the workflow `service`.
    #[must_use]
    pub fn declares_workflow_retention(&self, service: &str) -> bool {
        let named = self.services.iter().filter(|known| known.name == service);
        named.flat_map(|known| &known.handlers).any(|handler| handler.workflow_completion_retention.is_some())
    }

    /// Checks that invocations of `other` can continue on this deployment. It needs the same services and kinds, and
    /// all handlers and protocol versions of `other`.
    ///
    /// # Errors
    /// [`ManifestError::Invalid`] names the first thing that is missing.
    pub fn replaces(&self, other: &Self) -> Result<(), ManifestError> {
        let min = self.min_protocol_version;
        let max = self.max_protocol_version;
        if min > other.min_protocol_version || max < other.max_protocol_version {
            return Err(invalid("the deployment", format!("it speaks only versions {min} to {max} of the protocol")));
        }
        for service in &other.services {
            let found = self.services.iter().find(|found| found.name == service.name && found.ty == service.ty);
            let found = found
                .ok_or_else(|| invalid(&service.name, "it is missing from the new deployment, or has another kind"))?;
            for handler in &service.handlers {
                let access = service.access(handler);
                if !found.handlers.iter().any(|it| it.name == handler.name && found.access(it) == access) {
                    let what = format!("{}/{}", service.name, handler.name);
                    return Err(invalid(&what, "it is missing from the new deployment, or has another kind"));
                }
            }
        }
        Ok(())
    }

    /// Returns the services in manifest order. `id` is the deployment's id.
    #[must_use]
    pub fn descriptors(&self, id: &str, credentials: Option<bool>, defaults: Defaults) -> Vec<ServiceDescriptor> {
        self.services.iter().map(|service| service.descriptor(id, credentials, defaults)).collect()
    }

    /// Returns the name, kind and handlers of each service, in manifest order.
    pub fn services(&self) -> impl Iterator<Item = (&str, Kind, impl Iterator<Item = &str>)> {
        self.services.iter().map(|service| {
            (service.name.as_str(), service.kind(), service.handlers.iter().map(|handler| handler.name.as_str()))
        })
    }
}

fn invalid(what: &str, reason: impl Into<String>) -> ManifestError {
    ManifestError::Invalid { what: what.chars().take(100).collect(), reason: reason.into() }
}

/// Allows letters, digits, `_` and, after the first character, those in `more`.
fn is_name(name: &str, more: &str) -> bool {
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '_' || more.contains(c);
    name.len() <= limits::NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(inner)
}

impl ManifestService {
    fn kind(&self) -> Kind {
        match self.ty {
            ServiceType::Service => Kind::Service,
            ServiceType::VirtualObject => Kind::Object,
            ServiceType::Workflow => Kind::Workflow,
        }
    }

    fn check(&self) -> Result<(), ManifestError> {
        if !is_name(&self.name, ".-") {
            return Err(invalid(&self.name, "invalid service name: use letters, digits, `.`, `_` and `-`"));
        }
        let lower = self.name.to_ascii_lowercase();
        if lower.starts_with("restate") || lower == "openapi" {
            return Err(ManifestError::Reserved(self.name.clone()));
        }
        if self.handlers.is_empty() {
            return Err(invalid(&self.name, "it has no handlers"));
        }
        for (number, handler) in self.handlers.iter().enumerate() {
            let what = format!("{}/{}", self.name, handler.name);
            if !is_name(&handler.name, "") {
                return Err(invalid(&what, "invalid handler name: use letters, digits and `_`"));
            }
            if self.handlers[..number].iter().any(|other| other.name == handler.name) {
                return Err(invalid(&what, "there are two handlers of this name"));
            }
            self.access(handler).map_err(|reason| invalid(&what, reason))?;
            if self.declared.ingress_private == Some(true) && handler.declared.ingress_private == Some(false) {
                return Err(invalid(&what, "it is public in a service that is private"));
            }
            for body in [&handler.input, &handler.output].into_iter().flatten() {
                if let Some(content_type) = body.content_type.as_deref().filter(|it| !is_content_type(it)) {
                    return Err(invalid(&what, format!("`{content_type}` is not a content type")));
                }
            }
        }
        let runs = self.handlers.iter().filter(|handler| self.access(handler) == Ok(Access::Workflow)).count();
        if self.ty == ServiceType::Workflow && runs != 1 {
            return Err(invalid(&self.name, format!("a workflow needs exactly one run handler, found {runs}")));
        }
        Ok(())
    }

    /// Validates the options of the service's handlers.
    fn check_terms(&self) -> Result<(), ManifestError> {
        self.check_turns()?;
        self.declared.check_metadata(&self.name)?;
        for handler in &self.handlers {
            let what = format!("{}/{}", self.name, handler.name);
            handler.declared.check_metadata(&what)?;
            let runs = self.access(handler) == Ok(Access::Workflow);
            if runs && handler.declared.idempotency_retention.is_some() {
                return Err(invalid(
                    &what,
                    "it runs a workflow: use `workflowCompletionRetention`, not \
                     `idempotencyRetention`",
                ));
            }
            if !runs && handler.workflow_completion_retention.is_some() {
                return Err(invalid(&what, "it does not run a workflow, and has no `workflowCompletionRetention`"));
            }
            for body in [&handler.input, &handler.output].into_iter().flatten() {
                if let Some(fault) = body.json_schema.as_ref().and_then(schema_fault) {
                    return Err(invalid(&what, format!("its JSON Schema {fault}")));
                }
            }
        }
        Ok(())
    }

    fn access(&self, handler: &ManifestHandler) -> Result<Access, &'static str> {
        match (self.ty, handler.ty) {
            // Exclusive access needs a key.
            (ServiceType::Service, None | Some(HandlerType::Shared)) => Ok(Access::Shared),
            (ServiceType::VirtualObject, None | Some(HandlerType::Exclusive)) => Ok(Access::Exclusive),
            (ServiceType::VirtualObject | ServiceType::Workflow, Some(HandlerType::Shared)) => Ok(Access::Shared),
            (ServiceType::Workflow, Some(HandlerType::Workflow)) => Ok(Access::Workflow),
            (ServiceType::Workflow, None) if handler.name == "run" => Ok(Access::Workflow),
            (ServiceType::Workflow, None) => Ok(Access::Shared),
            _ => Err("a service of this kind has no handlers of that kind"),
        }
    }

    /// `credentials` selects all credential headers, none, or the default ones.
    pub(crate) fn descriptor(&self, version: &str, credentials: Option<bool>, defaults: Defaults) -> ServiceDescriptor {
        let handlers = self.handlers.iter().map(|handler| {
            let access = self.access(handler).unwrap_or(Access::Shared);
            let mut options = handler.declared.options(&self.declared);
            if access == Access::Workflow {
                let kept = handler.workflow_completion_retention.map(Duration::from_millis);
                options.retention = Some(kept.unwrap_or(defaults.workflow));
            }
            let private = handler.declared.ingress_private.or(self.declared.ingress_private).unwrap_or_default();
            HandlerDescriptor {
                name: handler.name.clone(),
                access,
                form: self.form(handler),
                options,
                public: !private,
                input: handler.input.as_ref().map_or_else(|| Payload::Media(Media::any()), ManifestPayload::taken),
                output: handler.output.as_ref().map_or(Payload::Json, ManifestPayload::answered),
                documentation: handler.documentation.clone(),
            }
        });
        let credentials: Option<&'static [&'static str]> =
            credentials.map(|all| if all { &CREDENTIALS[..] } else { &[] });
        let mut options = self.options(defaults);
        options.credentials = credentials;
        ServiceDescriptor {
            name: self.name.clone(),
            kind: self.kind(),
            version: version.to_owned(),
            options,
            handlers: handlers.collect(),
            documentation: self.documentation.clone(),
        }
    }

    /// Returns the default options of this service's handlers.
    fn options(&self, defaults: Defaults) -> Options {
        let mut options = self.declared.options(&ManifestOptions::default());
        options.journal_retention.get_or_insert(defaults.journal);
        options.inactivity.get_or_insert(defaults.inactivity);
        options.abort.get_or_insert(defaults.abort);
        options
    }

    pub(crate) fn attempt_settings(&self, defaults: Defaults) -> Vec<AttemptSettings> {
        let settings = |handler: &ManifestHandler| {
            let options = handler.declared.options(&self.declared).or(&self.options(defaults));
            let keys = |declared: &ManifestOptions| declared.eager_state_keys_whitelist.clone();
            AttemptSettings {
                inactivity: options.inactivity.unwrap_or(defaults.inactivity),
                abort: options.abort.unwrap_or(defaults.abort),
                state: match keys(&handler.declared).or_else(|| keys(&self.declared)) {
                    Some(keys) => EagerState::Some(keys),
                    None if options.lazy_state.unwrap_or_default() => EagerState::Some(Vec::new()),
                    None => EagerState::All,
                },
            }
        };
        self.handlers.iter().map(settings).collect()
    }
}

impl ManifestOptions {
    /// Unset fields of the retry policy come from `wider`.
    fn options(&self, wider: &Self) -> Options {
        let duration = |ms: Option<u64>| ms.map(Duration::from_millis);
        let mut options = Options::default();
        options.retry = self.sets_retry_policy().then(|| self.policy(wider.policy(RetryPolicy::default())));
        options.retention = duration(self.idempotency_retention);
        options.journal_retention = duration(self.journal_retention);
        options.inactivity = duration(self.inactivity_timeout);
        options.abort = duration(self.abort_timeout);
        options.lazy_state = self.enable_lazy_state;
        // A registration refuses an invalid value.
        options.overdue_after = self.overdue_after().unwrap_or_default();
        options.metadata = self.metadata.clone().unwrap_or_default();
        options.apply_metadata();
        options
    }

    fn sets_retry_policy(&self) -> bool {
        self.retry_policy_initial_interval.is_some()
            || self.retry_policy_max_interval.is_some()
            || self.retry_policy_max_attempts.is_some()
            || self.retry_policy_exponentiation_factor.is_some()
            || self.retry_policy_on_max_attempts.is_some()
    }

    /// Returns the retry policy, with unset fields taken from `wider`.
    fn policy(&self, wider: RetryPolicy) -> RetryPolicy {
        let duration = |ms: Option<u64>, wider| ms.map_or(wider, Duration::from_millis);
        RetryPolicy {
            initial: duration(self.retry_policy_initial_interval, wider.initial),
            factor: self.retry_policy_exponentiation_factor.map_or(wider.factor, |factor| factor.max(1.0)),
            max_interval: duration(self.retry_policy_max_interval, wider.max_interval),
            max_attempts: self.retry_policy_max_attempts.map(|attempts| attempts.max(1)).or(wider.max_attempts),
            exhausted: match self.retry_policy_on_max_attempts {
                Some(OnMaxAttempts::Kill) => Exhausted::Fail,
                Some(OnMaxAttempts::Pause) => Exhausted::Pause,
                None => wider.exhausted,
            },
        }
    }
}

impl ManifestPayload {
    fn taken(&self) -> Payload {
        self.media(self.required)
    }

    fn answered(&self) -> Payload {
        self.media(self.set_content_type_if_empty)
    }

    fn media(&self, always: bool) -> Payload {
        Payload::Media(Media { content_type: self.content_type.clone(), always, schema: self.json_schema.clone() })
    }
}

/// Returns why `schema` is not a self-contained JSON Schema. Only its shape is checked, because the node validates no
/// values with it.
fn schema_fault(schema: &Value) -> Option<String> {
    const TYPES: [&str; 7] = ["array", "boolean", "integer", "null", "number", "object", "string"];
    let Value::Object(words) = schema else {
        return (!schema.is_boolean()).then(|| "is neither an object nor a boolean".to_owned());
    };
    let is_type = |value: &Value| value.as_str().is_some_and(|word| TYPES.contains(&word));
    for (word, value) in words {
        let fault = match (word.as_str(), value) {
            ("$ref", Value::String(to)) if !to.starts_with('#') => {
                Some(format!("refers to `{to}`, which is not a part of it"))
            }
            ("type", Value::Array(types)) if types.iter().all(is_type) => None,
            ("type", value) if !is_type(value) => Some(format!("has the unknown type {value}")),
            ("properties" | "patternProperties" | "$defs" | "definitions", Value::Object(parts)) => {
                parts.values().find_map(schema_fault)
            }
            ("properties" | "patternProperties" | "$defs" | "definitions", _) => {
                Some(format!("needs an object for `{word}`"))
            }
            ("allOf" | "anyOf" | "oneOf" | "prefixItems", Value::Array(parts)) => parts.iter().find_map(schema_fault),
            (
                "items" | "additionalProperties" | "not" | "if" | "then" | "else" | "contains",
                part @ Value::Object(_),
            ) => schema_fault(part),
            _ => None,
        };
        if fault.is_some() {
            return fault;
        }
    }
    None
}

/// `*/*`, `type/*` or `type/subtype`.
fn is_content_type(text: &str) -> bool {
    let token = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte))
    };
    match text.split(';').next().unwrap_or_default().trim().split_once('/') {
        Some(("*", subtype)) => subtype == "*",
        Some((kind, subtype)) => token(kind) && (subtype == "*" || token(subtype)),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(services: Value) -> Result<Manifest, ManifestError> {
        let manifest = json!({
            "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": 7, "services": services,
            "of a later version": true,
        });
        Manifest::parse(manifest.to_string().as_bytes())
    }

    #[test]
    fn service_converts_to_descriptor() {
        let manifest = parse(json!([{
            "name": "Cart", "ty": "VIRTUAL_OBJECT", "inactivityTimeout": 1000, "ingressPrivate": false,
            "retryPolicyMaxAttempts": 3, "retryPolicyOnMaxAttempts": "KILL",
            "handlers": [
                { "name": "add", "input": { "required": true, "contentType": "application/json" } },
                { "name": "show", "ty": "SHARED", "ingressPrivate": true, "enableLazyState": true, "output": {},
                  "retryPolicyInitialInterval": 7 },
                { "name": "look", "ty": "SHARED", "eagerStateKeysWhitelist": ["items"] },
            ],
        }]))
        .unwrap();
        assert_eq!(manifest.protocol(), Ok(7));
        let cart = &manifest.services[0];
        let descriptor = cart.descriptor("dp_1", None, Defaults::default());
        let handlers = descriptor.handlers.iter().take(2).map(|handler| {
            (handler.name.as_str(), handler.access, handler.public, handler.input.clone(), handler.output.clone())
        });
        let json = Media { content_type: Some("application/json".into()), always: true, schema: None };
        assert!(handlers.eq([
            ("add", Access::Exclusive, true, Payload::Media(json), Payload::Json),
            ("show", Access::Shared, false, Payload::Media(Media::any()), Payload::Media(Media::default())),
        ]));
        let retry = |handler| descriptor.options_of(handler).retry.unwrap();
        assert_eq!((retry(0).max_attempts, retry(0).exhausted), (Some(3), Exhausted::Fail));
        let first = Duration::from_millis(7);
        assert_eq!(retry(1), RetryPolicy { initial: first, ..retry(0) }, "the handler overrides only one field");
        assert_eq!((descriptor.kind, descriptor.version.as_str()), (Kind::Object, "dp_1"));
        assert_eq!(descriptor.options.credentials, None);
        assert_eq!(
            cart.descriptor("dp_1", Some(true), Defaults::default()).options_of(0).credentials,
            Some(&CREDENTIALS[..])
        );
        let attempt_settings = cart.attempt_settings(Defaults::default());
        assert_eq!(attempt_settings[0].inactivity, Duration::from_secs(1));
        let eager = |keys: &[&str]| EagerState::Some(keys.iter().map(|key| (*key).to_owned()).collect());
        assert_eq!(
            attempt_settings.into_iter().map(|it| it.state).collect::<Vec<_>>(),
            [EagerState::All, eager(&[]), eager(&["items"])]
        );
    }

    #[test]
    fn operator_overrides_apply() {
        let mut manifest = parse(json!([{
            "name": "Cart", "ty": "WORKFLOW", "journalRetention": 5,
            "handlers": [{ "name": "run", "ty": "WORKFLOW", "ingressPrivate": false, "journalRetention": 6 }],
        }]))
        .unwrap();
        let changed = ServiceOverrides {
            service: "Cart".into(),
            public: Some(false),
            journal_retention: Some(7),
            workflow_completion_retention: Some(8),
            abort_timeout: Some(9),
            ..ServiceOverrides::default()
        };
        manifest
            .apply_overrides(&[changed, ServiceOverrides { service: "Gone".into(), ..ServiceOverrides::default() }]);
        let cart = manifest.services[0].descriptor("dp_1", None, Defaults::default());
        let ms = Duration::from_millis;
        let run = cart.options_of(0);
        assert!(!cart.handlers[0].public);
        assert_eq!((run.retention, run.journal_retention, run.abort), (Some(ms(8)), Some(ms(6)), Some(ms(9))));
        assert_eq!(cart.options.journal_retention, Some(ms(7)));
    }

    #[test]
    fn replacement_needs_all_old_handlers() {
        let object =
            |handlers: Value| parse(json!([{ "name": "A", "ty": "VIRTUAL_OBJECT", "handlers": handlers }])).unwrap();
        let before = object(json!([{ "name": "a" }, { "name": "b", "ty": "SHARED" }]));
        let more = object(json!([{ "name": "b", "ty": "SHARED" }, { "name": "c" }, { "name": "a" }]));
        assert_eq!(more.replaces(&before), Ok(()));
        assert_eq!(
            before.replaces(&more).unwrap_err().to_string(),
            "A/c: it is missing from the new deployment, or has another kind"
        );
        assert!(object(json!([{ "name": "a" }, { "name": "b" }])).replaces(&before).is_err());
        assert!(Manifest { max_protocol_version: 6, ..more }.replaces(&before).is_err());
    }

    #[test]
    fn invalid_manifest_error_names_the_item() {
        let service = |name: &str, ty: &str, handlers: Value| json!([{ "name": name, "ty": ty, "handlers": handlers }]);
        let plain = || json!([{ "name": "a" }]);
        for (services, expected) in [
            (json!([]), "the deployment: it has no services"),
            (service("restate.X", "SERVICE", plain()), "reserved for the platform"),
            (service("a/b", "SERVICE", plain()), "invalid service name"),
            (service("A", "SERVICE", json!([])), "no handlers"),
            (service("A", "SERVICE", json!([{ "name": "a.b" }])), "A/a.b: invalid handler name"),
            (service("A", "SERVICE", json!([{ "name": "a" }, { "name": "a" }])), "two handlers"),
            (service("A", "SERVICE", json!([{ "name": "a", "ty": "EXCLUSIVE" }])), "no handlers of that kind"),
            (service("A", "WORKFLOW", plain()), "a workflow needs exactly one run handler, found 0"),
            (
                service("A", "SERVICE", json!([{ "name": "a", "input": { "contentType": "*/json" } }])),
                "not a content type",
            ),
            (
                service("A", "SERVICE", json!([{ "name": "a", "input": { "jsonSchema": { "type": "text" } } }])),
                "has the unknown type \"text\"",
            ),
            (
                service(
                    "A",
                    "SERVICE",
                    json!([{ "name": "a", "output": { "jsonSchema":
                    { "properties": { "b": { "items": { "$ref": "http://elsewhere/b" } } } } } }]),
                ),
                "refers to `http://elsewhere/b`",
            ),
            (
                service("A", "SERVICE", json!([{ "name": "a", "workflowCompletionRetention": 1 }])),
                "does not run a workflow",
            ),
            (
                service("A", "WORKFLOW", json!([{ "name": "run", "idempotencyRetention": 1 }])),
                "use `workflowCompletionRetention`",
            ),
            (service("A", "LAMBDA", plain()), "is malformed"),
        ] {
            let refused = parse(services).and_then(|it| it.check_terms()).unwrap_err().to_string();
            assert!(refused.contains(expected), "{refused}");
        }
        let old =
            json!({ "protocolMode": "BIDI_STREAM", "minProtocolVersion": 1, "maxProtocolVersion": 4, "services": [] });
        assert_eq!(Manifest::parse(old.to_string().as_bytes()), Err(ManifestError::Protocol { min: 1, max: 4 }));
    }
}
