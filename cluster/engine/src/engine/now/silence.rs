//! Reports the attempts and turns to which a deployment sends nothing.

use abide_api::{ProblemKind, ProblemRow, Severity, Time};
use abide_model::id::Millis;
use abide_remote::SilentHandler;

/// Returns one row for each handler in the reports of all nodes.
pub(super) fn rows(reports: impl Iterator<Item = SilentHandler>, now: Time) -> Vec<ProblemRow> {
    SilentHandler::merge_all(reports).into_iter().map(|report| row(report, now)).collect()
}

fn row(report: SilentHandler, Time(now): Time) -> ProblemRow {
    let SilentHandler { service, handler, requests, invocation, silent_ms, hint } = report;
    ProblemRow {
        kind: ProblemKind::Silent,
        severity: Severity::Warning,
        name: format!("{service}/{handler}"),
        cause: format!("the deployment has sent nothing within the inactivity timeout: {hint}"),
        count: requests,
        since: Some(Time(Millis(now.0.saturating_sub(silent_ms)))),
        action: Some(format!(
            "check the process and `abide inv describe {invocation}`; raise the timeout if steps take this long"
        )),
        // A turn stays pending during its first attempt.
        filter: Some(format!("status=pending,running service={service} handler={handler}")),
        service: Some(service),
        handler: Some(handler),
        ..ProblemRow::default()
    }
}
