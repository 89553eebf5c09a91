//! Reports native steps without progress, and the attempts and turns to which a deployment sends nothing.

use abide_api::{ProblemKind, ProblemRow, Severity, Time};
use abide_host::containment::SilentStep;
use abide_model::id::Millis;
use abide_remote::SilentHandler;

use super::norms::Norms;
use crate::activity::HandlerName;

/// Returns this node's reports, one for each handler.
pub(super) fn own(steps: Vec<SilentStep>, deployments: Vec<SilentHandler>, now: Millis) -> Vec<SilentHandler> {
    let native = steps.into_iter().map(|step| SilentHandler {
        service: step.service,
        handler: step.handler,
        requests: 1,
        invocation: step.invocation.to_string(),
        silent_ms: now.0.saturating_sub(step.since.0),
        hint: String::new(),
        step: Some(step.name),
    });
    SilentHandler::merge_all(native.chain(deployments))
}

/// Returns one row for each handler in the reports of all nodes.
pub(super) fn rows(reports: impl Iterator<Item = SilentHandler>, norms: &Norms, now: Time) -> Vec<ProblemRow> {
    SilentHandler::merge_all(reports).into_iter().map(|report| row(report, norms, now)).collect()
}

fn row(report: SilentHandler, norms: &Norms, Time(now): Time) -> ProblemRow {
    let SilentHandler { service, handler, requests, invocation, silent_ms, hint, step } = report;
    let name = HandlerName::new(&service, &handler);
    // A deployment does not report the durations of its steps.
    let is_overdue =
        silent_ms > if step.is_some() { norms.step_allowance_ms(&name) } else { norms.allowance_ms(&name) };
    let describe = format!("`abide inv describe {invocation}`");
    let cause = match &step {
        Some(step) => format!("step `{step}` has run for over a minute without a result or a timeout"),
        None => format!("the deployment has sent nothing within the inactivity timeout: {hint}"),
    };
    let action = match step {
        Some(_) => format!("check what it waits for, and {describe}; declare `overdue_after` if steps take this long"),
        None => format!("check the process and {describe}; raise the timeout if steps take this long"),
    };
    ProblemRow {
        kind: ProblemKind::Silent,
        severity: if is_overdue { Severity::Warning } else { Severity::Note },
        name: format!("{service}/{handler}"),
        cause,
        count: requests,
        since: Some(Time(Millis(now.0.saturating_sub(silent_ms)))),
        action: Some(action),
        // A turn stays pending during its first attempt.
        filter: Some(format!("status=pending,running service={service} handler={handler}")),
        service: Some(service),
        handler: Some(handler),
        ..ProblemRow::default()
    }
}
