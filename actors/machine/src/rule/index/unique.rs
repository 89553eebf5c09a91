//! Keeps the claims of this partition's objects equal to the values of their unique fields.
//!
//! The code that writes a field decides whether the value is checked: its record names the unique indexes that it
//! declares. A rollback therefore restores the old behaviour. Every other change is recorded without a check, so the
//! duplicates that it causes are found.
//!
//! | phase | a changed value | the walk over the objects |
//! |---|---|---|
//! | building, ready | the old one is released, and the new one recorded | records each value |
//! | dropping | the old one is released | releases each value |
//!
//! The walk precedes the chunks that add or remove the index's rows. A new value waits until a node confirms that
//! the claims of all partitions' walks have arrived.

use abide_model::command::{FieldChange, Turn};
use abide_model::effect::Answer;
use abide_model::error::{INDEX_NOT_READY, UNSUPPORTED};
use abide_model::id::ObjectId;
use abide_model::index::claim::{ClaimAction, Reservation, UniqueValue};
use abide_model::index::{IndexCommand, IndexDefinition, IndexId, IndexOrigin, IndexPhase};
use abide_model::protocol::Failure;
use abide_model::table::{ObjectRow, Objects, Table as _};
use abide_model::view::ReadError;

use super::ActiveIndex;
use super::rows::{self, CommandSide, IndexedValues};
use crate::rule::{state, unique_claim};
use crate::txn::Txn;

/// A reservation whose turn has ended in the current command.
#[derive(Clone, Debug)]
pub(super) struct EndedReservation {
    object: ObjectId,
    reservation: Reservation,
}

impl ActiveIndex {
    fn keeps_claims(&self) -> bool {
        self.row.definition.is_unique && self.row.phase() != IndexPhase::Dropping
    }

    fn unique_value(&self, object: &ObjectId, values: Option<&IndexedValues>) -> Option<UniqueValue> {
        UniqueValue::of(self.id, &self.row.definition, &object.key, values?[0].as_deref())
    }
}

/// Adds the indexes of `turn` that this partition lacks, so that new code is checked before its node declares them.
pub(crate) fn add_missing(txn: &mut Txn<'_>, turn: &Turn) -> Option<Failure> {
    for definition in &turn.unique {
        if !txn.indexes.indexes.iter().any(|index| index.keeps_claims() && index.row.definition == *definition)
            && let Answer::Refused(cause) =
                super::carry_out(txn, IndexCommand::adding(definition.clone(), IndexOrigin::Code))
        {
            let text = format!("a unique field cannot be set yet: {}", cause.message);
            return Some(Failure::coded(503, INDEX_NOT_READY, text));
        }
    }
    None
}

/// Returns the values that `turn` must reserve. Their order is the same for all turns, so one of two rivals wins.
///
/// An earlier version of an index counts too, because it knows the stored values while the new one is building.
pub(crate) fn reservations(txn: &Txn<'_>, object: &ObjectId, turn: &Turn) -> Result<Vec<Reservation>, ReadError> {
    let is_declared =
        |stored: &&IndexDefinition| turn.unique.iter().any(|declared| declared.unique_field() == stored.unique_field());
    new_values(txn, stored(txn, object).filter(is_declared), object, &turn.changes)
}

/// Returns the failure of a turn with a field that no version of its index can check yet.
pub(crate) fn refuse_unchecked(txn: &Txn<'_>, reservations: &[Reservation]) -> Option<Failure> {
    let is_complete = |id| txn.indexes.indexes.iter().any(|index| index.id == IndexId(id) && !index.row.lacks_claims);
    let is_checked = |field: &str| reservations.iter().any(|it| it.field == field && is_complete(it.value.index));
    let Reservation { field, .. } = reservations.iter().find(|reservation| !is_checked(&reservation.field))?;
    Some(Failure::coded(503, INDEX_NOT_READY, format!("the unique index of `{field}` is still being built")))
}

/// Returns the unique indexes of the object's service.
pub(crate) fn stored<'a>(txn: &'a Txn<'_>, object: &'a ObjectId) -> impl Iterator<Item = &'a IndexDefinition> {
    let unique = txn.indexes.indexes.iter().filter(|index| index.keeps_claims());
    unique.map(|index| &index.row.definition).filter(|definition| definition.service == object.service)
}

