//! The page of one invocation: its wait chain, timeline, failures and available orders.

use abide_api::{
    Attempt, Cause, Column, Fact, Finish, InvocationDetails, InvocationOrder, Next, Outcome, Status, WhyLink,
};
use axum::http::StatusCode;
use maud::{Markup, html};

use super::{PageContent, timeline};
use crate::address::PageAddress;
use crate::api::{AdminClient, ApiError, escaped};
use crate::controls::{button, confirmed, hidden};
use crate::text::{self, TimeFormat};

/// The columns that the page shows elsewhere.
const HEADER_COLUMNS: [&str; 7] = ["target", "service", "handler", "key", "due", "result", "journal"];

pub(super) async fn page(api: &AdminClient, id: &str) -> Result<PageContent, ApiError> {
    let found: InvocationDetails = match api.get(&format!("/invocations/{}", escaped(id))).await {
        Err(fault) if fault.status == StatusCode::NOT_FOUND => return Ok(gone(id)),
        found => found?,
    };
    let failed = found.completion_result == Some(Finish::Failure);
    Ok(PageContent::new(
        found.target.clone(),
        html! {
            h1 { (found.target) " " (text::status(found.status, failed)) }
            @if let Some(why) = &found.why {
                p class="sentence" { "It " (text::why(why)) "." }
                @if why.links.len() > 1 { (chain(&why.links[1..])) }
                @if let Some(last) = why.last() { (answer(last, id)) }
            }
            @if let Some(at) = found.asked_to_stop().filter(|_| found.status != Status::Completed) {
                p class="sentence" { "Cancellation was requested " (text::time(at, text::TimeFormat::Ago)) "." }
            }
            (outcome(&found))
            (orders(&found))
            (timeline::spent(&found))
            (timeline::show(&found))
            (attempts(&found))
            (facts(&found))
            p class="faint" { "As a command: " code { "abide invocations describe " (found.id) } }
        },
    ))
}

/// Renders the page of an unknown invocation. An open page also changes to this when its invocation ends and is not retained.
fn gone(id: &str) -> PageContent {
    let body = html! {
        h1 { "Invocation not found" }
        p class="sentence" { "It has ended and was not retained, or it never existed: " code { (id) } "." }
        p {
            "By default, results of requests are kept for a day. Other invocations stay in memory while there is \
             room. Set "
            code { "journal_retention" } " on a handler to keep them longer."
        }
    };
    PageContent { status: StatusCode::NOT_FOUND, title: "Invocation not found".to_owned(), body }
}

/// Renders the wait chain.
fn chain(links: &[WhyLink]) -> Markup {
    html! {
        ol class="chain" aria-label="Wait chain" {
            @for link in links {
                li { (text::target(&link.invocation_id, &link.target)) " " (text::why(&abide_api::Why::new(vec![link.clone()]))) }
            }
        }
    }
}

/// Renders a form that supplies the value that the last link waits for, if an operator can supply it.
fn answer(last: &WhyLink, page: &str) -> Markup {
    let (order, what) = match &last.cause {
        Cause::Awakeable { signal } => (format!("awakeables/{signal}"), "the awakeable".to_owned()),
        Cause::Signal { name } => (format!("signals/{}", escaped(name)), format!("signal `{name}`")),
        _ => return html! {},
    };
    let back = PageAddress::Invocation { id: page.to_owned() }.address();
    let about = [("of", "answer"), ("order", order.as_str()), ("id", last.invocation_id.as_str()), ("back", &back)];
    html! {
        form method="post" action="/ui/do" class="answer" {
            (hidden(&about))
            label { "Answer " (what) " of " (last.target) " with " input name="value" placeholder="JSON, such as \"yes\"" autocomplete="off"; }
            button class="strong" { "Answer" }
        }
    }
}

fn outcome(found: &InvocationDetails) -> Markup {
    html! {
        @match &found.outcome {
            Some(Outcome::Success { value, .. }) => p class="sentence" { "It returned " (text::content(value)) },
            Some(Outcome::Failure { failure }) => p class="sentence" { "It failed: " (text::failure(failure)) },
            None => {}
        }
    }
}

