//! The table of handlers with their recent calls and unfinished invocations.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use abide_api::{HandlerNow, History, Now, Series, Status};
use maud::{Markup, html};

use crate::address::Address;
use crate::page::PER_PAGE;
use crate::visit::Visit;
use crate::widget::{self, chart};
use crate::{filter, text};

/// The columns of [`cells`].
pub(in crate::page) const COLUMNS: [(&str, &str); 5] = [
    ("Trend", "w-m trend"),
    ("Completed", "w-s number"),
    ("Failed", "w-xs number"),
    ("p50", "w-xs number"),
    ("p99", "w-xs number"),
];
const UNFINISHED: [(&str, &[Status]); 4] = [
    ("Running", &[Status::Running]),
    ("Waiting", super::WAITING),
    ("Failing", &[Status::BackingOff]),
    ("Paused", &[Status::Paused]),
];

#[derive(Default)]
struct HandlerRow<'a> {
    now: Option<&'a HandlerNow>,
    series: Option<&'a Series>,
}

impl HandlerRow<'_> {
    fn count(&self, statuses: &[Status]) -> u64 {
        statuses.iter().filter_map(|status| self.now?.counts.get(status)).sum()
    }
}

pub(super) fn card(visit: &Visit, now: Option<&Now>, history: &History) -> Markup {
    let mut rows: BTreeMap<(&str, &str), HandlerRow<'_>> = BTreeMap::new();
    for handler in now.iter().flat_map(|now| &now.handlers) {
        rows.entry((&handler.service, &handler.handler)).or_default().now = Some(handler);
    }
    for handler in &history.handlers {
        rows.entry((&handler.service, &handler.handler)).or_default().series = Some(&handler.series);
    }
    let total = rows.len();
    let mut rows: Vec<_> = rows.into_iter().collect();
    // Keep the busiest handlers, but order them by name so that rows stay in place.
    rows.sort_by_key(|(_, row)| Reverse(row.count(&Status::ALL) + row.series.map_or(0, |series| series.total.ended)));
    rows.truncate(PER_PAGE);
    rows.sort_by_key(|(name, _)| *name);
    let used: Vec<_> =
        UNFINISHED.iter().filter(|(_, statuses)| rows.iter().any(|(_, row)| row.count(statuses) > 0)).collect();
    let columns: Vec<_> = [("Handler", "")]
        .into_iter()
        .chain(COLUMNS)
        .chain(used.iter().map(|(title, _)| (*title, "w-xs number")))
        .collect();
    let lines = rows.iter().map(|((service, handler), row)| {
        let page = Address::service(service).with("handler", handler).with("range", visit.here.get("range")).with("until", visit.here.get("until"));
        let filter = filter::handler(service, handler);
        html! {
            tr {
                td class="title wide" { (widget::row_link(&page, &format!("{service}/{handler}"))) }
                (cells(&filter, row.series))
                @for (title, statuses) in &used { (count_cell(title, row.count(statuses), &filter::with_statuses(&filter, statuses))) }
            }
        }
    });
    let body = html! {
        (widget::table(&columns, lines))
        @if total > PER_PAGE {
            footer { span { "The busiest " (PER_PAGE) " of " (text::number(total as u64)) } a class="button" href="/ui/services" { "All services" } }
        }
    };
    html! { @if total > 0 { (widget::card("Handlers", "", body)) } }
}

/// Renders the recent calls of the handler that `filter` selects.
pub(in crate::page) fn cells(filter: &str, series: Option<&Series>) -> Markup {
    let total = series.map(|series| series.total).unwrap_or_default();
    html! {
        td class="trend" { @if let Some(series) = series { (chart::sparkline(series)) } }
        (count_cell("Completed", total.ended, &filter::with(filter, "status", "completed")))
        (count_cell("Failed", total.failed, &filter::with(filter, "status", "failed")))
        @for (label, ms) in [("p50", total.p50_ms), ("p99", total.p99_ms)] {
            td class="number" data-label=(label) { @if let Some(ms) = ms { (text::latency(ms)) } }
        }
    }
}

fn count_cell(label: &str, count: u64, filter: &str) -> Markup {
    html! { td class="number" data-label=(label) { @if count > 0 { a href=(Address::list(filter)) { (text::number(count)) } } } }
}
