//! Lets operators invoke handlers, complete awakeables and send signals. Restate's admin API has no such routes.

use std::sync::Arc;
use std::time::Duration;

use abide_api::{AnswerBody, Identity, InvokeBody, Invoked, input, span};
use abide_engine::engine::{Engine, SendOptions};
use abide_model::command::Access;
use abide_model::error::{NOT_PERMITTED, TOO_LARGE};
use abide_model::id::{AwakeableId, InvocationId, Millis};
use abide_model::limits;
use abide_model::protocol::{Failure, SignalId, SignalResult, Value, Void};
use axum::Router;
use axum::body::Bytes as Body;
use axum::extract::{Extension, Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;
use serde_json::value::RawValue;

use super::answer::{self, AdminError};
use super::idempotency::IdempotencyKey;
use super::orders::effect_of;
use super::request::{self, Parameters};
use abide_engine::request::{InvokeRequest, permission};

const WAIT_MAX: Duration = Duration::from_secs(60);
/// The shortest retention of a result that an idempotency key or a waiting operator depends on.
const RETENTION_MIN: Duration = Duration::from_secs(10 * 60);

/// The verified sender of a request, or `None` if the node requires no token.
pub(super) type Operator = Option<Extension<Arc<Identity>>>;

/// Returns whether the sender may read the secrets of random numbers, and the causes of failures.
pub(super) fn may_read_secrets(operator: &Operator) -> bool {
    operator.as_ref().is_none_or(|Extension(identity)| identity.has_role(abide_api::Role::Operate))
}

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/services/{name}/handlers/{handler}/invoke", post(invoke))
        .route("/invocations/{id}/awakeables/{number}", post(complete))
        .route("/invocations/{id}/signals/{name}", post(send))
}

/// Refuses an operator that lacks the role or claim which a handler, or any part of a transaction, requires.
pub(super) fn check_requirement(
    engine: &Engine,
    operator: &Operator,
    service: &str,
    handler: &str,
    input: &Bytes,
) -> Result<(), AdminError> {
    let Some(Extension(identity)) = operator else { return Ok(()) };
    let Err(refusal) = permission::check_request(identity, engine.registry(), service, handler, input) else {
        return Ok(engine.authorizer().check_peer_requirements(identity, service, handler, input)?);
    };
    check_claims(identity)?;
    Err(AdminError::new(StatusCode::FORBIDDEN, NOT_PERMITTED, refusal.0))
}

/// Refuses an identity without its claims, because a handler may decide by the absence of one.
fn check_claims(identity: &Identity) -> Result<(), AdminError> {
    let message = "your claims do not fit into a session of the web UI; \
                   use the `abide` command, or select fewer with `auth.jwt.handler_claims`";
    if identity.claims_omitted { Err(AdminError::new(StatusCode::FORBIDDEN, NOT_PERMITTED, message)) } else { Ok(()) }
}

/// Invokes a public or private handler. Responds once the invocation is accepted, or with `wait` once it has ended.
async fn invoke(
    State(engine): State<Engine>,
    Path((service, handler)): Path<(String, String)>,
    operator: Operator,
    parameters: Parameters,
    IdempotencyKey(idempotency_key): IdempotencyKey,
    body: Body,
) -> Result<Response, AdminError> {
    let wait = parameters.parse("wait", input::duration)?;
    if wait > Some(WAIT_MAX) {
        return Err(AdminError::invalid(format!("`wait` must be at most {}", span(WAIT_MAX))));
    }
    let InvokeBody { key, input, delay } = request::json(&body)?;
    let now = engine.clock();
    let execute_at = delay.map(|delay| request::time(None, Some(&delay), now)).transpose()?;
    let input = input.map_or_else(Bytes::new, bytes);
    let request =
        InvokeRequest { service, handler, key, input, execute_at, idempotency_key, ..InvokeRequest::default() };
    // The failure of a call that starts only after the wait has no recipient, so it needs a dead letter.
    let awaited = wait.filter(|wait| execute_at.is_none_or(|start| start < now.plus(Millis::of(*wait))));
    let options = SendOptions {
        retention: if wait.is_some() { RETENTION_MIN } else { Duration::ZERO },
        awaited: awaited.unwrap_or_default(),
        repeat: None,
    };
    let id = start(&engine, &operator, request, options).await?;
    let ended = match wait {
        // The invocation exists now, so a failure to wait for it must not look like a refusal.
        Some(wait) => tokio::time::timeout(wait, engine.attach(id)).await.ok().and_then(Result::ok),
        None => None,
    };
    let outcome = ended.and_then(|completion| abide_inspect::outcome(&completion.outcome));
    Ok(answer::json(&Invoked { invocation_id: id.to_string(), outcome }))
}

