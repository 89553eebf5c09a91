//! Promises of a workflow. Any of its handlers may await a promise or complete it, and only the first completion
//! counts. A promise has a row once it is completed or awaited.
//!
//! It expires with the result of the run, or as an [`early_promise`] after the `early_ms` of its writer.

use abide_model::command::{Outcome, Sink};
use abide_model::error::NOT_FOUND;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::limits::SINKS_MAX;
use abide_model::protocol::{Failure, PromiseResult};
use abide_model::table::key::KeyWriter;
use abide_model::table::{Invocations, PromiseRow, Promises, Table};
use abide_model::view::{ReadError, RowKey};
use prost::Message as _;

use super::{early_promise, expiry, notify};
use crate::txn::Txn;

fn outcome(result: PromiseResult) -> Outcome {
    match result {
        PromiseResult::Value(value) => Outcome::success(value.content),
        PromiseResult::Failure(failure) => Outcome::failure(failure),
    }
}

/// Registers `sink` for the promise. Returns `false` if there are too many waiters.
pub(crate) fn wait(
    txn: &mut Txn<'_>,
    promise: &(ObjectId, String),
    row: &mut PromiseRow,
    sink: Sink,
    early_ms: u64,
) -> Result<bool, ReadError> {
    if row.listeners.len() >= SINKS_MAX {
        forget_gone(txn, row)?;
    }
    let fits = row.listeners.len() < SINKS_MAX;
    if fits {
        row.listeners.push(sink);
        // A stream of new waiters must not keep the earlier ones waiting forever.
        if row.expires_at == 0 {
            early_promise::renew(txn, promise, row, early_ms)?;
        }
        txn.put::<Promises>(promise, row);
    }
    Ok(fits)
}

/// Removes listeners that have ended. All listeners are in the promise's partition.
fn forget_gone(txn: &Txn<'_>, row: &mut PromiseRow) -> Result<(), ReadError> {
    let mut here = Vec::new();
    for sink in std::mem::take(&mut row.listeners) {
        let Some(id) = InvocationId::from_bytes(&sink.caller) else { continue };
        if txn.get::<Invocations>(&id)?.is_some_and(|row| row.incarnation == sink.incarnation) {
            here.push(sink);
        }
    }
    row.listeners = here;
    Ok(())
}

/// Completes the promise and notifies its waiters. Returns `false` if it was already completed.
pub(crate) fn complete(
    txn: &mut Txn<'_>,
    promise: &(ObjectId, String),
    by: InvocationId,
    result: PromiseResult,
    early_ms: u64,
) -> Result<bool, ReadError> {
    let row = txn.get::<Promises>(promise)?.unwrap_or_default();
    if row.result.is_some() {
        return Ok(false);
    }
    for sink in &row.listeners {
        notify::respond(txn, by, sink, Some(outcome(result.clone())))?;
    }
    let mut row = PromiseRow { result: Some(result), listeners: Vec::new(), completed_at: txn.now().0, ..row };
    early_promise::renew(txn, promise, &mut row, early_ms)?;
    txn.put::<Promises>(promise, &row);
    Ok(true)
}

pub(crate) fn any(txn: &Txn<'_>, workflow: &ObjectId) -> Result<bool, ReadError> {
    let (from, to) = bounds(workflow);
    Ok(!txn.first_keys::<Promises>(&from, &to, 1)?.is_empty())
}

/// Removes promises of the workflow, within a budget of about `most` rows, and notifies their waiters. Returns the rows
/// used.
pub(crate) fn forget(txn: &mut Txn<'_>, workflow: &ObjectId, most: usize) -> Result<usize, ReadError> {
    let (from, to) = bounds(workflow);
    let mut rows = 0;
    for key in txn.first_keys::<Promises>(&from, &to, most)? {
        if rows >= most {
            break;
        }
        let row = txn.get::<Promises>(&key)?.unwrap_or_default();
        let text = format!("promise `{}` is gone: the result of workflow {workflow} is not kept any more", key.1);
        rows += remove(txn, &key, &row, &text)?;
    }
    Ok(rows)
}

/// Removes a promise, and fails its waiters with 404 and `text`. Returns the rows used.
pub(super) fn remove(
    txn: &mut Txn<'_>,
    promise: &(ObjectId, String),
    row: &PromiseRow,
    text: &str,
) -> Result<usize, ReadError> {
    for sink in &row.listeners {
        let run = InvocationId::workflow(&promise.0.service, &promise.0.key);
        let failure = Failure::new(u32::from(NOT_FOUND.0), text);
        notify::respond(txn, run, sink, Some(Outcome::failure(failure)))?;
    }
    early_promise::cancel_expiry(txn, promise, row);
    txn.delete::<Promises>(promise);
    Ok(1 + row.listeners.len() + expiry::rows_for_bytes(txn, row.encoded_len()))
}

pub(super) fn bounds(workflow: &ObjectId) -> (RowKey, RowKey) {
    let mut prefix = KeyWriter::new(Promises::TAG);
    prefix.text(&workflow.service);
    prefix.text(&workflow.key);
    prefix.prefix_bounds()
}
