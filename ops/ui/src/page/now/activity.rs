//! The table of handlers with their four signals and their unfinished invocations.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use abide_api::{HandlerNow, History, Now, Series, Status};
use maud::{Html, html};

use crate::address::Address;
use crate::page::PER_PAGE;
use crate::visit::Visit;
use crate::widget::{self, signals};
use crate::{filter, text};

/// The groups of unfinished invocations.
const UNFINISHED: [StatusGroup; 4] = [
    StatusGroup { word: "running", tone: None, statuses: &[Status::Running] },
    StatusGroup { word: "waiting", tone: None, statuses: super::WAITING },
    StatusGroup { word: "failing", tone: Some("warn"), statuses: &[Status::BackingOff] },
    StatusGroup { word: "paused", tone: Some("bad"), statuses: &[Status::Paused] },
];

struct StatusGroup {
    word: &'static str,
    tone: Option<&'static str>,
    statuses: &'static [Status],
}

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

pub(super) fn card(visit: &Visit, now: Option<&Now>, history: &History) -> Html {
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
    let columns: Vec<_> =
        [("Handler", "")].into_iter().chain(signals::COLUMNS).chain([("Unfinished", "w-m number")]).collect();
    let lines = rows.iter().map(|((service, handler), row)| {
        let page = Address::service(service).with("handler", handler).with("range", visit.here.get("range")).with("until", visit.here.get("until"));
        let backlog = row.now.and_then(|now| now.backlog.as_ref());
        html! {
            tr {
                td class="title wide" { (widget::row_link(&page, &format!("{service}/{handler}"))) }
                (signals::cells(service, handler, Some(history), backlog))
                td class="number lines" data-label="Unfinished" { (unfinished(&filter::handler(service, handler), row)) }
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

fn unfinished(filter: &str, row: &HandlerRow<'_>) -> Html {
    html! {
        @for group in &UNFINISHED {
            @let count = row.count(group.statuses);
            @let list = Address::list(&filter::with_statuses(filter, group.statuses));
            @if count > 0 { div { a class=[group.tone] href=(list) { (text::number(count)) " " (group.word) } } }
        }
    }
}
