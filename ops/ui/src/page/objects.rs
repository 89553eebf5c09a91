//! The list of objects, and the page of one object with its state and its queue.

mod entries;
mod indexed;
mod keys;
mod preview;

use abide_api::{Erasure, IndexSummary, Service, Services, Sort, State};
use axum::http::StatusCode;
use maud::{Html, html};

use super::{PER_PAGE, PageContent, indexes, invocations};
use crate::act::{Action, Subject, call};
use crate::address::Address;
use crate::api::ApiError;
use crate::visit::Visit;
use crate::widget::holds::PageHolds;
use crate::widget::{self, icon, value};
use crate::{filter, text};

/// The parts of the list that depend on its order.
struct ObjectListing {
    form: Html,
    rows: Result<Html, ApiError>,
    command: String,
}

pub(super) async fn list(visit: &Visit) -> Result<PageContent, ApiError> {
    let here = &visit.here;
    let mut services = visit.api.get::<Services>("/services").await?.services;
    services.retain(|service| service.kind.is_keyed());
    let heading = widget::heading("Objects", "The objects and workflows that have state", "");
    let show_services = html! { a class="button" href="/ui/services" { "Show services" } };
    let Some(service) = here.query.filled("service").or(services.first().map(|service| service.name.as_str())) else {
        let empty = widget::empty(icon::CUBE, "No objects or workflows yet.", show_services);
        return Ok(PageContent::new("Objects", html! { (heading) div class="card" { (empty) } }));
    };
    let prefix = here.get("prefix");
    let indexes = indexes::fetch(visit, service).await;
    let picker = order_picker(visit, service, indexes.as_deref().unwrap_or_default());
    let listing = match here.query.filled("index") {
        Some(name) => {
            let all = indexes.as_ref().map_err(Clone::clone)?;
            let unknown = || ApiError::new(StatusCode::NOT_FOUND, format!("`{service}` has no index `{name}`"));
            let index = all.iter().find(|index| index.current && index.name == name).ok_or_else(unknown)?;
            indexed::listing(visit, index, picker).await
        }
        None => keys::listing(visit, service, picker).await,
    };
    let erasure = match here.query.filled("erasure") {
        Some(id) => widget::or_error(visit.api.get(Address::new("/erasures").join(id)).await, |found| progress(&found)),
        None => html! {},
    };
    let body = html! {
        (heading)
        div class="notices" { (erasure) }
        (listing.form)
        section class="card" {
            nav class="tabs" aria-label="Service" {
                @for known in &services { (widget::choice(&Address::objects(&known.name).with("prefix", prefix), known.name == service, &known.name)) }
            }
            (widget::or_error(listing.rows, |rows| rows))
        }
        (indexes::card(visit, indexes))
        (widget::command(&listing.command))
    };
    Ok(PageContent::new("Objects", body))
}

fn order_picker(visit: &Visit, service: &str, all: &[IndexSummary]) -> Html {
    if all.is_empty() || !indexes::may_query(visit) {
        return html! {};
    }
    let selected = visit.here.query.filled("index");
    let by_key = Address::objects(service);
    let items = html! {
        (widget::choice(&by_key, selected.is_none(), "No index"))
        @for IndexSummary { name, .. } in all.iter().filter(|index| index.current) {
            (widget::choice(&by_key.with("index", name), selected == Some(name.as_str()), name))
        }
    };
    widget::dropdown(selected.map_or_else(|| "Use an index".to_owned(), |name| format!("Index: {name}")), items)
}

fn erase(visit: &Visit, order: &str, service: &str, key: &str) -> Action {
    Action::new(visit, Subject::Erasure, order).with("service", service).with("key", key)
}

fn progress(erasure: &Erasure) -> Html {
    let removed = erasure.removed.words();
    let message = match erasure.finished_at {
        Some(_) => format!("Erased {removed}. Run `abide cluster compact` to remove the bytes from the data folders."),
        None => format!("The erasure is running. It has removed {removed} so far."),
    };
    html! {
        (widget::notice("", text::prose(&message)))
        @if let Some(warning) = &erasure.warning { (widget::notice("warn", text::prose(warning))) }
    }
}

