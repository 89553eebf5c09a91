//! Payloads, failures and the difference between two values.

use std::time::Duration;

use abide_api::{Content, Failure, Outcome};
use maud::{Html, html};
use similar::{ChangeTag, TextDiff};

use super::millis::annotated;
use crate::{json, text};

/// The most characters of a value that is shown without a click.
const INLINE_CHARS_MAX: usize = 80;
/// The most characters of an error in a list. The invocation's page has all of it.
const MESSAGE_CHARS_MAX: usize = 200;
/// The time after which a comparison settles for a longer difference.
const DIFF_TIMEOUT: Duration = Duration::from_millis(20);

/// Renders a value on one line. A longer value is collapsed.
pub(crate) fn inline(value: &str) -> Html {
    let start = text::excerpt(value, INLINE_CHARS_MAX);
    html! {
        @if start == value { code { (annotated(value)) } }
        @else { details class="value" { summary { code { (annotated(&start)) } } (block(value, "value")) } }
    }
}

/// Renders the start of a value, for a row that shows the rest elsewhere.
pub(crate) fn preview(value: &Content) -> Html {
    let text = value.value.as_ref().or(value.value_base64.as_ref()).filter(|text| !text.is_empty());
    html! { @if let Some(text) = text { code { (annotated(&text::excerpt(text, INLINE_CHARS_MAX))) } } }
}

pub(crate) fn block(value: &str, what: &str) -> Html {
    html! { div class="block" { pre tabindex="0" { (annotated(&json::pretty(value))) } (super::copy(what)) } }
}

pub(crate) fn inline_content(value: &Content) -> Html {
    content(value, inline)
}

pub(crate) fn block_content(value: &Content, what: &str) -> Html {
    let shown = content(value, |text| block(text, what));
    if super::is_blank(&shown) {
        html! { p class="hint" { "No value" } }
    } else {
        shown
    }
}

fn content(content: &Content, show: impl Fn(&str) -> Html) -> Html {
    html! {
        @if let Some(text) = content.value.as_ref().filter(|text| !text.is_empty()) { (show(text)) }
        @if let Some(binary) = &content.value_base64 { (show(binary)) small { "Binary, shown as base64" } }
        @if content.value_cut { small { "This is only the start of the value." } }
    }
}

pub(crate) fn message(message: &str) -> Html {
    text::prose(&text::excerpt(message, MESSAGE_CHARS_MAX))
}

pub(crate) fn failure(failure: &Failure) -> Html {
    html! { div class="block bad" { pre tabindex="0" { (failure) } (super::copy("error")) } }
}

/// Shows the values that the message of a failure omits.
pub(crate) fn details(failure: &Failure) -> Html {
    html! { @if let Some(values) = failure.values() { small { (crate::text::prose(values)) } } }
}

pub(crate) fn outcome(outcome: &Outcome) -> Html {
    match outcome {
        Outcome::Success { value, .. } => block_content(value, "result"),
        Outcome::Failure { failure: error } => failure(error),
    }
}

/// Renders the lines that change from `old` to `new`, with some context.
pub(crate) fn difference(old: &str, new: &str) -> Html {
    let [old, new] = [old, new].map(|value| json::pretty(value) + "\n");
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(&old, &new);
    html! {
        div class="block" { pre tabindex="0" {
            @if old == new { "The values are equal." }
            @for (index, group) in diff.grouped_ops(3).iter().enumerate() {
                @if index > 0 { "  …\n" }
                @for change in group.iter().flat_map(|op| diff.iter_changes(op)) {
                    @match change.tag() {
                        ChangeTag::Delete => { del { "- " (change.value()) } }
                        ChangeTag::Insert => { ins { "+ " (change.value()) } }
                        ChangeTag::Equal => { "  " (change.value()) }
                    }
                }
            }
        } }
    }
}
