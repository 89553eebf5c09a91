//! Deletes objects, and applies the [`Removal`] of an invocation that succeeds.
//!
//! The row of a deleted object holds the bounds of its mailbox. It therefore stays, with [`ObjectRow::deleted`], until
//! the mailbox is empty and no flow waits for a condition.
//!
//! [`ObjectRow::deleted`]: abide_model::table::ObjectRow::deleted

use abide_model::command::{StateVersion, Target};
use abide_model::effect::Effect;
use abide_model::erasure::{KeySelection, Removal};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::table::Objects;
use abide_model::view::ReadError;

use super::{collection, edit, erasure, occupancy, repeating_timer, route, state};
use crate::txn::Txn;

/// Applies a removal without a fault. Call it before the invocation completes. Its erasures begin at the end of the
/// command, so they cover its own result and messages.
pub(crate) fn carry_out(
    txn: &mut Txn<'_>,
    id: InvocationId,
    target: &Target,
    removal: Removal,
) -> Result<(), ReadError> {
    if let Some(object) = target.writable_object().filter(|_| removal.deletes_object) {
        delete(txn, &object)?;
        note_end(txn, &object);
    }
    let own = target.object().filter(|_| removal.erases_own_key);
    let selections = own.map(|own| KeySelection::key(own.service, own.key)).into_iter().chain(removal.erasures);
    erasure::start_for_handler(txn, selections, id, target)
}

/// Removes the state and the collections of an object, and its row unless the mailbox needs it.
pub(crate) fn delete(txn: &mut Txn<'_>, object: &ObjectId) -> Result<(), ReadError> {
    state::clear(txn, object)?;
    let Some(mut row) = txn.get::<Objects>(object)? else { return Ok(()) };
    if row.is_unused() {
        state::forget_row(txn, object, &row);
    } else {
        collection::remove_unbound_of(txn, object, &mut row);
        let version = StateVersion { version: txn.version_above(row.version().version), writer: 0 };
        state::set_version(txn, object, row, version, 0);
        let mut row = txn.get::<Objects>(object)?.unwrap_or_default();
        row.deleted = true;
        row.caller_hash = 0;
        txn.put::<Objects>(object, &row);
    }
    txn.emit(Effect::StateChanged { object: object.clone() });
    Ok(())
}

/// Removes an object for an erasure, which ends the key's timers and turns itself.
pub(crate) fn erase(txn: &mut Txn<'_>, object: &ObjectId) -> Result<(), ReadError> {
    occupancy::forget(txn, object)?;
    delete(txn, object)
}

/// Ends the repeating timers and the occupancy of `object` at the end of this command. The timers then include those
/// that the deleting handler has set.
pub(crate) fn note_end(txn: &mut Txn<'_>, object: &ObjectId) {
    txn.deleted_objects.push(object.clone());
}

/// Ends the repeating timers and the occupancy of the objects that this command has deleted.
#[inline]
pub(crate) fn settle(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    while let Some(object) = txn.deleted_objects.pop() {
        let had_timers = repeating_timer::end(txn, &object)?;
        let was_occupied = occupancy::end(txn, &object)?;
        if !had_timers && !was_occupied {
            continue;
        }

        // A waiting run has kept the row of a cleared object.
        if state::names(txn, &object)?.is_empty() {
            edit::forget_emptied(txn, &object)?;
        }
        route::settle(txn)?;
    }
    Ok(())
}
