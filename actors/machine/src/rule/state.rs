//! Changes to an object's state by a turn, a flow or an operator.
//!
//! Every change gives the object a new version. If the invocation's service has a TTL, the change sets the expiry time
//! of the state. Otherwise it clears that time.
//!
//! Speculative turns and edits name the version they saw, so a version must never name two states, even after the
//! object was removed. Versions written by turns differ by activation. Versions written by flows and operators exceed
//! all removed ones.
//!
//! | when the state's expiry is due | result |
//! |---|---|
//! | the state has changed meanwhile | the expiry moves to the new time, so it moves once per TTL and not per change |
//! | an invocation is queued, active or waits for a condition | the expiry moves by one TTL |
//! | otherwise | all fields and the object's row are removed |

use abide_model::command::{FieldChange, StateVersion};
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::limits;
use abide_model::table::{
    Empty, Expiries, Expiry, ExpiryKey, Fields, FieldsPlace, Invocations, ObjectRow, Objects, StateRow, States,
    fields_apart,
};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::key_wait::Review;
use super::{caller, collection, expiry, removal, state_size};
use crate::history;
use crate::txn::Txn;

/// Returns whether a field's name or value exceeds its limit.
pub(crate) fn is_too_wide(field: &str, value: Option<&Bytes>, sizes: &limits::SizeLimits) -> bool {
    field.len() > sizes.state_name || value.is_some_and(|value| value.len() > sizes.state_value)
}

/// Describes the change that exceeds a limit, if any.
pub(crate) fn excess(changes: &[FieldChange], sizes: &limits::SizeLimits) -> Option<String> {
    let wide = changes.iter().find(|change| is_too_wide(&change.field, change.value.as_ref(), sizes))?;
    let name: String = wide.field.chars().take(64).collect();
    Some(format!("state field `{name}` has a longer name or value than allowed"))
}

/// Changes fields, and returns whether the object has collections. The caller gives the object its new version.
pub(crate) fn write(txn: &mut Txn<'_>, object: &ObjectId, changes: &[FieldChange]) -> Result<bool, ReadError> {
    let mut row = txn.get::<Objects>(object)?.unwrap_or_default();
    let place = row.fields.clone();
    let bytes = row.state_bytes;
    write_of(txn, object, &mut row, changes)?;
    let has_collections = !row.collections.is_empty();
    if row.fields != place || row.state_bytes != bytes || has_collections {
        txn.put::<Objects>(object, &row);
    }
    Ok(has_collections)
}

/// As [`write()`], for an object whose row is known. The caller writes the row.
pub(crate) fn write_of(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    row: &mut ObjectRow,
    changes: &[FieldChange],
) -> Result<(), ReadError> {
    if !row.collections.is_empty() {
        collection::bind(txn, &mut row.collections, changes);
    }
    if let Some(place) = row.overwritten_here(changes, txn.inline_state_bytes_max())? {
        row.fields = Some(place);
        return Ok(());
    }
    let begins = row.is_stateless() && txn.has_level(history::INLINE_STATE);
    let Some(mut fields) = row.fields_here()?.or_else(|| begins.then(Fields::new)) else {
        row.state_bytes = if txn.has_quotas() { state_size::apart(txn, object, row)? } else { 0 };
        for FieldChange { field, value } in changes {
            let key = (object.clone(), field.clone());
            if txn.has_quotas() {
                let grown = row.state_bytes + state_size::of_field(field, value.as_ref());
                row.state_bytes = grown.saturating_sub(state_size::of_stored(txn, &key)?);
            }
            match value {
                Some(value) => txn.put::<States>(&key, &StateRow { value: value.clone() }),
                None => txn.delete::<States>(&key),
            }
        }
        return Ok(());
    };
    for FieldChange { field, value } in changes {
        match value {
            Some(value) => fields.insert(field.clone(), value.clone()),
            None => fields.remove(field),
        };
    }
    row.fields = Some(FieldsPlace::here_within(&fields, txn.inline_state_bytes_max()).unwrap_or_else(|| {
        for (field, value) in fields {
            if txn.has_quotas() {
                row.state_bytes += state_size::of_field(&field, Some(&value));
            }
            txn.put::<States>(&(object.clone(), field), &StateRow { value });
        }
        FieldsPlace::Apart(Empty {})
    }));
    Ok(())
}

pub(crate) fn field(txn: &Txn<'_>, object: &ObjectId, field: String) -> Result<Option<Bytes>, ReadError> {
    match txn.get::<Objects>(object)?.unwrap_or_default().fields_here()? {
        Some(mut fields) => Ok(fields.remove(&field)),
        None => Ok(txn.get::<States>(&(object.clone(), field))?.map(|row| row.value)),
    }
}

/// Returns the names of all fields, in order.
pub(crate) fn names(txn: &Txn<'_>, object: &ObjectId) -> Result<Vec<String>, ReadError> {
    if let Some(fields) = txn.get::<Objects>(object)?.unwrap_or_default().fields_here()? {
        return Ok(fields.into_keys().collect());
    }
    let (from, to) = fields_apart(object);
    Ok(txn.keys::<States>(&from, &to)?.into_iter().map(|(_, field)| field).collect())
}

