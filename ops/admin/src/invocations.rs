//! Lists and describes invocations.

use abide_api::{Invocation, Invocations, Time};
use abide_engine::engine::Engine;
use axum::Router;
use axum::extract::{Path, RawQuery, State};
use axum::response::Response;
use axum::routing::get;

use super::answer::{self, AdminError};
use super::request::{self, Parameters};

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/invocations", get(list))
        .route("/invocations/{id}", get(describe))
        .route("/invocations/{id}/journal", get(journal))
        .route("/invocations/{id}/recording", get(record))
}

async fn list(State(engine): State<Engine>, RawQuery(query): RawQuery) -> Result<Response, AdminError> {
    let parameters = Parameters(query);
    let filter = request::filter(parameters.get("filter").as_deref().unwrap_or_default())?;
    let after = parameters.get("after").map(|text| request::cursor(&text)).transpose()?;
    let mut page = engine.list(filter, parameters.limit()?, after).await?;
    page.items.iter_mut().for_each(Invocation::fill_aliases);
    Ok(answer::json(&Invocations {
        invocations: page.items,
        next: page.next.map(|next| next.to_string()),
        ..Invocations::default()
    }))
}

/// Describes an invocation, with its reason for waiting and its time breakdown.
async fn describe(State(engine): State<Engine>, Path(id): Path<String>) -> Result<Response, AdminError> {
    let id = request::id(&id)?;
    let mut found = engine.describe(id).await?.ok_or_else(|| AdminError::unknown_invocation(id))?;
    found.summary.fill_aliases();
    found.summary.why = engine.why(id).await;
    found.spent = abide_inspect::spent(&found, Time(engine.clock()));
    Ok(answer::json(&found))
}

async fn journal(
    State(engine): State<Engine>,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<Response, AdminError> {
    let id = request::id(&id)?;
    let parameters = Parameters(query);
    let (from, limit) = (parameters.number("from")?.unwrap_or(0), parameters.limit()?);
    let page = engine.journal(id, from, limit).await?.ok_or_else(|| AdminError::unknown_invocation(id))?;
    Ok(answer::json(&page))
}

async fn record(State(engine): State<Engine>, Path(id): Path<String>) -> Result<Response, AdminError> {
    let id = request::id(&id)?;
    match engine.recording(id).await? {
        Some(recording) => Ok(answer::json(&recording)),
        None => Err(AdminError::not_found(format!("there is no unfinished flow with the id '{id}'"))),
    }
}
