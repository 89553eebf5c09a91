//! Shortcuts above the list: other matches of a search, and errors grouped by message.

use abide_api::{ErrorGroup, Matches, SearchResults};
use maud::{Html, html};

use crate::address::Address;
use crate::visit::Visit;
use crate::widget::{self, icon, value};
use crate::{filter, text};

/// Renders the services, objects and schedules that match the filter's free text.
pub(super) async fn search_hits(visit: &Visit, filter: &str) -> Html {
    let written = filter::get(filter, "search");
    if written.is_empty() {
        return html! {};
    }
    let text = serde_json::from_str::<String>(written).unwrap_or_else(|_| written.to_owned());
    widget::or_error(visit.api.get(Address::new("/search").with("text", text)).await, |hits: SearchResults| {
        html! {
            div class="actions hits" {
                @for name in &hits.services { a class="button" title="Service" href=(Address::service(name)) { (icon::CODE) (name) } }
                @for object in &hits.objects {
                    a class="button" title="Object" href=(Address::object(&object.service, &object.key)) { (icon::CUBE) (object.service) "/" (object.key) }
                }
                @for name in &hits.schedules { a class="button" title="Schedule" href=(Address::schedule(name)) { (icon::CLOCK) (name) } }
                @if hits.more { span class="hint" { "More may match. Type more of the name." } }
            }
        }
    })
}

pub(super) fn error_groups(filter: &str, matches: &Matches) -> Html {
    let row = |group: &ErrorGroup| {
        let mut narrowed = filter::with(&filter::with(filter, "service", &group.service), "handler", &group.handler);
        if !group.text.is_empty() {
            narrowed = filter::with(&narrowed, "error", &group.text);
        }
        html! {
            tr {
                td class="title" { (widget::row_link(&Address::list(&narrowed), &format!("{}/{}", group.service, group.handler))) }
                td class="wide" { (value::message(&group.message)) }
                td class="number" data-label="Count" { (text::number(group.count)) }
                td class="number hint" { (text::ago(group.last_at)) }
            }
        }
    };
    let columns =
        [("Handler", "w-name"), ("Latest message", ""), ("Count", "w-xs number"), ("Last seen", "w-m number")];
    html! {
        @if !matches.errors.is_empty() {
            details class="fold" id="errors" {
                summary { "Most frequent errors " span class="count" { (matches.errors.len()) } }
                (widget::table(&columns, matches.errors.iter().map(row)))
            }
        }
    }
}
