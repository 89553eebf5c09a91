//! Writes retained results in either of their [forms](result). No other rule writes to their two tables.
//!
//! Only a new result takes the form of its entry's level. An entry may have a lower level than an earlier one, so
//! changes and removals follow the stored form.

use abide_model::effect::Effect;
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{CompletionRow, Completions, Expiries, Expiry, ExpiryKey, Results, Table as _, result};
use abide_model::view::{ReadError, RowKey};

use super::expiry;
use crate::history;
use crate::txn::Txn;

/// Stores the result of an id that has none, until `row.expires_at`.
pub(crate) fn insert(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) {
    let due = Millis(row.expires_at);
    if txn.has_level(history::ORDERED_RESULTS) {
        txn.insert_pointer(id, due);
        txn.insert::<Results>(&(due, id), row);
        txn.emit(Effect::TimerSet { due });
    } else {
        txn.insert::<Completions>(&id, row);
        expiry::set(txn, expiry_of(id, row));
    }
}

/// Replaces a stored result by one with the same expiry.
pub(crate) fn update(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) -> Result<(), ReadError> {
    match ordered_key(txn, id)? {
        Some(key) => {
            debug_assert!(key == Results::encode_key(&(Millis(row.expires_at), id)), "the expiry of {id} has changed");
            txn.put_at::<Results>(key, row);
        }
        None => txn.put::<Completions>(&id, row),
    }
    Ok(())
}

/// Replaces a stored result by one that expires at once. The caller has cancelled the previous expiry.
///
/// The result becomes whole, because an erasure's scan of [`Results`] could miss a row that moves within that table.
pub(crate) fn postpone(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) -> Result<(), ReadError> {
    if let Some(key) = ordered_key(txn, id)? {
        txn.delete_at::<Results>(key);
    }
    txn.put::<Completions>(&id, row);
    expiry::set(txn, expiry_of(id, row));
    Ok(())
}

/// Removes the entry of a stored result from the expiry index. An ordered result has none.
pub(crate) fn cancel_expiry(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow) -> Result<(), ReadError> {
    if ordered_key(txn, id)?.is_none() {
        txn.delete::<Expiries>(&expiry_of(id, row));
    }
    Ok(())
}

/// Removes a stored result. The caller has cancelled its expiry.
pub(crate) fn remove(txn: &mut Txn<'_>, id: InvocationId) -> Result<(), ReadError> {
    if let Some(key) = ordered_key(txn, id)? {
        txn.delete_at::<Results>(key);
    }
    txn.delete::<Completions>(&id);
    Ok(())
}

/// Returns the key of a result in [`Results`], or `None` for a whole one.
fn ordered_key(txn: &mut Txn<'_>, id: InvocationId) -> Result<Option<RowKey>, ReadError> {
    let key = Completions::encode_key(&id);
    Ok(txn.get_raw_for_change(&key)?.and_then(|value| result::pointee(&key, &value)))
}

fn expiry_of(id: InvocationId, row: &CompletionRow) -> ExpiryKey {
    ExpiryKey { due: Millis(row.expires_at), what: Expiry::Completion(id) }
}

#[cfg(test)]
mod tests;
