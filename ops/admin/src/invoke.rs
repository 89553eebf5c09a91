//! Lets operators invoke handlers, complete awakeables and send signals. Restate's admin API has no such routes.

use abide_api::{AnswerBody, InvokeBody, Invoked};
use abide_engine::engine::Engine;
use abide_model::effect::Answer;
use abide_model::error::TOO_LARGE;
use abide_model::id::AwakeableId;
use abide_model::limits;
use abide_model::protocol::{Failure, SignalId, SignalResult, Value, Void};
use axum::Router;
use axum::body::Bytes as Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;
use serde_json::value::RawValue;

use super::answer::{self, AdminError};
use super::request;
use abide_engine::request::InvokeRequest;

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/services/{name}/handlers/{handler}/invoke", post(invoke))
        .route("/invocations/{id}/awakeables/{number}", post(complete))
        .route("/invocations/{id}/signals/{name}", post(send))
}

/// Invokes a public or private handler, and responds once the invocation is accepted.
async fn invoke(
    State(engine): State<Engine>,
    Path((service, handler)): Path<(String, String)>,
    body: Body,
) -> Result<Response, AdminError> {
    let InvokeBody { key, input, delay } = request::json(&body)?;
    let now = engine.clock();
    let execute_at = delay.map(|delay| request::time(None, Some(&delay), now)).transpose()?;
    let input = input.map_or_else(Bytes::new, bytes);
    if input.len() > limits::BODY_BYTES_MAX {
        let text = format!("the input is larger than {} bytes", limits::BODY_BYTES_MAX);
        return Err(AdminError::new(StatusCode::PAYLOAD_TOO_LARGE, TOO_LARGE, text));
    }
    let request = InvokeRequest { service, handler, key, input, execute_at, ..InvokeRequest::default() };
    let accepted = engine.send(engine.traced(request)).await?;
    Ok(answer::json(&Invoked { invocation_id: accepted.invocation.to_string(), outcome: None }))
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
    let id = request::id(id)?;
    let AnswerBody { value, failure } = if body.is_empty() { AnswerBody::default() } else { request::json(body)? };
    let result = match (value, failure) {
        (None, None) => SignalResult::Void(Void {}),
        (Some(value), None) => SignalResult::Value(Value { content: bytes(value) }),
        (None, Some(reason)) => SignalResult::Failure(Failure::new(500, reason)),
        (Some(_), Some(_)) => return Err(AdminError::invalid("pass either `value` or `failure`, not both")),
    };
    match engine.answer(id, signal, result).await? {
        Answer::Done | Answer::Appended | Answer::Created(_) | Answer::Node(_) => Ok(StatusCode::OK.into_response()),
        Answer::NotFound => Err(AdminError::unknown_invocation(id)),
        Answer::AlreadyCompleted => Err(AdminError::already_completed(id)),
        Answer::Refused(failure) => Err(AdminError::refused(&failure)),
    }
}

fn bytes(json: Box<RawValue>) -> Bytes {
    Bytes::from(Box::<str>::from(json).into_string())
}
