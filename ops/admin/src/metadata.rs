//! Service metadata (service protocol §5.2).

use std::convert::Infallible;
use std::time::Duration;

use abide_api::{Handler, HandlerKind, Limits, NATIVE_DEPLOYMENT, RetryPolicy, Service, ServiceKind};
use abide_model::command::{Access, Form};
use abide_sdk::service::{self as retry, Exhausted, Kind, Media, Options, Payload, Rate, ServiceDescriptor};
use axum::extract::FromRequestParts;
use axum::http::header::USER_AGENT;
use axum::http::request::Parts;

use abide_engine::config::units::friendly;
use abide_engine::config::{self, Config};

/// The abort timeout reported for native services. A native handler that blocks is never aborted.
const ABORT_TIMEOUT: Duration = Duration::from_secs(600);

/// The options that apply unless a service overrides them.
#[derive(Clone)]
pub(super) struct ServiceDefaults {
    retention: config::Retention,
    suspend_after: Duration,
    retry: retry::RetryPolicy,
    pub(super) deployments: abide_remote::Defaults,
    /// Whether the ingress passes credential headers on.
    pub(super) credentials: bool,
}

impl From<&Config> for ServiceDefaults {
    fn from(config: &Config) -> Self {
        Self {
            retention: config.retention.clone(),
            suspend_after: config.handlers.suspend_after,
            retry: config.retry.policy(),
            deployments: config.deployment_defaults(),
            credentials: config.ingress.credentials,
        }
    }
}

/// The program that reads a service's description.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientKind {
    /// Restate's command, which shows each retention of a handler as an override of its service's.
    RestateCommand,
    /// Any other program. It receives the retentions that apply to a handler, whoever sets them.
    Other,
}

impl<S: Sync> FromRequestParts<S> for ClientKind {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let is_command = parts.headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"restate"));
        Ok(if is_command { Self::RestateCommand } else { Self::Other })
    }
}

/// Describes a service. `revision` returns the revision of a deployment.
pub(super) fn service(
    service: &ServiceDescriptor,
    defaults: &ServiceDefaults,
    client: ClientKind,
    revision: impl FnOnce(&str) -> Option<u64>,
) -> Service {
    let options = &service.options;
    // The version of a deployment's code is the deployment.
    let deployment = Some(service.version.as_str()).filter(|version| version.starts_with("dp_"));
    // The `run` handler determines a workflow's retention.
    let run = service.handlers.iter().position(|handler| handler.access == Access::Workflow);
    let kept = run.and_then(|number| service.options_of(number).retention).unwrap_or(defaults.retention.workflow);
    Service {
        name: service.name.clone(),
        kind: match service.kind {
            Kind::Service => ServiceKind::Service,
            Kind::Object => ServiceKind::VirtualObject,
            Kind::Workflow => ServiceKind::Workflow,
        },
        handlers: (0..service.handlers.len()).map(|number| handler(service, number, defaults, client)).collect(),
        deployment_id: deployment.unwrap_or(NATIVE_DEPLOYMENT).to_owned(),
        revision: deployment.and_then(revision).unwrap_or(1),
        public: service.handlers.iter().any(|handler| handler.public),
        idempotency_retention: friendly(options.retention.unwrap_or(defaults.retention.completed)),
        workflow_completion_retention: (service.kind == Kind::Workflow).then(|| friendly(kept)),
        journal_retention: friendly(options.journal_retention.unwrap_or(defaults.retention.journal)),
        inactivity_timeout: friendly(options.inactivity.unwrap_or(defaults.suspend_after)),
        abort_timeout: friendly(options.abort.unwrap_or(ABORT_TIMEOUT)),
        enable_lazy_state: options.lazy_state.unwrap_or_default(),
        retry_policy: policy(&options.retry_policy(defaults.retry)),
        version: Some(service.version.clone()).filter(|version| !version.is_empty() && deployment.is_none()),
        state_ttl: options.state_ttl.map(friendly),
        documentation: service.documentation.clone(),
        metadata: options.published_metadata(),
        limits: limits(options),
    }
}

pub(super) fn handler(
    service: &ServiceDescriptor,
    number: usize,
    defaults: &ServiceDefaults,
    client: ClientKind,
) -> Handler {
    let handler = &service.handlers[number];
    let options = service.options_of(number);
    let own = &handler.options;
    let runs = handler.access == Access::Workflow;
    let (kept, journal) = match client {
        // A deployment's `run` handler carries the node's default unless it sets a retention.
        ClientKind::RestateCommand => {
            (own.retention.filter(|kept| !runs || *kept != defaults.deployments.workflow), own.journal_retention)
        }
        ClientKind::Other => {
            let default = if runs { defaults.retention.workflow } else { defaults.retention.completed };
            (options.retention.or(Some(default)), options.journal_retention.or(Some(defaults.retention.journal)))
        }
    };
    let kept = kept.map(friendly);
    Handler {
        name: handler.name.clone(),
        kind: service.kind.is_keyed().then_some(match handler.access {
            Access::Exclusive => HandlerKind::Exclusive,
            Access::Shared => HandlerKind::Shared,
            Access::Workflow => HandlerKind::Workflow,
        }),
        documentation: handler.documentation.clone(),
        metadata: own.published_metadata(),
        // A workflow's run takes no idempotency key.
        idempotency_retention: kept.clone().filter(|_| !runs),
        workflow_completion_retention: kept.filter(|_| runs),
        journal_retention: journal.map(friendly),
        inactivity_timeout: own.inactivity.map(friendly),
        abort_timeout: own.abort.map(friendly),
        enable_lazy_state: own.lazy_state,
        public: handler.public,
        turn: handler.form == Form::Turn,
        input_description: content_type(&handler.input),
        output_description: content_type(&handler.output),
        input_json_schema: handler.input.schema().cloned(),
        output_json_schema: handler.output.schema().cloned(),
        retry_policy: own.retry.map(|_| policy(&options.retry_policy(defaults.retry))).unwrap_or_default(),
        limits: limits(&handler.options),
    }
}

/// Returns the content type of a payload, or `none`.
fn content_type(payload: &Payload) -> String {
    match payload {
        Payload::Nothing => "none".to_owned(),
        Payload::Json | Payload::Described(_) => "application/json".to_owned(),
        Payload::Media(Media { content_type: None, .. }) => "none".to_owned(),
        Payload::Media(Media { content_type: Some(media), .. }) => media.clone(),
    }
}

/// Returns the limits that `options` sets, without inherited values.
fn limits(options: &Options) -> Limits {
    let rate = |rate: Rate| format!("{} per {}", rate.count, friendly(rate.per));
    Limits {
        rate: options.rate.map(rate),
        key_rate: options.key_rate.map(rate),
        concurrency: options.concurrency,
        priority: options.priority.map(|priority| priority.word().to_owned()),
        request_priority: options.request_priority,
        credentials: options.credentials.map(|names| names.iter().map(ToString::to_string).collect()),
    }
}

fn policy(policy: &retry::RetryPolicy) -> RetryPolicy {
    let last = match policy.exhausted {
        Exhausted::Pause => "Pause",
        Exhausted::Fail => "Kill",
    };
    RetryPolicy {
        initial_interval: Some(friendly(policy.initial)),
        exponentiation_factor: Some(policy.factor),
        max_attempts: policy.max_attempts,
        max_interval: Some(friendly(policy.max_interval)),
        on_max_attempts: Some(last.to_owned()),
    }
}
