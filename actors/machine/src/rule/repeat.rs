//! Records that an ended invocation runs again, so that operators do not repeat its work twice by accident.
//!
//! A restart, a restart with another input and a redrive share this rule. The command that accepts the new invocation
//! also checks and writes the [record](abide_model::repeat), so one of several concurrent orders wins.
//!
//! | the ended invocation | result |
//! |---|---|
//! | has no repeat, or the one that the order confirms | the new invocation is recorded, and the dead letter is removed |
//! | has another repeat | 409 |
//! | has neither a result nor a letter, and its receipt could have expired | 410 |
//!
//! A redrive needs no check, because every repeat removes the letter. Only the letter of a failed undo stays: no redrive
//! runs it, and it reminds the operator of that undo.

use abide_model::command::Receipt;
use abide_model::error::{ALREADY_REPEATED, CONFLICT, JOURNAL_GONE};
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::Failure;
use abide_model::repeat::{EndedInvocation, RECEIPT_RETENTION_MS, Repeat, receipt_key};
use abide_model::table::{CompletionRow, Completions, Expiry, ExpiryKey, Letters, Receipts};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::{dead_letter, expiry, retained_result};
use crate::txn::Txn;

/// Returns the refusal of a repeat that may run the work more often than the operator intends.
pub(crate) fn refusal(txn: &Txn<'_>, repeat: &Repeat) -> Result<Option<Failure>, ReadError> {
    for ended in repeat.invocations() {
        let Some(id) = InvocationId::from_bytes(&ended.id) else { continue };
        let result = result_of(txn, id, ended.ended_at)?;
        let recorded = match &result {
            Some(result) => InvocationId::from_bytes(&result.repeated_as),
            None => txn.get::<Receipts>(&receipt_key(id, ended.ended_at))?.and_then(|receipt| receipt.invocation()),
        };

        if let Some(recorded) = recorded {
            if InvocationId::from_bytes(&ended.repeated_as) == Some(recorded) {
                continue;
            }
            let text = format!("invocation {id} was already repeated as {recorded}, so nothing was started");
            return Ok(Some(Failure::coded(409, ALREADY_REPEATED, text)));
        }

        let may_be_forgotten = txn.now() >= Millis(ended.ended_at).plus(RECEIPT_RETENTION_MS);
        if may_be_forgotten && result.is_none() && ended.letter.is_none() {
            let text = format!("invocation {id} ended too long ago to know its repeats: invoke the handler anew");
            return Ok(Some(Failure::coded(410, JOURNAL_GONE, text)));
        }
    }
    Ok(None)
}

/// As [`refusal`], for a restart of the stored result `row`.
pub(crate) fn refusal_of_restart(
    txn: &Txn<'_>,
    repeat: &Repeat,
    row: &CompletionRow,
) -> Result<Option<Failure>, ReadError> {
    // The proposer has not seen this end, so it has not searched for the dead letter either.
    if repeat.original.ended_at != row.completed_at {
        let text = "the invocation has ended only while the order was in flight: check its result, and retry";
        return Ok(Some(Failure::coded(409, CONFLICT, text)));
    }
    refusal(txn, repeat)
}

/// Records `new` as the repeat, and returns whether that has removed a dead letter.
pub(crate) fn record(txn: &mut Txn<'_>, repeat: &Repeat, new: InvocationId) -> Result<bool, ReadError> {
    let mut has_removed_letter = false;
    for ended in repeat.invocations() {
        let Some(id) = InvocationId::from_bytes(&ended.id) else { continue };
        mark(txn, id, ended.ended_at, new)?;
        has_removed_letter |= remove_letter(txn, ended)?;
    }
    Ok(has_removed_letter)
}

/// Records `new` as the repeat of `id`, which ended at `ended_at`.
pub(crate) fn mark(txn: &mut Txn<'_>, id: InvocationId, ended_at: u64, new: InvocationId) -> Result<(), ReadError> {
    if let Some(result) = result_of(txn, id, ended_at)? {
        let repeated_as = Bytes::copy_from_slice(&new.to_bytes());
        retained_result::update(txn, id, &CompletionRow { repeated_as, ..result })?;
    }

    // A result needs the receipt too, because it may expire while a further order is in flight.
    let key = receipt_key(id, ended_at);
    if txn.get::<Receipts>(&key)?.is_none() {
        let due = txn.now().plus(RECEIPT_RETENTION_MS);
        expiry::set(txn, ExpiryKey { due, what: Expiry::Receipt(key) });
    }
    txn.put::<Receipts>(&key, &Receipt::new(key, new));
    Ok(())
}

fn remove_letter(txn: &mut Txn<'_>, ended: &EndedInvocation) -> Result<bool, ReadError> {
    let Some(number) = ended.letter else { return Ok(false) };
    let key = (ended.service.clone(), number);
    let letter = txn.get::<Letters>(&key)?;
    let is_replaced = letter.is_some_and(|letter| letter.invocation == ended.id && !letter.was_cancelled);
    if is_replaced {
        dead_letter::remove(txn, &key)?;
    }
    Ok(is_replaced)
}

/// Returns the retained result of `id`, unless it belongs to another use of the id.
fn result_of(txn: &Txn<'_>, id: InvocationId, ended_at: u64) -> Result<Option<CompletionRow>, ReadError> {
    Ok(txn.get::<Completions>(&id)?.filter(|result| result.completed_at == ended_at))
}

#[cfg(test)]
mod tests;
