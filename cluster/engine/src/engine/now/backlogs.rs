//! Reports each handler's waiting and failing invocations, as the nodes count them for their metrics.

use std::collections::BTreeMap;

use abide_api::{Backlog, HandlerNow, Now, ProblemKind, ProblemRow, Severity, Status, Time};
use abide_model::id::Millis;

use super::command;
use crate::activity::{GROWTH_PERIODS, HandlerName, UnfinishedReport};

/// A shorter wait, in ms, is not worth a note.
const NOTE_MS: u64 = 10_000;
/// A longer wait, in ms, is a problem unless the backlog ends within [`DRAIN_HOURS_MAX`]. The alert `AbideQueueGrowing`
/// has the same thresholds.
const WARNING_MS: u64 = 300_000;
const DRAIN_HOURS_MAX: f64 = 6.0;
/// A younger backlog is a problem if it has grown by this many invocations in every period, as in the alert. A busy
/// healthy queue often grows by fewer.
const PERIOD_GROWTH_MIN: i64 = 5;
/// Its longest wait must also have grown by more than this many ms.
const WAIT_GROWTH_MS_MIN: u64 = 40_000;

/// The sums of all nodes for one handler.
struct HandlerWork {
    backlog: Backlog,
    growth_per_hour: Option<f64>,
    growth_by_period: [i64; GROWTH_PERIODS],
    since_without_growth: Time,
    failing: u64,
}

impl HandlerWork {
    fn grows_steadily(&self) -> bool {
        let wait_growth_ms = self.since_without_growth.0.0.saturating_sub(self.backlog.since.0.0);
        wait_growth_ms > WAIT_GROWTH_MS_MIN && self.growth_by_period.iter().all(|growth| *growth >= PERIOD_GROWTH_MIN)
    }
}

/// Adds the counts to the handlers of `now`, and their problems to its rows. Returns the rows of backlogs.
pub(super) fn add(now: &mut Now, reports: &[UnfinishedReport]) -> Vec<ProblemRow> {
    let mut rows = Vec::new();
    for (name, work) in sum(reports, now.at) {
        // The counts may be a second older than the tables, which have no work of this handler any more.
        let is_named = |handler: &&mut HandlerNow| handler.service == name.service && handler.handler == name.handler;
        let Some(handler) = now.handlers.iter_mut().find(is_named).filter(|handler| handler.total() > 0) else {
            continue;
        };
        handler.failing = work.failing;
        handler.backlog = Some(work.backlog).filter(|backlog| backlog.total() > 0);
        rows.extend(backlog_row(&name, &work, now.at));
        if work.failing > 0 {
            let is_running = handler.counts.contains_key(&Status::Running);
            report_failing(&mut now.problems, &name, work.failing, is_running);
        }
    }
    rows
}

fn sum(reports: &[UnfinishedReport], now: Time) -> BTreeMap<HandlerName, HandlerWork> {
    let mut handlers = BTreeMap::new();
    for report in reports {
        let work = handlers.entry(HandlerName::new(&report.service, &report.handler)).or_insert(HandlerWork {
            backlog: Backlog { since: now, ..Backlog::default() },
            growth_per_hour: Some(0.0),
            growth_by_period: [0; GROWTH_PERIODS],
            since_without_growth: now,
            failing: 0,
        });
        work.backlog.key += report.waiting_for_key;
        work.backlog.slot += report.waiting_for_slot;
        work.backlog.permit += report.waiting_for_permit;
        let or_now = |since: Option<u64>| since.map_or(now, |since| Time(Millis(since)));
        work.backlog.since = work.backlog.since.min(or_now(report.since));
        work.since_without_growth = work.since_without_growth.min(or_now(report.since_without_growth));
        for (sum, more) in work.growth_by_period.iter_mut().zip(&report.growth_by_period) {
            *sum += more;
        }
        work.growth_per_hour = work.growth_per_hour.zip(report.growth_per_hour).map(|(sum, more)| sum + more);
        work.failing += report.failing;
    }
    handlers
}

fn backlog_row(name: &HandlerName, work: &HandlerWork, now: Time) -> Option<ProblemRow> {
    let HandlerName { service, handler } = name;
    let backlog = work.backlog;
    let waited_ms = now.0.0.saturating_sub(backlog.since.0.0);
    if backlog.total() == 0 || waited_ms < NOTE_MS {
        return None;
    }
    let is_lasting = work.growth_per_hour.is_some_and(|growth| backlog.total() as f64 + growth * DRAIN_HOURS_MAX > 0.0);
    let is_problem = work.grows_steadily() || (is_lasting && waited_ms > WARNING_MS);
    let outlook = match work.growth_per_hour {
        _ if work.grows_steadily() => "; the backlog grows",
        Some(growth) if is_problem && growth > 0.0 => "; the backlog grows",
        Some(_) if is_problem => "; at this pace, the backlog lasts over six hours",
        Some(growth) if growth < 0.0 => "; the backlog shrinks",
        _ => "",
    };
    let status = match backlog {
        Backlog { slot: 0, permit: 0, .. } => "status=pending ",
        Backlog { key: 0, permit: 0, .. } => "status=running ",
        _ => "",
    };
    let filter = format!("{status}service={service} handler={handler}");
    Some(ProblemRow {
        kind: ProblemKind::Backlog,
        severity: if is_problem { Severity::Warning } else { Severity::Note },
        name: format!("{service}/{handler}"),
        cause: format!("invocations wait: {}{outlook}", backlog.breakdown()),
        count: backlog.total(),
        since: Some(backlog.since),
        action: Some(if backlog.permit > backlog.key + backlog.slot {
            "abide limits list".to_owned()
        } else {
            command("list", &filter)
        }),
        service: Some(service.clone()),
        handler: Some(handler.clone()),
        filter: Some(filter),
        ..ProblemRow::default()
    })
}

