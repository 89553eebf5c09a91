//! Charts of rates, errors and durations. They are SVG, because the content security policy forbids inline styles.

use std::fmt::Write as _;

use abide_api::{History, Millis, Series, Throughput, Time};
use maud::{Html, html};

use super::signals;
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

pub(crate) fn range_picker(here: &Address) -> Html {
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
pub(crate) fn charts(history: &History, series: &Series) -> Html {
    let Series { total, slots } = series;
    let latency = |ms: Option<f64>| ms.map_or_else(|| "–".to_owned(), text::latency);
    let axis = LatencyAxis::new(slots);
    let lines = html! {
        path class="line p99" d=(line(slots.iter().map(|slot| slot.p99_ms.map(|ms| axis.share(ms))))) {}
        path class="line p50" d=(line(slots.iter().map(|slot| slot.p50_ms.map(|ms| axis.share(ms))))) {}
    };
    let readings = slots.iter().map(|slot| format!("p50 {} · p99 {}", latency(slot.p50_ms), latency(slot.p99_ms)));
    html! {
        div class="charts" {
            (rate_chart(history, series))
            (error_chart(history, series))
            figure {
                figcaption { "Duration" @if axis.decades.is_some() { ", logarithmic" } p {
                    strong { (latency(total.p50_ms)) } span class="key p50" { "p50" }
                    strong { (latency(total.p99_ms)) } span class="key p99" { "p99" }
                } }
                @if total.p50_ms.is_none() { (blank("No calls in this range")) }
                @else { (plot(history, axis.ticks().map(text::latency), readings.collect(), &lines)) }
            }
        }
        @if !history.missing.is_empty() { (super::notice("warn", format!("The charts lack the share of {}.", history.missing.join(", ")))) }
        @if history.complete_since > history.from {
            p class="caption key incomplete" { "History before " (text::moment(history.complete_since)) " is incomplete, because a node started then." }
        }
    }
}

fn rate_chart(history: &History, series: &Series) -> Html {
    let rates = rates(history, series, |slot| slot.ended);
    let top = ceiling(rates.iter().copied());
    let readings = series.slots.iter().zip(&rates);
    let readings = readings.map(|(slot, rate)| format!("{} · {}", text::number(slot.ended), per_second(*rate)));
    let marks = html! { path class="bars" d=(bars(&rates, top)) {} };

    html! {
        figure {
            figcaption { "Rate" p { strong { (text::number(series.total.ended)) } "ended" } }
            @if series.total.ended == 0 { (blank("No calls in this range")) }
            @else { (plot(history, rate_ticks(top), readings.collect(), &marks)) }
        }
    }
}

/// Draws faults as bars. Failed attempts are a line, because an invocation that keeps failing never ends with a fault.
fn error_chart(history: &History, series: &Series) -> Html {
    let total = &series.total;
    let faults = rates(history, series, |slot| slot.faults);
    let attempts = rates(history, series, |slot| slot.failed_attempts);
    let top = ceiling(faults.iter().chain(&attempts).copied());

    let readings = series.slots.iter().map(|slot| {
        format!("{} · {}", text::count(slot.faults, "fault"), text::count(slot.failed_attempts, "failed attempt"))
    });
    let marks = html! {
        path class="bars" d=(bars(&faults, top)) {}
        path class="line attempts" d=(line(attempts.iter().map(|rate| (*rate > 0.0).then_some(rate / top)))) {}
    };

    html! {
        figure class="failures" {
            figcaption { "Errors" p {
                strong { (text::number(total.faults)) } (if total.faults == 1 { "fault" } else { "faults" })
                @if total.faults > 0 { " · " (signals::fault_share(total)) }
                @if total.failed_attempts > 0 { span class="key attempts" { (text::count(total.failed_attempts, "failed attempt")) } }
            } }
            @if total.faults == 0 && total.failed_attempts == 0 { (blank("No call ended with a fault in this range")) }
            @else { (plot(history, rate_ticks(top), readings.collect(), &marks)) }
        }
    }
}

/// Returns the rate per second of `count` in each slot.
fn rates(history: &History, series: &Series, count: fn(&Throughput) -> u64) -> Vec<f64> {
    (0..).zip(&series.slots).map(|(index, slot)| count(slot) as f64 / seconds(history, index)).collect()
}

fn per_second(rate: f64) -> String {
    format!("{}/s", text::decimal(rate))
}

fn rate_ticks(top: f64) -> [String; 3] {
    [top, top / 2.0, 0.0].map(per_second)
}

/// The vertical axis of the latency chart. It is logarithmic if slow flows would otherwise flatten the median.
struct LatencyAxis {
    top_ms: f64,
    /// The powers of ten that a logarithmic axis spans.
    decades: Option<f64>,
}

impl LatencyAxis {
    fn new(slots: &[Throughput]) -> Self {
        let most = slots.iter().filter_map(|slot| slot.p99_ms).fold(0.0, f64::max);
        let unit_ms = [3_600_000.0, 60_000.0].into_iter().find(|unit| most > *unit).unwrap_or(1.0);
        let top_ms = ceiling([most / unit_ms].into_iter()) * unit_ms;
        let least = slots.iter().filter_map(|slot| slot.p50_ms).fold(top_ms, f64::min).max(0.1);
        let spread = (top_ms / least).log10();
        Self { top_ms, decades: (spread > 1.5).then(|| (spread / 2.0).ceil() * 2.0) }
    }

    /// Returns the height of a latency, from 0 to 1.
    fn share(&self, ms: f64) -> f64 {
        self.decades.map_or(ms / self.top_ms, |decades| (1.0 + (ms / self.top_ms).log10() / decades).max(0.0))
    }

    fn ticks(&self) -> [f64; 3] {
        [1.0, 0.5, 0.0]
            .map(|share| self.top_ms * self.decades.map_or(share, |decades| 10_f64.powf((share - 1.0) * decades)))
    }
}

/// Returns the elapsed time of a slot. The lower limit keeps a slot that has just begun from showing a spike.
fn seconds(history: &History, index: u64) -> f64 {
    let rest = text::ms_between(history.from, history.until).saturating_sub(index * history.slot_ms);
    rest.clamp(history.slot_ms / 4, history.slot_ms).max(1) as f64 / 1e3
}

fn blank(reason: &str) -> Html {
    html! { p class="chart blank" { (reason) } }
}

/// Renders the axes around `marks`. The script shows one of `readings` for the slot under the pointer.
fn plot(history: &History, labels: [String; 3], readings: Vec<String>, marks: &Html) -> Html {
    let width = readings.len().max(1) * SLOT;
    let end = Time(Millis(history.from.0.0 + history.slot_ms * history.all.slots.len() as u64));
    let incomplete = text::ms_between(history.from, history.complete_since) / history.slot_ms.max(1);
    let incomplete = (incomplete as usize * SLOT).min(width);
    html! {
        div class="chart" aria-hidden="true" {
            div class="y" { @for label in labels { span { (label) } } }
            div class="plot" data-from=(history.from.0.0) data-slot=(history.slot_ms) data-readings=(readings.join("|")) {
                svg viewBox={ "0 0 " (width) " " (HEIGHT) } preserveAspectRatio="none" {
                    rect class="incomplete" width=(incomplete) height=(HEIGHT) {}
                    (marks)
                }
            }
            div class="x" { (text::clock(history.from)) @if end > Time::now() { span { "now" } } @else { (text::clock(end)) } }
        }
    }
}

pub(crate) fn sparkline(series: &Series) -> Html {
    let (ended, faults): (Vec<_>, Vec<_>) =
        series.slots.iter().map(|slot| (slot.ended as f64, slot.faults as f64)).unzip();
    let top = ended.iter().copied().fold(1.0, f64::max);
    html! {
        svg class="spark" viewBox={ "0 0 " (ended.len() * SLOT) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true" {
            path class="bars" d=(bars(&ended, top)) {}
            path class="bars failures" d=(bars(&faults, top)) {}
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

/// Connects adjacent heights, which run from 0 to 1. A slot without a value leaves a gap.
fn line(values: impl Iterator<Item = Option<f64>>) -> String {
    let mut path = String::new();
    let mut connected = false;
    for (index, value) in values.enumerate() {
        if let Some(value) = value {
            let x = index * SLOT + SLOT / 2;
            let y = HEIGHT - value * HEIGHT;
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
    fn latency_axis_with_a_wide_spread_is_logarithmic() {
        let axis = |p50, p99| {
            LatencyAxis::new(&[Throughput { p50_ms: Some(p50), p99_ms: Some(p99), ..Throughput::default() }])
        };
        assert_eq!(axis(20.0, 70.0).ticks(), [80.0, 40.0, 0.0]);
        assert_eq!(axis(50.0, 330_000.0).ticks().map(text::latency), ["6m", "3.6s", "36ms"]);
        assert!((axis(50.0, 330_000.0).share(3_600.0) - 0.5).abs() < 1e-9);
    }

    #[test]
    fn idle_slots_leave_gaps() {
        assert_eq!(bars(&[4.0, 0.0, 0.001], 8.0), "M1 100v-50h7V100M21 100v-2h7V100");
        assert_eq!(line([Some(0.5), Some(1.0), None, Some(0.5)].into_iter()), "M2 50h3L15 0M32 50h3");
        assert_eq!([0.0, 37.0, 810.0].map(|most| ceiling([most].into_iter())), [1.0, 40.0, 1_000.0]);
    }
}