/// Returns the text of a link to an object.
fn label(key: &str) -> &str {
    if key.is_empty() { "(empty key)" } else { key }
}

pub(super) async fn one(visit: &Visit, service: &str, key: &str) -> PageContent {
    let mut entries = html! {};
    let state = if visit.may(("get", "/services/{name}/state/{key}")) {
        let found = visit.api.get(Address::new("/services").join(service).join("state").join(key)).await;
        if let Ok(state) = &found {
            entries = entries::card(visit, state).await;
        }
        widget::or_error(found, |state| fields(visit, &state))
    } else {
        widget::empty(icon::SHIELD, "The state is hidden.", text::prose("It needs the role `read`."))
    };
    let filter = format!("{} key={}", filter::handler(service, ""), abide_api::filter_value(key));
    let calls = invocations::fetch(visit, &filter, Sort::Queue.word(), "", PER_PAGE).await;
    let calls = invocations::excerpt(calls, &Address::list(&filter).with("sort", Sort::Queue));
    let name = format!("{service}/{key}");
    let code = visit.api.get::<Service>(Address::new("/services").join(service)).await.ok();
    let holds = PageHolds::fetch(visit, code.as_ref().map_or(service, |code| code.name.as_str()), Some(key)).await;
    let handlers = code.iter().flat_map(|code| &code.handlers);
    let forms = html! { @for handler in handlers { (call::action(visit, service, &handler.name).with("key", key).opens(&handler.name)) } };
    let actions = html! {
        a class="button" href=(Address::service(service)) { "Show service" }
        // These forms read the empty key as no key, so a pause would cover the whole service.
        @if !key.is_empty() {
            @if !widget::is_blank(&forms) { (widget::dropdown("Call a handler", forms)) }
            (holds.switch(None))
        }
        (erase(visit, "key", service, key).opens("Erase"))
    };
    let body = html! {
        (widget::parent("Objects", &Address::objects(service)))
        (widget::heading(&name, "", actions))
        (holds.card())
        (widget::card("State", "", state))
        (entries)
        (widget::card("Calls", html! { span class="hint" { "The holder of the key, its queue, then other calls" } }, calls))
        (widget::command(&format!("abide state get {}", text::operands(&[service, key]))))
    };
    PageContent::new(name, body)
}

fn fields(visit: &Visit, state: &State) -> Html {
    if state.fields.is_empty() && state.binary.is_empty() {
        return widget::empty(icon::CUBE, "No state.", "Fields appear when a handler sets them.");
    }
    let json = state.fields.iter().map(|(field, value)| (field, value.get(), true));
    let binary = state.binary.iter().map(|(field, value)| (field, value.as_str(), false));
    let rows = json.chain(binary).map(|(field, value, is_json)| {
        let action = |order| Action::new(visit, Subject::Field, order).with("service", &state.service).with("key", &state.key).with("field", field);
        let collection = state.collections.get(field);
        html! {
            tr class="field" {
                td class="title" { (field) }
                @if let Some(collection) = collection {
                    td class="wide" { a href=(entries::address(state, field)) { (collection.words()) } small { (text::bytes(collection.bytes)) } }
                    td class="end" { div class="actions" { (widget::more(html! { (action("set").opens("Replace")) (action("clear").opens("Delete")) })) } }
                } @else {
                    td class="wide" { (value::inline(value)) @if !is_json { small { "Binary, shown as base64" } } }
                    td class="end" { div class="actions" { @if is_json { (action("set").opens("Edit")) (widget::more(action("clear").opens("Delete"))) } } }
                }
            }
        }
    });
    html! {
        (widget::table(&[("Field", "w-target"), ("Value", ""), ("", "w-l")], rows))
        @if let Some(at) = state.expires_at { footer { span { "Unless it changes, the state expires " (text::due(at)) } } }
    }
}
