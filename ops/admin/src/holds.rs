//! Lists holds, and pauses and resumes code.
//!
//! Keys arrive only in the body, because paths reach the logs of nodes and proxies.

use abide_api::{BlockedCall, Hold, Holds, PauseBody, ResumeBody, Resumed};
use abide_engine::engine::{self, Engine};
use abide_model::hold::{HoldCause, HoldScope};
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};

use super::answer::{self, AdminError};
use super::request::{self, Parameters};

pub(super) fn routes() -> Router<Engine> {
    Router::new().route("/holds", get(list)).route("/holds/pause", post(pause)).route("/holds/resume", post(resume))
}

async fn list(State(engine): State<Engine>) -> Response {
    let holds = engine.holds().list().iter().map(Hold::from).collect();
    let blocked = engine.holds().slow_calls().iter().map(|slow| BlockedCall::new(slow.node, &slow.call)).collect();
    answer::json(&Holds { holds, blocked })
}

async fn pause(State(engine): State<Engine>, body: Bytes) -> Result<Response, AdminError> {
    let PauseBody { service, handler, key, reason } = request::json(&body)?;
    let scope = scope(ResumeBody { service, handler, key, invocation: None })?;
    if reason.as_deref() != Some(Hold::IMPORT_REASON) {
        refuse_import_pause(&engine, |paused| *paused == scope)?;
    }
    let hold = engine.holds().pause(scope, reason.unwrap_or_default()).await?;
    Ok(answer::json(&Hold::from(&hold)))
}

async fn resume(State(engine): State<Engine>, parameters: Parameters, body: Bytes) -> Result<Response, AdminError> {
    let scope = scope(request::json(&body)?)?;
    if parameters.parse("force", str::parse::<bool>)? != Some(true) {
        refuse_import_pause(&engine, |paused| scope.includes(paused))?;
    }
    let ended = engine.holds().resume(scope.clone()).await?.iter().map(Hold::from).collect();
    // A hold can outlive its handler.
    let service = engine.registry().stored_name(&scope.service).to_owned();
    let scope = engine::Holds::resolve(engine.registry(), scope.clone()).unwrap_or(HoldScope { service, ..scope });
    let mut remaining = engine.holds().list();
    let is_released = engine.holds().copy_hold(&scope).is_none();
    remaining.retain(|hold| overlap(&hold.scope, &scope) && !(is_released && hold.cause() == HoldCause::Restored));
    let remaining = remaining.iter().map(Hold::from).collect();
    Ok(answer::json(&Resumed { ended, remaining }))
}

/// Without its pause, a service would answer from missing state, and run finished workflows again.
fn refuse_import_pause(engine: &Engine, is_changed: impl Fn(&HoldScope) -> bool) -> Result<(), AdminError> {
    match engine.holds().list().iter().filter(|hold| is_changed(&hold.scope)).map(Hold::from).find(Hold::is_import) {
        Some(Hold { service, .. }) => Err(AdminError::conflict(format!(
            "the data of `{service}` is incomplete; `abide import restate` resumes it, so run that again if it has stopped"
        ))),
        None => Ok(()),
    }
}

fn scope(ResumeBody { service, handler, key, invocation }: ResumeBody) -> Result<HoldScope, AdminError> {
    // An unset variable of a script must not widen the order.
    for (name, value) in [("service", Some(&service)), ("handler", handler.as_ref()), ("key", key.as_ref())] {
        if value.is_some_and(String::is_empty) {
            return Err(AdminError::invalid(format!("`{name}` must not be empty")));
        }
    }
    let part = |name: Option<String>| name.filter(|name| name != "*").unwrap_or_default();
    let invocation = invocation.as_deref().map(request::id).transpose()?;
    Ok(HoldScope {
        service: part(Some(service)),
        handler: part(handler),
        key: key.unwrap_or_default(),
        invocation: invocation.map(|id| id.to_bytes().to_vec()).unwrap_or_default(),
    })
}

/// Returns whether some call lies in both scopes.
fn overlap(first: &HoldScope, second: &HoldScope) -> bool {
    let meet = |first: &[u8], second: &[u8]| first.is_empty() || second.is_empty() || first == second;
    meet(first.service.as_bytes(), second.service.as_bytes())
        && meet(first.handler.as_bytes(), second.handler.as_bytes())
        && meet(first.key.as_bytes(), second.key.as_bytes())
        && meet(&first.invocation, &second.invocation)
}
