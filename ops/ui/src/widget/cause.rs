//! The reason why an invocation waits, with links and local times.

use abide_api::{Cause, LimitQueue, Why, WhyLink};
use maud::{Html, html};

use super::value;
use crate::address::Address;
use crate::text;

/// Renders a wait for a table cell. An error comes first, and a chain names its end.
pub(crate) fn summary(why: &Why) -> Html {
    let Some(first) = why.links.first() else { return html! {} };
    html! {
        @match &first.cause {
            Cause::Retry { failure: Some(failure), .. } | Cause::Operator { failure: Some(failure), .. } => {
                (value::message(&failure.message)) small class="sentence" { (clause(first)) }
            }
            _ => { div class="sentence" { (clause(first)) } }
        }
        (root(why))
    }
}

/// Renders the last link of a chain with several links.
pub(crate) fn root(why: &Why) -> Html {
    html! { @if let [_, .., last] = why.links.as_slice() { small { "At the end of the chain, " (target(last)) " " (clause(last)) } } }
}

pub(crate) fn target(link: &WhyLink) -> Html {
    html! { a href=(Address::invocation(&link.invocation_id)) { (text::name(&link.target)) } }
}

pub(crate) fn holders(queue: &LimitQueue) -> Html {
    html! {
        @if !queue.holders.is_empty() {
            ol class="chain" aria-label="Permit holders" {
                @for holder in &queue.holders {
                    li {
                        a href=(Address::invocation(&holder.invocation_id)) { (text::name(holder.target.as_ref().unwrap_or(&holder.invocation_id))) }
                        " got a permit " (text::ago(holder.since))
                    }
                }
            }
        }
    }
}

/// Describes one link without its subject and without the error message.
pub(crate) fn clause(link: &WhyLink) -> Html {
    let total = |recent: u32| text::count(link.failed.as_ref().map_or(recent, |failed| failed.total).into(), "failure");
    let clause = match &link.cause {
        Cause::Start { at } => html! { "starts " (text::due(*at)) },
        Cause::Sleep { until } => html! { "sleeps until " (text::until(*until)) },
        Cause::Retry { at, failures, .. } => {
            html! { "retries " (text::due(*at)) ", after " (total(*failures)) }
        }
        Cause::Operator { failures: failures @ 1.., .. } => {
            html! { "paused after " (total(*failures)) }
        }
        _ => return text::prose(&link.sentence(|time| format!("at {time}"))),
    };
    html! { (clause) @if link.others > 0 { ", and waits for " (text::count(link.others as u64, "other event")) } }
}
