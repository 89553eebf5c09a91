//! Reports the schedules that fail, and those that keep skipping their runs.

use abide_api::input::quote;
use abide_api::{ProblemKind, ProblemRow, Severity};
use abide_inspect::ScheduleFault;
use abide_model::id::Millis;
use abide_schedule::Spec;

use super::failures::shortened;
use super::norms::Norms;
use crate::activity::HandlerName;

/// One skipped run is the purpose of `Overlap::Skip`.
const SKIPS_MIN: usize = 2;

pub(super) fn rows(faults: Vec<ScheduleFault>, norms: &Norms) -> Vec<ProblemRow> {
    faults.into_iter().filter_map(|fault| row(fault, norms)).collect()
}

fn keeps_skipping(fault: &ScheduleFault, since: Millis, norms: &Norms) -> bool {
    let allowance_ms = norms.allowance_ms(&HandlerName::new(&fault.service, &fault.handler));
    let has_skipped = |spec: Spec| spec.upcoming(since).nth(SKIPS_MIN - 1).is_some_and(|due| due <= norms.now);
    since.plus(allowance_ms) <= norms.now && fault.spec.parse().is_ok_and(has_skipped)
}

fn row(fault: ScheduleFault, norms: &Norms) -> Option<ProblemRow> {
    let (detail, cause, count, since) = match &fault.failure {
        Some(message) => {
            let cause = format!("the schedule's last run failed: {}", shortened(message));
            ("failed", cause, fault.failed, fault.failing_since)
        }
        None => {
            let since = fault.blocked_since.filter(|since| keeps_skipping(&fault, since.0, norms))?;
            (
                "skipped",
                "the schedule keeps skipping runs, because an earlier one has not ended".to_owned(),
                0,
                Some(since),
            )
        }
    };
    Some(ProblemRow {
        kind: ProblemKind::Schedule,
        severity: Severity::Warning,
        detail: Some(detail.to_owned()),
        cause,
        count,
        since,
        action: Some(format!("abide schedules describe {}", quote(&fault.name))),
        name: fault.name,
        service: Some(fault.service),
        handler: Some(fault.handler),
        ..ProblemRow::default()
    })
}
