//! The table of handlers in `abide status`: rate, errors, duration and backlog.

use std::cmp::Reverse;
use std::time::Duration;

use abide_api::{Activity, HandlerNow, Now, span};

use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean};

/// The maximum number of handlers printed. `--json` has all.
const HANDLERS_MAX: usize = 10;

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("HANDLER").shrinks(16),
    TableColumn::new("RATE").right(),
    TableColumn::new("ERRORS").right(),
    TableColumn::new("REFUSALS").right().optional(2),
    TableColumn::new("FAILED ATTEMPTS").right().optional(1),
    TableColumn::new("P50").right().optional(3),
    TableColumn::new("P99").right(),
    TableColumn::new("BACKLOG").shrinks(16),
    TableColumn::new("OLDEST").right().optional(1),
];

/// The sums of a handler's slots.
#[derive(Default)]
struct ActivityTotals {
    ended: u64,
    failed: u64,
    faults: u64,
    failed_attempts: u64,
}

impl ActivityTotals {
    fn of(handler: &HandlerNow) -> Self {
        let Some(activity) = &handler.activity else { return Self::default() };
        let sum = |slots: &[u32]| slots.iter().copied().map(u64::from).sum();
        Self {
            ended: sum(&activity.ended),
            failed: sum(&activity.failed),
            faults: sum(&activity.faults),
            failed_attempts: sum(&activity.failed_attempts),
        }
    }
}

/// Renders the handlers with recent activity, a backlog or failing invocations, or nothing if there are none.
pub(super) fn render(now: &Now, style: &Style) -> String {
    let is_shown = |it: &&HandlerNow| it.activity.is_some() || it.backlog.is_some() || it.failing > 0;
    let mut handlers: Vec<_> = now.handlers.iter().filter(is_shown).collect();
    if handlers.is_empty() {
        return String::new();
    }

    // A busy healthy handler must not displace one in trouble.
    handlers.sort_by_key(|handler| {
        let totals = ActivityTotals::of(handler);
        let backlog = handler.backlog.map_or(0, |backlog| backlog.total());
        Reverse((totals.faults + handler.failing, backlog, totals.ended))
    });
    let omitted = handlers.len().saturating_sub(HANDLERS_MAX);
    handlers.truncate(HANDLERS_MAX);

    let mut out = "\n".to_owned();
    let window = active_window(now);
    if !window.is_zero() {
        out += &format!("Handlers in the last {}:\n", span(window));
    }
    out += &table::render(COLUMNS, handlers.iter().map(|handler| row(handler, now, window)), style);
    if omitted > 0 {
        out += &super::omitted(omitted as u64);
    }
    out
}

/// Returns the time since the first slot in which any handler was active. The slots before it may precede the start of
/// the nodes, and would lower every rate.
fn active_window(now: &Now) -> Duration {
    let active_ms = |activity: &Activity| {
        let first_in = |slots: &[u32]| slots.iter().position(|count| *count > 0).unwrap_or(usize::MAX);
        let first = first_in(&activity.ended).min(first_in(&activity.failed_attempts));
        activity.slot_ms.saturating_mul(activity.ended.len().saturating_sub(first) as u64)
    };
    let activities = now.handlers.iter().filter_map(|handler| handler.activity.as_ref());
    Duration::from_millis(activities.map(active_ms).max().unwrap_or(0))
}

fn row(handler: &HandlerNow, now: &Now, window: Duration) -> Vec<TableCell> {
    let totals = ActivityTotals::of(handler);
    let activity = handler.activity.as_ref();
    let seconds = window.as_secs_f64().max(1.0);
    let if_any = |count: u64| TableCell::number((count > 0).then_some(count));
    let backlog = handler.backlog.map_or_else(|| "0".to_owned(), |backlog| backlog.breakdown());
    let oldest = handler.backlog.map(|it| span(Duration::from_millis(now.at.0.0.saturating_sub(it.since.0.0))));

    vec![
        clean(&format!("{}/{}", handler.service, handler.handler)).into(),
        rate(totals.ended as f64 / seconds).into(),
        errors(&totals, handler.failing),
        if_any(totals.failed.saturating_sub(totals.faults)),
        if_any(totals.failed_attempts),
        activity.and_then(|activity| activity.answered_p50_ms).map(duration).into(),
        activity.and_then(|activity| activity.answered_p99_ms).map(duration).into(),
        backlog.into(),
        oldest.into(),
    ]
}

