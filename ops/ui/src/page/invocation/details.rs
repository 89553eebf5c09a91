//! The side column of an invocation: its input, result and properties.

use abide_api::{Column, Fact, InvocationDetails, NATIVE_DEPLOYMENT, Outcome, Role};
use maud::{Html, html};

use crate::address::Address;
use crate::page::invocations;
use crate::visit::Visit;
use crate::widget::{self, value};
use crate::{filter, text};

/// The columns that the page shows elsewhere. `attempts` includes wake-ups, so it would contradict the number of
/// failures.
const SHOWN_ELSEWHERE: [&str; 8] = ["target", "service", "handler", "key", "due", "result", "journal", "attempts"];

pub(super) fn payloads(visit: &Visit, found: &InvocationDetails) -> Html {
    if !visit.has(Role::Read) {
        return widget::notice("", text::prose("Inputs and results need the role `read`."));
    }
    html! {
        section class="card padded" {
            h2 { "Input" }
            @match found.journal.first() {
                Some(input) => (value::block_content(&input.value, "input")),
                None => { p class="hint" { "Not kept. The option " code { "journal_retention" } " keeps it." } }
            }
            @if let Some(outcome @ Outcome::Success { .. }) = &found.outcome { h2 { "Result" } (value::outcome(outcome)) }
        }
    }
}

pub(super) async fn card(visit: &Visit, found: &InvocationDetails) -> Html {
    let caller = match &found.invoked_by_id {
        Some(id) => invocations::fetch(visit, &filter::with("", "id", id), "", "", 1)
            .await
            .ok()
            .and_then(|mut page| page.invocations.pop()),
        None => None,
    };
    let fact = |fact| match fact {
        Fact::Text(text) => html! { (text) },
        Fact::Number(number) => html! { (number) },
        Fact::Time(at) => text::moment(at),
        Fact::Invocation(id) => {
            let name = caller.as_ref().filter(|caller| caller.id == id).map_or(id, |caller| &caller.target);
            html! { a href=(Address::invocation(id)) { (text::name(name)) } }
        }
    };
    let service = &found.target_service_name;
    let handler = &found.target_handler_name;
    html! {
        section class="card padded" {
            h2 { "Details" }
            dl {
                dt { "Handler" } dd { a href=(Address::service(service).with("handler", handler)) { (service) "/" wbr; (handler) } }
                @if let Some(key) = &found.target_service_key { dt { "Object" } dd { a href=(Address::object(service, key)) { (service) "/" wbr; (key) } } }
                @for column in Column::ALL.iter().filter(|column| !SHOWN_ELSEWHERE.contains(&column.name)) {
                    @if let Some(value) = column.of(found).filter(|value| !value.is(NATIVE_DEPLOYMENT)) { dt { (column.title) } dd { (fact(value)) } }
                }
                @if found.waiting_for_result > 0 { dt { "Waiting callers" } dd { (found.waiting_for_result) } }
                dt { "Children" } dd { a href=(Address::list(&filter::with("", "caller", &found.id))) { "Show as a list" } }
            }
        }
    }
}