/// Makes sure that a warning names a handler whose invocations keep failing.
fn report_failing(rows: &mut Vec<ProblemRow>, name: &HandlerName, count: u64, is_running: bool) {
    let HandlerName { service, handler } = name;
    let is_of_retries = |row: &&mut ProblemRow| {
        matches!(row.kind, ProblemKind::Failing | ProblemKind::Version)
            && row.service.as_ref() == Some(service)
            && row.handler.as_ref() == Some(handler)
    };
    if let Some(row) = rows.iter_mut().filter(is_of_retries).min_by_key(|row| row.severity) {
        row.severity = row.severity.min(Severity::Warning);
    } else if is_running {
        // An attempt that waits long for its failure is rarely seen backing off.
        let filter = format!("status=running service={service} handler={handler}");
        rows.push(ProblemRow {
            kind: ProblemKind::Failing,
            severity: Severity::Warning,
            name: format!("{service}/{handler}"),
            cause: "attempts keep failing, and the next one is running".to_owned(),
            count,
            action: Some(command("list", &filter)),
            service: Some(service.clone()),
            handler: Some(handler.clone()),
            filter: Some(filter),
            ..ProblemRow::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_000_000;

    fn now() -> Now {
        let counts = [(Status::Running, 1)].into();
        let handler = HandlerNow { service: "S".into(), handler: "h".into(), counts, ..HandlerNow::default() };
        Now { at: Time(Millis(NOW_MS)), handlers: vec![handler], ..Now::default() }
    }

    fn report(waited_ms: u64, growth_per_hour: Option<f64>) -> UnfinishedReport {
        UnfinishedReport {
            service: "S".into(),
            handler: "h".into(),
            waiting_for_slot: 600,
            since: Some(NOW_MS - waited_ms),
            growth_per_hour,
            ..UnfinishedReport::default()
        }
    }

    #[test]
    fn backlog_is_a_warning_only_if_it_is_old_and_does_not_drain() {
        let severity = |reports: &[UnfinishedReport]| add(&mut now(), reports).pop().map(|row| row.severity);
        assert_eq!(severity(&[report(9_000, Some(50.0))]), None);
        assert_eq!(severity(&[report(299_000, Some(50.0))]), Some(Severity::Note));
        for (growth, expected) in [
            (Some(50.0), Severity::Warning),
            (Some(0.0), Severity::Warning),
            (Some(-99.0), Severity::Warning),
            (Some(-101.0), Severity::Note),
            (None, Severity::Note),
        ] {
            assert_eq!(severity(&[report(301_000, growth)]), Some(expected), "{growth:?}");
        }
        assert_eq!(severity(&[report(301_000, Some(50.0)), report(0, Some(-300.0))]), Some(Severity::Note));
    }

    #[test]
    fn young_backlog_is_a_warning_only_if_its_size_and_age_grow_steadily() {
        let grown = |growths: [i64; GROWTH_PERIODS], earlier_wait_ms: u64| UnfinishedReport {
            growth_by_period: growths.into(),
            since_without_growth: Some(NOW_MS - earlier_wait_ms),
            ..report(150_000, Some(900.0))
        };
        let severity = |reports: &[UnfinishedReport]| add(&mut now(), reports)[0].severity;

        assert_eq!(severity(&[grown([45, 45, 45, 9], 15_000)]), Severity::Warning);
        assert_eq!(severity(&[grown([3; 4], 15_000), grown([2; 4], 0)]), Severity::Warning, "the nodes add up");
        assert_eq!(severity(&[grown([45, 45, 45, 0], 0)]), Severity::Note, "a burst may still be arriving");
        assert_eq!(severity(&[grown([-9, 45, 45, 45], 0)]), Severity::Note, "a burst drains");
        assert_eq!(severity(&[grown([4; 4], 0)]), Severity::Note, "a few slow jobs have met");
        assert_eq!(severity(&[grown([45; 4], 120_000)]), Severity::Note, "the service keeps up with more work");
    }

    #[test]
    fn invocations_that_fail_in_long_attempts_get_a_warning() {
        let mut now = now();
        add(&mut now, &[UnfinishedReport { failing: 2, ..report(0, None) }]);
        assert_eq!((now.handlers[0].failing, now.handlers[0].backlog.unwrap().slot), (2, 600));
        assert_eq!((now.problems[0].kind, now.problems[0].severity), (ProblemKind::Failing, Severity::Warning));
    }
}
