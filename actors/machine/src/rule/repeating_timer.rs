//! [Repeating timers](abide_model::timer).
//!
//! | event | result |
//! |---|---|
//! | the name is set with the same expression and handler | the timer keeps its time, and takes the new argument |
//! | the name is set otherwise, or cancelled | the timer ends, and its waiting run is withdrawn |
//! | an operator cancels or kills it; its object is deleted, cleared, erased or expires | likewise |
//! | an operator reschedules it | the next run moves |
//! | the invocation that set it is killed | nothing, because that may be one of its runs |
//! | it is due | the leader is asked for a run, repeatedly until it responds |
//! | the leader responds while the previous run still waits, or a shared one is being retried | that run stands for this time too |
//! | a run ends in any way | nothing |

use abide_model::command::{Access, Invoke, Target};
use abide_model::effect::Effect;
use abide_model::error::INVALID_REQUEST;
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::limits::REPEATING_TIMERS_MAX;
use abide_model::protocol::Failure;
use abide_model::quota::journal_entry_bytes;
use abide_model::table::{InvocationRow, Invocations, Journals, RepeatingTimers, Status, TimerKey, Timers};
use abide_model::timer::{TimerRule, TimerRun};
use abide_model::trace;
use abide_model::view::ReadError;
use bytes::Bytes;

use super::{accept, erasure, named_timer, start};
use crate::txn::Txn;

/// Bounds of the time until a due timer asks the leader again, in ms. The request is lost if the leader changes. The
/// time grows with the delay, so that a backlog does not multiply its own writes.
const REMINDER_MS_MIN: u64 = 2_000;
const REMINDER_MS_MAX: u64 = 60_000;

/// Accepts the request that sets a repeating timer.
pub(super) fn set(txn: &mut Txn<'_>, id: InvocationId, mut invoke: Invoke, target: Target) -> Result<(), ReadError> {
    // Each run begins its own trace.
    for name in [trace::HEADER, trace::TRACEPARENT, trace::TRACESTATE] {
        trace::remove_header(&mut invoke.headers, name);
    }
    if let Some((earlier, row)) = named_timer::with_same_rule(txn, &invoke, &target)? {
        return update_request(txn, earlier, row, &invoke, &target);
    }

    let Some(object) = target.object() else { return Ok(()) };
    let name = invoke.idempotency_key.as_deref();
    let timers = txn.get::<RepeatingTimers>(&object)?.unwrap_or_default().timers;
    let replaced = named_timer::named(txn, &target, name)?;
    let replaces_one = replaced.is_some_and(|earlier| timers.iter().any(|timer| timer[..] == earlier.to_bytes()));
    if timers.len() >= REPEATING_TIMERS_MAX && !replaces_one {
        let text = format!("{object} has {REPEATING_TIMERS_MAX} repeating timers, which is the limit; cancel one");
        return accept::refuse(txn, 0, &invoke, Failure::new(u32::from(INVALID_REQUEST.0), text));
    }

    let due = Millis(invoke.execute_at).max(txn.now());
    txn.emit(Effect::Accepted { request: 0, invocation: id, known: false, execute_at: Some(due) });
    named_timer::set(txn, id, &target, name)?;
    let mut listed = txn.get::<RepeatingTimers>(&object)?.unwrap_or_default();
    listed.timers.push(Bytes::copy_from_slice(&id.to_bytes()));
    txn.put::<RepeatingTimers>(&object, &listed);

    let mut row = accept::record(txn, id, &invoke, target);
    row.status = Some(Status::Scheduled(due.0));
    txn.insert::<Invocations>(&id, &row);
    start::set_timer(txn, TimerKey::start(due, id));
    Ok(())
}

/// Gives the later runs of a timer the argument and headers of `invoke`. The id stays, because the leader may be about
/// to name it in a run.
fn update_request(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    invoke: &Invoke,
    target: &Target,
) -> Result<(), ReadError> {
    let stored = start::work(txn, id, &row)?;
    if stored.input == invoke.input && stored.headers == invoke.headers {
        return Ok(());
    }

    let entry = accept::input_entry(txn, invoke, target);
    if row.journal_bytes > 0 {
        let earlier = txn.get::<Journals>(&(id, 0))?.map_or(0, |earlier| journal_entry_bytes(&earlier.payload));
        row.journal_bytes = row.journal_bytes.saturating_sub(earlier) + journal_entry_bytes(&entry.payload);
    }
    row.modified_at = txn.now().0;
    txn.put::<Journals>(&(id, 0), &entry);
    txn.put::<Invocations>(&id, &row);
    Ok(())
}

