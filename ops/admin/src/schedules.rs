//! The `/schedules` routes.

mod body;
mod render;

use std::sync::Arc;

use abide_api::Invoked;
use abide_model::error::TOO_LARGE;
use abide_model::id::{InvocationId, Millis};
use abide_model::limits;
use abide_model::protocol::Header;
use abide_model::protocol::credentials::{MASK, is_credential};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, patch};
use bytes::Bytes;

use super::answer::{self, AdminError};
use super::request::Parameters;
use abide_engine::clock;
use abide_engine::engine::{Engine, SCHEDULES_PER_PAGE_MAX};
use abide_engine::request::EngineError;
use abide_engine::schedule::{ScheduleDetails, ScheduleWrite};

const PER_PAGE_DEFAULT: usize = 100;
/// Largest body: the input, headers, and room for the rest with its escapes.
const BODY_BYTES_MAX: usize = 2 * (limits::SCHEDULE_INPUT_BYTES_MAX + limits::HEADER_BYTES_MAX);

/// The engine operations that the schedule routes use. [`Engine`] documents each method.
pub(super) trait Schedules: Clone + Send + Sync + 'static {
    fn write(
        &self,
        name: &str,
        write: ScheduleWrite,
        version: Option<&str>,
    ) -> impl Future<Output = Result<(), EngineError>> + Send;
    fn list(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<ScheduleDetails>, EngineError>> + Send;
    fn describe(&self, name: &str) -> impl Future<Output = Result<ScheduleDetails, EngineError>> + Send;
    fn pause(&self, name: &str) -> impl Future<Output = Result<(), EngineError>> + Send;
    fn resume(&self, name: &str) -> impl Future<Output = Result<(), EngineError>> + Send;
    fn trigger(&self, name: &str) -> impl Future<Output = Result<InvocationId, EngineError>> + Send;
    fn delete(&self, name: &str) -> impl Future<Output = Result<(), EngineError>> + Send;
    fn now(&self) -> Millis;
}

impl Schedules for Engine {
    fn write(
        &self,
        name: &str,
        write: ScheduleWrite,
        version: Option<&str>,
    ) -> impl Future<Output = Result<(), EngineError>> + Send {
        self.schedules_write(name, write, version)
    }

