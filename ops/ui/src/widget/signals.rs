//! The four signals of a handler as table cells: rate, errors, duration and backlog.

use abide_api::{Backlog, History, Series, Status, Throughput};
use maud::{Html, html};

use super::chart;
use crate::address::Address;
use crate::{filter, text};

/// The columns of [`cells`].
pub(crate) const COLUMNS: [(&str, &str); 5] = [
    ("Trend", "w-m trend"),
    ("Rate", "w-s number"),
    ("Errors", "w-l number"),
    ("Duration", "w-s number"),
    ("Backlog", "w-l number"),
];

/// The average rate of a series, over the slots that all nodes have recorded.
pub(crate) struct AverageRate {
    pub(crate) per_second: f64,
    pub(crate) over_ms: u64,
}

impl AverageRate {
    pub(crate) fn new(history: &History, series: &Series) -> Self {
        let since = if history.complete_since < history.until { history.complete_since } else { history.from };
        let skipped = text::ms_between(history.from, since) / history.slot_ms.max(1);

        let ended: u64 = series.slots.iter().skip(skipped as usize).map(|slot| slot.ended).sum();
        let over_ms = text::ms_between(history.from, history.until).saturating_sub(skipped * history.slot_ms).max(1);
        Self { per_second: ended as f64 * 1e3 / over_ms as f64, over_ms }
    }
}

/// Returns the number of invocations that their handler ended with a 4xx code.
fn refusals(throughput: &Throughput) -> u64 {
    throughput.failed.saturating_sub(throughput.faults)
}

/// Returns the share of faults among the invocations that ended without a cancellation, as in `2.5%`.
pub(crate) fn fault_share(throughput: &Throughput) -> String {
    let uncancelled = throughput.ended.saturating_sub(throughput.cancelled);
    format!("{}%", text::decimal(throughput.faults as f64 * 100.0 / uncancelled.max(1) as f64))
}

/// Returns the list that contains a backlog. Waits for a slot or a permit have no status of their own.
pub(crate) fn backlog_list(filter: &str, backlog: &Backlog) -> Address {
    let statuses: &[Status] = match backlog {
        Backlog { slot: 0, permit: 0, .. } => &[Status::Pending],
        Backlog { key: 0, permit: 0, .. } => &[Status::Running],
        _ => &[Status::Pending, Status::Running, Status::Suspended],
    };
    Address::list(&filter::with_statuses(filter, statuses))
}

/// Renders the signals of one handler. The backlog is the current one, and the rest covers the range of `history`.
pub(crate) fn cells(service: &str, handler: &str, history: Option<&History>, backlog: Option<&Backlog>) -> Html {
    let filter = filter::handler(service, handler);
    let mut handlers = history.iter().flat_map(|history| &history.handlers);
    let series = handlers.find(|it| it.service == service && it.handler == handler).map(|it| &it.series);
    let total = series.map(|series| series.total).unwrap_or_default();

    html! {
        td class="trend" { @if let Some(series) = series { (chart::sparkline(series)) } }
        td class="number lines" data-label="Rate" {
            @if let (Some(history), Some(series), 1..) = (history, series, total.ended) { (rate(&filter, history, series)) }
        }
        td class="number lines" data-label="Errors" { (errors(&filter, &total)) }
        td class="number lines" data-label="Duration" {
            @if let Some(ms) = total.p99_ms { "p99 " (text::latency(ms)) }
            @if let Some(ms) = total.p50_ms { small { "p50 " (text::latency(ms)) } }
        }
        td class="number lines" data-label="Backlog" { @if let Some(backlog) = backlog { (waits(&filter, backlog)) } }
    }
}

fn rate(filter: &str, history: &History, series: &Series) -> Html {
    let completed = Address::list(&filter::with(filter, "status", "completed"));
    html! {
        a href=(completed) { (text::decimal(AverageRate::new(history, series).per_second)) "/s" }
        small { (text::number(series.total.ended)) " ended" }
    }
}

/// Only faults are errors. Refusals and failed attempts also occur in a healthy program, so they stand below.
fn errors(filter: &str, total: &Throughput) -> Html {
    let failed = Address::list(&filter::with(filter, "status", "failed"));
    let refusals = refusals(total);
    html! {
        @if total.faults > 0 { a class="bad" href=(failed) { (text::count(total.faults, "fault")) " · " (fault_share(total)) } }
        @else if refusals > 0 || total.failed_attempts > 0 { span { "0 faults" } }
        @if refusals > 0 { small { a href=(failed) { (text::count(refusals, "refusal")) } } }
        @if total.failed_attempts > 0 { small { (text::count(total.failed_attempts, "failed attempt")) } }
    }
}

fn waits(filter: &str, backlog: &Backlog) -> Html {
    let parts = [(backlog.key, "their key"), (backlog.slot, "a slot"), (backlog.permit, "a permit")];
    html! {
        @for (count, awaited) in parts {
            @if count > 0 { div { a href=(backlog_list(filter, backlog)) { (text::number(count)) " for " (awaited) } } }
        }
        small { "oldest from " (text::ago(backlog.since)) }
    }
}
