//! Reports each handler's waiting and failing invocations, as the nodes count them for their metrics.

use std::collections::BTreeMap;

use abide_api::{Backlog, HandlerNow, Now, ProblemKind, ProblemRow, Severity, Status, Time};
use abide_inspect::HeldKey;
use abide_model::id::Millis;

use super::command;
use super::norms::Norms;
use crate::activity::{GROWTH_PERIODS, HandlerName, UnfinishedReport};

/// A shorter wait, in ms, is not worth a note.
const NOTE_MS: u64 = 10_000;
/// A backlog is a problem if it has grown by this many invocations in every period. A busy healthy queue often grows by
/// fewer.
const PERIOD_GROWTH_MIN: i64 = 5;
/// Its longest wait must also have grown by more than this fraction of `handlers.problem_after`.
const WAIT_GROWTH_DIVISOR: u64 = 8;
/// A backlog that is older than all periods need only grow by this many invocations in them together.
const SLOW_GROWTH_MIN: i64 = 3;

/// The sums of all nodes for one handler.
#[derive(Default)]
struct HandlerWork {
    backlog: Backlog,
    growth_by_period: [i64; GROWTH_PERIODS],
    since_without_growth: Time,
    limit_period_ms: u64,
    /// The longest time for which the queue for slots has stood still on one node.
    slots_still_ms: u64,
    failing: u64,
}

impl HandlerWork {
    fn has_aged(&self, patience_ms: u64) -> bool {
        self.since_without_growth.0.0.saturating_sub(self.backlog.since.0.0) > patience_ms / WAIT_GROWTH_DIVISOR
    }

    fn grows_steadily(&self) -> bool {
        self.growth_by_period.iter().all(|growth| *growth >= PERIOD_GROWTH_MIN)
    }

    /// A second batch adds to a backlog in only one period.
    fn grows_slowly(&self) -> bool {
        let growths = || self.growth_by_period.iter().copied();
        growths().all(|growth| growth >= 0)
            && growths().filter(|growth| *growth > 0).count() > 1
            && growths().sum::<i64>() >= SLOW_GROWTH_MIN
    }
}

/// Adds the counts to the handlers of `now`, and their problems to its rows. Returns the rows of backlogs.
pub(super) fn add(now: &mut Now, reports: &[UnfinishedReport], keys: &[HeldKey], norms: &Norms) -> Vec<ProblemRow> {
    let mut rows = Vec::new();
    for (name, work) in sum(reports, now.at) {
        // The counts may be a second older than the tables, which have no work of this handler any more.
        let is_named = |handler: &&mut HandlerNow| handler.service == name.service && handler.handler == name.handler;
        let Some(handler) = now.handlers.iter_mut().find(is_named).filter(|handler| handler.total() > 0) else {
            continue;
        };
        handler.failing = work.failing;
        handler.backlog = Some(work.backlog).filter(|backlog| backlog.total() > 0);
        rows.extend(backlog_row(&name, &work, keys, norms, now.at));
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
            since_without_growth: now,
            ..HandlerWork::default()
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
        if report.waiting_for_slot > 0 {
            let waited_ms = now.0.0.saturating_sub(or_now(report.since).0.0);
            work.slots_still_ms = work.slots_still_ms.max(report.slots_still_ms.unwrap_or(waited_ms).min(waited_ms));
        }
        work.limit_period_ms = work.limit_period_ms.max(report.limit_period_ms);
        work.failing += report.failing;
    }
    handlers
}

