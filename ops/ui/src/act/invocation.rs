//! Orders for one invocation, and answers to its awakeables and signals.

use abide_api::{AnswerBody, InvocationDetails, InvocationOrder, Time, input};
use axum::http::Method;
use maud::html;

use super::{Action, Draft, Panel, Reply, Subject, invalid_form, restart};
use crate::address::Address;
use crate::api::ApiError;
use crate::text;
use crate::visit::Visit;

/// The order that reschedules a delayed call to now.
pub(crate) const START: &str = "start";

pub(crate) fn action(visit: &Visit, order: impl ToString, id: &str) -> Action {
    Action::new(visit, Subject::Invocation, &order.to_string()).with("id", id)
}

pub(super) fn path(draft: &Draft) -> Address {
    Address::new("/invocations").join(draft.get("id"))
}

pub(super) async fn panel(visit: &Visit, draft: &Draft) -> Result<Panel, ApiError> {
    let found: InvocationDetails = visit.api.get(path(draft)).await?;
    let target = &found.target;
    let due = html! { @if let Some(at) = found.scheduled_start_at { p { "The call is due " (text::due(at)) "." } } };
    if draft.get("order") == START {
        return Ok(Panel::question(format!("Start {target} now?"), due, "Start call"));
    }
    Ok(match draft.get("order").parse()? {
        InvocationOrder::Cancel => {
            let effect = if let Some(effect) = effect_on_turns(&found) {
                effect
            } else if found.started_at.is_some() {
                "Its handler can still undo its work."
            } else {
                "It has not started, and will not run."
            };
            Panel::question(format!("Stop {target}?"), effect, "Cancel invocation").destructive("Keep it")
        }
        InvocationOrder::Kill => {
            let effect = "It ends immediately, together with the calls that it made. Its work is not undone.";
            let effect = effect_on_turns(&found).unwrap_or(effect);
            Panel::question(format!("Kill {target}?"), effect, "Kill invocation").destructive("Keep it")
        }
        InvocationOrder::Purge => {
            let effect =
                "The result and the journal are deleted. A request with the same idempotency key will run again.";
            Panel::question(format!("Delete the record of {target}?"), effect, "Delete record").destructive("Keep it")
        }
        InvocationOrder::Reschedule => {
            let body = html! {
                (due)
                (draft.control("delay", "Start in").hint("For example 90s, 15m or 2h 30m").input("text"))
                (draft.control("at", "Or start at").hint(html! { "Time zone: " span data-zone { "UTC" } }).input("datetime-local"))
            };
            Panel::form(format!("Reschedule {target}"), body, "Reschedule call")
        }
        InvocationOrder::Restart => restart::panel(visit, &found, draft).await,
        order if !draft.status().is_success() => Panel::message(format!("Couldn't {order} {target}")),
        _ => return Err(invalid_form()),
    })
}

/// Returns the effect of a cancellation or a kill on a transaction or a prepared turn.
fn effect_on_turns(found: &InvocationDetails) -> Option<&'static str> {
    if found.transaction.is_some() {
        return Some("The whole transaction fails and changes nothing, unless its last part commits first.");
    }
    found.prepared.then_some("The turn fails and changes nothing, unless it commits first.")
}

pub(super) async fn execute(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    if draft.get("order") == START {
        visit.api.order(Method::PATCH, path(draft).join("reschedule").with("delay", "0s")).await?;
        return Ok(Reply::Done("Started the call".to_owned()));
    }
    let order: InvocationOrder = draft.get("order").parse()?;
    let mut path = path(draft).join(order.word());
    let message = match order {
        InvocationOrder::Restart => return restart::execute(visit, draft).await,
        InvocationOrder::Reschedule => {
            path = with_start(&path, draft)?;
            "Rescheduled the call"
        }
        InvocationOrder::Cancel => "Requested the cancellation",
        InvocationOrder::Kill => "Killed the invocation",
        InvocationOrder::Pause => "Requested the pause",
        InvocationOrder::Resume => "Started the next attempt",
        InvocationOrder::Purge => "Deleted the record",
        InvocationOrder::PurgeJournal => "Deleted the journal",
    };
    visit.api.order(Method::PATCH, path).await?;
    Ok(Reply::Done(message.to_owned()))
}

fn with_start(path: &Address, draft: &Draft) -> Result<Address, ApiError> {
    match (draft.fields.filled("delay"), draft.fields.filled("at")) {
        (Some(delay), None) => {
            // The API would read a bare number as milliseconds.
            input::duration(delay).map_err(|error| ApiError::invalid(error).at("delay"))?;
            Ok(path.with("delay", delay))
        }
        (None, Some(at)) => match input::time_or_utc(at).map(Time) {
            Ok(at) if at < Time::now() => Err(ApiError::invalid("This time is in the past.").at("at")),
            Ok(at) => Ok(path.with("at", at)),
            Err(error) => Err(ApiError::invalid(error).at("at")),
        },
        _ => Err(ApiError::invalid("Enter either a delay or a time.").at("delay")),
    }
}

pub(super) fn answer_panel(draft: &Draft) -> Panel {
    let body = html! {
        (draft.control("value", "Value").editor())
        (draft.control("failure", "Or reject with this error").input("text"))
    };
    Panel::form("Answer the invocation", body, "Send answer").on_failure("Couldn't send the answer".to_owned())
}

pub(super) async fn answer(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let Some((kind @ ("awakeables" | "signals"), name)) = draft.get("order").split_once('/') else {
        return Err(invalid_form());
    };
    let body = AnswerBody { value: draft.json("value")?, failure: draft.fields.filled("failure").map(str::to_owned) };
    visit.api.send(Method::POST, path(draft).join(kind).join(name), &body).await.map_err(|error| error.at("value"))?;
    Ok(Reply::Done("Sent the answer".to_owned()))
}
