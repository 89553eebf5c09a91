//! An attempt ended without a result.
//!
//! | case | result |
//! |---|---|
//! | direct turn, whose request is not in the log | accepted first, but not started |
//! | direct turn with a duplicate id | answered by the earlier invocation; the failure does not count |
//! | direct turn of a key that is being erased | held; the failure does not count, and the activation is invalid |
//! | a later part whose code is held, at any place of its mailbox | its transaction tries again ([`postpone`]) |
//! | an outdated attempt, or a turn that does not hold its key | ignored |
//! | a higher priority overtook a turn that ran early | the activation is invalid; the turn is offered again |
//! | a part of a transaction | it fails, because earlier parts hold their keys; see [`postpone`] if no code ran |
//! | the handler has another form, and the journal has no command | starts again in that form ([`form`]) |
//! | a restart does not match its kept entries | it fails ([`kept`]) |
//! | the policy retries | backs off until a timer starts the next attempt |
//! | the policy pauses | paused until an operator acts |
//! | either of these, and the flow awaits other operations | their results also start it ([`retries`]) |
//! | the policy gives up | the failure becomes the outcome |

mod form;

use std::collections::BTreeSet;

use abide_model::command::{AttemptFailed, Form, Next, Outcome, Target};
use abide_model::effect::{Answer, Effect};
use abide_model::error::{HANDLER_HELD, INVALID_REQUEST};
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use abide_model::table::{Empty, InvocationRow, Invocations, Objects, Status, TimerKey};
use abide_model::trace::SpanOutcome;
use abide_model::transaction::Obstacle;
use abide_model::view::ReadError;

use crate::history;
use crate::rule::accept::{self, First};
use crate::rule::complete::{EndCause, Record};
use crate::rule::control::kept;
use crate::rule::{
    complete, erasure, mailbox, permit, postpone, replay_boundary, retries, start, trace, transaction_order,
    transaction_part,
};
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, failed: AttemptFailed) -> Result<(), ReadError> {
    let Some(id) = InvocationId::from_bytes(&failed.id) else {
        let failure = Failure::new(u32::from(INVALID_REQUEST.0), "the invocation id is malformed");
        txn.emit(Effect::Answered { request, answer: Answer::Refused(failure) });
        return Ok(());
    };
    let accepted_here = failed.accept.is_some();
    if let Some(invoke) = failed.accept.clone() {
        if invoke.id() != Some(id) {
            let failure = Failure::new(u32::from(INVALID_REQUEST.0), "the attempt and its request have different ids");
            return accept::refuse(txn, request, &invoke, failure);
        }
        // Check before acceptance, because the failure must not count against an existing invocation.
        if accept::validate(&invoke, txn.sizes()).is_ok() && accept::answer_if_known(txn, request, id, &invoke)? {
            return Ok(());
        }
        accept::accept(txn, request, *invoke, First::Failed)?;
    }
    let Some(mut row) = txn.get::<Invocations>(&id)? else { return Ok(()) };
    let held_target = row.target.as_ref().filter(|target| accepted_here && erasure::is_active(txn, target));
    if let Some(object) = held_target.and_then(Target::exclusive_object) {
        // The host would wait for a retry, but the erasure releases the turn without one.
        txn.emit(Effect::Abort { invocation: id, object: Some(object) });
        return Ok(());
    }
    if is_held_part(txn, &row, &failed) {
        return postpone::or_fail(txn, id, &row, failed.failure.unwrap_or_default(), Some(Obstacle::HeldCode));
    }
    if !is_current(txn, &row, &failed, accepted_here)? {
        return offer_overtaken(txn, id, &row, &failed);
    }
    if transaction_order::must_wait(txn, id, &row)? {
        return transaction_order::park(txn, id, row);
    }
    if transaction_part::of(&row).is_some() {
        let obstacle = failed.uncounted.then_some(Obstacle::MissingCode);
        return postpone::or_fail(txn, id, &row, failed.failure.unwrap_or_default(), obstacle);
    }
    if let Some(registered) = &failed.registered
        && txn.changes_forms()
        && form::can_change(&row, registered)
        && form::has_no_command(txn, id, &row)?
    {
        return form::change(txn, id, row, registered);
    }
    if let Some(cause) = &failed.failure
        && let Some(failure) = kept::failure_of_replay(txn, id, &row, cause)?
    {
        return complete::complete(txn, id, &row, Outcome::failure(failure), EndCause::Order, Record::Retained);
    }
    // A queued turn runs without a start, so its attempt has no number yet.
    if matches!(row.status, Some(Status::Queued(_))) && txn.has_level(history::FIRST_TURN_ATTEMPTS) {
        start::count_attempt(txn, &mut row);
    }
    if !failed.uncounted {
        row.failures += 1;
        if !repeats_step_failures(&row, &failed) {
            start::report_failure(txn, id, &row);
        }
    }
    row.last_failure = Some(failed.failure.clone().unwrap_or_default());
    record(txn, id, &mut row, &failed)?;
    // A wake without a due time belongs to a panic, which may have struck in the middle of the code for a result.
    let waits_for_step = row.retry_wake().is_some_and(|wake| wake.due > 0);
    if let Some(wake) = row.retry_wake().filter(|_| !matches!(failed.next, Some(Next::Fail(_))))
        && retries::has_arrived(txn, id, &row, &wake.awaiting, wake.seen)?
    {
        let awaited = wake.awaiting.completions.clone();
        let seen = wake.seen;
        if waits_for_step {
            replay_boundary::record_seen(txn, id, &mut row, seen)?;
        }
        permit::release_steps(txn, id, &mut row, |claim| !awaited.contains(&claim.request.completion));
        start::start(txn, id, &mut row);
        return Ok(());
    }
    if waits_for_step {
        replay_boundary::record_all(txn, &mut row);
    }
    match failed.next {
        Some(Next::RetryAfter(ms)) => {
            let due = txn.now().plus(ms.max(1));
            // A flow that only returns to the wait for its failed steps is uncounted too.
            row.awaits_code = failed.uncounted && failed.retries.is_none() && txn.has_level(history::CODE_WAKES);
            start::rest(txn, id, &mut row, Status::BackingOff(due.0));
            start::set_timer(txn, TimerKey::retry(due, id));
        }
        Some(Next::Fail(_)) => {
            let outcome = Outcome::failure(failed.failure.unwrap_or_default());
            return complete::complete(txn, id, &row, outcome, EndCause::Exhaustion, Record::Retained);
        }
        Some(Next::Pause(_)) | None => start::rest(txn, id, &mut row, Status::Paused(Empty {})),
    }
    Ok(())
}

