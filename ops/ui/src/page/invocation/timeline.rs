//! Draws the timeline: the breakdown of the total time, then one bar per step in the same colours.

use abide_api::{InvocationDetails, SpentOn, Time};
use maud::{Html, html};

use super::steps::{Line, Step, StepEnd};
use crate::text;
use crate::widget::{self, icon};

/// The narrowest bar, in percent of the axis.
const BAR_MIN: f64 = 0.8;
/// The deepest indentation, in levels.
const INDENT_MAX: usize = 6;
/// The most intervals between the ticks of the axis.
const INTERVALS_MAX: u64 = 5;

struct Axis {
    begin: Time,
    end: Time,
    now: Time,
    /// The offset in ms and the position of each tick after zero.
    ticks: Vec<(u64, String)>,
}

impl Axis {
    fn percent(&self, time: Time) -> f64 {
        (text::ms_between(self.begin, time) as f64 * 100.0 / text::ms_between(self.begin, self.end).max(1) as f64)
            .min(100.0)
    }
}

/// Returns round offsets in ms. The last tenth of the axis has none, because a label would not fit there.
fn ticks(total_ms: u64) -> impl Iterator<Item = u64> {
    let units: [(u64, &[u64]); 5] = [
        (1, &[1, 2, 5, 10, 20, 50, 100, 200, 500]),
        (1_000, &[1, 2, 5, 10, 15, 30]),
        (60_000, &[1, 2, 5, 10, 15, 30]),
        (3_600_000, &[1, 2, 3, 6, 12]),
        (86_400_000, &[1, 2, 5, 10, 20, 50, 100, 200, 365]),
    ];
    let least = total_ms.div_ceil(INTERVALS_MAX);
    let mut intervals = units.into_iter().flat_map(|(unit, counts)| counts.iter().map(move |count| count * unit));
    let interval = intervals.find(|interval| *interval >= least).unwrap_or(least);
    (1..INTERVALS_MAX).map(move |index| index * interval).filter(move |ms| ms * 10 <= total_ms * 9)
}

pub(super) fn card(found: &InvocationDetails, lines: &[Line], tools: Html) -> Html {
    if found.completed_at == Some(found.created_at) && found.journal_size <= 1 {
        let empty = widget::empty(icon::LIST, "No steps.", "The call was accepted and completed in one commit.");
        return widget::card("Timeline", "", empty);
    }
    if lines.is_empty() {
        let advice = super::retention_advice();
        return widget::card("Timeline", "", widget::empty(icon::LIST, "No journal is kept.", advice));
    }
    let now = Time::now();
    let begin = found.created_at;
    let end = found.completed_at.unwrap_or(now);
    let total = text::ms_between(begin, end);
    let ticks = ticks(total).map(|ms| (ms, percent(ms as f64 * 100.0 / total as f64))).collect();
    let axis = Axis { begin, end, now, ticks };
    let body = html! {
        (breakdown(found, lines))
        div class="timeline" {
            div class="step axis" aria-hidden="true" {
                span { "Step" } span class="number" { "Duration" }
                svg { text y="13" { "0" } @for (ms, x) in &axis.ticks { text x=(x) y="13" { (text::latency(*ms as f64)) } } }
            }
            ol { @for line in lines {
                @match line {
                    Line::Step(step) => (row(step, &axis)),
                    Line::Gap(notice) => { li class="gap" { (notice) } }
                }
            } }
        }
        @if found.remembered { footer { span { "This timeline is only in memory, for a while. " (super::retention_advice()) } } }
    };
    widget::card(
        "Timeline",
        html! { (tools) span class="hint" { (text::span(total)) @if found.completed_at.is_none() { " so far" } } },
        body,
    )
}

fn breakdown(found: &InvocationDetails, lines: &[Line]) -> Html {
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
                li class={ "key " (class(kind)) } { (found.spent_label(kind)) @if let Some(ms) = ms { " " strong { (text::span(ms)) } } }
            } }
        }
    }
}

fn row(step: &Step, axis: &Axis) -> Html {
    let end = match step.end {
        StepEnd::At(end) => Some(end),
        StepEnd::Open => Some(axis.now),
        StepEnd::Unknown => None,
    };
    let from = axis.percent(step.begin).min(100.0 - BAR_MIN);
    let width = (axis.percent(end.unwrap_or(step.begin)) - from).max(BAR_MIN);
    let bar = |class: &str| html! { rect class=(class) x=(percent(from)) y="50%" width=(percent(width)) height="14" rx="3" {} };
    let colour = class(if step.is_failing { SpentOn::Retries } else { step.kind });
    html! {
        li class="step" id=[step.anchor()] {
            (label(step, colour))
            span class="number" title={ "Began at " (step.begin) } {
                @if let Some(end) = end { (text::span(text::ms_between(step.begin, end))) }
                @if step.end == StepEnd::Open { span class="unseen" { " so far" } }
            }
            div class="track" { svg aria-hidden="true" {
                @for (_, x) in &axis.ticks { line x1=(x) x2=(x) y2="100%" {} }
                (bar(colour))
                @if step.end == StepEnd::Open { (bar("open")) }
            } }
            (fold(step))
        }
    }
}

fn label(step: &Step, colour: &str) -> Html {
    html! {
        div class={ "label " (colour) } {
            @for _ in 0..step.depth.min(INDENT_MAX) { i {} }
            (symbol(step.kind))
            div { (step.label) " " div class="detail" { (step.detail) } }
        }
    }
}

/// Renders the whole values of a step and the bookkeeping after it. They appear after a click.
fn fold(step: &Step) -> Html {
    let count = step.folded.len();
    html! {
        @if count > 0 || !widget::is_blank(&step.values) {
            details class="fold" {
                summary title="Values, and reads and writes of state" {
                    @if count > 0 { (count) " state" } span class="unseen" { " details of " (step.title) }
                }
                div {
                    (step.values)
                    @if count > 0 { ol { @for inner in &step.folded { li id=[inner.anchor()] { (label(inner, class(SpentOn::Code))) } } } }
                }
            }
        }
    }
}

fn percent(value: f64) -> String {
    format!("{value:.1}%")
}

fn symbol(on: SpentOn) -> icon::Icon {
    match on {
        SpentOn::Start | SpentOn::Sleep => icon::CLOCK,
        SpentOn::Code => icon::CODE,
        SpentOn::Steps => icon::BOLT,
        SpentOn::Calls => icon::ARROW,
        SpentOn::Signals => icon::FLAG,
        SpentOn::Limits => icon::LIST,
        SpentOn::Retries => icon::RETRY,
        SpentOn::Paused | SpentOn::Unknown => icon::PAUSE,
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
        SpentOn::Limits => "s-limits",
        SpentOn::Retries => "s-retries",
        SpentOn::Paused | SpentOn::Unknown => "s-paused",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_leave_room_for_their_labels() {
        let ticks = |total_ms| ticks(total_ms).collect::<Vec<_>>();
        assert_eq!(ticks(603), [200, 400]);
        assert_eq!(ticks(145_000), [30_000, 60_000, 90_000, 120_000]);
        assert!(ticks(0).is_empty());
    }
}