/// Sends an operator's invocation.
pub(super) async fn start(
    engine: &Engine,
    operator: &Operator,
    mut request: InvokeRequest,
    mut options: SendOptions,
) -> Result<InvocationId, AdminError> {
    check_requirement(engine, operator, &request.service, &request.handler, &request.input)?;
    if let Some(Extension(identity)) = operator {
        check_claims(identity)?;
        abide_engine::request::permission::add_caller(&mut request.headers, identity);
    }
    if request.input.len() > limits::BODY_BYTES_MAX {
        let text = format!("the input is larger than {} bytes", limits::BODY_BYTES_MAX);
        return Err(AdminError::new(StatusCode::PAYLOAD_TOO_LARGE, TOO_LARGE, text));
    }
    if is_workflow_run(engine, &request.service, &request.handler) {
        // A workflow runs once per key anyway.
        request.idempotency_key = None;
        options.retention = Duration::ZERO;
    } else if request.idempotency_key.is_some() {
        options.retention = RETENTION_MIN;
    }
    Ok(engine.send_with(request, options).await?.invocation)
}

pub(super) fn is_workflow_run(engine: &Engine, service: &str, handler: &str) -> bool {
    let found = engine.registry().handler(service, handler);
    found.is_ok_and(|(code, number)| code.descriptor().handlers[number].access == Access::Workflow)
}

/// Completes an awakeable of an invocation, by its number.
async fn complete(
    State(engine): State<Engine>,
    Path((id, number)): Path<(String, String)>,
    body: Body,
) -> Result<Response, AdminError> {
    let number = number.parse().ok().filter(|number| *number >= AwakeableId::FIRST_SIGNAL);
    let number = number
        .ok_or_else(|| AdminError::invalid(format!("awakeable numbers start at {}", AwakeableId::FIRST_SIGNAL)))?;
    signal(State(engine), &id, SignalId::Index(number), &body).await
}

async fn send(
    State(engine): State<Engine>,
    Path((id, name)): Path<(String, String)>,
    body: Body,
) -> Result<Response, AdminError> {
    if name.len() > limits::NAME_BYTES_MAX {
        return Err(AdminError::invalid(format!("a signal name must not exceed {} bytes", limits::NAME_BYTES_MAX)));
    }
    signal(State(engine), &id, SignalId::Name(name), &body).await
}

async fn signal(State(engine): State<Engine>, id: &str, signal: SignalId, body: &Body) -> Result<Response, AdminError> {
    let id = request::stored_id(&engine, id).await?;
    let AnswerBody { value, failure } = if body.is_empty() { AnswerBody::default() } else { request::json(body)? };
    let result = match (value, failure) {
        (None, None) => SignalResult::Void(Void {}),
        (Some(value), None) => SignalResult::Value(Value { content: bytes(value) }),
        (None, Some(reason)) => SignalResult::Failure(Failure::new(500, reason)),
        (Some(_), Some(_)) => return Err(AdminError::invalid("pass either `value` or `failure`, not both")),
    };
    effect_of(id, engine.answer(id, signal, result).await?).map(|_| StatusCode::OK.into_response())
}

pub(super) fn bytes(json: Box<RawValue>) -> Bytes {
    Bytes::from(Box::<str>::from(json).into_string())
}
