//! Runs a completed invocation again: unchanged, with another input, or from a step.

use abide_api::{InvocationDetails, InvocationOrder, InvokeBody, Invoked, JournalEntry, Renewed, RestartBody};
use axum::http::Method;
use maud::html;

use super::{Draft, Panel, Reply, call, invocation};
use crate::address::Address;
use crate::api::{ApiError, parse};
use crate::json;
use crate::visit::Visit;

/// Returns the input if the whole of it is known as text.
fn input(found: &InvocationDetails) -> Option<&str> {
    let value = &found.journal.first().filter(|entry| entry.kind == "Input")?.value;
    (!value.value_cut && value.value_base64.is_none()).then(|| value.value.as_deref().unwrap_or_default())
}

fn has_stored_journal(found: &InvocationDetails) -> bool {
    found.journal_size > 0 && !found.remembered
}

pub(super) fn panel(found: &InvocationDetails, draft: &Draft) -> Panel {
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
    let body = html! {
        p { "This starts a new invocation." }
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
    Panel::form(format!("Run {} again", found.target), body, "Start invocation")
}

pub(super) async fn execute(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let api = &visit.api;
    let found: InvocationDetails = api.get(invocation::path(draft)).await?;
    if found.transaction.is_some() {
        return Err(ApiError::invalid("A part of a transaction cannot run alone. Submit the transaction again."));
    }
    let path = draft.once(invocation::path(draft).join(InvocationOrder::Restart.word()));
    let is_unchanged = draft.fields.find("value").is_none_or(|typed| {
        json::pretty(&typed.replace("\r\n", "\n")).trim() == json::pretty(input(&found).unwrap_or_default()).trim()
    });
    let id = if is_unchanged && has_stored_journal(&found) {
        parse::<Renewed>(&api.order(Method::PATCH, path.with("from", draft.get("from"))).await?)?.new_invocation_id
    } else if !draft.get("from").is_empty() {
        return Err(ApiError::invalid("A run from a step needs the stored journal and the same input.").at("from"));
    } else if let Some(input) = draft.json("value")? {
        let reply = api.send(Method::PATCH, path, &RestartBody { input }).await.map_err(|error| error.at("value"))?;
        parse::<Renewed>(&reply)?.new_invocation_id
    } else if input(&found) == Some("") {
        let path = draft.once(call::path(&found.target_service_name, &found.target_handler_name).join("invoke"));
        let body = InvokeBody { key: found.target_service_key.clone(), input: None, delay: None };
        parse::<Invoked>(&api.send(Method::POST, path, &body).await?)?.invocation_id
    } else {
        return Err(ApiError::invalid("Enter the input, or `null` for none.").at("value"));
    };
    Ok(Reply::Open(Address::invocation(&id)))
}
