//! The overview of a node that has no calls to show.

use abide_api::{History, Services};
use maud::html;

use crate::act::call;
use crate::page::{PageContent, invocations, services};
use crate::visit::Visit;
use crate::widget;

/// Returns `None` if any call is on record, or if that is unknown.
pub(super) async fn page(visit: &Visit) -> Option<PageContent> {
    if visit.api.get::<History>("/history?range=6h").await.ok()?.all.total.ended > 0
        || !invocations::fetch(visit, "", "", "", 1).await.ok()?.invocations.is_empty()
    {
        return None;
    }
    let now = visit.now().await.ok()?;
    let services = visit.api.get::<Services>("/services").await.ok()?.services;
    let handlers = services.iter().flat_map(|service| service.handlers.iter().map(move |handler| (service, handler)));
    // Prefer a call that works as it is copied.
    let first = handlers.filter(|(_, handler)| handler.public).min_by_key(|(service, handler)| {
        let has_input = handler.input_description != "none";
        (has_input && handler.input_json_schema.is_none(), service.kind.is_keyed(), has_input, service.handlers.len())
    });
    let call = match first {
        Some((service, handler)) => html! {
            (widget::command(&call::curl(visit, service, handler, None, None).await))
            p { (call::action(visit, &service.name, &handler.name).primary().opens("Call it from here")) }
        },
        None => html! { p class="hint" { "The command appears here once a service has a public handler." } },
    };
    let body = html! {
        (widget::heading("Abide is running", "No calls are on record yet.", ""))
        @if !now.problems.is_empty() { (super::problems::card(visit, now)) }
        ol class="card steps" {
            li.done[!services.is_empty()] {
                h2 { "Add a service" }
                @if services.is_empty() {
                    p class="hint" { "Bind one in your Rust program, or register a deployment in any language." }
                    (widget::command(services::REGISTER))
                } @else {
                    p { a href="/ui/services" { (crate::text::count(services.len() as u64, "service")) } " found." }
                }
            }
            li { h2 { "Make your first call" } (call) }
            li { h2 { "Watch it run" } p class="hint" { "This page shows rates, latency and problems as soon as a call arrives." } }
        }
    };
    Some(PageContent::new("Overview", body))
}