/// Returns whether `turn` takes `value` from the object that stores it.
pub(crate) fn releases(txn: &Txn<'_>, object: &ObjectId, turn: &Turn, value: UniqueValue) -> bool {
    let id = IndexId(value.index);
    let Some(definition) = stored(txn, object).find(|definition| definition.id() == id) else { return false };
    let change = turn.changes.iter().rfind(|change| Some(change.field.as_str()) == definition.unique_field());
    change.is_some_and(|change| UniqueValue::of(id, definition, &object.key, change.value.as_deref()) != Some(value))
        || turn.removal.as_ref().is_some_and(|removal| removal.deletes_object || removal.erases_own_key)
}

/// Returns the failure of a flow or an edit that sets a new value. Their writes cannot wait for a reservation.
pub(crate) fn refuse_unprepared<'a>(
    txn: &Txn<'_>,
    definitions: impl Iterator<Item = &'a IndexDefinition>,
    object: &ObjectId,
    changes: &[FieldChange],
) -> Result<Option<Failure>, ReadError> {
    Ok(new_values(txn, definitions, object, changes)?.first().map(|Reservation { field, .. }| {
        let text = format!(
            "the field `{field}` has a unique index, so a flow or an edit can only clear it: set it in a turn, which is \
             a handler without `async`"
        );
        Failure::coded(422, UNSUPPORTED, text)
    }))
}

fn new_values<'a>(
    txn: &Txn<'_>,
    definitions: impl Iterator<Item = &'a IndexDefinition>,
    object: &ObjectId,
    changes: &[FieldChange],
) -> Result<Vec<Reservation>, ReadError> {
    let mut reservations = Vec::new();
    for definition in definitions {
        let change = changes.iter().rfind(|change| Some(change.field.as_str()) == definition.unique_field());
        let Some(FieldChange { field, value }) = change else { continue };
        let id = definition.id();
        let Some(value) = UniqueValue::of(id, definition, &object.key, value.as_deref()) else { continue };
        let current = state::field(txn, object, field.clone())?;
        if UniqueValue::of(id, definition, &object.key, current.as_deref()) != Some(value) {
            reservations.push(Reservation { value, field: field.clone() });
        }
    }
    Ok(reservations)
}

/// Makes [`release_unused`] check these reservations at the end of the command.
pub(crate) fn end_reservations(txn: &mut Txn<'_>, object: &ObjectId, reservations: Vec<Reservation>) {
    let ended = reservations.into_iter().map(|reservation| EndedReservation { object: object.clone(), reservation });
    txn.indexes.ended_reservations.extend(ended);
}

/// Releases the ended reservations whose value is not stored. Even after a commit, the same command can have applied
/// an edit or a removal, or the index can be gone.
pub(super) fn release_unused(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    for EndedReservation { object, reservation } in std::mem::take(&mut txn.indexes.ended_reservations) {
        let id = IndexId(reservation.value.index);
        let json = state::field(txn, &object, reservation.field)?;
        let index = txn.indexes.indexes.iter().find(|index| index.id == id && index.keeps_claims());
        let stored = index.and_then(|index| UniqueValue::of(id, &index.row.definition, &object.key, json.as_deref()));
        if stored != Some(reservation.value) {
            unique_claim::send(txn, ClaimAction::Release, Some(reservation.value), &object)?;
        }
    }
    Ok(())
}

/// Moves the claim of an object whose field has changed.
pub(super) fn follow_change(
    txn: &mut Txn<'_>,
    index: &ActiveIndex,
    object: &ObjectId,
    old: Option<&IndexedValues>,
    new: Option<&IndexedValues>,
) -> Result<(), ReadError> {
    let old = index.unique_value(object, old);
    let new = index.unique_value(object, new);
    if old != new {
        unique_claim::send(txn, ClaimAction::Release, old, object)?;
        unique_claim::send(txn, ClaimAction::Record, new.filter(|_| index.keeps_claims()), object)?;
    }
    Ok(())
}

/// Records or releases the value that an object had before the command. Returns the bytes of that value.
pub(super) fn visit(
    txn: &mut Txn<'_>,
    index: &ActiveIndex,
    object: &ObjectId,
    row: &ObjectRow,
) -> Result<usize, ReadError> {
    let values = rows::values(txn, index, &Objects::encode_key(object), row, CommandSide::Before)?;
    let action = if index.keeps_claims() { ClaimAction::Record } else { ClaimAction::Release };
    unique_claim::send(txn, action, index.unique_value(object, values.as_ref()), object)?;
    Ok(rows::bytes(values.as_ref()))
}
