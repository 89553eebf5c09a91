//! Keeps a refused caller or an obstructed call from occupying an idempotency key or a workflow's key.

use abide_model::authorization::ResultOwner;
use abide_model::command::{Access, Form, Invoke, OutboxBody, Outcome};
use abide_model::id::InvocationId;
use abide_model::level;
use abide_model::protocol::caller;
use abide_model::table::{CompletionRow, Completions, InvocationRow, Invocations};
use abide_model::view::{ReadError, View};

use super::complete::{self, EndCause, Record};
use super::{erasure, expiry, postpone, route, start};
use crate::txn::Txn;

/// Returns the stored result of `id`. Removes it instead if its refusal does not apply to `invoke`, so that it runs.
pub(crate) fn result_for<V: View>(
    txn: &mut Txn<'_, V>,
    id: InvocationId,
    invoke: &Invoke,
) -> Result<Option<CompletionRow>, ReadError> {
    let Some(row) = txn.get::<Completions>(&id)? else { return Ok(None) };
    let is_foreign = txn.has_level(level::AUTHORIZATION)
        && row.outcome.as_ref().is_some_and(|outcome| outcome.refused_another_caller(&invoke.headers));
    let is_replaced = is_foreign || (row.was_obstructed && invoke.one_way);
    if !is_replaced {
        return Ok(Some(row));
    }
    expiry::forget_completion(txn, id, &row)?;
    // The record of a workflow with many promises stays until a later command has removed them.
    txn.get::<Completions>(&id)
}

/// Keeps the first send that joins a request which may still end without running. A trusted send replaces an outside
/// one, because it cannot be refused.
pub(crate) fn keep_standby<V: View>(
    txn: &mut Txn<'_, V>,
    id: InvocationId,
    mut row: InvocationRow,
    invoke: &Invoke,
) -> Result<(), ReadError> {
    if !invoke.one_way || !txn.has_level(level::STANDBY_SENDS) {
        return Ok(());
    }
    let is_kept = if caller::is_outside(&invoke.headers) {
        row.standby.is_none() && may_be_obstructed(&row) && may_join(txn, id, &row, invoke)?
    } else {
        row.standby.as_ref().is_none_or(|standby| caller::is_outside(&standby.headers))
            && (may_be_refused(&row) || may_be_obstructed(&row))
    };
    if is_kept {
        row.standby = Some(Box::new(invoke.clone()));
        txn.put::<Invocations>(&id, &row);
    }
    Ok(())
}

fn may_be_obstructed(row: &InvocationRow) -> bool {
    let turn = row.target.as_ref().filter(|target| target.form() == Form::Turn && target.key.is_some());
    turn.is_some_and(|target| target.access() == Access::Exclusive) && !postpone::is_sent(row)
}

/// Returns `false` for a guarded send that meets the call of another outside caller. Its node answers it with 409, so
/// it must not run.
fn may_join<V: View>(
    txn: &Txn<'_, V>,
    id: InvocationId,
    call: &InvocationRow,
    send: &Invoke,
) -> Result<bool, ReadError> {
    if !send.needs_authorize {
        return Ok(true);
    }
    let first = ResultOwner::of(&start::work(txn, id, call)?.headers);
    Ok(first.is_none_or(|first| first.is_sender_of(&send.headers)))
}

/// Ends a call that gives up at an obstacle. A send with its id would not see the failure, so it runs instead.
pub(crate) fn end_obstructed<V: View>(
    txn: &mut Txn<'_, V>,
    id: InvocationId,
    row: &InvocationRow,
    outcome: Outcome,
) -> Result<(), ReadError> {
    if let Some(standby) = row.standby.clone().filter(|_| !erasure::is_covered(txn, row)) {
        complete::complete(txn, id, row, outcome, EndCause::Flow, Record::Withdrawn)?;
        return route::send(txn, OutboxBody::Invoke(standby));
    }
    complete::complete(txn, id, row, outcome, EndCause::Flow, Record::Retained)?;
    if let Some(result) = txn.get::<Completions>(&id)? {
        txn.put::<Completions>(&id, &CompletionRow { was_obstructed: true, ..result });
    }
    Ok(())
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
