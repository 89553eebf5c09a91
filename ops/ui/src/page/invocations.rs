//! Invocations that match a filter, each with the reason why it waits, and orders for all of them.

use abide_api::input::quote;
use abide_api::{Finish, Invocation, InvocationOrder, Invocations, Status};
use maud::{Markup, html};

use super::PageContent;
use crate::address::PageAddress;
use crate::api::{AdminClient, ApiError, escaped};
use crate::controls::button;
use crate::text::{self, TimeFormat};

const PER_PAGE: usize = 100;
const BATCH_ORDERS: [(&str, InvocationOrder); 4] = [
    ("Resume", InvocationOrder::Resume),
    ("Pause", InvocationOrder::Pause),
    ("Cancel", InvocationOrder::Cancel),
    ("Kill", InvocationOrder::Kill),
];
/// Shortcuts for common filters.
const QUICK: [(&str, &str); 6] = [
    ("all", ""),
    ("failing or paused", "status=paused,backing-off"),
    ("running", "status=running,suspended"),
    ("waiting for a key", "status=pending"),
    ("scheduled", "status=scheduled"),
    ("failed", "result=failure"),
];

pub(super) async fn page(api: &AdminClient, filter: &str, after: Option<&str>) -> Result<PageContent, ApiError> {
    let after_part = after.map(|after| format!("&after={}", escaped(after))).unwrap_or_default();
    let found =
        api.get::<Invocations>(&format!("/invocations?filter={}&limit={PER_PAGE}{after_part}", escaped(filter))).await;
    Ok(PageContent::new(
        "Invocations",
        html! {
            h1 { "Invocations" }
            form action="/ui/invocations" class="filter" {
                input name="filter" value=(filter) aria-label="Filter" autocomplete="off" spellcheck="false"
                    placeholder="status=paused service=Account key=alice older=1h error=\"no route\"";
                button { "Filter" }
            }
            p class="chips" {
                @for (name, quick) in QUICK {
                    a class="chip" href=(PageAddress::list(quick).address()) aria-current=[(filter == quick).then_some("true")] { (name) }
                }
            }
            (super::part(found, |found| rows(filter, after, &found)))
        },
    ))
}

fn rows(filter: &str, after: Option<&str>, found: &Invocations) -> Markup {
    let next = found
        .next
        .as_ref()
        .map(|next| PageAddress::Invocations { filter: filter.to_owned(), after: Some(next.clone()) });
    html! {
        @if found.invocations.is_empty() && found.next.is_none() {
            p { "No invocation matches." }
        } @else {
            (table(&found.invocations))
        }
        p class="pages" {
            @if after.is_some() { (text::link(&PageAddress::list(filter), "First page")) " " }
            @if let Some(next) = next { (text::link(&next, "Next page")) }
        }
        @if !filter.trim().is_empty() && !found.invocations.is_empty() { (orders(filter)) }
        p class="faint" { "As a command: " code { "abide invocations list" @if !filter.is_empty() { " --filter " (quote(filter)) } } }
    }
}

/// Renders the orders for all matches. The next page shows their number and asks for confirmation.
fn orders(filter: &str) -> Markup {
    html! {
        div class="acts" {
            span class="faint" { "All matches:" }
            @for (word, order) in BATCH_ORDERS {
                (button(&format!("{word}…"), &[("of", "invocations"), ("order", order.word()), ("filter", filter)]))
            }
        }
    }
}

pub(super) fn table(invocations: &[Invocation]) -> Markup {
    html! {
        div class="wide" {
            table class="stack" {
                thead { tr { th { "Target" } th { "Status" } th { "Why" } th class="number" { "Attempts" } th { "Accepted" } } }
                tbody { @for invocation in invocations { (row(invocation)) } }
            }
        }
    }
}

fn row(invocation: &Invocation) -> Markup {
    let failed = invocation.completion_result == Some(Finish::Failure);
    html! {
        tr id=(invocation.id) {
            td { (text::target(&invocation.id, &invocation.target)) }
            td { (text::status(invocation.status, failed)) }
            td class="why" {
                @if let Some(why) = &invocation.why { (text::why(why)) }
                @if let Some(failure) = &invocation.completion_failure { (text::value(failure)) }
            }
            td class="number" { @if invocation.attempt > 1 || invocation.status != Status::Completed { (invocation.attempt) } }
            td { (text::time(invocation.created_at, TimeFormat::Ago)) }
        }
    }
}
