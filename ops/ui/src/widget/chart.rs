//! Charts of rates, errors and latency. They are SVG, because the content security policy forbids inline styles.

use std::fmt::Write as _;

use abide_api::{History, Millis, Series, Throughput, Time};
use maud::{Markup, html};

use crate::address::Address;
use crate::api::ApiError;
use crate::text;
use crate::visit::Visit;

const RANGES: [&str; 4] = ["5m", "30m", "1h", "6h"];
/// The width of a slot and the height of a chart, in SVG units.
const SLOT: usize = 10;
const HEIGHT: f64 = 100.0;

fn range(here: &Address) -> &str {
    here.query.filled("range").unwrap_or(RANGES[0])
}

/// Fetches the history for the page's time range. An empty `service` selects all.
pub(crate) async fn history(visit: &Visit, service: &str) -> Result<History, ApiError> {
    let path = Address::new("/history").with("range", range(&visit.here)).with("until", visit.here.get("until"));
    visit.api.get(path.with("service", service)).await
}

pub(crate) fn range_picker(here: &Address) -> Markup {
    let is_custom = !here.get("until").is_empty() || !RANGES.contains(&range(here));
    html! {
        nav class="segments" aria-label="Time range" {
            @if is_custom { (super::choice(here, true, "Custom")) }
            @for choice in RANGES {
                (super::choice(&here.with("until", "").with("range", choice), !is_custom && choice == range(here), choice))
            }
        }
    }
}

/// Renders the three charts of a series, and names the gaps in its data.
pub(crate) fn charts(history: &History, series: &Series) -> Markup {
    let Series { total, slots } = series;
    let rates = |count: fn(&Throughput) -> u64| {
        let rates: Vec<_> =
            (0..).zip(slots).map(|(index, slot)| count(slot) as f64 / seconds(history, index)).collect();
        let top = ceiling(rates.iter().copied());
        let label = |rate| format!("{}/s", text::decimal(rate));
        let readings =
            slots.iter().zip(&rates).map(|(slot, rate)| format!("{} · {}", text::number(count(slot)), label(*rate)));
        plot(
            history,
            [top, top / 2.0].map(label),
            readings.collect(),
            &html! { path class="bars" d=(bars(&rates, top)) {} },
        )
    };
    let latency = |ms: Option<f64>| ms.map_or_else(|| "–".to_owned(), text::latency);
    let top = ceiling(slots.iter().filter_map(|slot| slot.p99_ms));
    let lines = html! {
        path class="line p99" d=(line(slots.iter().map(|slot| slot.p99_ms), top)) {}
        path class="line p50" d=(line(slots.iter().map(|slot| slot.p50_ms), top)) {}
    };
    let readings = slots.iter().map(|slot| format!("p50 {} · p99 {}", latency(slot.p50_ms), latency(slot.p99_ms)));
    html! {
        div class="charts" {
            figure { figcaption { "Completed" p { strong { (text::number(total.ended)) } } } (rates(|slot| slot.ended)) }
            figure class="failures" {
                figcaption { "Failed" p {
                    strong { (text::number(total.failed)) }
                    @if total.failed > 0 { (text::decimal(total.failed as f64 * 100.0 / total.ended.max(1) as f64)) "%" }
                } }
                (rates(|slot| slot.failed))
            }
            figure {
                figcaption { "Latency" p {
                    strong { (latency(total.p50_ms)) } span class="key p50" { "p50" }
                    strong { (latency(total.p99_ms)) } span class="key p99" { "p99" }
                } }
                (plot(history, [top, top / 2.0].map(text::latency), readings.collect(), &lines))
            }
        }
        @if !history.missing.is_empty() { (super::notice("warn", format!("The charts lack the share of {}.", history.missing.join(", ")))) }
        @if history.complete_since > history.from {
            p class="caption" { "History before " (text::moment(history.complete_since)) " is incomplete, because a node started then." }
        }
    }
}

/// Returns the elapsed time of a slot. The lower limit keeps a slot that has just begun from showing a spike.
fn seconds(history: &History, index: u64) -> f64 {
    let rest = text::ms_between(history.from, history.until).saturating_sub(index * history.slot_ms);
    rest.clamp(history.slot_ms / 4, history.slot_ms).max(1) as f64 / 1e3
}

/// Renders the axes around `marks`. The script shows one of `readings` for the slot under the pointer.
fn plot(history: &History, labels: [String; 2], readings: Vec<String>, marks: &Markup) -> Markup {
    let width = readings.len().max(1) * SLOT;
    let end = Time(Millis(history.from.0.0 + history.slot_ms * history.all.slots.len() as u64));
    html! {
        div class="chart" aria-hidden="true" {
            div class="y" { @for label in labels { span { (label) } } span { "0" } }
            div class="plot" data-from=(history.from.0.0) data-slot=(history.slot_ms) data-readings=(readings.join("|")) {
                svg viewBox={ "0 0 " (width) " " (HEIGHT) } preserveAspectRatio="none" { (marks) }
            }
            div class="x" { (text::clock(history.from)) @if end > Time::now() { span { "now" } } @else { (text::clock(end)) } }
        }
    }
}

pub(crate) fn sparkline(series: &Series) -> Markup {
    let (ended, failed): (Vec<_>, Vec<_>) =
        series.slots.iter().map(|slot| (slot.ended as f64, slot.failed as f64)).unzip();
    let top = ended.iter().copied().fold(1.0, f64::max);
    html! {
        svg class="spark" viewBox={ "0 0 " (ended.len() * SLOT) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true" {
            path class="bars" d=(bars(&ended, top)) {}
            path class="bars failures" d=(bars(&failed, top)) {}
        }
    }
}

/// Returns a round top for an axis.
fn ceiling(values: impl Iterator<Item = f64>) -> f64 {
    let most = values.fold(0.0, f64::max);
    if most <= 0.0 {
        return 1.0;
    }
    let unit = 10_f64.powf(most.log10().floor());
    [1.0, 2.0, 4.0, 6.0, 8.0].into_iter().map(|step| step * unit).find(|top| *top >= most).unwrap_or(10.0 * unit)
}

fn bars(values: &[f64], top: f64) -> String {
    let mut path = String::new();
    for (index, value) in values.iter().enumerate().filter(|(_, value)| **value > 0.0) {
        let height = (value / top * HEIGHT).max(2.0);
        let _ = write!(path, "M{} {HEIGHT}v-{height:.0}h{}V{HEIGHT}", index * SLOT + 1, SLOT - 3);
    }
    path
}

/// Connects adjacent values. A slot without a value leaves a gap.
fn line(values: impl Iterator<Item = Option<f64>>, top: f64) -> String {
    let (mut path, mut connected) = (String::new(), false);
    for (index, value) in values.enumerate() {
        if let Some(value) = value {
            let (x, y) = (index * SLOT + SLOT / 2, HEIGHT - value / top * HEIGHT);
            let _ = if connected { write!(path, "L{x} {y:.0}") } else { write!(path, "M{} {y:.0}h3", x - 3) };
        }
        connected = value.is_some();
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_slots_leave_gaps() {
        assert_eq!(bars(&[4.0, 0.0, 0.001], 8.0), "M1 100v-50h7V100M21 100v-2h7V100");
        assert_eq!(line([Some(1.0), Some(2.0), None, Some(1.0)].into_iter(), 2.0), "M2 50h3L15 0M32 50h3");
        assert_eq!([0.0, 37.0, 810.0].map(|most| ceiling([most].into_iter())), [1.0, 40.0, 1_000.0]);
    }
}
