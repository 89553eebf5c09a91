//! Marks an invocation as ready and collects the data that a host needs to run an attempt.

use abide_model::command::Next;
use abide_model::effect::{Effect, Work};
use abide_model::id::InvocationId;
use abide_model::limits::FAILURES_KEPT;
use abide_model::protocol::Failure;
use abide_model::table::{
    Empty, FailedAttempt, Failures, FailuresRow, InvocationRow, Invocations, Journals, Ready, ReadyRow, Status,
    TimerKey, Timers,
};
use abide_model::trace::SpanOutcome;
use abide_model::view::ReadError;

use super::{key_wait, permit, retries, trace};
use crate::history;
use crate::txn::Txn;

/// Makes the next attempt of `id` due. Attempts are numbered so that late messages from an older one can be dropped.
pub(crate) fn start(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) {
    if row.has_freed_key() {
        return key_wait::wake(txn, id, row);
    }
    make_due(txn, id, row);
    txn.put::<Invocations>(&id, row);
}

/// As [`start`], but the caller writes the row.
pub(crate) fn make_due(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) {
    let term = if txn.has_level(history::CHUNKED_TAKEOVER) { txn.leader_term() } else { 0 };
    let ready = ReadyRow { term, lease: None };
    // Only running invocations already have a ready row. An insert lets the overlay drop a short-lived row.
    if matches!(row.status, Some(Status::Running(_))) {
        txn.put::<Ready>(&id, &ready);
    } else {
        txn.insert::<Ready>(&id, &ready);
    }
    retries::take_wake(row);
    begin(txn, id, row);
    row.modified_at = txn.now().0;
    txn.emit(Effect::Start { invocation: id });
}

/// Counts a new attempt in `row`, without making the host run it.
pub(crate) fn begin(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) {
    trace::begin_attempt(txn, id, row);
    count_attempt(txn, row);
    row.status = Some(Status::Running(Empty {}));
    row.awaits_code = false;
}

pub(crate) fn count_attempt(txn: &Txn<'_>, row: &mut InvocationRow) {
    if row.attempt == 0 && txn.has_level(history::START_TIMES) {
        row.started_at = txn.now().0;
    }
    row.attempt += 1;
}

/// Moves `id` to a status in which no attempt is due or running.
pub(crate) fn rest(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, status: Status) {
    trace::end_attempt(txn, id, row, SpanOutcome::Interrupted);
    // A step that the flow awaits keeps its claims, because their grant resumes the flow.
    let wakes_for = row.retry_wake().map(|wake| wake.awaiting.clone());
    let awaiting = if let Status::Suspended(awaiting) = &status { Some(awaiting) } else { wakes_for.as_ref() };
    let is_awaited = |completion: u32| awaiting.is_some_and(|awaiting| awaiting.completions.contains(&completion));
    permit::release_steps(txn, id, row, |claim| !is_awaited(claim.request.completion));
    if matches!(status, Status::Paused(_)) && wakes_for.is_none() {
        permit::leave_queues(txn, id, row);
    }
    if matches!(status, Status::BackingOff(_)) {
        txn.emit(Effect::WaitChanged { invocation: id });
    }
    // A step that panics would otherwise run again in every attempt, in spite of a cancellation.
    if row.failures > 0 && matches!(status, Status::BackingOff(_) | Status::Paused(_)) {
        row.lost_len = 0;
    }
    row.status = Some(status);
    row.modified_at = txn.now().0;
    txn.delete::<Ready>(&id);
    txn.put::<Invocations>(&id, row);
    txn.emit(Effect::AttemptStopped { invocation: id });
}

/// Tells the leader's statistics that an attempt or a step has failed.
pub(crate) fn report_failure(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) {
    let Some(target) = &row.target else { return };
    txn.emit(Effect::AttemptFailed {
        invocation: id,
        service: target.service.clone(),
        handler: target.handler.clone(),
    });
}

/// Adds the attempt to the bounded history of failures. The caller writes the row.
pub(crate) fn remember_failure(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    failure: Option<Failure>,
    next: Option<Next>,
) -> Result<(), ReadError> {
    let mut history =
        if row.has_failures { txn.get::<Failures>(&id)?.unwrap_or_default() } else { FailuresRow::default() };
    history.total += 1;
    history.attempts.push(FailedAttempt {
        attempt: row.attempt,
        at: txn.now().0,
        failure,
        journal_len: row.journal_len,
        next,
    });
    let surplus = history.attempts.len().saturating_sub(FAILURES_KEPT);
    if surplus > 0 && txn.has_level(history::FIRST_FAILURE_TIMES) {
        history.first_at = history.since();
    }
    history.attempts.drain(..surplus);
    row.has_failures = true;
    txn.put::<Failures>(&id, &history);
    Ok(())
}

/// Inserts a new timer and notifies the leader.
pub(crate) fn set_timer(txn: &mut Txn<'_>, timer: TimerKey) {
    txn.insert::<Timers>(&timer, &Empty {});
    txn.emit(Effect::TimerSet { due: timer.due });
}

/// Returns the invocation with its input, from the journal's first entry.
pub(crate) fn work(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<Work, ReadError> {
    Work::read(id, row, txn.get::<Journals>(&(id, 0))?.as_ref())
}
