//! [Named timers](abide_model::timer).
//!
//! | the name's invocation | setting or cancelling the name |
//! |---|---|
//! | scheduled or queued | withdraws it |
//! | received its key in this command | withdraws it, because the previous holder may be the one that cancels it |
//! | started earlier | leaves it running, so that it can set its own name again |

use abide_model::command::Target;
use abide_model::effect::Effect;
use abide_model::id::InvocationId;
use abide_model::table::{InvocationRow, Invocations, NamedTimers};
use abide_model::timer::NamedTimerRow;
use abide_model::view::ReadError;
use bytes::Bytes;

use super::complete::{self, EndCause, Record};
use super::{control, signal};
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
    if control::has_started(&row) && !starts_now {
        return Ok(());
    }
    complete::complete(txn, id, &row, signal::cancelled(), EndCause::Order, Record::Withdrawn)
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
