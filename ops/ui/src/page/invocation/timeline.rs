//! Draws the timeline: the breakdown of the total time, then one bar per step in the same colours.

use abide_api::{InvocationDetails, SpentOn, Time};
use maud::{Markup, html};

use super::steps::{Line, Step, StepEnd};
use crate::{text, widget};

/// The narrowest bar, in percent of the axis.
const BAR_MIN: f64 = 0.8;
/// The deepest indentation, in levels.
const INDENT_MAX: usize = 6;

struct Axis {
    begin: Time,
    end: Time,
    now: Time,
}

impl Axis {
    fn percent(&self, time: Time) -> f64 {
        (text::ms_between(self.begin, time) as f64 * 100.0 / text::ms_between(self.begin, self.end).max(1) as f64)
            .min(100.0)
    }
}

pub(super) fn card(found: &InvocationDetails, lines: &[Line]) -> Markup {
    if found.completed_at == Some(found.created_at) && found.journal_size <= 1 {
        let empty =
            widget::empty(widget::icon::LIST, "No steps.", "The call was accepted and completed in one commit.");
        return widget::card("Timeline", "", empty);
    }
    if lines.is_empty() {
        let advice = text::prose("Set `journal_retention` on the handler to keep its steps.");
        return widget::card("Timeline", "", widget::empty(widget::icon::LIST, "No journal is kept.", advice));
    }
    let now = Time::now();
    let axis = Axis { begin: found.created_at, end: found.completed_at.unwrap_or(now), now };
    let total = text::ms_between(axis.begin, axis.end);
    let body = html! {
        (breakdown(found, lines))
        div class="timeline" {
            div class="step axis" aria-hidden="true" {
                span { "Step" } span class="number" { "Duration" }
                div { span { "0" } @for quarter in 1..=4 { span { (text::latency((total * quarter) as f64 / 4.0)) } } }
            }
            ol { @for line in lines {
                @match line {
                    Line::Step(step) => (row(step, &axis)),
                    Line::Gap(notice) => { li class="gap" { (notice) } }
                }
            } }
        }
    };
    widget::card(
        "Timeline",
        html! { span class="hint" { (text::span(total)) @if found.completed_at.is_none() { " so far" } } },
        body,
    )
}

fn breakdown(found: &InvocationDetails, lines: &[Line]) -> Markup {
    let whole = found.spent.iter().map(|part| part.ms).sum::<u64>();
    let bars = found.spent.iter().scan(0.0, |end, part| {
        let width = part.ms as f64 * 100.0 / whole.max(1) as f64;
        *end += width;
        Some(html! { rect class=(class(part.on)) x=(percent(*end - width)) width=(percent(width)) height="100%" {} })
    });
    // Children can use colours in which the invocation itself spent no time.
    let mut keys: Vec<_> = found.spent.iter().map(|part| (part.on, Some(part.ms))).collect();
    for line in lines {
        if let Line::Step(step) = line
            && keys.iter().all(|(kind, _)| *kind != step.kind)
        {
            keys.push((step.kind, None));
        }
    }
    html! {
        div class="breakdown" {
            svg aria-hidden="true" height=(if whole > 0 { 8 } else { 0 }) {
                pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse" patternTransform="rotate(45)" { path d="M0 0h2.5v6H0" {} }
                @for bar in bars { (bar) }
            }
            ul { @for (kind, ms) in keys {
                li class={ "key " (class(kind)) } { (kind.words()) @if let Some(ms) = ms { " " strong { (text::span(ms)) } } }
            } }
        }
    }
}

fn row(step: &Step, axis: &Axis) -> Markup {
    let end = match step.end {
        StepEnd::At(end) => Some(end),
        StepEnd::Open => Some(axis.now),
        StepEnd::Unknown => None,
    };
    let from = axis.percent(step.begin).min(100.0 - BAR_MIN);
    let width = (axis.percent(end.unwrap_or(step.begin)) - from).max(BAR_MIN);
    let bar =
        |class: &str| html! { rect class=(class) x=(percent(from)) width=(percent(width)) height="100%" rx="3" {} };
    html! {
        li class="step" {
            div class="label" {
                @for _ in 0..step.depth.min(INDENT_MAX) { i {} }
                div { (step.label) " " div class="detail" { (step.detail) } }
            }
            span class="number" title={ "Began at " (step.begin) } {
                @if let Some(end) = end { (text::span(text::ms_between(step.begin, end))) }
                @if step.end == StepEnd::Open { span class="unseen" { " so far" } }
            }
            div class="track" { svg aria-hidden="true" {
                (bar(class(if step.is_failing { SpentOn::Retries } else { step.kind })))
                @if step.end == StepEnd::Open { (bar("open")) }
            } }
        }
    }
}

fn percent(value: f64) -> String {
    format!("{value:.1}%")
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
