//! The card that lists the parts of a transaction.

use abide_api::{PartSummary, TransactionSummary};
use maud::{Html, html};

use super::value;
use crate::address::Address;
use crate::text;

const COLUMNS: [(&str, &str); 3] = [("Part", "w-xxs"), ("Target", "w-target"), ("Input", "")];

pub(crate) fn card(transaction: Option<&TransactionSummary>) -> Html {
    let Some(TransactionSummary { id, parts }) = transaction else { return html! {} };
    let is_whole = parts.first().is_some_and(|part| part.invocation_id == *id);
    let tools = html! { @if !is_whole { a class="button" href=(Address::invocation(id)) { "Show all parts" } } };
    let body = html! {
        (super::table(&COLUMNS, parts.iter().map(row)))
        footer { "The parts run in this order, but are numbered as in the request. All of them commit, or none does." }
    };
    super::card("Transaction", tools, body)
}

/// A part links to its object, because the invocation of a later part exists only briefly.
fn row(part: &PartSummary) -> Html {
    let object = part.target.rsplit_once('/').and_then(|(object, _)| object.split_once('/'));
    html! {
        tr {
            td class="hint" data-label="Part" { (part.position) }
            td class="title" {
                a href=[object.map(|(service, key)| Address::object(service, key))] { (text::name(&part.target)) }
            }
            td class="wide" { @if let Some(input) = &part.input { (value::inline_content(input)) } @else { "–" } }
        }
    }
}