/// Returns whether the attempt ends only for failures of steps that it has reported while it ran.
fn repeats_step_failures(row: &InvocationRow, failed: &AttemptFailed) -> bool {
    let (Some(known), Some(reported)) = (&row.retries, &failed.retries) else { return false };
    let waits_for_step = reported.wake.as_ref().is_some_and(|wake| wake.due > 0);
    let known: BTreeSet<_> = known.steps.iter().map(|step| (step.completion, step.failures)).collect();
    waits_for_step && reported.steps.iter().all(|step| known.contains(&(step.completion, step.failures)))
}

/// Records the end of the attempt, and the retries of its steps. The caller writes the row.
fn record(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    failed: &AttemptFailed,
) -> Result<(), ReadError> {
    if let Some(retries) = &failed.retries
        && txn.has_level(history::STEP_RETRIES)
        && accept::can_listen(row)
    {
        for step in &mut row.retries.insert(retries.clone()).steps {
            retries::fit_level(txn, step);
        }
        if failed.uncounted {
            // The flow only returns to its wait. Its progress in this attempt may have reset the count.
            row.failures = retries.steps.iter().map(|step| step.failures).fold(row.failures, u32::max);
            trace::end_attempt(txn, id, row, SpanOutcome::Suspended);
            return Ok(());
        }
    }
    start::remember_failure(txn, id, row, failed.failure.clone(), failed.next)?;
    let code = failed.failure.as_ref().map_or(0, |failure| failure.code);
    trace::end_attempt(txn, id, row, SpanOutcome::Failure(code));
    Ok(())
}

/// A part that has run before the report arrives is not held, because its successor may have committed.
fn is_held_part(txn: &Txn<'_>, row: &InvocationRow, failed: &AttemptFailed) -> bool {
    txn.has_level(history::HELD_PARTS)
        && transaction_part::of(row).is_some_and(|part| !part.is_first())
        && matches!(row.status, Some(Status::Queued(_)))
        && row.is_incarnation(failed.incarnation)
        && failed.uncounted
        && failed.failure.as_ref().is_some_and(|failure| failure.has_code(HANDLER_HELD))
}

/// Returns whether the failed attempt is the current one.
fn is_current(
    txn: &Txn<'_>,
    row: &InvocationRow,
    failed: &AttemptFailed,
    accepted_here: bool,
) -> Result<bool, ReadError> {
    let target = row.target.clone().unwrap_or_default();
    match &row.status {
        Some(Status::Running(_)) if accepted_here => Ok(true),
        Some(Status::Running(_)) => Ok(row.attempt == failed.attempt
            && row.is_incarnation(failed.incarnation)
            && failed.term == txn.leader_term()),
        // Queued turns run without a start, so only the key holder's failure counts.
        Some(Status::Queued(_))
            if target.form() == Form::Turn && (accepted_here || row.is_incarnation(failed.incarnation)) =>
        {
            match target.exclusive_object() {
                Some(object) => {
                    let state = txn.get::<Objects>(&object)?.unwrap_or_default();
                    Ok(mailbox::holds(&state, row))
                }
                None => Ok(false),
            }
        }
        _ => Ok(false),
    }
}

/// Offers a failed turn to the host again if an invocation of higher priority overtook it. The host would otherwise
/// never rerun it.
fn offer_overtaken(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    failed: &AttemptFailed,
) -> Result<(), ReadError> {
    let Some(target) = row.target.as_ref().filter(|target| target.form() == Form::Turn) else { return Ok(()) };
    let waits = matches!(row.status, Some(Status::Queued(_))) && row.incarnation == failed.incarnation;
    let Some(object) = target.exclusive_object().filter(|_| waits) else { return Ok(()) };
    let holder = txn.get::<Objects>(&object)?.unwrap_or_default().holder();
    if holder.is_some_and(|holder| holder.class != target.class()) {
        let work = start::work(txn, id, row)?;
        txn.emit(Effect::Abort { invocation: id, object: Some(object.clone()) });
        txn.emit(Effect::Enqueued { object, work });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