/// Removes all fields and returns their number. The caller updates the object's version, and removes its collections.
pub(crate) fn clear(txn: &mut Txn<'_>, object: &ObjectId) -> Result<usize, ReadError> {
    let names = names(txn, object)?;
    let row = txn.get::<Objects>(object)?;
    if !matches!(row, Some(ObjectRow { fields: Some(FieldsPlace::Here(_)), .. })) {
        for field in &names {
            txn.delete::<States>(&(object.clone(), field.clone()));
        }
    }
    // Later fields may fit inline again.
    if let Some(mut row) =
        row.filter(|row| row.fields.is_some() || row.state_bytes > 0 || txn.has_level(history::INLINE_STATE))
    {
        row.state_bytes = 0;
        row.life = 0;
        row.collections.iter_mut().for_each(|collection| collection.field = None);
        row.fields = FieldsPlace::here(&Fields::new());
        txn.put::<Objects>(object, &row);
    }
    Ok(names.len())
}

/// Gives the object a new version after a change by a flow or an operator, and invalidates copies of the state in
/// memory. An empty `author` keeps the object's last caller.
pub(crate) fn publish(txn: &mut Txn<'_>, object: &ObjectId, ttl_ms: u64, author: &str) -> Result<(), ReadError> {
    let mut row = txn.get::<Objects>(object)?.unwrap_or_default();
    let version = txn.version_above(row.version().version);
    caller::attribute(&mut row, author);
    set_version(txn, object, row, StateVersion { version, writer: 0 }, ttl_ms);
    txn.emit(Effect::StateChanged { object: object.clone() });
    Ok(())
}

/// Sets the object's version and its TTL. A `ttl_ms` of 0 disables expiry.
pub(crate) fn set_version(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    mut row: ObjectRow,
    version: StateVersion,
    ttl_ms: u64,
) {
    row.state = Some(version);
    row.deleted = false;
    if row.due_waiter().is_some() {
        txn.key_reviews.push(Review::Changed(object.clone()));
    }
    row.state_ttl_ms = ttl_ms;
    row.expires_at = if ttl_ms == 0 { 0 } else { txn.now().plus(ttl_ms).0 };
    // An early entry is rescheduled when it is due, but a late one must move now.
    let fits = if ttl_ms == 0 { row.expiry_due == 0 } else { (1..=row.expires_at).contains(&row.expiry_due) };
    if !fits {
        move_entry(txn, object, &mut row);
    }
    txn.put::<Objects>(object, &row);
}

/// Takes back the renewal of a TTL, so that a migration keeps no data for longer.
pub(crate) fn keep_expiry(txn: &mut Txn<'_>, object: &ObjectId, expires_at: u64) -> Result<(), ReadError> {
    if let Some(mut row) = txn.get::<Objects>(object)?.filter(|row| (1..row.expires_at).contains(&expires_at)) {
        row.expires_at = expires_at;
        txn.put::<Objects>(object, &row);
    }
    Ok(())
}

/// Removes the row of an idle object without fields.
pub(crate) fn forget_row(txn: &mut Txn<'_>, object: &ObjectId, row: &ObjectRow) {
    if row.expiry_due != 0 {
        let what = Expiry::State(object.clone());
        txn.delete::<Expiries>(&ExpiryKey { due: Millis(row.expiry_due), what });
    }
    for removed in &row.collections {
        collection::remove(txn, object, removed);
    }
    txn.forget_version(row.version().version);
    txn.delete::<Objects>(object);
}

/// Handles the object's expiry entry at `due`, which the caller removes. Returns the number of rows removed.
pub(crate) fn expire(txn: &mut Txn<'_>, object: &ObjectId, due: Millis) -> Result<usize, ReadError> {
    let Some(mut row) = txn.get::<Objects>(object)?.filter(|row| row.expiry_due == due.0) else { return Ok(0) };
    let run = InvocationId::workflow(&object.service, &object.key);
    let busy = !row.is_unused() || txn.get::<Invocations>(&run)?.is_some();
    if row.expires_at <= txn.now().0 && busy {
        row.expires_at = txn.now().plus(row.state_ttl_ms.max(1)).0;
    }
    if row.expires_at > txn.now().0 {
        move_entry(txn, object, &mut row);
        txn.put::<Objects>(object, &row);
        return Ok(1);
    }
    let fields = clear(txn, object)?;
    forget_row(txn, object, &row);
    removal::note_end(txn, object);
    txn.emit(Effect::StateChanged { object: object.clone() });
    Ok(fields + 1)
}

/// Moves the index entry to the state's expiry time. The caller writes the row.
fn move_entry(txn: &mut Txn<'_>, object: &ObjectId, row: &mut ObjectRow) {
    let entry = |due| ExpiryKey { due: Millis(due), what: Expiry::State(object.clone()) };
    if row.expiry_due != 0 {
        txn.delete::<Expiries>(&entry(row.expiry_due));
    }
    row.expiry_due = row.expires_at;
    if row.expiry_due != 0 {
        expiry::set(txn, entry(row.expiry_due));
    }
}

#[cfg(test)]
mod tests;