/// Asks the leader for the run at `due`. The caller has removed the timer's key.
pub(crate) fn request_run(txn: &mut Txn<'_>, id: InvocationId, mut row: InvocationRow, due: Millis) {
    let late_ms = txn.now().0.saturating_sub(due.0);
    let reminder = txn.now().plus(late_ms.clamp(REMINDER_MS_MIN, REMINDER_MS_MAX));
    wait_until(txn, id, &mut row, reminder);
    txn.emit(Effect::RepeatingTimerDue { timer: id, at: txn.now() });
}

/// Starts the run that the leader has built, and moves the timer to its next time.
pub(crate) fn start_run(txn: &mut Txn<'_>, command: TimerRun) -> Result<(), ReadError> {
    let Some(id) = InvocationId::from_bytes(&command.timer) else { return Ok(()) };
    let Some(mut row) = txn.get::<Invocations>(&id)? else { return Ok(()) };
    let is_due = |rule: &&TimerRule| rule.due == command.due && Millis(rule.due) <= txn.now();
    let Some(mut rule) = row.repeating_rule().filter(is_due).cloned() else { return Ok(()) };
    // The run would outlive the erasure, with the old argument.
    if erasure::erase_if_covered(txn, id, &row)? {
        return Ok(());
    }

    let previous = last_run(txn, &rule)?;
    let previous_waits = previous.is_some_and(|(run, row)| {
        let is_unfinished_without_key = row.is_key_waiter || retries_without_key(&row);
        row.awaits_code || named_timer::is_waiting(txn, run, &row) || is_unfinished_without_key
    });
    if !previous_waits {
        rule.last_run = command.run.id.clone();
    }
    rule.due = command.next;
    rule.zone_offset = command.zone_offset;
    move_to(txn, id, &mut row, rule);
    if previous_waits {
        return Ok(());
    }
    accept::accept_committed(txn, Invoke { is_timer: true, one_way: true, invoked_by: command.timer, ..command.run })
}

/// Later runs would not queue behind such a run, so an outage would pile them up without a limit.
fn retries_without_key(run: &InvocationRow) -> bool {
    let is_shared = run.target.as_ref().is_some_and(|target| target.access() == Access::Shared);
    let is_retried = match run.status {
        Some(Status::BackingOff(_)) => true,
        // A retry may take long to fail, and a step waits for a short delay within its attempt.
        Some(Status::Running(_)) => run.failures > 0 || run.retries.is_some(),
        _ => false,
    };
    is_shared && is_retried
}

/// Stores `rule`, and waits for its due time.
pub(super) fn move_to(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, rule: TimerRule) {
    if let Some(Status::Scheduled(before)) = row.status {
        txn.delete::<Timers>(&TimerKey::start(Millis(before), id));
    }
    let due = Millis(rule.due).max(txn.now());
    row.timer_rule = Some(Box::new(rule));
    row.modified_at = txn.now().0;
    wait_until(txn, id, row, due);
}

fn wait_until(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, time: Millis) {
    row.status = Some(Status::Scheduled(time.0));
    txn.put::<Invocations>(&id, row);
    start::set_timer(txn, TimerKey::start(time, id));
}

fn last_run(txn: &Txn<'_>, rule: &TimerRule) -> Result<Option<(InvocationId, InvocationRow)>, ReadError> {
    let Some(id) = InvocationId::from_bytes(&rule.last_run) else { return Ok(None) };
    Ok(txn.get::<Invocations>(&id)?.map(|row| (id, row)))
}

/// Removes an ending timer from its object's list, and withdraws its waiting run.
pub(super) fn forget(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    let (Some(rule), Some(object)) = (row.repeating_rule(), row.target.as_ref().and_then(Target::object)) else {
        return Ok(());
    };
    let mut listed = txn.get::<RepeatingTimers>(&object)?.unwrap_or_default();
    listed.timers.retain(|timer| timer[..] != id.to_bytes());
    if listed.timers.is_empty() {
        txn.delete::<RepeatingTimers>(&object);
    } else {
        txn.put::<RepeatingTimers>(&object, &listed);
    }

    match InvocationId::from_bytes(&rule.last_run) {
        Some(run) => named_timer::withdraw(txn, run),
        None => Ok(()),
    }
}

/// Ends the timers of a deleted object. Returns whether it had any.
pub(super) fn end(txn: &mut Txn<'_>, object: &ObjectId) -> Result<bool, ReadError> {
    let Some(listed) = txn.get::<RepeatingTimers>(object)? else { return Ok(false) };
    for id in listed.timers.iter().filter_map(|timer| InvocationId::from_bytes(timer)) {
        named_timer::withdraw(txn, id)?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests;
