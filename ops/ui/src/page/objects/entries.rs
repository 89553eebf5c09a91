//! The entries of an object's maps and logs, one collection and one page at a time.

use abide_api::{CollectionKind, CollectionPage, State};
use maud::{Html, html};

use crate::act::panel::hidden;
use crate::address::Address;
use crate::text;
use crate::visit::Visit;
use crate::widget::{self, icon, value};

const ENTRIES_PER_PAGE: usize = 25;

pub(super) fn address(state: &State, field: &str) -> Address {
    Address::object(&state.service, &state.key).with("collection", field)
}

/// Renders nothing for an object without collections.
pub(super) async fn card(visit: &Visit, state: &State) -> Html {
    let here = &visit.here;
    let chosen = state.collections.get_key_value(here.get("collection"));
    let Some((field, collection)) = chosen.or(state.collections.first_key_value()) else { return html! {} };
    let path =
        Address::new("/services").join(&state.service).join("state").join(&state.key).join("entries").join(field);
    let path = path.with("from", here.get("from")).with("after", here.get("after")).with("limit", ENTRIES_PER_PAGE);
    let found = visit.api.get(path).await;
    let (column, label) = match collection.kind {
        CollectionKind::Log => ("Index", "First index"),
        CollectionKind::Map | CollectionKind::Unknown => ("Key", "First key, as JSON"),
    };
    let table = |page: CollectionPage| {
        let rows = page.entries.iter().map(|entry| {
            html! { tr { td class="title" { (value::inline(&entry.key.to_string())) } td class="wide" { (value::inline(entry.value.get())) } } }
        });
        let shown = html! { (page.entries.len()) " of " (text::number(page.collection.entries)) };
        html! {
            @if page.entries.is_empty() { (widget::empty(icon::LIST, "No entries here.", "")) }
            @else { (widget::table(&[(column, "w-target"), ("Value", "")], rows)) }
            (widget::pager(&here.with("collection", field), shown, page.next.as_deref()))
        }
    };
    let start = html! {
        form class="actions" action=(Address::object(&state.service, &state.key)) {
            @if let Some(key) = here.query.filled("key") { (hidden("key", key)) }
            (hidden("collection", field))
            input name="from" value=(here.get("from")) aria-label=(label) placeholder=(label) autocomplete="off" spellcheck="false";
            button { "Go" }
        }
    };
    let body = html! {
        nav class="tabs" aria-label="Collection" {
            @for name in state.collections.keys() { (widget::choice(&address(state, name), name == field, name)) }
        }
        (widget::or_error(found, table))
    };
    widget::card("Entries", start, body)
}
