//! The commands of a planned move of the leader (decision 0043).

use abide_model::command::{Append, AttemptFailed, Body};
use abide_model::effect::{Answer, Effect};
use abide_model::handover::{AttemptYield, DrainingAttempt, Handover, InterruptReason, Relay};
use abide_model::id::InvocationId;
use abide_model::table::{InvocationRow, Invocations, Ready, Status};
use abide_model::trace::SpanOutcome;
use abide_model::view::ReadError;

use super::{append, attempt_failed};
use crate::rule::{lease, takeover, trace};
use crate::txn::Txn;

pub(super) fn announce(txn: &mut Txn<'_>, handover: &Handover) -> Result<(), ReadError> {
    takeover::set_leaving(txn, !handover.is_withdrawn)?;
    for attempt in &handover.draining {
        if let Some((id, row)) = running(txn, attempt)? {
            lease::grant(txn, id, row.attempt, None)?;
        }
    }
    Ok(())
}

pub(super) fn relay(txn: &mut Txn<'_>, request: u64, relay: Relay) -> Result<(), ReadError> {
    let answer = if apply_relayed(txn, relay)? { Answer::Appended } else { Answer::NotFound };
    txn.emit(Effect::Answered { request, answer });
    Ok(())
}

/// Returns whether the attempt is still draining.
fn apply_relayed(txn: &mut Txn<'_>, relay: Relay) -> Result<bool, ReadError> {
    let Some((id, _)) = running(txn, &relay.attempt)? else { return Ok(false) };
    let Some(mut ready) = txn.get::<Ready>(&id)? else { return Ok(false) };
    let Some(lease) = ready.lease.as_mut().filter(|lease| lease.interrupted.is_none()) else { return Ok(false) };
    lease.expires_at = lease::expiry(txn).0;
    // The sender repeats a command whose answer was lost.
    let body = relay.command.and_then(|command| command.body).filter(|_| relay.sequence == lease.relayed);
    lease.relayed += u32::from(body.is_some());
    txn.put::<Ready>(&id, &ready);

    let term = txn.leader_term();
    match body {
        Some(Body::Append(command)) => append::apply(txn, Append { term, ..command })?,
        Some(Body::AttemptFailed(command)) => attempt_failed::apply(txn, 0, AttemptFailed { term, ..command })?,
        Some(Body::Yield(command)) => end(txn, AttemptYield { term, ..*command })?,
        _ => {}
    }
    let lease = txn.get::<Ready>(&id)?.and_then(|ready| ready.lease);
    Ok(lease.is_some_and(|lease| lease.interrupted.is_none()))
}

pub(super) fn end(txn: &mut Txn<'_>, command: AttemptYield) -> Result<(), ReadError> {
    let AttemptYield { attempt, term, interrupted } = command;
    let Some((id, mut row)) = running(txn, &attempt)?.filter(|_| term == txn.leader_term()) else { return Ok(()) };
    match interrupted {
        None => {
            trace::end_attempt(txn, id, &mut row, SpanOutcome::Suspended);
            lease::restart(txn, id, &mut row);
        }
        // The report would end with this leader's process.
        Some(steps) if takeover::is_leaving(txn)? => {
            lease::grant(txn, id, row.attempt, Some(steps))?;
            txn.emit(Effect::AttemptStopped { invocation: id });
        }
        Some(steps) => lease::interrupt(txn, id, &mut row, InterruptReason::Stopped, Some(steps))?,
    }
    Ok(())
}

/// Returns the invocation if `attempt` is its current one.
fn running(txn: &Txn<'_>, attempt: &DrainingAttempt) -> Result<Option<(InvocationId, InvocationRow)>, ReadError> {
    let Some(id) = InvocationId::from_bytes(&attempt.id) else { return Ok(None) };
    let is_current = |row: &InvocationRow| {
        matches!(row.status, Some(Status::Running(_)))
            && row.attempt == attempt.attempt
            && row.is_incarnation(attempt.incarnation)
    };
    Ok(txn.get::<Invocations>(&id)?.filter(is_current).map(|row| (id, row)))
}

#[cfg(test)]
mod tests;
