//! The overview page: problems grouped by cause, most severe first, followed by current activity.

use abide_api::{Activity, Cause, Cluster, HandlerNow, InvocationOrder, Now, Severity, Status, Trouble, TroubleKind};
use maud::{Markup, html};

use super::{PageContent, part};
use crate::address::{PageAddress, quoted};
use crate::api::{AdminClient, ApiError};
use crate::controls::{button, confirmed};
use crate::text::{self, TimeFormat};

pub(super) async fn page(api: &AdminClient) -> Result<PageContent, ApiError> {
    let (now, cluster) = (api.get::<Now>("/now").await, api.get::<Cluster>("/cluster").await);
    let calm =
        now.as_ref().is_ok_and(|now| now.troubles.is_empty() && now.mailboxes.is_empty() && now.silent.is_empty())
            && cluster.as_ref().is_ok_and(|cluster| cluster.problems.iter().all(|of| of.severity == Severity::Note));
    Ok(PageContent::new(
        "Now",
        html! {
            h1 { "Now" }
            @if calm { p class="calm-now" { "No problems right now." } }
            (part(cluster, problems))
            (part(now, |now| html! { (troubles(&now)) (activity_table(&now.handlers)) }))
        },
    ))
}

fn problems(cluster: Cluster) -> Markup {
    let nodes = cluster.nodes.iter().filter(|node| node.alive).count() as u64;
    let led = cluster.partitions.iter().filter(|partition| partition.leader.is_some()).count();
    html! {
        @for problem in cluster.problems.iter().filter(|problem| problem.severity < Severity::Note) {
            div class={ "trouble " (super::cluster::class(problem.severity)) } { p { strong { "Cluster: " } (problem.text) } }
        }
        p class="faint" {
            (text::link(&PageAddress::Cluster, &text::count(nodes, "node"))) ", "
            (led) " of " (text::count(cluster.partitions.len() as u64, "partition")) " have a leader."
        }
    }
}

fn troubles(now: &Now) -> Markup {
    html! {
        @if !now.silent.is_empty() {
            div class="trouble bad" {
                p { strong { "Incomplete data: " } "partitions " (now.silent.join(", ")) " do not answer." }
            }
        }
        @for mailbox in &now.mailboxes {
            div class={ "trouble " (if mailbox.is_full() { "bad" } else { "warn" }) } { p { (mailbox.sentence()) } }
        }
        @for trouble in &now.troubles { (self::trouble(trouble)) }
    }
}

fn trouble(trouble: &Trouble) -> Markup {
    let (class, more) = match trouble.kind {
        TroubleKind::Paused | TroubleKind::Version => ("bad", trouble.count - 1),
        TroubleKind::Failing => ("warn", trouble.count - 1),
        TroubleKind::Held => ("warn", 0),
    };
    html! {
        div class={ "trouble " (class) } id={ "t-" (trouble.invocation_id) } {
            p {
                (text::target(&trouble.invocation_id, &trouble.target)) " "
                @if trouble.kind == TroubleKind::Held { "holds its key and " }
                (text::why(&trouble.why)) "."
                @if trouble.waiting > 0 {
                    " " strong { (text::count(trouble.waiting, "other")) } (if trouble.waiting == 1 { " waits" } else { " wait" }) " for its key."
                }
                @if more > 0 {
                    " " (text::link(&PageAddress::list(&trouble.filter), &format!("{} more", text::count(more, "invocation"))))
                    " with the same cause."
                }
            }
            div class="acts" {
                span class="faint" { (text::time(trouble.since, TimeFormat::Ago)) }
                (acts(trouble))
            }
        }
    }
}

/// Renders the orders that can resolve a trouble.
fn acts(trouble: &Trouble) -> Markup {
    let id = trouble.invocation_id.as_str();
    let one = |order: InvocationOrder| [("of", "invocation"), ("order", order.word()), ("id", id), ("back", "/ui")];
    let many = |order: InvocationOrder| {
        [("of", "invocations"), ("order", order.word()), ("filter", trouble.filter.as_str()), ("back", "/ui")]
    };
    let waits = matches!(trouble.why.links.first().map(|link| &link.cause), Some(Cause::Retry { .. }));
    let resume = if waits { "Retry now" } else { "Resume" };
    html! {
        @match trouble.kind {
            TroubleKind::Held => {}
            _ if trouble.count > 1 => (button(&format!("{resume}: all {}", trouble.count), &many(InvocationOrder::Resume))),
            _ => (button(resume, &one(InvocationOrder::Resume))),
        }
        (confirmed("Cancel", &format!("Stop {}? Its handler can still undo its work.", trouble.target), &one(InvocationOrder::Cancel)))
    }
}

