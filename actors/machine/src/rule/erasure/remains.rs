//! The ids of erased invocations. Each stays for as long as its result would have, so that a retry does not run again.
//!
//! | request with such an id | result |
//! |---|---|
//! | a handler or schedule starts the workflow | it runs, because messages are never retried |
//! | the request that started the erasure, if its result was blank | gets that result |
//! | any other | refused with 410, without a dead letter |

use abide_model::command::{Invoke, Outcome, OutcomeKind};
use abide_model::effect::{Answer, Effect};
use abide_model::erasure::{ErasedRequestRow, Erasure, erased};
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{CompletionRow, ErasedRequests, Expiries, Expiry, ExpiryKey, InvocationRow};
use abide_model::view::ReadError;

use crate::rule::{expiry, notify, retained_result};
use crate::txn::Txn;

/// Replaces a retained result and its journal with the bare id.
pub(super) fn erase_result(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &CompletionRow,
    erasure: &Erasure,
) -> Result<(), ReadError> {
    expiry::drop_journal_and_expiries(txn, id, row)?;
    retained_result::remove(txn, id)?;
    super::results::on_removed(txn, id, row.target.as_ref())?;
    let has_started_it = InvocationId::from_bytes(&erasure.started_by) == Some(id);
    let blank_result = match row.outcome.as_ref().and_then(|outcome| outcome.kind.as_ref()) {
        Some(OutcomeKind::Success(value)) if has_started_it && matches!(&value[..], b"" | b"null") => {
            Some(value.clone())
        }
        _ => None,
    };
    leave(txn, id, &ErasedRequestRow { expires_at: row.expires_at, blank_result })
}

pub(super) fn leave_for_unfinished(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    let kept_ms = row.retention_ms.max(row.journal_retention_ms);
    if kept_ms == 0 {
        return Ok(());
    }
    let expires_at = txn.now().max(Millis(row.execute_at)).plus(kept_ms).0;
    leave(txn, id, &ErasedRequestRow { expires_at, blank_result: None })
}

fn leave(txn: &mut Txn<'_>, id: InvocationId, row: &ErasedRequestRow) -> Result<(), ReadError> {
    forget(txn, id)?;
    txn.put::<ErasedRequests>(&id, row);
    txn.erasures.may_have_remains = true;
    expiry::set(txn, ExpiryKey { due: Millis(row.expires_at), what: Expiry::ErasedRequest(id) });
    Ok(())
}

pub(super) fn find(txn: &Txn<'_>, id: InvocationId) -> Result<Option<ErasedRequestRow>, ReadError> {
    if txn.erasures.may_have_remains { txn.get::<ErasedRequests>(&id) } else { Ok(None) }
}

/// Frees the id for another invocation. Returns whether it was taken.
pub(crate) fn forget(txn: &mut Txn<'_>, id: InvocationId) -> Result<bool, ReadError> {
    let Some(row) = find(txn, id)? else { return Ok(false) };
    txn.delete::<ErasedRequests>(&id);
    txn.delete::<Expiries>(&ExpiryKey { due: Millis(row.expires_at), what: Expiry::ErasedRequest(id) });
    Ok(true)
}

/// Frees the id unless the expiry at `due` is stale.
pub(crate) fn expire(txn: &mut Txn<'_>, id: InvocationId, due: Millis) -> Result<usize, ReadError> {
    if find(txn, id)?.is_some_and(|row| row.expires_at == due.0) {
        txn.delete::<ErasedRequests>(&id);
    }
    Ok(1)
}

/// Answers a request that repeats an erased invocation. Returns `false` if the request may run.
pub(crate) fn answer(txn: &mut Txn<'_>, request: u64, id: InvocationId, invoke: &Invoke) -> Result<bool, ReadError> {
    let Some(row) = find(txn, id)? else { return Ok(false) };
    let target = invoke.target.clone().unwrap_or_default();
    let is_message = !invoke.invoked_by.is_empty() || !invoke.schedule.is_empty();
    if is_message && target.run_object().is_some() {
        forget(txn, id)?;
        return Ok(false);
    }
    let outcome = row.blank_result.map_or_else(|| Outcome::failure(erased()), Outcome::success);
    if let Some(sink) = &invoke.sink {
        notify::respond(txn, id, sink, Some(outcome.clone()))?;
    }
    if outcome.is_failure() {
        txn.emit(Effect::Answered { request, answer: Answer::Refused(erased()) });
    } else {
        let expires_at = Some(Millis(row.expires_at));
        txn.emit(Effect::Accepted { request, invocation: id, known: true, execute_at: None });
        txn.emit(Effect::Completed { invocation: id, target, outcome, expires_at, origin: Box::default() });
    }
    Ok(true)
}
