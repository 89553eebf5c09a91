//! Reports the projections whose tables are not current.

use std::time::Duration;

use abide_api::input::quote;
use abide_api::{ProblemKind, ProblemRow, ProjectionStatus, ProjectionSummary, Severity, span};
use futures_util::future::join;
use tokio::time::timeout;

use super::{Overview, READ_TIMEOUT};
use crate::engine::projections::ProjectionHealth;

/// Time that a new node gets to find the leaders.
const START_GRACE: Duration = Duration::from_secs(30);
/// The lag from which a projection counts as behind.
const LAG_MAX: Duration = Duration::from_secs(60);

impl Overview {
    pub(super) async fn projection_problems(&self) -> Vec<ProblemRow> {
        let marked = timeout(READ_TIMEOUT, self.projections.feeds.locations());
        let (running, marked) = join(self.projections.survey(), marked).await;
        // Other rows report a partition that does not respond.
        let mut removed = marked.ok().and_then(Result::ok).unwrap_or_default();
        let mut rows = Vec::new();
        for health in running {
            let moved = removed.remove(&health.summary.service).and_then(|known| health.move_warning(known));
            let ProjectionHealth { summary, leftover, .. } = health;
            let action = format!(
                "drop them unless only the address has changed, and run `abide feeds create {}`",
                quote(&summary.service)
            );
            rows.extend(moved.map(|cause| warning(&summary.service, cause, action)));
            rows.extend(problem(&summary, self.started.elapsed()));
            let action = format!("fix the cause, and run `abide projections reset {}`", quote(&summary.service));
            rows.extend(leftover.map(|cause| warning(&summary.service, cause, action)));
        }
        for service in removed.into_keys() {
            let cause = "no running node has its projection, so the tables keep deleted and erased rows".to_owned();
            let action = format!("declare it again, or drop its tables and run `abide feeds drop {}`", quote(&service));
            rows.push(warning(&service, cause, action));
        }
        rows
    }
}

fn warning(service: &str, cause: String, action: String) -> ProblemRow {
    ProblemRow {
        kind: ProblemKind::Projection,
        severity: Severity::Warning,
        name: service.to_owned(),
        cause,
        action: Some(action),
        service: Some(service.to_owned()),
        ..ProblemRow::default()
    }
}

fn problem(projection: &ProjectionSummary, uptime: Duration) -> Option<ProblemRow> {
    let lag = Duration::from_millis(projection.lag_ms);
    let is_behind = lag >= LAG_MAX;
    let error = projection.last_error.as_deref().unwrap_or_default();
    let detail = if projection.status == ProjectionStatus::Unattended { "unattended" } else { "behind" };
    let row = |severity, state: &str, action: &str| ProblemRow {
        severity,
        detail: Some(detail.to_owned()),
        ..warning(&projection.service, format!("the projection into {} {state}", projection.sink), action.to_owned())
    };
    Some(match projection.status {
        ProjectionStatus::Stopped => row(
            Severity::Bad,
            &format!("has stopped: {error}"),
            &format!("if this cluster owns the tables, run `abide projections reset {}`", quote(&projection.service)),
        ),
        ProjectionStatus::Failing => row(
            if is_behind { Severity::Bad } else { Severity::Warning },
            &format!("fails and is {} behind: {error}", span(lag)),
            "fix the cause; the projection then catches up without a reset",
        ),
        ProjectionStatus::Unattended if uptime >= START_GRACE => row(
            Severity::Warning,
            "does not run in all partitions",
            "declare it on every node, and check the leaders with `abide cluster status`",
        ),
        ProjectionStatus::Copying => row(
            Severity::Note,
            "is copying all objects, so its tables may be incomplete",
            "follow it with `abide projections list --watch`",
        ),
        _ if is_behind => {
            row(Severity::Warning, &format!("is {} behind", span(lag)), "check the database for locks and for its load")
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn projection_problem_depends_on_status_and_lag() {
        use ProjectionStatus::{Copying, Current, Failing, Stopped, Unattended};
        for (status, lag_ms, expected) in [
            (Current, 59_999, None),
            (Current, 60_000, Some(Severity::Warning)),
            (Copying, 60_000, Some(Severity::Note)),
            (Unattended, 0, Some(Severity::Warning)),
            (Failing, 0, Some(Severity::Warning)),
            (Failing, 60_000, Some(Severity::Bad)),
            (Stopped, 0, Some(Severity::Bad)),
        ] {
            let projection = ProjectionSummary { status, lag_ms, ..ProjectionSummary::default() };
            let severity = |uptime| problem(&projection, uptime).map(|row| row.severity);
            assert_eq!(severity(START_GRACE), expected, "{projection:?}");
            assert_eq!(severity(Duration::ZERO), expected.filter(|_| status != Unattended), "{projection:?}");
        }
    }
}
