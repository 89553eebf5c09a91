//! Reads from an invocation's row what keeps it from making progress.

use abide_model::id::Millis;
use abide_model::protocol::REQUESTED_WAIT_METADATA;
use abide_model::table::{InvocationRow, Status};

use crate::transaction::passing_obstacle;

/// Failures in a row after which an invocation keeps failing. If 3 % of attempts fail at random, one in 37,000
/// invocations gets this far.
const FAILURES_MIN: u32 = 3;

/// Returns whether an invocation is retried without success, or waits for code that no node has. A wait that a step
/// has asked for is no failure.
#[must_use]
pub fn keeps_failing(row: &InvocationRow) -> bool {
    let is_backing_off = match row.status {
        Some(Status::BackingOff(_)) => true,
        Some(Status::Running(_)) => false,
        Some(Status::Scheduled(_) | Status::Queued(_) | Status::Suspended(_) | Status::Paused(_)) | None => {
            return false;
        }
    };
    // The tries of a transaction do not count as failures.
    if row.target.as_ref().is_some_and(|target| target.part.is_some()) {
        return is_backing_off && passing_obstacle(row).is_none();
    }
    let is_requested = row.last_failure.as_ref().is_some_and(|failure| failure.fact(REQUESTED_WAIT_METADATA).is_some());
    let steps = || row.retries.iter().flat_map(|retries| &retries.steps);
    let has_failing_step = steps().any(|step| step.failures.saturating_sub(step.polls) >= FAILURES_MIN);
    let failures = steps().fold(row.failures, |failures, step| failures.saturating_sub(step.polls));
    let lacks_code = is_backing_off && row.awaits_code;
    lacks_code || has_failing_step || (failures >= FAILURES_MIN && !is_requested)
}

/// Returns the start of an invocation's longest wait for a permit.
#[must_use]
pub fn permit_wait(row: &InvocationRow) -> Option<Millis> {
    if matches!(row.status, Some(Status::Paused(_))) {
        return None;
    }
    let waiting = row.permits.iter().filter(|claim| !claim.granted);
    // Claims of earlier feature levels have no time.
    waiting.map(|claim| Millis(if claim.since > 0 { claim.since } else { row.modified_at })).min()
}

#[cfg(test)]
mod tests {
    use abide_model::permit::PermitClaim;
    use abide_model::retries::{StepRetries, StepRetry};
    use abide_model::table::{Awaiting, Empty};

    use super::*;

    fn row(status: Status) -> InvocationRow {
        InvocationRow { status: Some(status), modified_at: 50, ..InvocationRow::default() }
    }

    #[test]
    fn invocation_keeps_failing_from_its_third_failure_until_it_is_paused() {
        let failed = |status, failures| keeps_failing(&InvocationRow { failures, ..row(status) });
        assert!(!failed(Status::BackingOff(1), 2));
        assert!(failed(Status::BackingOff(1), 3));
        assert!(failed(Status::Running(Empty {}), 3));
        assert!(!failed(Status::Paused(Empty {}), 3));
        assert!(keeps_failing(&InvocationRow { awaits_code: true, ..row(Status::BackingOff(1)) }));
    }

    #[test]
    fn step_that_fails_beside_other_work_keeps_failing() {
        let steps = vec![StepRetry { failures: 3, ..StepRetry::default() }];
        let retries = Some(Box::new(StepRetries { steps, wake: None }));
        assert!(keeps_failing(&InvocationRow { retries, ..row(Status::Running(Empty {})) }));
    }

    #[test]
    fn step_keeps_failing_only_from_the_third_failure_after_its_last_poll() {
        let failed = |polls: &[u32]| {
            let step = |polls: &u32| StepRetry { failures: 9, polls: *polls, ..StepRetry::default() };
            let retries = Some(Box::new(StepRetries { steps: polls.iter().map(step).collect(), wake: None }));
            keeps_failing(&InvocationRow { retries, failures: 9, ..row(Status::BackingOff(1)) })
        };
        assert_eq!([failed(&[9]), failed(&[7]), failed(&[6]), failed(&[9, 0])], [false, false, true, true]);
    }

    #[test]
    fn permit_wait_begins_with_the_oldest_open_request() {
        let claim = |since, granted| PermitClaim { since, granted, ..PermitClaim::default() };
        let wait = |status, permits| permit_wait(&InvocationRow { permits, ..row(status) });
        let suspended = || Status::Suspended(Awaiting::default());
        assert_eq!(wait(suspended(), vec![claim(1, true), claim(9, false), claim(7, false)]), Some(Millis(7)));
        assert_eq!(wait(suspended(), vec![claim(0, false)]), Some(Millis(50)));
        assert_eq!(wait(suspended(), vec![claim(1, true)]), None);
        assert_eq!(wait(Status::Paused(Empty {}), vec![claim(7, false)]), None);
    }
}
