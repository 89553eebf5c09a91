//! The state editor. An edit fails if the state has changed since the form was opened, and the form then shows both
//! values.

use abide_api::{Collection, EXPECTED_VERSION, Edited, State, StateChange};
use axum::http::{Method, StatusCode};
use maud::html;

use super::panel::hidden;
use super::{Draft, Panel, Reply};
use crate::address::Address;
use crate::api::{ApiError, parse};
use crate::visit::Visit;
use crate::widget::{self, value};
use crate::{json, text};

fn path(draft: &Draft) -> Address {
    Address::new("/services").join(draft.get("service")).join("state").join(draft.get("key"))
}

pub(super) async fn panel(visit: &Visit, draft: &Draft) -> Result<Panel, ApiError> {
    let state: State = visit.api.get(path(draft)).await?;
    let field = draft.get("field");
    let object = format!("{}/{}", state.service, state.key);
    let stored = state.fields.get(field).map_or("", |value| value.get());
    let common = html! {
        (hidden("key", draft.get("key"))) (hidden("field", field)) (hidden("version", draft.version(&state.version)))
        @if state.queued > 0 {
            (widget::notice("", format!("The edit waits behind {}. It fails if the state changes first.", text::count(state.queued, "call"))))
        }
    };
    let collection = state.collections.get(field).map(Collection::words);
    if draft.get("order") == "clear" {
        let body = html! {
            (common)
            @if let Some(collection) = collection { p { "This deletes the " (collection) "." } } @else { (value::block(stored, "value")) }
        };
        return Ok(
            Panel::question(format!("Delete `{field}` of {object}?"), body, "Delete field").destructive("Keep it")
        );
    }
    if let Some(collection) = collection {
        // The editor starts empty, so that a plain submission cannot discard the entries.
        let body = html! {
            (common)
            (widget::notice("warn", format!("This replaces the {collection}. Enter a JSON object for a map, or an array for a log.")))
            (draft.control("value", "New entries").editor())
        };
        let panel = Panel::form(format!("Replace `{field}` of {object}"), body, "Replace entries");
        return Ok(panel.on_failure(format!("Couldn't replace `{field}`")).destructive("Keep them"));
    }
    let is_conflict = draft.status() == StatusCode::CONFLICT;
    let body = html! {
        (common)
        (draft.control("value", if is_conflict { "Yours" } else { "Value" }).initial(&json::pretty(stored)).editor())
        @if is_conflict {
            section {
                h2 { "Theirs, stored now" }
                @if stored.is_empty() { p { "The field has no JSON value now." } } @else { (value::block(stored, "their value")) }
            }
            section { h2 { "Difference from theirs to yours" } (value::difference(stored, draft.get("value"))) }
        }
    };
    let panel =
        Panel::form(format!("Edit `{field}` of {object}"), body, if is_conflict { "Overwrite theirs" } else { "Save" });
    let panel = panel.on_failure(format!("Couldn't save `{field}`"));
    Ok(if is_conflict { panel.destructive("Keep theirs") } else { panel })
}

/// Replaces the API's comparison of versions, which the UI does not show.
fn explain(error: ApiError) -> ApiError {
    if error.status == StatusCode::CONFLICT && error.message.contains(EXPECTED_VERSION) {
        return ApiError::new(error.status, "The object has changed since you opened this form.");
    }
    error.at("value")
}

pub(super) async fn execute(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let field = draft.get("field");
    let mut change = StateChange { version: Some(draft.get("version").to_owned()), ..StateChange::default() };
    let done = if draft.get("order") == "clear" {
        change.clear.push(field.to_owned());
        "Deleted"
    } else {
        let value = draft.json("value")?.ok_or_else(|| ApiError::invalid("Enter a value.").at("value"))?;
        change.set.insert(field.to_owned(), value);
        "Saved"
    };
    let edited: Edited = parse(&visit.api.send(Method::PATCH, path(draft), &change).await.map_err(explain)?)?;
    // A queued edit can still fail, and its page shows that.
    Ok(if edited.applied {
        Reply::Done(format!("{done} {field}"))
    } else {
        Reply::Open(Address::invocation(&edited.invocation_id))
    })
}
