//! Lists and describes invocations.

use abide_api::{Invocation, Invocations, Time};
use axum::extract::{Path, RawQuery, State};
use axum::response::Response;

use super::Shared;
use super::answer::{self, AdminError};
use super::request::{self, Parameters};
use crate::backend::Backend;

pub(super) async fn list<E: Backend>(
    State(admin): Shared<E>,
    RawQuery(query): RawQuery,
) -> Result<Response, AdminError> {
    let parameters = Parameters(query);
    let filter = request::filter(parameters.get("filter").as_deref().unwrap_or_default())?;
    let after = parameters.get("after").map(|text| request::cursor(&text)).transpose()?;
    let mut page = admin.engine.list(filter, parameters.limit()?, after).await?;
    page.items.iter_mut().for_each(Invocation::fill_aliases);
    Ok(answer::json(&Invocations { invocations: page.items, next: page.next.map(|next| next.to_string()) }))
}

/// Describes an invocation, with its reason for waiting and its time breakdown.
pub(super) async fn describe<E: Backend>(
    State(admin): Shared<E>,
    Path(id): Path<String>,
) -> Result<Response, AdminError> {
    let id = request::id(&id)?;
    let mut found = admin.engine.describe(id).await?.ok_or_else(|| AdminError::unknown_invocation(id))?;
    found.summary.fill_aliases();
    found.summary.why = admin.engine.why(id).await;
    found.spent = abide_inspect::spent(&found, Time(admin.engine.clock()));
    Ok(answer::json(&found))
}

pub(super) async fn journal<E: Backend>(
    State(admin): Shared<E>,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<Response, AdminError> {
    let id = request::id(&id)?;
    let parameters = Parameters(query);
    let (from, limit) = (parameters.number("from")?.unwrap_or(0), parameters.limit()?);
    let page = admin.engine.journal(id, from, limit).await?.ok_or_else(|| AdminError::unknown_invocation(id))?;
    Ok(answer::json(&page))
}

pub(super) async fn record<E: Backend>(
    State(admin): Shared<E>,
    Path(id): Path<String>,
) -> Result<Response, AdminError> {
    let id = request::id(&id)?;
    match admin.engine.recording(id).await? {
        Some(recording) => Ok(answer::json(&recording)),
        None => Err(AdminError::not_found(format!("there is no unfinished flow with the id '{id}'"))),
    }
}
