//! Lists and describes invocations.

use abide_api::{Invocation, Invocations, Journal, RecordedEntry, Sort, Time};
use abide_engine::engine::Engine;
use abide_inspect::{Cursor, SortCursor};
use abide_model::protocol::Input;
use axum::Router;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;

use super::answer::{self, AdminError};
use super::invoke::{Operator, may_read_secrets};
use super::request::{self, Parameters};

pub(super) fn routes() -> Router<Engine> {
    Router::new()
        .route("/invocations", get(list))
        .route("/invocations/{id}", get(describe))
        .route("/invocations/{id}/journal", get(journal))
        .route("/invocations/{id}/recording", get(record))
}

async fn list(
    State(engine): State<Engine>,
    operator: Operator,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let conceals_causes = !may_read_secrets(&operator);
    let filter = parameters.get("filter").unwrap_or_default();
    let after = parameters.get("after");
    let filter = request::with_stored_names(&engine, &filter);
    let after = after.as_deref();
    let limit = parameters.limit()?;
    // A cursor continues its own kind of list.
    let sort = parameters.parse("sort", str::parse::<Sort>)?.or_else(|| Some(after?.parse::<SortCursor>().ok()?.sort));
    let mut page = match sort.filter(|_| after.is_none_or(|after| after.parse::<Cursor>().is_err())) {
        Some(sort) => engine.search().find(&filter, conceals_causes, sort, limit, after).await?,
        None => {
            let filter = request::filter(&filter)?.concealing_causes(conceals_causes);
            let page = engine.inspection().list(filter, limit, after.map(request::cursor).transpose()?).await?;
            Invocations {
                invocations: page.items,
                next: page.next.map(|next| next.to_string()),
                ..Invocations::default()
            }
        }
    };
    for invocation in &mut page.invocations {
        complete(&engine, invocation);
    }
    Ok(answer::json(&page))
}

/// Describes an invocation, with its reason for waiting and its time breakdown.
async fn describe(State(engine): State<Engine>, Path(id): Path<String>) -> Result<Response, AdminError> {
    let id = request::stored_id(&engine, &id).await?;
    let mut found =
        engine.search().describe_with_recent(id).await?.ok_or_else(|| AdminError::unknown_invocation(id))?;
    complete(&engine, &mut found.summary);
    found.summary.why = engine.inspection().why(id).await;
    if let Some(repeat) = engine.repeat_of(&found.summary).await? {
        found.summary.repeated_as = Some(repeat.to_string());
        found.latest_repeat = Some(engine.latest_repeat(repeat).await?.to_string());
    }
    found.spent = abide_inspect::spent(&found, Time(engine.clock()));
    Ok(answer::json(&found))
}

/// Adds the fields that the invocation's row does not hold.
fn complete(engine: &Engine, invocation: &mut Invocation) {
    invocation.fill_aliases();
    // A turn is never pinned, and a flow only with its first journal entry.
    if invocation.version.is_none()
        && let Some(code) = engine.registry().get(&invocation.target_service_name)
        && code.remote().is_some()
    {
        invocation.deployment_id.clone_from(&code.descriptor().version);
    }
}

async fn journal(
    State(engine): State<Engine>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, AdminError> {
    let id = request::stored_id(&engine, &id).await?;
    let from = parameters.number("from")?;
    let last = parameters.number("last")?;
    let limit = parameters.limit()?;
    let from = match (from, last) {
        (from, None) => from.unwrap_or(0),
        (None, Some(last)) => {
            engine.inspection().journal(id, 0, 0).await?.map_or(0, |page| page.journal_size.saturating_sub(last))
        }
        (Some(_), Some(_)) => return Err(AdminError::invalid("pass either `from` or `last`, not both")),
    };
    if let Some(page) = engine.inspection().journal(id, from, limit).await?.filter(|page| page.journal_size > 0) {
        return Ok(answer::json(&page));
    }
    let mut call = engine.search().describe_with_recent(id).await?.ok_or_else(|| AdminError::unknown_invocation(id))?;
    call.journal.retain(|entry| entry.index >= from);
    let journal_size = call.journal_size;
    let next = call.journal_next;
    Ok(answer::json(&Journal { id: call.summary.id, journal_size, journal: call.journal, next }))
}

async fn record(
    State(engine): State<Engine>,
    Path(id): Path<String>,
    operator: Operator,
) -> Result<Response, AdminError> {
    let id = request::stored_id(&engine, &id).await?;
    let Some(mut recording) = engine.inspection().recording(id).await? else {
        return Err(AdminError::not_found(format!("there is no unfinished flow with the id '{id}'")));
    };
    if !may_read_secrets(&operator) {
        withhold_secrets(&mut recording.journal);
    }
    Ok(answer::json(&recording))
}

/// Removes the secret of the flow's random numbers, and the causes of its failures.
fn withhold_secrets(journal: &mut [RecordedEntry]) {
    if let Some(input) = journal.first_mut()
        && let Some(payload) = Input::withhold_secret(&input.payload.0)
    {
        input.payload.0 = payload;
    }
    for entry in journal {
        if let Some(payload) = abide_inspect::without_cause(entry.code, &entry.payload.0) {
            entry.payload.0 = payload.into();
        }
    }
}
