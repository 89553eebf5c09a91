//! Reports the handlers whose requests the ingress rejects.

use std::collections::BTreeMap;

use abide_api::{ProblemKind, ProblemRow, Severity};

use super::failures::shortened;
use crate::activity::{HandlerName, RejectedStatus, RequestReport};

/// Fewer rejections are no problem, whatever their share.
const REJECTIONS_MIN: u64 = 5;

/// Returns the share of requests above which rejections are a problem, as in the alert `AbideRequestsRejected`. Expired
/// tokens and rate limits reject some requests of a healthy program.
fn percent_max(status: RejectedStatus) -> u64 {
    match status {
        RejectedStatus::Unavailable => 20,
        RejectedStatus::Unauthenticated | RejectedStatus::Throttled => 90,
    }
}

fn advice(status: RejectedStatus) -> &'static str {
    match status {
        RejectedStatus::Unauthenticated => {
            "compare the clients' tokens with `abide tokens list` and the `auth.jwt` settings"
        }
        RejectedStatus::Throttled => "slow the clients down, or raise the limit that the message names",
        RejectedStatus::Unavailable => "repair the part that the message names",
    }
}

pub(super) fn rows(reports: &[RequestReport]) -> Vec<ProblemRow> {
    let mut handlers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for report in reports {
        handlers.entry(HandlerName::new(&report.service, &report.handler)).or_default().push(report);
    }
    let mut rows = Vec::new();
    for (name, nodes) in handlers {
        rows.extend(RejectedStatus::ALL.into_iter().filter_map(|status| row(&name, &nodes, status)));
    }
    rows
}

/// Returns whether `row` only repeats the problem `hold`, whose code answers each request with 503.
pub(super) fn is_caused_by(row: &ProblemRow, hold: &ProblemRow) -> bool {
    let is_unavailable = row.action.as_deref() == Some(advice(RejectedStatus::Unavailable));
    let is_held = hold.service == row.service && (hold.handler.is_none() || hold.handler == row.handler);
    row.kind == ProblemKind::Rejected && is_unavailable && is_held
}

fn row(name: &HandlerName, nodes: &[&RequestReport], status: RejectedStatus) -> Option<ProblemRow> {
    let code = status.code();
    let rejections = || nodes.iter().flat_map(|node| &node.rejections).filter(|it| it.status == u32::from(code));
    let rejected: u64 = rejections().map(|rejection| rejection.count).sum();
    let answered = nodes.iter().map(|node| node.answered).sum::<u64>().max(rejected);
    if rejected < REJECTIONS_MIN || rejected * 100 <= answered * percent_max(status) {
        return None;
    }
    let example = match rejections().max_by_key(|rejection| rejection.count)?.reason.as_str() {
        "" => String::new(),
        reason => format!(": “{}”", shortened(reason)),
    };
    Some(ProblemRow {
        kind: ProblemKind::Rejected,
        severity: Severity::Warning,
        name: format!("{}/{}", name.service, name.handler),
        cause: format!("{rejected} of the last {answered} requests were rejected with {code}{example}"),
        count: rejected,
        action: Some(advice(status).to_owned()),
        service: Some(name.service.clone()),
        handler: Some(name.handler.clone()),
        ..ProblemRow::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::activity::Activity;

    fn causes(status: RejectedStatus, rejected: u32, answered: u32) -> Vec<String> {
        let activity = Activity::default();
        let requests = activity.requests_of("S", "h");
        (0..rejected).for_each(|_| requests.rejected(status, || "no".to_owned()));
        (0..answered).for_each(|_| requests.answered());
        rows(&activity.report_requests()).into_iter().map(|row| row.cause).collect()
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
