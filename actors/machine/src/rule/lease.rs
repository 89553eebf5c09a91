//! The leases of draining attempts, and the restart of attempts whose node is gone.
//!
//! A lease is part of the ready row, so it ends with its attempt. Its timer stays, and has no effect then.

use abide_model::command::{Form, Next};
use abide_model::effect::Effect;
use abide_model::handover::{InterruptReason, InterruptedSteps, LEASE_MS, LeaseRow, OpenSteps};
use abide_model::id::{InvocationId, Millis};
use abide_model::level;
use abide_model::protocol::{Code, Failure};
use abide_model::table::{InvocationRow, Journals, Ready, ReadyRow, TimerKey, TimerKind, Timers};
use abide_model::view::ReadError;

use super::{accept, permit, start};
use crate::history;
use crate::progress::JournalProgress;
use crate::txn::Txn;

pub(crate) fn expiry(txn: &Txn<'_>) -> Millis {
    txn.now().plus(LEASE_MS)
}

/// Gives a running attempt a lease, unless it has one.
pub(crate) fn grant(
    txn: &mut Txn<'_>,
    id: InvocationId,
    attempt: u32,
    interrupted: Option<OpenSteps>,
) -> Result<(), ReadError> {
    let Some(mut ready) = txn.get::<Ready>(&id)? else { return Ok(()) };
    let due = expiry(txn);
    if ready.lease.is_none() {
        set_timer(txn, id, attempt, due)?;
    }
    let lease =
        ready.lease.get_or_insert_with(|| Box::new(LeaseRow { expires_at: due.0, relayed: 0, interrupted: None }));
    if interrupted.is_some() {
        lease.interrupted = interrupted;
    }
    txn.put::<Ready>(&id, &ready);
    Ok(())
}

fn set_timer(txn: &mut Txn<'_>, invocation: InvocationId, attempt: u32, due: Millis) -> Result<(), ReadError> {
    let timer = TimerKey { due, kind: TimerKind::Lease, invocation, completion: attempt };
    // An earlier use of the id may have left the same timer.
    if txn.get::<Timers>(&timer)?.is_none() {
        start::set_timer(txn, timer);
    }
    Ok(())
}

/// Restarts the attempt if its lease has expired, and otherwise sets the timer again.
pub(crate) fn on_timer(txn: &mut Txn<'_>, timer: TimerKey, row: &mut InvocationRow) -> Result<(), ReadError> {
    let id = timer.invocation;
    let lease = txn.get::<Ready>(&id)?.and_then(|ready| ready.lease);
    let Some(lease) = lease.filter(|_| row.attempt == timer.completion) else { return Ok(()) };
    match lease.interrupted {
        Some(steps) => interrupt(txn, id, row, InterruptReason::Stopped, Some(steps)),
        None if lease.expires_at <= txn.now().0 => interrupt(txn, id, row, InterruptReason::HandoverLost, None),
        None => set_timer(txn, id, row.attempt, Millis(lease.expires_at)),
    }
}

/// Takes over an attempt of an earlier leader. `is_planned` is [`abide_model::table::TakeoverRow::is_planned`].
pub(crate) fn take_over(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    ready: ReadyRow,
    is_planned: bool,
) -> Result<(), ReadError> {
    let Some(mut lease) = ready.lease else {
        // Below this level, even a single node that has finished its steps cannot announce its stop.
        if !is_planned && txn.has_level(history::HANDOVERS) {
            let steps = journaled_steps(txn, id, row)?;
            report(txn, id, row, InterruptReason::LeaderLost, steps)?;
            note_loss(txn, id, row)?;
        }
        // A planned move gives a lease to every attempt of a flow that has begun.
        if is_planned
            && accept::can_listen(row)
            && row.has_no_earlier_run()
            && txn.has_level(history::UNSTARTED_CANCELS)
        {
            row.skipped_attempts = row.attempt;
        }
        restart(txn, id, row);
        return Ok(());
    };
    if let Some(steps) = lease.interrupted {
        return interrupt(txn, id, row, InterruptReason::Stopped, Some(steps));
    }
    // Its node could not renew the lease while the partition had no leader.
    lease.expires_at = expiry(txn).0;
    txn.put::<Ready>(&id, &ReadyRow { term: txn.leader_term(), lease: Some(lease) });
    Ok(())
}

/// Starts the next attempt, and records in the history of failures that it repeats steps.
pub(crate) fn interrupt(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    reason: InterruptReason,
    steps: Option<OpenSteps>,
) -> Result<(), ReadError> {
    let failure = Failure::new(503, reason.sentence(steps.as_ref()));
    start::remember_failure(txn, id, row, Some(failure), Some(Next::RetryAfter(0)))?;
    report(txn, id, row, reason, steps)?;
    note_loss(txn, id, row)?;
    restart(txn, id, row);
    Ok(())
}

/// Records that steps may have run without a result, so that a cancellation does not skip them.
pub(crate) fn note_loss(txn: &Txn<'_>, id: InvocationId, row: &mut InvocationRow) -> Result<(), ReadError> {
    let applies = txn.has_level(level::SETTLED_CANCELS) && accept::can_listen(row) && !row.is_cancelled_at_rest;
    if applies && !is_idle(txn, id, row)? {
        row.lost_len = row.journal_len;
    }
    Ok(())
}

fn report(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    reason: InterruptReason,
    steps: Option<OpenSteps>,
) -> Result<(), ReadError> {
    let Some(target) = row.target.as_ref().filter(|target| target.form() == Form::Flow) else { return Ok(()) };
    if steps.is_none() && is_idle(txn, id, row)? {
        return Ok(());
    }
    let service = target.service.clone();
    let handler = target.handler.clone();
    txn.emit(Effect::InterruptedSteps(Box::new(InterruptedSteps { invocation: id, service, handler, reason, steps })));
    Ok(())
}

/// Returns the steps that have begun and have no result. Only a deployment journals a step before its end.
fn journaled_steps(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<Option<OpenSteps>, ReadError> {
    if !accept::runs_on_deployment(row) {
        return Ok(None);
    }
    let count = txn.progress(id, row, JournalProgress::count_open_steps)?;
    Ok((count > 0).then(|| OpenSteps { count, names: Vec::new() }))
}

/// Returns whether the flow only waited after its last append, and nothing has arrived that could end the wait.
fn is_idle(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    if row.idle_from == 0 {
        return Ok(false);
    }
    for index in (row.idle_from..row.journal_len).rev() {
        let Some(entry) = txn.get::<Journals>(&(id, index))? else { continue };
        // The attempt knows the results of its own steps.
        if entry.code().is_notification() && entry.code() != Code::RUN_DONE {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Replaces a running attempt. Its steps keep their places in the queues of limits.
pub(crate) fn restart(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) {
    permit::release_holding_steps(txn, id, row);
    start::start(txn, id, row);
}