    fn list(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<ScheduleDetails>, EngineError>> + Send {
        self.schedules_list(after, limit)
    }

    fn describe(&self, name: &str) -> impl Future<Output = Result<ScheduleDetails, EngineError>> + Send {
        self.schedules_describe(name)
    }

    fn pause(&self, name: &str) -> impl Future<Output = Result<(), EngineError>> + Send {
        self.schedules_pause(name)
    }

    fn resume(&self, name: &str) -> impl Future<Output = Result<(), EngineError>> + Send {
        self.schedules_resume(name)
    }

    fn trigger(&self, name: &str) -> impl Future<Output = Result<InvocationId, EngineError>> + Send {
        self.schedules_trigger(name)
    }

    fn delete(&self, name: &str) -> impl Future<Output = Result<(), EngineError>> + Send {
        self.schedules_delete(name)
    }

    fn now(&self) -> Millis {
        clock::wall()
    }
}

pub(super) fn router<S: Schedules>(schedules: S) -> Router {
    let one = get(describe::<S>).put(put::<S>).patch(reschedule::<S>).delete(delete::<S>);
    Router::new()
        .route("/schedules", get(list::<S>))
        .route("/schedules/{name}", one)
        .route("/schedules/{name}/{verb}", patch(order::<S>))
        .with_state(Arc::new(schedules))
}

type Shared<S> = State<Arc<S>>;

async fn list<S: Schedules>(State(schedules): Shared<S>, RawQuery(query): RawQuery) -> Result<Response, AdminError> {
    let limit = match Parameters(query.clone()).get("limit") {
        None => PER_PAGE_DEFAULT,
        Some(text) => {
            let known = text.parse().ok().filter(|limit| (1..=SCHEDULES_PER_PAGE_MAX).contains(limit));
            let reason = format!("`limit` must be between 1 and {SCHEDULES_PER_PAGE_MAX}, not '{text}'");
            known.ok_or_else(|| AdminError::invalid(reason))?
        }
    };
    let parameters = Parameters(query);
    let after = parameters.get("after");
    let found = schedules.list(after.as_deref(), limit).await?;
    // A full page always has a cursor, so the last page may be empty.
    let next = found.last().filter(|_| found.len() == limit).map(|last| last.definition().name);
    let page = found.iter().map(|details| render::summary(details, schedules.now())).collect();
    Ok(answer::json(&abide_api::Schedules { schedules: page, next }))
}

async fn describe<S: Schedules>(State(schedules): Shared<S>, Path(name): Path<String>) -> Result<Response, AdminError> {
    described(&*schedules, &name).await
}

async fn put<S: Schedules>(
    State(schedules): Shared<S>,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
    body: Body,
) -> Result<Response, AdminError> {
    let create_only = match Parameters(query).get("create_only").as_deref() {
        None | Some("false") => false,
        Some("true") => true,
        Some(other) => return Err(AdminError::invalid(format!("`create_only` must be true or false, not '{other}'"))),
    };
    let mut body = body::read(&read(body).await?)?;
    let (paused, version) = (body.paused, body.version.take());
    let mut schedule = body::schedule(body, name.clone())?;
    unmask(&*schedules, &name, &mut schedule.headers).await?;
    schedules.write(&name, ScheduleWrite::Put { schedule, create_only, paused }, version.as_deref()).await?;
    described(&*schedules, &name).await
}

/// Replaces masked credentials with their stored values, so that a client can read a schedule and write it back.
async fn unmask<S: Schedules>(schedules: &S, name: &str, headers: &mut [Header]) -> Result<(), AdminError> {
    for header in headers {
        if header.value != MASK || !is_credential(&header.key) {
            continue;
        }
        let stored = match schedules.describe(name).await {
            Err(EngineError::UnknownSchedule { .. }) => Vec::new(),
            found => found?.definition().headers,
        };
        let stored = stored.into_iter().find(|stored| stored.key.eq_ignore_ascii_case(&header.key));
        *header = stored.ok_or_else(|| {
            AdminError::invalid(format!("the header `{}` is masked: send its real value", header.key))
        })?;
    }
    Ok(())
}

async fn reschedule<S: Schedules>(
    State(schedules): Shared<S>,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, AdminError> {
    let mut body = body::read(&read(body).await?)?;
    let version = body.version.take();
    let mut change = body::change(body)?;
    unmask(&*schedules, &name, change.headers.as_deref_mut().unwrap_or_default()).await?;
    schedules.write(&name, ScheduleWrite::Change(change), version.as_deref()).await?;
    described(&*schedules, &name).await
}

async fn order<S: Schedules>(
    State(schedules): Shared<S>,
    Path((name, verb)): Path<(String, String)>,
) -> Result<Response, AdminError> {
    match verb.as_str() {
        "pause" => schedules.pause(&name).await?,
        "resume" => schedules.resume(&name).await?,
        "trigger" => {
            let id = schedules.trigger(&name).await?;
            return Ok(answer::json(&Invoked { invocation_id: id.to_string() }));
        }
        _ => {
            return Err(AdminError::not_found(format!(
                "unknown schedule order '{verb}'; expected pause, resume or trigger"
            )));
        }
    }
    described(&*schedules, &name).await
}

async fn delete<S: Schedules>(State(schedules): Shared<S>, Path(name): Path<String>) -> Result<StatusCode, AdminError> {
    schedules.delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn described<S: Schedules>(schedules: &S, name: &str) -> Result<Response, AdminError> {
    Ok(answer::json(&render::details(&schedules.describe(name).await?, schedules.now())))
}

async fn read(body: Body) -> Result<Bytes, AdminError> {
    to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| {
        let message = format!("the body was cut off, or is larger than {BODY_BYTES_MAX} bytes");
        AdminError::new(StatusCode::PAYLOAD_TOO_LARGE, TOO_LARGE, message)
    })
}

#[cfg(test)]
mod tests;
