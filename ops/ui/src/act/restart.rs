//! Runs a completed invocation again: unchanged, with another input, or from a step.

use abide_api::{InvocationDetails, InvocationOrder, JournalEntry, Renewed, RestartBody};
use axum::http::{Method, StatusCode};
use maud::{Html, html};

use super::panel::hidden;
use super::{Draft, Panel, Reply, invocation};
use crate::address::Address;
use crate::api::{ApiError, parse};
use crate::visit::Visit;
use crate::{json, widget};

/// Returns the input if the whole of it is known as text.
fn input(found: &InvocationDetails) -> Option<&str> {
    let value = &found.journal.first().filter(|entry| entry.kind == "Input")?.value;
    (!value.value_cut && value.value_base64.is_none()).then(|| value.value.as_deref().unwrap_or_default())
}

fn has_stored_journal(found: &InvocationDetails) -> bool {
    found.journal_size > 0 && !found.remembered
}

/// Renders the latest repeat with its status, if the invocation has one.
pub(crate) async fn repeat_notice(visit: &Visit, found: &InvocationDetails) -> Html {
    let Some(id) = &found.latest_repeat else { return html! {} };
    let latest = visit.api.get::<InvocationDetails>(Address::new("/invocations").join(id)).await.ok();
    let text = html! {
        "This invocation was already run again. " a href=(Address::invocation(id)) { "Latest run" }
        @if let Some(latest) = latest { ": " (widget::status(&latest)) } @else { ": no longer kept" }
    };
    widget::notice("warn", text)
}

pub(super) async fn panel(visit: &Visit, found: &InvocationDetails, draft: &Draft) -> Panel {
    // The API takes the last entry to keep. The first step has only the input before it.
    let step = |entry: &JournalEntry| {
        let name = entry.name.as_ref().or(entry.target.as_ref()).unwrap_or(&entry.kind);
        let is_step = entry.index > 1 && matches!(entry.kind.as_str(), "Run" | "Call" | "OneWayCall" | "Sleep");
        is_step.then(|| ((entry.index - 1).to_string(), format!("{name} (entry {})", entry.index)))
    };
    let steps: Vec<_> = found.journal.iter().filter_map(step).collect();
    let hint = match input(found) {
        Some(_) => "Change it, or leave it to repeat the call.",
        None if has_stored_journal(found) => "The input cannot be shown here. Leave this empty to use it again.",
        None => "The input was not kept. Enter it again.",
    };
    let notice = repeat_notice(visit, found).await;
    let body = html! {
        @if let Some(latest) = &found.latest_repeat {
            (notice)
            p { "Another run repeats its effects, such as a payment." }
            // The node refuses the form if another repeat has started since.
            (hidden("again", latest))
        } @else {
            p { "This starts a new invocation, which replaces a dead letter of this one." }
        }
        (draft.control("value", "Input").initial(&json::pretty(input(found).unwrap_or_default())).hint(hint).editor())
        @if !steps.is_empty() {
            @if has_stored_journal(found) {
                (draft.control("from", "Start from").hint("Earlier steps keep their results and do not run again.")
                    .select([(String::new(), "The beginning".to_owned())].into_iter().chain(steps)))
            } @else {
                p class="hint" { "All steps run again. To start from a step, set " code { "journal_retention" } " on the handler." }
            }
        }
    };
    if found.latest_repeat.is_some() {
        return Panel::form(format!("Run {} once more?", found.target), body, "Run once more")
            .destructive("Don't run it");
    }
    Panel::form(format!("Run {} again", found.target), body, "Start invocation")
}

pub(super) async fn execute(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let api = &visit.api;
    let found: InvocationDetails = api.get(invocation::path(draft)).await?;
    if found.transaction.is_some() {
        return Err(ApiError::invalid("A part of a transaction cannot run alone. Submit the transaction again."));
    }
    let path =
        draft.once(invocation::path(draft).join(InvocationOrder::Restart.word())).with("again", draft.get("again"));
    let is_unchanged = draft.fields.find("value").is_none_or(|typed| {
        json::pretty(&typed.replace("\r\n", "\n")).trim() == json::pretty(input(&found).unwrap_or_default()).trim()
    });
    let id = if is_unchanged && has_stored_journal(&found) {
        parse::<Renewed>(&api.order(Method::PATCH, path.with("from", draft.get("from"))).await?)?.new_invocation_id
    } else if !draft.get("from").is_empty() {
        return Err(ApiError::invalid("A run from a step needs the stored journal and the same input.").at("from"));
    } else if let Some(input) = draft.json("value")? {
        let at_input = |error: ApiError| if error.status == StatusCode::CONFLICT { error } else { error.at("value") };
        let reply = api.send(Method::PATCH, path, &RestartBody { input }).await.map_err(at_input)?;
        parse::<Renewed>(&reply)?.new_invocation_id
    } else if input(&found) == Some("") {
        parse::<Renewed>(&api.order(Method::PATCH, path.with("empty_input", true)).await?)?.new_invocation_id
    } else {
        return Err(ApiError::invalid("Enter the input, or `null` for none.").at("value"));
    };
    Ok(Reply::Open(Address::invocation(&id)))
}