/// The module `standstill` judges the queues of single keys and limits.
fn backlog_row(
    name: &HandlerName,
    work: &HandlerWork,
    keys: &[HeldKey],
    norms: &Norms,
    now: Time,
) -> Option<ProblemRow> {
    let HandlerName { service, handler } = name;
    let backlog = work.backlog;
    let waited_ms = now.0.0.saturating_sub(backlog.since.0.0);
    if backlog.total() == 0 || waited_ms < NOTE_MS.min(norms.patience_ms) {
        return None;
    }

    // New arrivals can keep a queue at its length, but each end frees a slot.
    let without_end_ms = norms.now.0.saturating_sub(norms.habits_of(name).outcomes.latest().0);
    let still_ms = work.slots_still_ms.min(without_end_ms);
    let expected_ms = work.limit_period_ms.max(norms.declared_ms(name).unwrap_or_default());
    let largest = [(backlog.key, "key"), (backlog.slot, "slot"), (backlog.permit, "permit")].into_iter().max()?.1;
    // Messages also collect behind healthy holders, such as approvals.
    let is_busy = |key: &HeldKey| {
        let has_moved = now.0 < key.since.0.plus(norms.patience_ms);
        key.object.service == *service && has_moved && key.waiting.cast_signed() >= SLOW_GROWTH_MIN
    };
    let is_old = waited_ms > GROWTH_PERIODS as u64 * norms.patience_ms / 2;
    let falls_behind = is_old && work.grows_slowly() && (largest != "key" || keys.iter().any(is_busy));
    let grows = (work.grows_steadily() || falls_behind) && work.has_aged(norms.patience_ms);
    let (severity, detail, outlook, lasted_ms) = if still_ms > norms.allowance_ms(name) {
        (Severity::Warning, "slot", "; no slot becomes free", waited_ms)
    } else if grows && waited_ms > expected_ms {
        // The growth has reached into the earliest period.
        (Severity::Warning, largest, "; the backlog grows", waited_ms.max(norms.patience_ms))
    } else {
        (Severity::Note, largest, "", waited_ms)
    };
    let status = match backlog {
        Backlog { slot: 0, permit: 0, .. } => "status=pending ",
        Backlog { key: 0, permit: 0, .. } => "status=running ",
        _ => "",
    };
    let filter = format!("{status}service={service} handler={handler}");
    Some(ProblemRow {
        kind: ProblemKind::Backlog,
        severity,
        detail: Some(detail.to_owned()),
        name: format!("{service}/{handler}"),
        cause: format!("invocations wait: {}{outlook}", backlog.breakdown()),
        count: backlog.total(),
        since: Some(Time(Millis(now.0.0.saturating_sub(lasted_ms)))),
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
    use abide_sdk::Registry;

    use super::*;

    const NOW_MS: u64 = 1_000_000;

    fn now() -> Now {
        let counts = [(Status::Running, 1)].into();
        let handler = HandlerNow { service: "S".into(), handler: "h".into(), counts, ..HandlerNow::default() };
        Now { at: Time(Millis(NOW_MS)), handlers: vec![handler], ..Now::default() }
    }

    fn report(waited_ms: u64) -> UnfinishedReport {
        UnfinishedReport {
            service: "S".into(),
            handler: "h".into(),
            waiting_for_slot: 600,
            since: Some(NOW_MS - waited_ms),
            ..UnfinishedReport::default()
        }
    }

    fn add(now: &mut Now, reports: &[UnfinishedReport]) -> Vec<ProblemRow> {
        super::add(now, reports, &[], &Norms::new([].into_iter(), Registry::builder().build(), 300_000, Millis(NOW_MS)))
    }

    #[test]
    fn queue_for_slots_is_a_warning_only_if_it_stands_still_on_a_node() {
        let severity = |reports: &[UnfinishedReport]| add(&mut now(), reports).pop().map(|row| row.severity);
        let moving = UnfinishedReport { slots_still_ms: Some(299_000), ..report(900_000) };
        assert_eq!(severity(&[report(9_000)]), None);
        assert_eq!(severity(&[report(299_000)]), Some(Severity::Note));
        assert_eq!(severity(&[report(301_000)]), Some(Severity::Warning));
        assert_eq!(severity(std::slice::from_ref(&moving)), Some(Severity::Note));
        assert_eq!(severity(&[moving, report(301_000)]), Some(Severity::Warning));
    }

    #[test]
    fn young_backlog_is_a_warning_only_if_its_size_and_age_grow_steadily() {
        let grown = |growths: [i64; GROWTH_PERIODS], earlier_wait_ms: u64| UnfinishedReport {
            growth_by_period: growths.into(),
            since_without_growth: Some(NOW_MS - earlier_wait_ms),
            ..report(150_000)
        };
        let severity = |reports: &[UnfinishedReport]| add(&mut now(), reports)[0].severity;

        assert_eq!(severity(&[grown([45, 45, 9], 15_000)]), Severity::Warning);
        assert_eq!(severity(&[grown([3; 3], 15_000), grown([2; 3], 0)]), Severity::Warning, "the nodes add up");
        assert_eq!(severity(&[grown([45, 45, 0], 0)]), Severity::Note, "a burst may still be arriving");
        assert_eq!(severity(&[grown([-9, 45, 45], 0)]), Severity::Note, "a burst drains");
        assert_eq!(severity(&[grown([4; 3], 0)]), Severity::Note, "a few slow jobs have met");
        assert_eq!(severity(&[grown([45; 3], 120_000)]), Severity::Note, "the service keeps up with more work");
        let limited = UnfinishedReport { limit_period_ms: 600_000, ..grown([45; 3], 0) };
        assert_eq!(severity(&[limited]), Severity::Note, "the limit's period is not over");
    }

    #[test]
    fn old_backlog_is_a_warning_even_if_it_grows_slowly() {
        let grown = |growths: [i64; GROWTH_PERIODS]| UnfinishedReport {
            growth_by_period: growths.into(),
            since_without_growth: Some(NOW_MS - 250_000),
            slots_still_ms: Some(0),
            ..report(500_000)
        };
        let severity = |report| add(&mut now(), &[report])[0].severity;
        assert_eq!(severity(grown([1, 0, 2])), Severity::Warning);
        assert_eq!(severity(grown([0, 50, 0])), Severity::Note, "a second batch has arrived");
        let behind_approvals = UnfinishedReport { waiting_for_key: 9, waiting_for_slot: 0, ..grown([1, 0, 2]) };
        assert_eq!(severity(behind_approvals), Severity::Note);
    }

    #[test]
    fn invocations_that_fail_in_long_attempts_get_a_warning() {
        let mut now = now();
        add(&mut now, &[UnfinishedReport { failing: 2, ..report(0) }]);
        assert_eq!((now.handlers[0].failing, now.handlers[0].backlog.unwrap().slot), (2, 600));
        assert_eq!((now.problems[0].kind, now.problems[0].severity), (ProblemKind::Failing, Severity::Warning));
    }
}
