//! Derives an object's index rows from its state, and moves them when the state changes.

use abide_model::id::ObjectId;
use abide_model::index::{IndexPhase, IndexRow, key};
use abide_model::limits::INDEX_FIELDS_MAX;
use abide_model::table::{
    CountRow, FieldsPlace, IndexCounts, IndexRows, ObjectRow, Objects, States, Table as _, fields_apart, inline_field,
};
use abide_model::view::{ReadError, RowKey, View as _};
use bytes::Bytes;

use super::{ActiveIndex, unique};
use crate::history;
use crate::txn::Txn;

/// The stored JSON of each field of an index.
pub(super) type IndexedValues = [Option<Bytes>; INDEX_FIELDS_MAX];

/// The side of the current command at which a state is read.
#[derive(Clone, Copy)]
pub(super) enum CommandSide {
    Before,
    After,
}

/// Updates `indexes` for the objects that the command has written. Every change of state writes the object's row.
pub(super) fn follow_changes(txn: &mut Txn<'_>, indexes: &[ActiveIndex]) -> Result<(), ReadError> {
    let is_covered = |object: &RowKey| indexes.iter().any(|index| index.follows(object));
    for (object, before, after) in txn.changed_where::<Objects>(is_covered)? {
        let decode =
            |row: Option<Bytes>| row.map_or_else(|| Ok(ObjectRow::default()), |row| Objects::decode_value(&row));
        let before = decode(before)?;
        let after = decode(after)?;
        for index in indexes.iter().filter(|index| index.follows(&object)) {
            let old = values(txn, index, &object, &before, CommandSide::Before)?;
            let new = values(txn, index, &object, &after, CommandSide::After)?;
            if old == new {
                continue;
            }
            let id = Objects::decode_key(&object)?;
            if index.covers(&object) {
                replace(txn, index, &id, old.as_ref(), new.as_ref())?;
            } else if let Some(old) = &old
                && index.row.phase() == IndexPhase::Dropping
                && txn.has_level(history::COMPLETE_ERASURES)
            {
                // An erasure could not find this row once the state has other values.
                let (row, _) = key::row(index.id, &index.row.definition, &id.key, old.iter().map(Option::as_deref));
                txn.delete_at::<IndexCounts>(key::count_key(&row));
                txn.delete_at::<IndexRows>(row);
            }
            if index.row.definition.is_unique {
                unique::follow_change(txn, index, &id, old.as_ref(), new.as_ref())?;
            }
        }
    }
    Ok(())
}

/// Indexes an object as it was before the command. Returns the bytes of its indexed values.
pub(super) fn add_stored(
    txn: &mut Txn<'_>,
    index: &ActiveIndex,
    object: &ObjectId,
    row: &ObjectRow,
) -> Result<usize, ReadError> {
    let values = values(txn, index, &Objects::encode_key(object), row, CommandSide::Before)?;
    replace(txn, index, object, None, values.as_ref())?;
    Ok(bytes(values.as_ref()))
}

pub(super) fn bytes(values: Option<&IndexedValues>) -> usize {
    values.into_iter().flatten().flatten().map(Bytes::len).sum()
}

/// Returns `None` for an object without any stored field, which is not indexed.
pub(super) fn values(
    txn: &Txn<'_>,
    index: &ActiveIndex,
    object: &RowKey,
    row: &ObjectRow,
    side: CommandSide,
) -> Result<Option<IndexedValues>, ReadError> {
    let mut values = IndexedValues::default();
    let slots = values.iter_mut().zip(&index.row.definition.fields);
    if let Some(FieldsPlace::Here(inline)) = &row.fields {
        for (slot, field) in slots {
            *slot = inline_field(inline, &field.name)?;
        }
        return Ok((!inline.is_empty()).then_some(values));
    }
    if row.is_stateless() {
        return Ok(None);
    }
    let object = Objects::decode_key(object)?;
    for (slot, field) in slots {
        let key = (object.clone(), field.name.clone());
        let stored = match side {
            CommandSide::Before => txn.get_before::<States>(&key)?,
            CommandSide::After => txn.get::<States>(&key)?,
        };
        *slot = stored.map(|row| row.value);
    }
    let (from, to) = fields_apart(&object);
    let has_state = values.iter().any(Option::is_some)
        || match side {
            CommandSide::Before => txn.view_before().first_key(&from, &to)?.is_some(),
            CommandSide::After => !txn.first_keys::<States>(&from, &to, 1)?.is_empty(),
        };
    Ok(has_state.then_some(values))
}

fn replace(
    txn: &mut Txn<'_>,
    index: &ActiveIndex,
    object: &ObjectId,
    old: Option<&IndexedValues>,
    new: Option<&IndexedValues>,
) -> Result<(), ReadError> {
    let definition = &index.row.definition;
    let row_of =
        |values: &IndexedValues| key::row(index.id, definition, &object.key, values.iter().map(Option::as_deref));
    let old = old.map(row_of);
    let new = new.map(row_of);
    if definition.is_counted {
        let count_key = |(row_key, _): &(RowKey, IndexRow)| key::count_key(row_key);
        let left = old.as_ref().map(count_key);
        let entered = new.as_ref().map(count_key);
        if left != entered {
            left.map_or(Ok(()), |key| change_count(txn, key, -1))?;
            entered.map_or(Ok(()), |key| change_count(txn, key, 1))?;
        }
    }
    if let Some((key, _)) = old {
        txn.delete_at::<IndexRows>(key);
    }
    if let Some((key, row)) = new {
        txn.insert_at::<IndexRows>(key, &row);
    }
    Ok(())
}

fn change_count(txn: &mut Txn<'_>, key: RowKey, difference: i64) -> Result<(), ReadError> {
    let before = txn.get_at::<IndexCounts>(&key)?.map_or(0, |row| row.count);
    match before.saturating_add_signed(difference) {
        0 => txn.delete_at::<IndexCounts>(key),
        count if before == 0 => txn.insert_at::<IndexCounts>(key, &CountRow { count }),
        count => txn.put_at::<IndexCounts>(key, &CountRow { count }),
    }
    Ok(())
}
