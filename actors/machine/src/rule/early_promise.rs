//! Expires the promises of a workflow key that has no run.
//!
//! A webhook may complete a promise before its run starts. A late webhook of an expired run looks the same, so such a
//! promise stays only for the workflow's retention. That time counts from its completion, or from its first waiter.
//!
//! | when the promise's expiry is due | result |
//! |---|---|
//! | the run has started or ended | the promise expires with the run's result |
//! | the run is scheduled | the expiry moves by one retention, because the run may still be withdrawn |
//! | otherwise | the promise is removed, and its waiters fail with 404 |

use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::limits::{EXPIRED_ROWS_PER_COMMAND_SOFT_MAX, early_promise_ms};
use abide_model::table::{Completions, Expiries, Expiry, ExpiryKey, Invocations, PromiseRow, Promises, Table as _};
use abide_model::view::ReadError;
use prost::Message as _;

use super::{control, expiry, promise};
use crate::txn::Txn;

enum RunStage {
    Absent,
    Waiting,
    Started,
}

fn run_stage(txn: &Txn<'_>, workflow: &ObjectId) -> Result<RunStage, ReadError> {
    let run = InvocationId::workflow(&workflow.service, &workflow.key);
    Ok(match txn.get::<Invocations>(&run)? {
        Some(row) if control::has_started(&row) => RunStage::Started,
        Some(_) => RunStage::Waiting,
        None if txn.contains(&Completions::encode_key(&run))? => RunStage::Started,
        None => RunStage::Absent,
    })
}

/// Lets a promise expire in `retention_ms`, unless that is 0 or its run has started. The caller writes the row.
pub(super) fn renew(
    txn: &mut Txn<'_>,
    key: &(ObjectId, String),
    row: &mut PromiseRow,
    retention_ms: u64,
) -> Result<(), ReadError> {
    if retention_ms == 0 || matches!(run_stage(txn, &key.0)?, RunStage::Started) {
        return Ok(());
    }
    row.retention_ms = retention_ms;
    let due = txn.now().plus(retention_ms);
    if row.expires_at != due.0 {
        cancel_expiry(txn, key, row);
        row.expires_at = due.0;
        expiry::set(txn, entry(key, due));
    }
    Ok(())
}

/// Removes the promise's entry from the expiry index, if it has one.
pub(super) fn cancel_expiry(txn: &mut Txn<'_>, key: &(ObjectId, String), row: &PromiseRow) {
    if row.expires_at != 0 {
        txn.delete::<Expiries>(&entry(key, Millis(row.expires_at)));
    }
}

/// Handles the promise's expiry entry at `due`, which the caller removes. Returns the number of rows used.
pub(super) fn expire(txn: &mut Txn<'_>, key: &(ObjectId, String), due: Millis) -> Result<usize, ReadError> {
    let Some(mut row) = txn.get::<Promises>(key)?.filter(|row| row.expires_at == due.0) else { return Ok(0) };
    let retention_ms = std::mem::take(&mut row.retention_ms);
    row.expires_at = 0;

    let (workflow, name) = key;
    if matches!(run_stage(txn, workflow)?, RunStage::Absent) {
        let text = format!("promise `{name}` has expired: workflow {workflow} did not start within its retention");
        return promise::remove(txn, key, &row, &text);
    }
    renew(txn, key, &mut row, retention_ms)?;
    txn.put::<Promises>(key, &row);
    Ok(1 + expiry::rows_for_bytes(txn, row.encoded_len()))
}

/// Removes the completed promises that have no expiry and are older than the retention of a new run.
///
/// Imports and entries from before level 17 write such promises, because they do not know the retention.
pub(super) fn remove_outdated(txn: &mut Txn<'_>, workflow: &ObjectId, retention_ms: u64) -> Result<(), ReadError> {
    let (from, to) = promise::bounds(workflow);
    for key in txn.first_keys::<Promises>(&from, &to, EXPIRED_ROWS_PER_COMMAND_SOFT_MAX)? {
        let row = txn.get::<Promises>(&key)?.unwrap_or_default();
        let is_outdated = Millis(row.completed_at).plus(early_promise_ms(retention_ms)) <= txn.now();
        if row.result.is_some() && row.expires_at == 0 && is_outdated {
            txn.delete::<Promises>(&key);
        }
    }
    Ok(())
}

fn entry(key: &(ObjectId, String), due: Millis) -> ExpiryKey {
    ExpiryKey { due, what: Expiry::Promise(Box::new(key.clone())) }
}

#[cfg(test)]
mod tests;
