//! Reports the steps that were cut off within the last hour.

use std::collections::BTreeMap;

use abide_api::{ProblemKind, ProblemRow, Severity, Time};
use abide_host::containment::InterruptionReport;
use abide_model::handover::InterruptReason;
use abide_model::id::{InvocationId, Millis};

/// Merges the nodes' reports into one row for each handler and reason.
pub(super) fn rows<'a>(reports: impl Iterator<Item = &'a InterruptionReport>) -> Vec<ProblemRow> {
    let mut groups = BTreeMap::<_, Vec<&InterruptionReport>>::new();
    for report in reports {
        groups.entry((&report.service, &report.handler, &report.reason)).or_default().push(report);
    }
    groups.values().filter_map(|reports| row(reports)).collect()
}

fn row(reports: &[&InterruptionReport]) -> Option<ProblemRow> {
    let latest = reports.iter().max_by_key(|report| (report.steps > 0, report.last_at))?;
    let reason = InterruptReason::ALL.into_iter().find(|reason| reason.word() == latest.reason)?;
    let invocation = InvocationId::from_bytes(&latest.invocation)?;
    let is_cancelled = reason == InterruptReason::Cancelled;
    let what = if is_cancelled {
        "steps or calls were cut off and their effects are unknown"
    } else {
        "any running steps were cut off and run again"
    };
    let check = match latest.steps {
        _ if is_cancelled => format!("check whether they took effect; the latest is in {invocation}"),
        0 => "check that its steps can run twice; only that leader knew whether one ran".to_owned(),
        _ => format!("check that the steps can run twice; the latest is in {invocation}"),
    };
    Some(ProblemRow {
        kind: ProblemKind::CutOff,
        severity: if is_cancelled { Severity::Warning } else { Severity::Note },
        name: format!("{}/{}", latest.service, latest.handler),
        cause: format!("{what}, because {}", reason.cause()),
        count: reports.iter().map(|report| report.steps).sum(),
        since: reports.iter().map(|report| Time(Millis(report.first_at))).min(),
        action: Some(match reason {
            InterruptReason::Stopped => format!("raise `handlers.stop_wait`, or {check}"),
            _ => check,
        }),
        service: Some(latest.service.clone()),
        handler: Some(latest.handler.clone()),
        ..ProblemRow::default()
    })
}