fn activity_table(handlers: &[HandlerNow]) -> Markup {
    const SHOWN: [Status; 6] =
        [Status::Running, Status::Suspended, Status::Pending, Status::Scheduled, Status::BackingOff, Status::Paused];
    let cell = |handler: &HandlerNow, status: Status| {
        let count = handler.counts.get(&status).copied().unwrap_or_default();
        let (service, name) = (quoted(&handler.service), quoted(&handler.handler));
        let list = PageAddress::list(format!("status={status} service={service} handler={name}"));
        html! { td class="number" { @if count > 0 { (text::link(&list, &count.to_string())) } } }
    };
    html! {
        h2 { "Activity" }
        @if handlers.is_empty() {
            p { "No unfinished invocations, and no activity in the last 5 minutes." }
        } @else {
            div class="wide" {
                table {
                    thead {
                        tr {
                            th { "Handler" } th { "Last 5 minutes" } th class="number" { "Ended" } th class="number" { "Failed" }
                            th class="number" title="median request latency" { "p50" }
                            th class="number" title="99th percentile of request latency" { "p99" }
                            @for status in SHOWN { th class="number" { (text::status(status, false)) } }
                        }
                    }
                    tbody {
                        @for handler in handlers {
                            tr {
                                td {
                                    (text::link(&PageAddress::Service { name: handler.service.clone() }, &handler.service))
                                    "/" (handler.handler)
                                }
                                (activity_cells(handler))
                                @for status in SHOWN { (cell(handler, status)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders a handler's recent activity.
fn activity_cells(handler: &HandlerNow) -> Markup {
    let nothing = Activity::default();
    let activity = handler.activity.as_ref().unwrap_or(&nothing);
    let sum = |slots: &[u32]| slots.iter().copied().map(u64::from).sum::<u64>();
    let (ended, failed) = (sum(&activity.ended), sum(&activity.failed));
    let seconds = activity.slot_ms * activity.ended.len() as u64 / 1_000;
    let failures = PageAddress::list(format!(
        "result=failure service={} handler={}",
        quoted(&handler.service),
        quoted(&handler.handler)
    ));
    html! {
        td { @if ended > 0 { (chart(activity)) } }
        td class="number" { @if ended > 0 { (rate(ended, seconds)) } }
        td class="number" { @if failed > 0 { (text::link(&failures, &failed.to_string())) } }
        td class="number" { @if let Some(ms) = activity.answered_p50_ms { (milliseconds(ms)) } }
        td class="number" { @if let Some(ms) = activity.answered_p99_ms { (milliseconds(ms)) } }
    }
}

/// Formats a rate as `12/s`, or as `3/min` below one per second.
fn rate(count: u64, seconds: u64) -> String {
    let seconds = seconds.max(1);
    if count >= seconds { format!("{}/s", count / seconds) } else { format!("{}/min", (count * 60).div_ceil(seconds)) }
}

fn milliseconds(ms: f64) -> String {
    match ms {
        ms if ms < 10.0 => format!("{ms:.1} ms"),
        ms if ms < 10_000.0 => format!("{ms:.0} ms"),
        ms => format!("{:.0} s", ms / 1_000.0),
    }
}

/// Renders one bar per slot, with the failures at the bottom.
fn chart(activity: &Activity) -> Markup {
    const HEIGHT: u64 = 100;
    let most = activity.ended.iter().copied().max().unwrap_or_default().max(1);
    let height = |count: u32| (u64::from(count) * HEIGHT).div_ceil(most.into());
    let width = activity.ended.len() * 10;
    html! {
        svg class="spark" viewBox={ "0 0 " (width) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true" {
            @for (slot, (ended, failed)) in activity.ended.iter().zip(&activity.failed).enumerate().filter(|(_, (ended, _))| **ended > 0) {
                rect x=(slot * 10) y=(HEIGHT - height(*ended)) width="9" height=(height(*ended)) {}
                @if *failed > 0 { rect class="bad" x=(slot * 10) y=(HEIGHT - height(*failed)) width="9" height=(height(*failed)) {} }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_and_times_are_short() {
        assert_eq!((rate(3_000, 300), rate(10, 300), rate(1, 300)), ("10/s".into(), "2/min".into(), "1/min".into()));
        assert_eq!(
            (milliseconds(0.42), milliseconds(12.3), milliseconds(61_000.0)),
            ("0.4 ms".into(), "12 ms".into(), "61 s".into())
        );
    }

    #[test]
    fn chart_has_one_bar_per_busy_slot() {
        let activity = Activity { ended: vec![4, 0, 2], failed: vec![1, 0, 0], ..Activity::default() };
        let chart = chart(&activity).into_string();
        assert_eq!((chart.matches("<rect").count(), chart.matches("height=\"50\"").count()), (3, 1), "{chart}");
    }
}
