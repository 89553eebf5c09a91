//! [Named timers](abide_model::timer).
//!
//! | the name's invocation | setting or cancelling the name |
//! |---|---|
//! | scheduled or queued | withdraws it |
//! | received its key in this command | withdraws it, because the previous holder may be the one that cancels it |
//! | due, but waits for a hold or a slot | withdraws it |
//! | started earlier | leaves it running, so that it can set its own name again |
//!
//! A flow's first step runs before its journal shows anything, and only the leader knows its holds and slots. The leader
//! therefore confirms the start in the log before it runs the flow.

use abide_model::command::Target;
use abide_model::effect::Effect;
use abide_model::id::InvocationId;
use abide_model::table::{InvocationRow, Invocations, NamedTimers};
use abide_model::timer::NamedTimerRow;
use abide_model::view::ReadError;
use bytes::Bytes;

use super::complete::{self, EndCause, Record};
use super::{accept, control, signal};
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

pub(super) fn cancel(txn: &mut Txn<'_>, alias: InvocationId) -> Result<(), ReadError> {
    let Some(id) = latest(txn, alias)? else { return Ok(()) };
    let Some(row) = txn.get::<Invocations>(&id)? else { return Ok(()) };
    let starts_now = row.attempt == 1 && txn.effects().contains(&Effect::Start { invocation: id });
    let is_started_turn = !accept::can_listen(&row) && (row.has_failures || row.is_prepared());
    let still_waits = row.is_withdrawable && !is_started_turn;
    if control::has_started(&row) && !starts_now && !still_waits {
        return Ok(());
    }
    complete::complete(txn, id, &row, signal::cancelled(), EndCause::Order, Record::Withdrawn)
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
    Ok(())
}
