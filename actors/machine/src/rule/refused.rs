//! Keeps a refused caller from occupying an idempotency key or a workflow's key.

use abide_model::command::{Invoke, OutboxBody, Outcome};
use abide_model::id::InvocationId;
use abide_model::level;
use abide_model::protocol::caller;
use abide_model::table::{CompletionRow, Completions, InvocationRow, Invocations};
use abide_model::view::{ReadError, View};

use super::{expiry, route};
use crate::txn::Txn;

/// Returns the stored result of `id`. Removes it instead if it only refused another caller, so that `invoke` runs.
pub(crate) fn result_for<V: View>(
    txn: &mut Txn<'_, V>,
    id: InvocationId,
    invoke: &Invoke,
) -> Result<Option<CompletionRow>, ReadError> {
    let Some(row) = txn.get::<Completions>(&id)? else { return Ok(None) };
    let is_replaced = txn.has_level(level::AUTHORIZATION)
        && row.outcome.as_ref().is_some_and(|outcome| outcome.refused_another_caller(&invoke.headers));
    if !is_replaced {
        return Ok(Some(row));
    }
    expiry::forget_completion(txn, id, &row)?;
    // The record of a workflow with many promises stays until a later command has removed them.
    txn.get::<Completions>(&id)
}

/// Keeps the first trusted send that joins a verified caller's request, because that request may still be refused.
pub(crate) fn keep_standby<V: View>(txn: &mut Txn<'_, V>, id: InvocationId, mut row: InvocationRow, invoke: &Invoke) {
    let is_trusted_send = invoke.one_way && !caller::is_outside(&invoke.headers);
    if is_trusted_send && row.standby.is_none() && may_be_refused(&row) && txn.has_level(level::STANDBY_SENDS) {
        row.standby = Some(Box::new(invoke.clone()));
        txn.put::<Invocations>(&id, &row);
    }
}

/// Returns whether the invocation has a verified caller, and has had no effect yet.
pub(crate) fn may_be_refused(row: &InvocationRow) -> bool {
    // The first append of a flow pins its version, and reports its owner if it has one.
    !row.caller.is_empty() && row.owner.as_ref().map_or(row.version.is_none(), |owner| owner.has_no_effects)
}

/// Sends `standby` again if the request that it joined has ended with a refusal.
#[cold]
pub(crate) fn resend<V: View>(txn: &mut Txn<'_, V>, standby: &Invoke, outcome: &Outcome) -> Result<(), ReadError> {
    if outcome.refused_another_caller(&standby.headers) {
        route::send(txn, OutboxBody::Invoke(Box::new(standby.clone())))?;
    }
    Ok(())
}
