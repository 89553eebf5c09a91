//! The `/schedules` routes.

mod body;
mod render;

use abide_api::Invoked;
use abide_model::error::TOO_LARGE;
use abide_model::limits;
use abide_model::protocol::Header;
use abide_model::protocol::credentials::{MASK, masked};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, patch};
use bytes::Bytes;

use super::answer::{self, AdminError};
use super::idempotency::IdempotencyKey;
use super::invoke::{Operator, check_requirement};
use super::request::Parameters;
use abide_engine::clock;
use abide_engine::engine::{Engine, SCHEDULES_PER_PAGE_MAX};
use abide_engine::request::EngineError;
use abide_engine::schedule::{ScheduleChange, ScheduleWrite};

const PER_PAGE_DEFAULT: usize = 100;
/// Largest body: the input, headers, and room for the rest with its escapes.
const BODY_BYTES_MAX: usize = 2 * (limits::SCHEDULE_INPUT_BYTES_MAX + limits::HEADER_BYTES_MAX);

pub(super) fn routes() -> Router<Engine> {
    let one = get(describe).put(put).patch(reschedule).delete(delete);
    Router::new()
        .route("/schedules", get(list))
        .route("/schedules/{name}", one)
        .route("/schedules/{name}/{order}", patch(order))
}

async fn list(State(engine): State<Engine>, parameters: Parameters) -> Result<Response, AdminError> {
    let limit = match parameters.get("limit") {
        None => PER_PAGE_DEFAULT,
        Some(text) => {
            let known = text.parse().ok().filter(|limit| (1..=SCHEDULES_PER_PAGE_MAX).contains(limit));
            let reason = format!("`limit` must be between 1 and {SCHEDULES_PER_PAGE_MAX}, not '{text}'");
            known.ok_or_else(|| AdminError::invalid(reason))?
        }
    };
    let after = parameters.get("after");
    let found = engine.schedules().list(after.as_deref(), limit).await?;
    // A full page always has a cursor, so the last page may be empty.
    let next = found.last().filter(|_| found.len() == limit).map(|last| last.definition().name);
    let page = found.iter().map(|details| render::summary(details, clock::wall())).collect();
    Ok(answer::json(&abide_api::Schedules { schedules: page, next }))
}

async fn describe(State(engine): State<Engine>, Path(name): Path<String>) -> Result<Response, AdminError> {
    Ok(answer::json(&render::details(&engine.schedules().describe(&name).await?, clock::wall())))
}

async fn put(
    State(engine): State<Engine>,
    Path(name): Path<String>,
    parameters: Parameters,
    operator: Operator,
    body: Body,
) -> Result<Response, AdminError> {
    let create_only = parameters.flag("create_only")?;
    let mut body = body::read(&read(body).await?)?;
    let paused = body.paused;
    let version = body.version.take();
    let mut schedule = body::schedule(body, name.clone())?;
    check_requirement(&engine, &operator, &schedule.service, &schedule.handler, &schedule.input)?;
    unmask(&engine, &name, &mut schedule.headers).await?;
    engine.schedules().write(&name, ScheduleWrite::Put { schedule, create_only, paused }, version.as_deref()).await?;
    changed(&engine, &name).await
}

/// Replaces masked credentials with their stored values, so that a client can read a schedule and write it back.
async fn unmask(engine: &Engine, name: &str, headers: &mut [Header]) -> Result<(), AdminError> {
    for header in headers {
        if !is_masked(header) {
            continue;
        }
        let stored = match engine.schedules().describe(name).await {
            Err(EngineError::UnknownSchedule { .. }) => Vec::new(),
            found => found?.definition().headers,
        };
        let stored = stored
            .into_iter()
            .find(|stored| stored.key.eq_ignore_ascii_case(&header.key) && masked(stored) == header.value.as_str());
        *header = stored.ok_or_else(|| {
            AdminError::invalid(format!("the header `{}` is masked: send its real value", header.key))
        })?;
    }
    Ok(())
}

/// Returns whether `header` has the mask in the place of a secret.
fn is_masked(header: &Header) -> bool {
    let with_secrets = Header { key: header.key.clone(), value: header.value.replace(MASK, "secret") };
    with_secrets.value != header.value && masked(&with_secrets) == header.value.as_str()
}

async fn reschedule(
    State(engine): State<Engine>,
    Path(name): Path<String>,
    operator: Operator,
    body: Body,
) -> Result<Response, AdminError> {
    let mut body = body::read(&read(body).await?)?;
    let version = body.version.take();
    let mut change = body::change(body)?;
    check_target(&engine, &operator, &name, &change).await?;
    unmask(&engine, &name, change.headers.as_deref_mut().unwrap_or_default()).await?;
    engine.schedules().write(&name, ScheduleWrite::Change(change), version.as_deref()).await?;
    changed(&engine, &name).await
}

async fn order(
    State(engine): State<Engine>,
    Path((name, verb)): Path<(String, String)>,
    operator: Operator,
    key: IdempotencyKey,
) -> Result<Response, AdminError> {
    if matches!(verb.as_str(), "resume" | "trigger") {
        check_target(&engine, &operator, &name, &ScheduleChange::default()).await?;
    }
    match verb.as_str() {
        "pause" => engine.schedules().pause(&name).await?,
        "resume" => engine.schedules().resume(&name).await?,
        "trigger" => {
            let id = engine.schedules().trigger_once(&name, key.of("trigger", &name)).await?;
            return Ok(answer::json(&Invoked { invocation_id: id.to_string(), outcome: None }));
        }
        _ => {
            return Err(AdminError::not_found(format!(
                "unknown schedule order '{verb}'; expected pause, resume or trigger"
            )));
        }
    }
    changed(&engine, &name).await
}

/// Checks the requirement of the handler that a schedule invokes after `change`.
async fn check_target(
    engine: &Engine,
    operator: &Operator,
    name: &str,
    change: &ScheduleChange,
) -> Result<(), AdminError> {
    if operator.is_none() {
        return Ok(());
    }
    let stored = engine.schedules().describe(name).await?.definition();
    let service = change.service.as_ref().unwrap_or(&stored.service);
    let handler = change.handler.as_ref().unwrap_or(&stored.handler);
    check_requirement(engine, operator, service, handler, change.input.as_ref().unwrap_or(&stored.input))
}

async fn delete(State(engine): State<Engine>, Path(name): Path<String>) -> Result<StatusCode, AdminError> {
    engine.schedules().delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Describes a schedule after a committed change.
async fn changed(engine: &Engine, name: &str) -> Result<Response, AdminError> {
    let details = engine.schedules().describe(name).await.map_err(EngineError::after_write)?;
    Ok(answer::json(&render::details(&details, clock::wall())))
}

async fn read(body: Body) -> Result<Bytes, AdminError> {
    to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| {
        let message = format!("the body was cut off, or is larger than {BODY_BYTES_MAX} bytes");
        AdminError::new(StatusCode::PAYLOAD_TOO_LARGE, TOO_LARGE, message)
    })
}

#[cfg(test)]
mod tests;
