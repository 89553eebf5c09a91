//! Converts requests into invocations. The same rules apply to clients, handlers and schedules.

use abide_model::command::{Access, Form, Invoke, Priority, Target};
use abide_model::id::{InvocationId, Millis, PartitionKey};
use abide_model::limits::{BODY_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, KEY_BYTES_MAX};
use abide_model::protocol::scope::{self, Scope};
use abide_model::protocol::{Failure, Header};
use abide_model::trace::set_traceparent;
use abide_sdk::host::Executable;
use abide_sdk::service::{Kind, Options};
use bytes::Bytes;

/// A request to invoke a handler.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HandlerRequest {
    pub key: Option<String>,
    pub input: Bytes,
    pub headers: Vec<Header>,
    /// The earliest start, or 0 for immediately.
    pub execute_at: Millis,
    pub idempotency_key: Option<String>,
    /// Whether the caller may fetch the result later by the invocation's id.
    pub attachable: bool,
    /// Whether the caller does not wait for the result.
    pub one_way: bool,
    /// The partition key of a request that has neither a key nor an idempotency key. `None` draws a random one.
    pub home: Option<PartitionKey>,
}

/// The default retention of completed invocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Results of invocations with an idempotency key and of sends, in ms.
    pub completed_ms: u64,
    /// Journals, in ms; 0 keeps none.
    pub journal_ms: u64,
    /// Results, state and promises of workflows, in ms.
    pub workflow_ms: u64,
}

impl Retention {
    /// Returns how long a handler keeps a result that can be fetched again, in ms.
    #[must_use]
    pub fn result_ms(&self, access: Access, options: &Options) -> u64 {
        let default_ms = if access == Access::Workflow { self.workflow_ms } else { self.completed_ms };
        options.retention.map_or(default_ms, Millis::of)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Inadmissible {
    #[error("{0}")]
    Invalid(String),
    #[error("{what} is longer than {max} bytes")]
    TooLong { what: &'static str, max: usize },
}

impl From<Inadmissible> for Failure {
    fn from(error: Inadmissible) -> Self {
        let code = match error {
            Inadmissible::Invalid(_) => 400,
            Inadmissible::TooLong { .. } => 413,
        };
        Self::new(code, error.to_string())
    }
}

/// Builds an invocation of the handler at index `number`. Fresh ids consist of `now` and random
/// bits from `draw`.
pub fn admit(
    service: &dyn Executable,
    number: usize,
    options: &Options,
    mut request: HandlerRequest,
    kept: Retention,
    now: Millis,
    draw: impl Fn() -> u128,
) -> Result<(InvocationId, Invoke), Inadmissible> {
    let descriptor = service.descriptor();
    let name = &descriptor.name;
    let handler = &descriptor.handlers[number];
    let key = key(service, name, descriptor.kind, request.key, &request.headers)?;
    check_lengths(key.as_deref(), request.idempotency_key.as_deref(), request.input.len())?;
    let runs_once = handler.access == Access::Workflow;
    let id = match (&request.idempotency_key, &key) {
        (Some(_), _) if runs_once => {
            let text = format!("`{name}/{}` takes no idempotency key: a workflow runs once per key", handler.name);
            return Err(Inadmissible::Invalid(text));
        }
        (None, Some(key)) if runs_once => InvocationId::workflow(name, key),
        (Some(given), key) => InvocationId::idempotent(name, key.as_deref(), &handler.name, given),
        (None, Some(key)) => InvocationId::fresh(PartitionKey::of(key), now, draw()),
        (None, None) => {
            let home = request.home.unwrap_or_else(|| PartitionKey(low_half(draw())));
            InvocationId::fresh(home, now, draw())
        }
    };
    let requested = Priority::of_headers(&request.headers).map_err(|error| Inadmissible::Invalid(error.to_string()))?;
    let has_id_of_its_own = !runs_once && request.idempotency_key.is_none();
    let keeps_result = request.attachable || !has_id_of_its_own;
    let retention_ms = if keeps_result { kept.result_ms(handler.access, options) } else { 0 };
    let journal_ms = options.journal_retention.map_or(kept.journal_ms, Millis::of);
    set_traceparent(id, &mut request.headers);
    let invoke = Invoke {
        id: Bytes::copy_from_slice(&id.to_bytes()),
        target: Some(Target {
            service: name.clone(),
            handler: handler.name.clone(),
            key,
            access: handler.access.into(),
            form: handler.form.into(),
            workflow: descriptor.kind == Kind::Workflow,
            priority: requested.or(options.priority).unwrap_or_default().into(),
            waits_for_code: false,
            part: None,
        }),
        input: request.input,
        headers: request.headers,
        execute_at: request.execute_at.0,
        retention_ms,
        // A retained journal prevents the reuse of its id, so the journal of a reusable id must not outlive the result.
        journal_retention_ms: if has_id_of_its_own { journal_ms } else { journal_ms.min(retention_ms) },
        state_ttl_ms: options.state_ttl.map_or(0, Millis::of),
        idempotency_key: request.idempotency_key,
        one_way: request.one_way,
        awakeable_token: match handler.form {
            // Deployments get no token, because their users expect awakeable ids in the protocol's format.
            Form::Flow if service.remote().is_none() => Bytes::copy_from_slice(&draw().to_be_bytes()),
            Form::Flow | Form::Turn | Form::Edit => Bytes::new(),
        },
        ..Invoke::default()
    };
    Ok((id, invoke))
}

/// Checks that the key fits the kind of service.
fn key(
    code: &dyn Executable,
    service: &str,
    kind: Kind,
    given: Option<String>,
    headers: &[Header],
) -> Result<Option<String>, Inadmissible> {
    let reason = match (kind, &given) {
        (Kind::Service, Some(_)) => format!("`{service}` is a service: it takes no key"),
        (Kind::Object | Kind::Workflow, None) => format!("`{service}` has keys: name one"),
        // An empty key is usually a missing id, but programs for Restate use it for a single instance.
        (Kind::Object | Kind::Workflow, Some(key)) if is_empty(key, headers) && code.remote().is_none() => {
            format!("`{service}` was called with an empty key: a key has at least one character")
        }
        (Kind::Service, None) | (Kind::Object | Kind::Workflow, Some(_)) => return Ok(given),
    };
    Err(Inadmissible::Invalid(reason))
}

/// Returns whether the key was empty before the request's scope qualified it. Outside a scope, `⟦eu⟧` is a valid key.
fn is_empty(key: &str, headers: &[Header]) -> bool {
    let is_bare_scope = key.ends_with('⟧') && Scope::split(key).is_some_and(|(_, plain)| plain.is_empty());
    key.is_empty() || is_bare_scope && headers.iter().any(|header| header.key == scope::HEADER)
}

/// Checks the lengths of a request's parts, in bytes, against their limits.
pub fn check_lengths(key: Option<&str>, idempotency_key: Option<&str>, input: usize) -> Result<(), Inadmissible> {
    let lengths = [
        ("the key", key.map_or(0, str::len), KEY_BYTES_MAX),
        ("the idempotency key", idempotency_key.map_or(0, str::len), IDEMPOTENCY_KEY_BYTES_MAX),
        ("the argument", input, BODY_BYTES_MAX),
    ];
    match lengths.into_iter().find(|(_, length, max)| length > max) {
        Some((what, _, max)) => Err(Inadmissible::TooLong { what, max }),
        None => Ok(()),
    }
}

fn low_half(bits: u128) -> u64 {
    u64::try_from(bits & u128::from(u64::MAX)).expect("64 bits")
}
