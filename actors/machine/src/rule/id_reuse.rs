//! Keeps a refused caller or an obstructed call from occupying an idempotency key or a workflow's key.
//!
//! Such a request ends without running, so a later request with the same id must still run. If the later one arrives
//! after that end, it replaces the stored result. If it arrives earlier, the row keeps it as a *standby*, and the
//! machine sends it again at that end.

use abide_model::authorization::ResultOwner;
use abide_model::command::{Access, Attach, Form, Invoke, OutboxBody, Outcome};
use abide_model::id::InvocationId;
use abide_model::protocol::caller;
use abide_model::table::{CompletionRow, Completions, InvocationRow, Invocations};
use abide_model::view::ReadError;

use super::complete::{self, EndCause, Record};
use super::{erasure, expiry, idempotency, postpone, retained_result, route, start};
use crate::history;
use crate::txn::Txn;

/// Returns the stored result of `id`. Removes it instead if its refusal does not apply to `invoke`, so that it runs.
pub(crate) fn result_for(
    txn: &mut Txn<'_>,
    id: InvocationId,
    invoke: &Invoke,
) -> Result<Option<CompletionRow>, ReadError> {
    let Some(row) = txn.get::<Completions>(&id)? else { return Ok(None) };
    let is_foreign = txn.has_level(history::AUTHORIZATION)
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
/// one, because it cannot be refused. A handler's call is kept only until a send joins.
pub(crate) fn keep_standby(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    invoke: &Invoke,
) -> Result<(), ReadError> {
    if !txn.has_level(history::STANDBY_SENDS) {
        return Ok(());
    }
    let send = row.standby.as_ref().filter(|standby| standby.sink.is_none());
    let is_kept = if let Some(sink) = &invoke.sink {
        row.standby.is_none()
            && !caller::is_outside(&invoke.headers)
            && row.sinks.contains(sink)
            && may_be_refused(txn, id, &row)?
    } else if !invoke.one_way {
        false
    } else if caller::is_outside(&invoke.headers) {
        send.is_none() && may_be_obstructed(&row) && may_join(txn, id, &row, invoke)?
    } else {
        send.is_none_or(|send| caller::is_outside(&send.headers))
            && (may_be_obstructed(&row) || may_be_refused(txn, id, &row)?)
    };
    if is_kept {
        row.standby = Some(Box::new(Invoke { digest: idempotency::digest(txn, invoke), ..invoke.clone() }));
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
fn may_join(txn: &Txn<'_>, id: InvocationId, call: &InvocationRow, send: &Invoke) -> Result<bool, ReadError> {
    if !send.needs_authorize {
        return Ok(true);
    }
    let first = ResultOwner::of(&start::work(txn, id, call)?.headers);
    Ok(first.is_none_or(|first| first.is_sender_of(&send.headers)))
}

/// Ends a call that gives up at an obstacle. A send with its id would not see the failure, so it runs instead.
pub(crate) fn end_obstructed(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    outcome: Outcome,
) -> Result<(), ReadError> {
    if let Some(standby) = row.standby.clone().filter(|send| send.sink.is_none() && !erasure::is_covered(txn, row)) {
        complete::complete(txn, id, row, outcome, EndCause::Flow, Record::Withdrawn)?;
        return route::send(txn, OutboxBody::Invoke(standby));
    }
    complete::complete(txn, id, row, outcome, EndCause::Flow, Record::Retained)?;
    if let Some(result) = txn.get::<Completions>(&id)? {
        retained_result::update(txn, id, &CompletionRow { was_obstructed: true, ..result })?;
    }
    Ok(())
}

fn may_be_refused(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    // Only the headers show an outside caller without a token.
    Ok(has_no_effects(row) && (!row.caller.is_empty() || caller::is_outside(&start::work(txn, id, row)?.headers)))
}

pub(crate) fn has_no_effects(row: &InvocationRow) -> bool {
    // The first append of a flow pins its version, and reports its owner if it has one.
    row.owner.as_ref().map_or(row.version.is_none(), |owner| owner.has_no_effects)
}

/// Sends the standby again if the request that it joined has ended with a refusal. Returns whether it did, in which
/// case the waiting handlers receive the result of the standby.
#[cold]
pub(crate) fn resend(txn: &mut Txn<'_>, row: &InvocationRow, outcome: &Outcome) -> Result<bool, ReadError> {
    let Some(standby) = row.standby.as_ref().filter(|it| outcome.refused_another_caller(&it.headers)) else {
        return Ok(false);
    };
    route::send(txn, OutboxBody::Invoke(standby.clone()))?;
    for sink in row.sinks.iter().filter(|sink| standby.sink.as_ref() != Some(sink)) {
        route::send(txn, OutboxBody::Attach(Attach { target: standby.id.clone(), sink: Some(sink.clone()) }))?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use abide_model::command::{Body, Turn};
    use abide_model::protocol::{Code, Failure, Header, NotificationResult};

    use super::*;
    use crate::testing::*;

    #[test]
    fn calls_that_join_a_refused_request_run_once() {
        let mut world = World::new();
        let headers = vec![Header { key: caller::INGRESS_PATH_HEADER.into(), value: "/".into() }];
        let owner = ResultOwner::of(&headers).map(|owner| Box::new(ResultOwner { has_no_effects: true, ..owner }));
        world.apply(invoked(Invoke { headers, ..keyed(1, turn_on("k")) }));
        let flows = [2, 3].map(|number| world.start_flow(number, plain_flow()));
        for flow in flows {
            world.append(flow, vec![call(keyed(1, turn_on("k")), 1)]);
        }
        let outcome = Some(Outcome { owner, ..Outcome::failure(Failure::not_authorized("no")) });
        world.apply(Body::Turn(Turn { outcome, ..from_mailbox(1, world.object().version(), vec![]) }));
        assert!(!world.codes(flows[0]).contains(&Code::CALL_DONE));
        world.apply(Body::Turn(from_mailbox(1, world.object().version(), vec![set("a", "1")])));
        for flow in flows {
            assert!(matches!(world.last_notification(flow).result, Some(NotificationResult::Value(_))));
        }
    }
}
