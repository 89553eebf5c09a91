//! The timeline of an invocation: one line per journal command, with a bar from its start to its result.

use std::time::Duration;

use abide_api::{InvocationDetails, JournalEntry, Millis, SpentOn, Time};
use maud::{Markup, html};

use crate::text::{self, TimeFormat};

/// The width of the chart, in SVG units.
const WIDTH: u64 = 1_000;

/// A command with its result.
struct TimelineRow<'a> {
    command: &'a JournalEntry,
    result: Option<&'a JournalEntry>,
    /// The invocation that was called.
    callee: Option<&'a str>,
}

impl TimelineRow<'_> {
    /// Returns the start time. Native code journals a step only after running it.
    fn begin(&self) -> Time {
        let took = self.result.and_then(|result| Some((result.appended_at, result.took_ms?)));
        let began = took.map(|(end, took)| Time(Millis(end.0.0.saturating_sub(took.into()))));
        began.map_or(self.command.appended_at, |began| began.min(self.command.appended_at))
    }
}

/// Renders the time breakdown as a stacked bar with a legend.
pub(super) fn spent(found: &InvocationDetails) -> Markup {
    let whole = found.spent.iter().map(|part| part.ms).sum::<u64>();
    if whole == 0 {
        return html! {};
    }
    let mut end = 0;
    let parts: Vec<_> = found
        .spent
        .iter()
        .map(|part| {
            let begin = end;
            end += part.ms;
            (part, begin * WIDTH / whole, end * WIDTH / whole)
        })
        .collect();
    html! {
        h2 { "Where the time went: " (abide_api::span(Duration::from_millis(whole))) }
        svg class="spent" viewBox={ "0 0 " (WIDTH) " 20" } preserveAspectRatio="none" aria-hidden="true" {
            @for (part, from, to) in &parts { rect class=(class(part.on)) x=(from) y="0" height="20" width=(to - from) {} }
        }
        ul class="legend" {
            @for (part, ..) in &parts {
                li {
                    svg viewBox="0 0 10 10" aria-hidden="true" { rect class=(class(part.on)) width="10" height="10" {} }
                    (part.on.words()) " " strong { (abide_api::span(Duration::from_millis(part.ms))) }
                }
            }
        }
    }
}

fn class(on: SpentOn) -> &'static str {
    match on {
        SpentOn::Start => "s-start",
        SpentOn::Code => "s-code",
        SpentOn::Steps => "s-steps",
        SpentOn::Calls => "s-calls",
        SpentOn::Sleep => "s-sleep",
        SpentOn::Signals => "s-signals",
        SpentOn::Retries => "s-retries",
        SpentOn::Paused | SpentOn::Unknown => "s-paused",
    }
}

pub(super) fn show(found: &InvocationDetails) -> Markup {
    let lines = lines(&found.journal);
    if lines.is_empty() {
        return html! {};
    }
    let begin = found.created_at;
    let last = found.journal.iter().map(|entry| entry.appended_at).max().unwrap_or(begin);
    let end = found.completed_at.unwrap_or_else(Time::now).max(last);
    html! {
        h2 { "Timeline" }
        div class="wide" {
            table class="timeline stack" {
                thead {
                    tr { th { "Time" } th { "Step" } th { "Result" } th class="number" { "Took" } th { "Since " (text::time(begin, TimeFormat::Clock)) } }
                }
                tbody { @for line in &lines { (row(line, begin, end)) } }
            }
        }
        @if let Some(next) = found.journal_next {
            p class="faint" { "These are the first " (next) " of " (found.journal_size) " entries." }
        }
    }
}

fn row(line: &TimelineRow<'_>, begin: Time, end: Time) -> Markup {
    let command = line.command;
    let failure = line.result.and_then(|result| result.failure.as_ref()).or(command.failure.as_ref());
    let took = line.result.map(|result| result.appended_at.0.0.saturating_sub(line.begin().0.0));
    html! {
        tr {
            td { (text::time(command.appended_at, TimeFormat::Clock)) }
            td class="why" {
                (word(&command.kind)) " "
                @if let Some(name) = command.name.as_ref().or(command.promise.as_ref()).or(command.key.as_ref()) { strong { (name) } " " }
                @match (line.callee, &command.target) {
                    (Some(id), Some(target)) => (text::target(id, target)),
                    (None, Some(target)) => (target),
                    (Some(id), None) => (text::target(id, id)),
                    (None, None) => {}
                }
                " " (text::content(&command.value))
                @if let Some(at) = command.wake_up_at.or(command.invoke_at) { " " span class="faint" { "due " (text::time(at, TimeFormat::Due)) } }
            }
            td class="why" {
                @if let Some(failure) = failure { (text::failure(failure)) }
                @else if let Some(result) = line.result { (text::content(&result.value)) }
            }
            td class="number" { @if let Some(ms) = took { (abide_api::span(Duration::from_millis(ms))) } }
            td class="bar" { (bar(line, begin, end)) }
        }
    }
}

/// Renders a bar as SVG, because the content security policy forbids inline styles.
fn bar(line: &TimelineRow<'_>, begin: Time, end: Time) -> Markup {
    let whole = end.0.0.saturating_sub(begin.0.0).max(1);
    let at = |time: Time| (time.0.0.saturating_sub(begin.0.0) * WIDTH / whole).min(WIDTH);
    let from = at(line.begin());
    let open = line.result.is_none() && line.command.completion_id.is_some();
    let to = if open { WIDTH } else { line.result.map_or(from, |result| at(result.appended_at)) };
    html! {
        svg viewBox={ "0 0 " (WIDTH) " 20" } preserveAspectRatio="none" aria-hidden="true" {
            rect class=(if open { "open" } else { "over" }) x=(from.min(WIDTH - 4)) y="4" height="12" width=((to - from).max(4)) {}
        }
    }
}

fn lines<'a>(journal: &'a [JournalEntry]) -> Vec<TimelineRow<'a>> {
    let completion = |id: Option<u32>| {
        let id = id?;
        journal.iter().find(|entry| entry.is_notification() && entry.completion_id == Some(id))
    };
    let commands = journal.iter().filter(|entry| !entry.is_notification() || entry.signal.is_some());
    let line = |command: &'a JournalEntry| {
        let JournalEntry { completion_id, invocation_id_completion_id, invocation_id, .. } = command;
        let callee_id = completion(*invocation_id_completion_id).and_then(|entry| entry.invocation_id.as_deref());
        TimelineRow { command, result: completion(*completion_id), callee: callee_id.or(invocation_id.as_deref()) }
    };
    commands.map(line).collect()
}

/// Returns the label of a journal entry type.
fn word(kind: &str) -> &str {
    match kind {
        "Input" => "called with",
        "Output" => "returned",
        "Run" => "step",
        "Sleep" => "slept",
        "Call" => "called",
        "OneWayCall" => "sent to",
        "SetState" => "set",
        "ClearState" => "cleared",
        "ClearAllState" => "cleared all state",
        "GetPromise" => "waited for promise",
        "PeekPromise" => "peeked at promise",
        "CompletePromise" => "completed promise",
        "SendSignal" => "signalled",
        "Signal" => "received a signal",
        "AttachInvocation" => "waited for",
        "CompleteAwakeable" => "completed an awakeable",
        other => other,
    }
}