/// Invocations that retry have not ended, so a handler that is down has no faults. The cell therefore names them too.
fn errors(totals: &ActivityTotals, failing: u64) -> TableCell {
    if failing > 0 {
        TableCell::toned(format!("{} + {failing} failing", totals.faults), Tone::Bad)
    } else if totals.faults > 0 {
        TableCell::toned(totals.faults.to_string(), Tone::Bad)
    } else {
        "0".into()
    }
}

/// Formats a rate so that a positive one never reads as zero.
fn rate(per_second: f64) -> String {
    match per_second {
        ..=0.0 => "0/s".to_owned(),
        ..0.01 => "<0.01/s".to_owned(),
        ..10.0 => format!("{per_second:.2}/s"),
        _ => format!("{per_second:.0}/s"),
    }
}

fn duration(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{ms:.1}ms"),
        1_000.0..10_000.0 => format!("{:.1}s", ms / 1_000.0),
        _ => span(Duration::from_millis(ms.round() as u64)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use abide_api::{Backlog, Millis, Time};

    use super::*;

    const PLAIN: Style = Style { width: None, colors: false, absolute: false, now: SystemTime::UNIX_EPOCH };

    /// Returns a handler with one slot of a minute.
    fn handler(name: &str, ended: u32, failed: u32, faults: u32) -> HandlerNow {
        let activity = Activity {
            slot_ms: 60_000,
            ended: vec![ended],
            failed: vec![failed],
            faults: vec![faults],
            failed_attempts: vec![0],
            answered_p50_ms: Some(2.5),
            answered_p99_ms: Some(30_000.0),
        };
        HandlerNow { service: "Shop".into(), handler: name.into(), activity: Some(activity), ..HandlerNow::default() }
    }

    fn shown(handlers: Vec<HandlerNow>) -> String {
        render(&Now { at: Time(Millis(100_000)), handlers, ..Now::default() }, &PLAIN)
    }

    #[test]
    fn table_shows_faults_apart_from_refusals_and_failed_attempts() {
        let mut pay = handler("pay", 600, 10, 3);
        pay.activity.as_mut().unwrap().failed_attempts = vec![12];
        let backlog = Backlog { key: 2, slot: 10, permit: 0, since: Time(Millis(10_000)) };
        let ship = HandlerNow { activity: None, backlog: Some(backlog), ..handler("ship", 0, 0, 0) };

        assert_eq!(
            shown(vec![handler("check", 30, 9, 0), ship, pay]),
            "\nHandlers in the last 1m:\n\
             HANDLER       RATE  ERRORS  REFUSALS  FAILED ATTEMPTS    P50  P99  BACKLOG                         OLDEST\n\
             Shop/pay      10/s       3         7               12  2.5ms  30s  0\n\
             Shop/ship      0/s       0                                         2 for their key, 10 for a slot  1m 30s\n\
             Shop/check  0.50/s       0         9                   2.5ms  30s  0\n"
        );
    }

    #[test]
    fn handler_that_is_down_shows_its_failing_invocations() {
        let down = HandlerNow { failing: 87, ..handler("pay", 2, 2, 2) };
        let between_retries = HandlerNow { failing: 4, activity: None, ..handler("ship", 0, 0, 0) };
        let text = shown(vec![between_retries, down]);

        let rows: Vec<_> = text.lines().skip(3).collect();
        assert!(rows[0].starts_with("Shop/pay") && rows[0].contains(" 2 + 87 failing "), "{text}");
        assert!(rows[1].starts_with("Shop/ship") && rows[1].contains(" 0 + 4 failing "), "{text}");
    }

    #[test]
    fn rate_of_a_new_node_leaves_out_the_time_before_its_start() {
        let mut pay = handler("pay", 0, 0, 0);
        pay.activity.as_mut().unwrap().ended = vec![0, 0, 0, 1_200, 0];
        let text = shown(vec![pay]);
        assert!(text.contains("in the last 2m:") && text.contains(" 10/s "), "{text}");
    }

    #[test]
    fn quiet_handler_with_a_fault_stays_among_many_busy_ones() {
        let mut handlers = vec![handler("busy", 1_000, 300, 0); HANDLERS_MAX + 1];
        handlers.push(handler("broken", 1, 1, 1));
        let text = shown(handlers);
        assert!(text.contains("Shop/broken") && text.contains("\n… and 2 more: see "), "{text}");
    }
}