/// Renders the orders that the invocation's status allows.
fn orders(found: &InvocationDetails) -> Markup {
    let id = found.id.as_str();
    let back = PageAddress::Invocation { id: id.to_owned() }.address();
    let order =
        |order: InvocationOrder| [("of", "invocation"), ("order", order.word()), ("id", id), ("back", back.as_str())];
    let over = found.status == Status::Completed;
    html! {
        div class="acts" {
            @match found.status {
                Status::BackingOff => (button("Retry now", &order(InvocationOrder::Resume))),
                Status::Paused => (button("Resume", &order(InvocationOrder::Resume))),
                Status::Scheduled => {
                    form method="post" action="/ui/do" class="act" {
                        (hidden(&order(InvocationOrder::Reschedule)))
                        label { "Start in " input name="delay" value="1m" size="5"; }
                        button { "Reschedule" }
                    }
                }
                Status::Running | Status::Suspended => (button("Pause", &order(InvocationOrder::Pause))),
                Status::Pending | Status::Completed | Status::Unknown => {}
            }
            @if over {
                @if found.journal_size > 0 && !found.remembered {
                    (confirmed("Run again", "Start a new invocation with the same input?", &order(InvocationOrder::Restart)))
                }
                @if found.expires_at.is_some() { (confirmed("Delete record", "Delete the result and the journal?", &order(InvocationOrder::Purge))) }
            } @else {
                (confirmed("Cancel", "Stop this invocation? Its handler can still undo its work.", &order(InvocationOrder::Cancel)))
                (confirmed("Kill", "End this invocation immediately? Its work is not undone.", &order(InvocationOrder::Kill)))
            }
        }
    }
}

fn attempts(found: &InvocationDetails) -> Markup {
    let row = |attempt: &Attempt| {
        html! {
            tr {
                td { (text::time(attempt.failed_at, TimeFormat::Clock)) }
                td class="number" { (attempt.attempt) }
                td class="why" { @if let Some(failure) = &attempt.failure { (text::failure(failure)) } }
                td {
                    @match attempt.next {
                        Some(Next::RetryAfterMs(ms)) => { "retry after " (abide_api::span(std::time::Duration::from_millis(ms))) }
                        Some(Next::Pause) => { "paused" }
                        Some(Next::Fail) => { "failed" }
                        None => {}
                    }
                }
            }
        }
    };
    html! {
        @if !found.attempts.is_empty() {
            h2 { (text::count(found.attempts_failed.into(), "failed attempt")) }
            @if found.attempts_failed as usize > found.attempts.len() { p class="faint" { "The last " (found.attempts.len()) ":" } }
            div class="wide" {
                table class="stack" {
                    thead { tr { th { "Time" } th class="number" { "Attempt" } th { "Failure" } th { "Then" } } }
                    tbody { @for attempt in found.attempts.iter().rev() { (row(attempt)) } }
                }
            }
        }
    }
}

fn facts(found: &InvocationDetails) -> Markup {
    let key = found.target_service_key.as_ref().map(|key| {
        text::link(&PageAddress::Object { service: found.target_service_name.clone(), key: key.clone() }, key)
    });
    let fact = |fact| match fact {
        Fact::Text(text) => html! { (text) },
        Fact::Number(number) => html! { (number) },
        Fact::Invocation(id) => text::target(id, id),
        Fact::Time(at) if at > found.modified_at => text::time(at, TimeFormat::Due),
        Fact::Time(at) => text::time(at, TimeFormat::Ago),
    };
    let columns = Column::ALL.iter().filter(|column| !HEADER_COLUMNS.contains(&column.name));
    html! {
        h2 { "Details" }
        dl {
            dt { "Id" } dd { code { (found.id) } }
            @if let Some(key) = key { dt { "Key" } dd { (key) } }
            @for column in columns {
                @if let Some(of) = column.of(found) { dt { (column.title) } dd { (fact(of)) } }
            }
            @if found.waiting_for_result > 0 { dt { "Waiting callers" } dd { (found.waiting_for_result) } }
        }
    }
}
