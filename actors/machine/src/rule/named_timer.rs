//! [Named timers](abide_model::timer).
//!
//! | the name's invocation | setting or cancelling the name |
//! |---|---|
//! | scheduled or queued | withdraws it |
//! | received its key in this command | withdraws it, because the previous holder may be the one that cancels it |
//! | due, but waits for a hold or a slot | withdraws it |
//! | started earlier | leaves it running, so that it can set its own name again |
//!
//! A timer with a cron expression is the exception. Setting it unchanged leaves the earlier one in its place, because a
//! busy object would otherwise never reach a run.
//!
//! A flow's first step runs before its journal shows anything, and only the leader knows its holds and slots. The leader
//! therefore confirms the start in the log before it runs the flow.

use abide_model::command::{Invoke, Target};
use abide_model::effect::Effect;
use abide_model::id::InvocationId;
use abide_model::table::{InvocationRow, Invocations, NamedTimers};
use abide_model::timer::NamedTimerRow;
use abide_model::view::ReadError;
use bytes::Bytes;

use super::complete::{self, EndCause, Record};
use super::{accept, control, erasure, repeating_timer, signal, start};
use crate::txn::Txn;

fn alias(target: &Target, name: Option<&str>) -> Option<InvocationId> {
    Some(InvocationId::timer_alias(&target.service, target.key.as_deref()?, name?))
}

fn latest(txn: &Txn<'_>, alias: InvocationId) -> Result<Option<InvocationId>, ReadError> {
    Ok(txn.get::<NamedTimers>(&alias)?.and_then(|row| InvocationId::from_bytes(&row.invocation)))
}

/// Gives the name to the new invocation `id`.
pub(super) fn set(txn: &mut Txn<'_>, id: InvocationId, target: &Target, name: Option<&str>) -> Result<(), ReadError> {
    let Some(alias) = alias(target, name) else { return Ok(()) };
    cancel(txn, alias)?;
    txn.put::<NamedTimers>(&alias, &NamedTimerRow { invocation: Bytes::copy_from_slice(&id.to_bytes()) });
    Ok(())
}

/// Returns the invocation that has the timer `name` of the target's object.
pub(super) fn named(txn: &Txn<'_>, target: &Target, name: Option<&str>) -> Result<Option<InvocationId>, ReadError> {
    alias(target, name).map_or(Ok(None), |alias| latest(txn, alias))
}

/// Returns the waiting timer with the name, the cron expression and the handler of `invoke`.
pub(super) fn with_same_rule(
    txn: &Txn<'_>,
    invoke: &Invoke,
    target: &Target,
) -> Result<Option<(InvocationId, InvocationRow)>, ReadError> {
    let Some(rule) = &invoke.timer_rule else { return Ok(None) };
    let Some(id) = named(txn, target, invoke.idempotency_key.as_deref())? else { return Ok(None) };
    let Some(row) = txn.get::<Invocations>(&id)? else { return Ok(None) };

    let has_rule = row.timer_rule.as_ref().is_some_and(|own| own.spec == rule.spec && own.repeats == rule.repeats);
    let has_handler = row.target.as_ref().is_some_and(|own| own.handler == target.handler);
    let stays = is_waiting(txn, id, &row) && !erasure::is_covered(txn, &row);
    Ok((has_rule && has_handler && stays).then_some((id, row)))
}

/// Returns whether `invoke` only repeats a waiting timer with a cron expression.
pub(super) fn is_unchanged(txn: &Txn<'_>, invoke: &Invoke, target: &Target) -> Result<bool, ReadError> {
    let Some((id, row)) = with_same_rule(txn, invoke, target)? else { return Ok(false) };
    Ok(start::work(txn, id, &row)?.input == invoke.input)
}

pub(super) fn cancel(txn: &mut Txn<'_>, alias: InvocationId) -> Result<(), ReadError> {
    latest(txn, alias)?.map_or(Ok(()), |id| withdraw(txn, id))
}

/// Ends the timer `id` without a record, unless it has started.
pub(super) fn withdraw(txn: &mut Txn<'_>, id: InvocationId) -> Result<(), ReadError> {
    let Some(row) = txn.get::<Invocations>(&id)?.filter(|row| is_waiting(txn, id, row)) else { return Ok(()) };
    complete::complete(txn, id, &row, signal::cancelled(), EndCause::Order, Record::Withdrawn)
}

/// Returns whether a timer has run no code.
pub(super) fn is_waiting(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> bool {
    let starts_now = row.attempt == 1 && txn.effects().contains(&Effect::Start { invocation: id });
    let is_started_turn = !accept::can_listen(row) && (row.has_failures || row.is_prepared());
    let still_waits = row.is_withdrawable && !is_started_turn;
    !control::has_started(row) || starts_now || still_waits
}

/// Lets the due attempt of a flow run. A repeated confirmation does nothing.
pub(crate) fn confirm_start(txn: &mut Txn<'_>, id: InvocationId, mut row: InvocationRow) {
    if std::mem::take(&mut row.is_withdrawable) {
        txn.put::<Invocations>(&id, &row);
        txn.emit(Effect::Start { invocation: id });
    }
}

/// Frees the name of a timer that ends, unless a later invocation has taken it.
pub(super) fn forget(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    if let Some(alias) = row.target.as_ref().and_then(|target| alias(target, row.idempotency_key.as_deref()))
        && latest(txn, alias)? == Some(id)
    {
        txn.delete::<NamedTimers>(&alias);
    }
    repeating_timer::forget(txn, id, row)
}
