//! Reports the handlers whose requests the ingress rejects, and the routes of the program that fail.

use std::collections::BTreeMap;

use abide_api::{ProblemKind, ProblemRow, Severity, Time};

use super::failures::shortened;
use super::norms::{Norms, onset};
use crate::activity::{HandlerName, RejectedStatus, RequestReport, Streak};

/// Fewer rejections are no problem, whatever their share.
const REJECTIONS_MIN: u64 = 5;

/// Returns the share of requests above which rejections are a problem. Expired tokens and rate limits reject some
/// requests of a healthy program, and a client's mistakes may be all that it receives for a while.
fn percent_max(status: RejectedStatus) -> u64 {
    match status {
        RejectedStatus::Failed | RejectedStatus::Unavailable => 20,
        RejectedStatus::Unauthenticated | RejectedStatus::Throttled => 90,
        RejectedStatus::Invalid | RejectedStatus::Forbidden | RejectedStatus::NotFound | RejectedStatus::Abandoned => {
            100
        }
    }
}

fn advice(status: RejectedStatus) -> &'static str {
    match status {
        RejectedStatus::Invalid => "compare the clients' requests with the handler of the current release",
        RejectedStatus::Unauthenticated => {
            "compare the clients' tokens with `abide tokens list` and the `auth.jwt` settings"
        }
        RejectedStatus::Forbidden => "compare the roles and claims of the clients' tokens with the handler's `require`",
        RejectedStatus::NotFound => "clients still call this handler, so bring it back or update them",
        RejectedStatus::Throttled => "slow the clients down, or raise the limit that the message names",
        RejectedStatus::Abandoned | RejectedStatus::Failed | RejectedStatus::Unavailable => {
            "repair the part that the message names"
        }
    }
}

pub(super) fn rows(reports: &[RequestReport], norms: &Norms) -> Vec<ProblemRow> {
    let mut handlers: BTreeMap<_, Vec<_>> = norms.habits.keys().map(|name| (name.clone(), Vec::new())).collect();
    for report in reports {
        handlers.entry(HandlerName::new(&report.service, &report.handler)).or_default().push(report);
    }
    let mut rows = Vec::new();
    for (name, nodes) in handlers {
        let habits = norms.habits_of(&name);
        let is_incident = habits.admissions.is_incident(norms.now, norms.patience_ms);
        for status in RejectedStatus::ALL {
            let is_latest = habits.rejected_status == u32::from(status.code());
            // A route may refuse on purpose, or have only bots as its callers.
            let only_refuses = name.service.is_empty() && habits.admissions.passes == 0 && status.code() < 499;
            let streak = (is_incident && is_latest && !only_refuses).then_some(habits.admissions);
            rows.extend(row(&name, &nodes, status, streak));
        }
    }
    rows
}

/// Returns whether `row` only repeats the problem `hold`, whose code answers each request with 503.
pub(super) fn is_caused_by(row: &ProblemRow, hold: &ProblemRow) -> bool {
    let is_held = hold.service == row.service && (hold.handler.is_none() || hold.handler == row.handler);
    row.kind == ProblemKind::Rejected && row.detail.as_deref() == Some("503") && is_held
}

/// `streak` is present if it is an incident, and has ended with `status`.
fn row(
    name: &HandlerName,
    nodes: &[&RequestReport],
    status: RejectedStatus,
    streak: Option<Streak>,
) -> Option<ProblemRow> {
    let code = status.code();
    let rejections = || nodes.iter().flat_map(|node| &node.rejections).filter(|it| it.status == u32::from(code));
    let rejected: u64 = rejections().map(|rejection| rejection.count).sum();
    let answered = nodes.iter().map(|node| node.answered).sum::<u64>().max(rejected);
    let (count, total) = match streak {
        Some(streak) => (streak.length, streak.length),
        None if rejected >= REJECTIONS_MIN && rejected * 100 > answered * percent_max(status) => (rejected, answered),
        None => return None,
    };
    let row = ProblemRow {
        severity: Severity::Warning,
        detail: Some(code.to_string()),
        count,
        since: streak.map(|streak| Time(onset(&streak))),
        handler: Some(name.handler.clone()),
        ..ProblemRow::default()
    };
    if name.service.is_empty() {
        let fate = match status {
            RejectedStatus::Abandoned => "had no response before their clients gave up".to_owned(),
            _ => format!("got {code} or a similar status"),
        };
        return Some(ProblemRow {
            kind: ProblemKind::Route,
            name: name.handler.clone(),
            cause: format!("{count} of the last {total} requests {fate}"),
            action: Some("read the program's log, and check what the route calls".to_owned()),
            ..row
        });
    }

    let reason = rejections().max_by_key(|rejection| rejection.count).map(|rejection| rejection.reason.as_str());
    let example = reason.filter(|reason| !reason.is_empty()).map(|reason| format!(": “{}”", shortened(reason)));
    Some(ProblemRow {
        kind: ProblemKind::Rejected,
        name: format!("{}/{}", name.service, name.handler),
        cause: format!("{count} of the last {total} requests were rejected with {code}{}", example.unwrap_or_default()),
        action: Some(advice(status).to_owned()),
        service: Some(name.service.clone()),
        ..row
    })
}

#[cfg(test)]
mod tests {
    use abide_model::id::Millis;
    use abide_sdk::Registry;

    use super::*;
    use crate::activity::{Activity, Habits, HabitsReport};

    fn causes(status: RejectedStatus, rejected: u32, answered: u32) -> Vec<String> {
        let activity = Activity::default();
        let requests = activity.requests_of("S", "h");
        (0..rejected).for_each(|_| requests.rejected(status, || "no".to_owned()));
        (0..answered).for_each(|_| requests.answered(200));
        let norms = Norms::new([].into_iter(), Registry::builder().build(), 300_000, Millis(0));
        rows(&activity.report_requests(), &norms).into_iter().map(|row| row.cause).collect()
    }

    #[test]
    fn streak_of_403_is_a_problem_unless_a_route_never_succeeded() {
        let is_problem = |service: &str, passes| {
            let admissions = Streak { passes, length: 40, first_at: 1, last_at: 400_000, ..Streak::default() };
            let habits = Habits { admissions, rejected_status: 403, ..Habits::default() };
            let report = HabitsReport { service: service.to_owned(), handler: "h".to_owned(), habits };
            let norms = Norms::new([report].iter(), Registry::builder().build(), 300_000, Millis(400_000));
            !rows(&[], &norms).is_empty()
        };
        assert_eq!([is_problem("S", 0), is_problem("", 9), is_problem("", 0)], [true, true, false]);
        assert_eq!(RejectedStatus::of(403), Some(RejectedStatus::Forbidden));
    }

    #[test]
    fn rejections_are_a_problem_above_the_share_of_their_status() {
        assert_eq!(
            causes(RejectedStatus::Unavailable, 21, 100),
            ["21 of the last 100 requests were rejected with 503: “no”"]
        );
        assert!(causes(RejectedStatus::Unavailable, 20, 100).is_empty());
        assert!(causes(RejectedStatus::Unavailable, 4, 4).is_empty());
        assert!(causes(RejectedStatus::Throttled, 90, 100).is_empty());
        assert_eq!(causes(RejectedStatus::Unauthenticated, 91, 100).len(), 1);
    }
}
