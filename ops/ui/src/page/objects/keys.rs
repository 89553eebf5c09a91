//! The list of objects in the order of their keys.

use abide_api::{Keys, PreviewBody};
use maud::{Html, html};

use super::{ObjectListing, erase, label, preview};
use crate::act::panel::hidden;
use crate::address::Address;
use crate::api::ApiError;
use crate::page::PER_PAGE;
use crate::text;
use crate::visit::Visit;
use crate::widget::{self, icon};

/// Keys without previews fill several columns.
const BARE_KEYS_PER_PAGE: usize = 120;

pub(super) async fn listing(visit: &Visit, service: &str, picker: Html) -> ObjectListing {
    let prefix = visit.here.get("prefix");
    let form = html! {
        form class="toolbar" action="/ui/objects" {
            (hidden("service", service))
            div class="filter" {
                (icon::SEARCH) input name="prefix" value=(prefix) aria-label="Key prefix" placeholder="Key prefix" autocomplete="off" spellcheck="false";
            }
            button { "Find keys" }
            @if !prefix.is_empty() { (erase(visit, "prefix", service, prefix).opens("Erase these keys")) }
            (picker)
        }
    };
    let command = format!("abide state keys {}", text::operands(&[service]));
    ObjectListing { form, rows: rows(visit, service, prefix).await, command }
}

async fn rows(visit: &Visit, service: &str, prefix: &str) -> Result<Html, ApiError> {
    let here = &visit.here;
    let limit = if preview::is_allowed(visit) { PER_PAGE } else { BARE_KEYS_PER_PAGE };
    let path =
        Address::new("/services").join(service).join("keys").with("prefix", prefix).with("after", here.get("after"));
    let found: Keys = visit.api.get(path.with("limit", limit).with("count", true)).await?;
    if found.keys.is_empty() && found.next.is_none() {
        let title =
            format!("No key of {service}{} has state.", if prefix.is_empty() { "" } else { " with this prefix" });
        let next_step = html! { a class="button" href=(Address::service(service)) { "Show its handlers" } };
        return Ok(widget::empty(icon::CUBE, &title, next_step));
    }
    let list = if preview::is_allowed(visit) {
        let previews = preview::fetch(visit, service, &PreviewBody { keys: found.keys.clone(), scope: None }).await?;
        let rows = previews.iter().map(|object| {
            let link = widget::row_link(&Address::object(service, &object.key), label(&object.key));
            html! { tr { td class="title" { (link) } (preview::cell(object)) } }
        });
        widget::table(&[("Key", "w-target"), ("State", "")], rows)
    } else {
        html! { ul class="keys" { @for key in &found.keys { li { a href=(Address::object(service, key)) { (icon::CUBE) (label(key)) } } } } }
    };
    let shown = html! {
        (found.keys.len())
        @if let Some(total) = found.total { " of " @if found.total_cut { "at least " } (text::count(total, "key")) }
    };
    Ok(html! { (list) (widget::pager(here, shown, found.next.as_deref())) })
}
