//! Fires the timers that are due at log time. A timer never fires early. It fires once, because the same command
//! deletes its row.

use abide_model::effect::Effect;
use abide_model::id::{Millis, ScheduleId};
use abide_model::limits::TIMERS_PER_COMMAND_MAX;
use abide_model::protocol::Code;
use abide_model::table::key::KeyWriter;
use abide_model::table::{Completions, Invocations, Status, Table, TimerKey, TimerKind, Timers};
use abide_model::view::{ReadError, View as _};

use crate::history;
use crate::rule::sleeps::slept;
use crate::rule::{
    accept, erasure, expiry, lease, notify, postpone, repeating_timer, retained_result, retries, schedule, start,
    takeover, trace, transaction_part,
};
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    takeover::proceed(txn)?;
    let (from, to) = txn.floors.due::<Timers>(txn.now());
    let due = txn.view_before().page::<Timers>(&from, &to, TIMERS_PER_COMMAND_MAX)?;
    let mut more = due.len() == TIMERS_PER_COMMAND_MAX;
    // Raise the floor first, because firing may set new timers that lower it again.
    txn.floors.raise::<Timers>(match due.last() {
        Some((last, _)) if more => last.due,
        _ => txn.now().plus(1),
    });
    let mut input_bytes = 0;
    for (timer, _) in due {
        if txn.is_scan_full(input_bytes) {
            txn.floors.lower::<Timers>(timer.due);
            more = true;
            break;
        }
        txn.delete::<Timers>(&timer);
        txn.emit(Effect::TimerFired { due: timer.due, at: txn.now() });
        fire(txn, timer, &mut input_bytes)?;
    }
    // Timers go first because callers wait for them. Expiries can wait for the next command.
    let next = if more { Some(txn.now()) } else { earliest(next_after(txn)?, expiry::forget_due(txn)?) };
    if let Some(due) = next {
        txn.emit(Effect::TimerSet { due });
    }
    Ok(())
}

fn earliest(a: Option<Millis>, b: Option<Millis>) -> Option<Millis> {
    a.into_iter().chain(b).min()
}

fn next_after(txn: &Txn<'_>) -> Result<Option<Millis>, ReadError> {
    let mut from = KeyWriter::new(Timers::TAG);
    from.u64(txn.now().0.saturating_add(1));
    let (_, to) = Timers::whole();
    Ok(txn.view_before().first::<Timers>(&from.finish(), &to)?.map(|(key, _)| key.due))
}

/// Adds the size of a delayed invocation's input to `input_bytes`.
fn fire(txn: &mut Txn<'_>, timer: TimerKey, input_bytes: &mut usize) -> Result<(), ReadError> {
    let id = timer.invocation;
    if timer.kind == TimerKind::Schedule {
        return schedule::due(txn, ScheduleId::from_invocation(id), timer.due);
    }
    if timer.kind == TimerKind::Expire {
        if let Some(row) = txn.get::<Completions>(&id)?.filter(|row| row.expires_at == timer.due.0) {
            retained_result::remove(txn, id)?;
            erasure::results::on_removed(txn, id, row.target.as_ref())?;
        }
        return Ok(());
    }
    let Some(mut row) = txn.get::<Invocations>(&id)? else { return Ok(()) };
    match timer.kind {
        // The status repeats the due time, so an outdated timer cannot start an invocation.
        TimerKind::Start if row.status == Some(Status::Scheduled(timer.due.0)) => {
            if let Some(due) = row.repeating_rule().map(|rule| Millis(rule.due)) {
                repeating_timer::request_run(txn, id, row, due);
                return Ok(());
            }
            trace::end_delay(txn, id, &row);
            // The age of a queue counts from this time, and a delay is no wait.
            if txn.has_level(history::DELAY_END_TIMES) {
                row.modified_at = row.modified_at.max(timer.due.0);
            }
            let work = start::work(txn, id, &row)?;
            *input_bytes += work.input.len();
            accept::admit(txn, id, &mut row, work)
        }
        TimerKind::Retry if row.status == Some(Status::BackingOff(timer.due.0)) => {
            retries::mark_due(&mut row);
            postpone::retry(txn, id, &mut row)
        }
        TimerKind::KeyWait => transaction_part::end_wait(txn, id, &row),
        TimerKind::Lease => lease::on_timer(txn, timer, &mut row),
        TimerKind::Wake => {
            row.open_sleeps = row.open_sleeps.saturating_sub(1);
            notify::notify(txn, id, &mut row, Code::SLEEP_DONE, &slept(timer.completion));
            Ok(())
        }
        TimerKind::Start | TimerKind::Retry | TimerKind::Expire | TimerKind::Schedule => Ok(()),
    }
}

#[cfg(test)]
mod tests;
