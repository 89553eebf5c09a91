//! Finds steps in a long timeline: a filter over the whole journal, and a jump to the failure or the current step.

use abide_api::{InvocationDetails, Journal, Outcome, Status};
use maud::{Html, html};

use super::steps::{self, Line, Step, StepEnd};
use crate::address::Address;
use crate::api::ApiError;
use crate::text;
use crate::visit::Visit;
use crate::widget::{self, icon};

/// The most entries of a journal whose timeline needs no tools.
const SHORT_JOURNAL_MAX: u32 = 20;
/// The most entries that the API returns at once.
const PAGE_ENTRIES_MAX: u32 = 1_000;
/// The most journal pages that one search reads, and the most steps that it shows.
const PAGES_MAX: usize = 32;
const MATCHES_MAX: usize = 100;
/// The number of entries that the link of a match shows before it.
const CONTEXT_ENTRIES: u32 = 20;

pub(super) struct StepFilter {
    /// A part of the step's title, in lower case.
    name: String,
    only_failed: bool,
}

impl StepFilter {
    pub(super) fn of(address: &Address) -> Option<Self> {
        let name = address.get("step").trim().to_lowercase();
        let only_failed = !address.get("failed").is_empty();
        (only_failed || !name.is_empty()).then_some(Self { name, only_failed })
    }

    fn matches(&self, step: &Step) -> bool {
        (step.is_failing || !self.only_failed) && step.title.to_lowercase().contains(&self.name)
    }

    /// Returns the first matches from the entry `from` on, and a line that counts them.
    pub(super) async fn lines(&self, visit: &Visit, found: &InvocationDetails) -> Result<Vec<Line>, ApiError> {
        let from = visit.here.get("from").parse().unwrap_or(0);
        let path = Address::new("/invocations").join(&found.id).join("journal").with("limit", PAGE_ENTRIES_MAX);
        let mut entries = Vec::new();
        let mut unread = Some(from);
        for _ in 0..PAGES_MAX {
            let Some(start) = unread else { break };
            let page: Journal = visit.api.get(path.with("from", start)).await?;
            entries.extend(page.journal);
            unread = page.next;
        }
        let mut matches = steps::steps(found, &entries, 0..u32::MAX, 0).filter(|step| self.matches(step));
        let mut lines: Vec<_> = matches.by_ref().take(MATCHES_MAX).map(|step| with_link(found, step)).collect();
        let next = matches.next().and_then(|step| step.index).or(unread);
        // A step that awaits its retry has no entry yet.
        let current = steps::unjournaled(found, 0).filter(|_| next.is_none());
        lines.extend(current.filter(|line| matches!(line, Line::Step(step) if self.matches(step))));
        lines.push(Line::Gap(html! {
            (text::count(lines.len() as u64, "matching step")) ". "
            @if let Some(next) = next { a href=(visit.here.with("from", next)) { "Search the rest" } " · " }
            a href=(Address::invocation(&found.id)) { "Show all steps" }
        }));
        Ok(lines)
    }
}

/// Adds a link to the place of a match in the whole timeline.
fn with_link(found: &InvocationDetails, mut step: Step) -> Line {
    let index = step.index.unwrap_or_default();
    let context = Address::invocation(&found.id).with("from", index.saturating_sub(CONTEXT_ENTRIES));
    step.label = html! {
        a class="entry" href={ (context) "#" (step.anchor().unwrap_or_default()) } title="Show among the other steps" { "#" (index) }
        " " (step.label)
    };
    Line::Step(Box::new(step))
}

/// Renders the controls of the timeline's header.
pub(super) fn tools(visit: &Visit, found: &InvocationDetails, lines: &[Line]) -> Html {
    let is_filtered = StepFilter::of(&visit.here).is_some();
    if found.journal_size <= SHORT_JOURNAL_MAX && !is_filtered {
        return html! {};
    }
    let whole = Address::invocation(&found.id);
    html! {
        form class="filter" action=(whole) {
            (icon::SEARCH)
            input name="step" value=(visit.here.get("step")) aria-label="Filter steps by name" placeholder="Filter by name" autocomplete="off" spellcheck="false";
        }
        a class="button" href=(whole.with("failed", true)) { "Failed steps" }
        @if !is_filtered { (jump(found, lines)) }
    }
}

/// Renders a link to the failure or the current step. The timeline always includes the end of the journal.
fn jump(found: &InvocationDetails, lines: &[Line]) -> Html {
    let last = |is_wanted: fn(&Step) -> bool| {
        lines.iter().rev().find_map(|line| match line {
            Line::Step(step) if is_wanted(step) => step.anchor(),
            Line::Step(_) | Line::Gap(_) => None,
        })
    };
    let is_open = |step: &Step| step.end == StepEnd::Open;
    let (label, anchor) = match found.status {
        Status::Completed if matches!(found.outcome, Some(Outcome::Failure { .. })) => ("Jump to failure", None),
        Status::Completed => ("Jump to end", None),
        Status::BackingOff | Status::Paused if found.last_failure.is_some() && !widget::is_postponed(found) => {
            ("Jump to failure", last(is_open))
        }
        _ => ("Jump to current step", last(is_open)),
    };
    html! { @if let Some(anchor) = anchor.or_else(|| last(|_| true)) { a class="button" href={ "#" (anchor) } { (label) } } }
}
