//! The progress page of a batch job.

use abide_api::Failed;
use axum::http::StatusCode;
use maud::html;

use super::PageContent;
use crate::act::batch;
use crate::address::Address;
use crate::api::ApiError;
use crate::job::JobState;
use crate::visit::Visit;
use crate::{text, widget};

pub(super) fn page(visit: &Visit, id: &str) -> Result<PageContent, ApiError> {
    // Jobs do not come from the API, so the API cannot check the role.
    if !visit.may(("get", "/invocations")) {
        return Err(ApiError::new(StatusCode::FORBIDDEN, "Your role does not allow this page."));
    }
    let Some(job) = visit.jobs.get(id) else { return unknown(visit) };
    let (refused, examples) = &job.refused;
    let badge = match job.state {
        JobState::Running => widget::badge("busy", "In progress"),
        JobState::Done if *refused > 0 => widget::badge("warn", "Done with refusals"),
        JobState::Done => widget::badge("good", "Done"),
        JobState::Stopped(_) => widget::badge("bad", "Stopped"),
    };
    let title = format!("{} {}", batch::verb(job.order), text::count(job.wanted as u64, "invocation"));
    let row = |failed: &Failed| {
        html! {
            tr {
                td class="title" { (widget::row_link(&Address::invocation(&failed.invocation_id), &failed.invocation_id)) }
                td class="wide" { (text::prose(&failed.error)) }
            }
        }
    };
    let matches = html! { a class="button" href=(Address::list(&job.filter)) { "Show current matches" } };
    let body = html! {
        (widget::heading(html! { (title) " " (badge) }, html! { code { (job.filter) } }, matches))
        section class="card padded" {
            h2 { (text::number(job.succeeded as u64)) " of " (text::number(job.wanted as u64)) " accepted the order" }
            progress aria-label="Progress" max=(job.wanted.max(1)) value=(job.succeeded + refused) {}
            @if let JobState::Stopped(error) = &job.state { (widget::error(error)) }
        }
        @if *refused > 0 {
            (widget::card("Refusals", "", html! {
                (widget::table(&[("Invocation", "w-target"), ("Reason", "")], examples.iter().map(row)))
                footer { (examples.len()) " of " (text::number(*refused as u64)) }
            }))
        }
    };
    Ok(PageContent::new(title, body))
}

/// Reports a job of another process from the address of its page.
fn unknown(visit: &Visit) -> Result<PageContent, ApiError> {
    let missing = || ApiError::new(StatusCode::NOT_FOUND, "This node does not know the job.");
    let order = visit.here.get("order").parse().map_err(|_| missing())?;
    let wanted = visit.here.get("invocations").parse().map_err(|_| missing())?;
    let filter = visit.here.get("filter");
    let title = format!("{} {}", batch::verb(order), text::count(wanted, "invocation"));
    let matches = html! { a class="button" href=(Address::list(filter)) { "Show current matches" } };
    let body = html! {
        (widget::heading(html! { (title) " " (widget::badge("bad", "Outcome unknown")) }, html! { code { (filter) } }, matches))
        section class="card padded" {
            p { "This node does not run the order. If the order's node has stopped, the order has stopped with it." }
            p { "The remaining invocations are then unchanged, so give the order again for them." }
            p { "Its entry in the audit log has the status 200 if it has reached all invocations." }
        }
    };
    Ok(PageContent::new(title, body))
}
