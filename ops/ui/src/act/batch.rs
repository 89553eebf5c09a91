//! Orders for many invocations. The question fixes the set, and a job applies the order to it.

use abide_api::input::quote;
use abide_api::{Batch, BatchDone, InvocationOrder, Status};
use axum::http::Method;
use maud::html;

use super::panel::hidden;
use super::{Action, Draft, Panel, Reply, Subject};
use crate::api::{ApiError, parse};
use crate::selection::{PendingOrder, SELECTED_MAX};
use crate::visit::Visit;
use crate::{filter, text, widget};

pub(crate) fn action(visit: &Visit, order: InvocationOrder, filter: &str) -> Action {
    Action::new(visit, Subject::Batch, order.word()).with("filter", filter)
}

pub(crate) fn verb(order: InvocationOrder) -> &'static str {
    match order {
        InvocationOrder::Cancel => "Cancel",
        InvocationOrder::Kill => "Kill",
        InvocationOrder::Pause => "Pause",
        InvocationOrder::Resume => "Resume",
        InvocationOrder::Reschedule => "Reschedule",
        InvocationOrder::Restart => "Rerun",
        InvocationOrder::Purge => "Delete",
        InvocationOrder::PurgeJournal => "Delete the journals of",
    }
}

/// Returns the statuses in which an order has an effect.
pub(crate) fn statuses(order: InvocationOrder) -> &'static [Status] {
    use Status::{BackingOff, Completed, Paused, Pending, Running, Scheduled, Suspended};
    match order {
        InvocationOrder::Cancel | InvocationOrder::Kill => {
            &[Scheduled, Pending, Running, BackingOff, Suspended, Paused]
        }
        InvocationOrder::Pause => &[Running, BackingOff, Suspended],
        InvocationOrder::Resume => &[BackingOff, Paused],
        InvocationOrder::Reschedule => &[Scheduled],
        InvocationOrder::Restart | InvocationOrder::Purge | InvocationOrder::PurgeJournal => &[Completed],
    }
}

pub(super) async fn execute(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let Some(token) = draft.fields.filled("sure") else { return question(visit, draft).await.map(Reply::Show) };
    // The job would report the API's refusal only after this response.
    super::permitted(visit, draft)?;
    let selection = visit.selections.take(token).ok_or_else(|| {
        ApiError::invalid(
            "This confirmation was already used, has expired or is from another node. Select the invocations again.",
        )
    })?;
    let page = visit.jobs.begin(visit, token, selection).await;
    page.map(Reply::Open).ok_or_else(|| ApiError::invalid("Too many batch orders are running. Wait for one to finish."))
}

async fn question(visit: &Visit, draft: &Draft) -> Result<Panel, ApiError> {
    let order: InvocationOrder = draft.get("order").parse()?;
    let picked: Vec<_> = draft.fields.iter().filter(|(name, _)| *name == "pick").map(|(_, id)| id).collect();
    let filter = match draft.fields.filled("filter") {
        Some(filter) => filter.to_owned(),
        None if picked.is_empty() => return Err(ApiError::invalid("Select at least one invocation.")),
        None => filter::with_statuses(&filter::with("", "id", &picked.join(",")), statuses(order)),
    };
    let path = format!("/internal/invocations_batch_operations/{order}");
    let body = Batch { filter: Some(filter.clone()), dry_run: true, limit: Some(SELECTED_MAX), ..Batch::default() };
    let tried: BatchDone = parse(&visit.api.send(Method::POST, path, &body).await?)?;
    let matched = tried.matched.unwrap_or_default();
    let ids = tried.invocation_ids.unwrap_or_default();
    if ids.is_empty() {
        return Ok(Panel::message("This action no longer applies to any of the invocations"));
    }
    let label = format!("{} {}", verb(order), text::count(ids.len() as u64, "invocation"));
    let (effect, is_destructive) = match order {
        InvocationOrder::Cancel => ("Their handlers can still undo their work.", true),
        InvocationOrder::Kill => ("They end immediately, and their work is not undone.", true),
        InvocationOrder::Purge | InvocationOrder::PurgeJournal => ("The records cannot be restored.", true),
        InvocationOrder::Restart => {
            ("Each one with a stored journal starts again as a new invocation, unless it was already run again.", false)
        }
        InvocationOrder::Pause => ("They keep their keys until you resume them.", false),
        InvocationOrder::Resume | InvocationOrder::Reschedule => ("Each one starts its next attempt.", false),
    };
    let body = html! {
        p { (effect) " Later matches are not affected." }
        @if order == InvocationOrder::Restart && picked.is_empty() {
            p { "Cancelled invocations are skipped, unless the filter asks for them." }
        }
        @if matched > ids.len() {
            p { (text::number(matched as u64)) " match, but one order takes at most " (text::number(SELECTED_MAX as u64)) ". Repeat it for the rest." }
        }
        (widget::command(&format!("abide invocations {order} --filter {}", quote(&filter))))
        (hidden("sure", &visit.selections.insert(PendingOrder { order, filter, ids })))
    };
    let panel = Panel::question(format!("{label}?"), body, label);
    Ok(if is_destructive { panel.destructive("Keep them") } else { panel })
}
