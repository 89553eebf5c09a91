//! Suspends an attempt until one of the notifications it awaits arrives.

use abide_model::command::Outcome;
use abide_model::protocol::{RawMessage, Suspension};
use abide_model::table::{Awaiting, Status};
use abide_model::trace::SpanOutcome;
use abide_model::view::ReadError;

use super::{AppendStep, AppendingAttempt, StepResult, Violation, finish, state};
use crate::rule::complete::EndCause;
use crate::rule::control::kept;
use crate::rule::{deploy_wakeup, key_wait, permit, replay_boundary, retries, start, trace};
use crate::txn::Txn;

pub(super) fn suspension(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: &RawMessage) -> StepResult {
    let Ok(suspension) = raw.decode::<Suspension>() else {
        return Ok(Err(Violation::new("a Suspension does not decode")));
    };
    let awaiting = Awaiting {
        completions: suspension.waiting_completions,
        signals: suspension.waiting_signals,
        names: suspension.waiting_named_signals,
    };
    if awaiting == Awaiting::default() {
        return Ok(Err(Violation::new("a Suspension waits for nothing")));
    }
    let can_continue = is_satisfied(txn, attempt, &awaiting)?;
    if !can_continue && let Some(failure) = kept::failure_of_wait(txn, attempt.id, &attempt.row, &awaiting)? {
        finish(txn, attempt, Outcome::failure(failure), EndCause::Order)?;
        return Ok(Ok(AppendStep::Over));
    }
    trace::end_attempt(txn, attempt.id, &mut attempt.row, SpanOutcome::Suspended);
    if can_continue {
        replay_boundary::record_seen(txn, attempt.id, &mut attempt.row, attempt.seen)?;
        start::start(txn, attempt.id, &mut attempt.row);
        return Ok(Ok(AppendStep::Over));
    }
    // The retry of a step that waits for a permit has not run yet.
    if !permit::is_step_claiming(&attempt.row, &awaiting.completions) {
        attempt.row.failures = 0;
    }
    if let Some(release) = attempt.release.take()
        && let Some(object) = attempt.object.clone()
    {
        state::publish_now(txn, attempt)?;
        key_wait::free_key(txn, &object, attempt.id, &mut attempt.row, release, awaiting)?;
    } else {
        if attempt.row.permits.iter().any(|claim| !claim.granted) {
            attempt.row.waiting_build = deploy_wakeup::build_mark(txn)?;
        }
        replay_boundary::record_all(txn, &mut attempt.row);
        start::rest(txn, attempt.id, &mut attempt.row, Status::Suspended(awaiting));
    }
    Ok(Ok(AppendStep::Over))
}

/// Returns whether the journal has an awaited notification. Any completion counts. A signal counts only if the attempt
/// has not seen it, because an earlier one may have been consumed.
fn is_satisfied(txn: &mut Txn<'_>, attempt: &AppendingAttempt, awaiting: &Awaiting) -> Result<bool, ReadError> {
    if retries::has_arrived(txn, attempt.id, &attempt.row, awaiting, attempt.seen)? {
        return Ok(true);
    }
    if awaiting.completions.is_empty() {
        return Ok(false);
    }
    txn.progress(attempt.id, &attempt.row, |progress| awaiting.completions.iter().any(|id| progress.is_done(*id)))
}

#[cfg(test)]
mod tests;
