//! Durable maps and logs.
//!
//! A collection lives as long as a field refers to it. A flow may hold one in a local variable for a while, so the
//! collections that a flow leaves without a field are removed only when it ends. Large ranges of rows are removed in
//! chunks, through the expiry index.

use std::collections::BTreeSet;

use abide_model::collection::{
    CollectionChange, CollectionId, CollectionRow, EntryRow, KEY_END, entry_excess, index_key, row_key,
};
use abide_model::command::FieldChange;
use abide_model::error::TOO_LARGE;
use abide_model::id::ObjectId;
use abide_model::limits::COLLECTIONS_PER_OBJECT_MAX;
use abide_model::protocol::Failure;
use abide_model::table::{Entries, EntryRange, Expiry, ExpiryKey, ObjectRow, Objects};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::edit::restore;
use super::expiry;
use crate::history;
use crate::txn::Txn;

/// Maximum trimmed entries that the trimming command removes itself.
const TRIMMED_AT_ONCE_MAX: u64 = 64;
/// Maximum rows that one expiry removes.
const SWEPT_ROWS_MAX: usize = 1_024;
/// Maximum bytes that one expiry reads.
const SWEPT_BYTES_SOFT_MAX: u64 = 4 << 20;

/// Returns the failure of `changes` if they exceed a limit.
pub(crate) fn excess(row: &ObjectRow, changes: &[CollectionChange]) -> Option<Failure> {
    let mut ids: BTreeSet<_> = row.collections.iter().map(|known| known.id).collect();
    for change in changes {
        if change.removed {
            ids.remove(&change.id)
        } else {
            ids.insert(change.id)
        };
    }
    if ids.len() > COLLECTIONS_PER_OBJECT_MAX {
        let text = format!("an object may have at most {COLLECTIONS_PER_OBJECT_MAX} collections, not {}", ids.len());
        return Some(Failure::coded(413, TOO_LARGE, text));
    }
    changes.iter().flat_map(|change| &change.entries).find_map(|entry| entry_excess(&entry.key, entry.value.as_ref()))
}

/// Applies `changes`. The caller writes the row.
pub(crate) fn write(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    row: &mut ObjectRow,
    changes: &[CollectionChange],
) -> Result<(), ReadError> {
    for change in changes {
        let found = row.collections.iter().position(|known| known.id == change.id);
        if change.removed {
            if let Some(place) = found {
                remove(txn, object, &row.collections.remove(place));
            }
            continue;
        }
        let place = found.unwrap_or_else(|| {
            row.collections.push(CollectionRow { id: change.id, head: change.head, ..CollectionRow::default() });
            row.collections.len() - 1
        });
        let collection = &mut row.collections[place];
        for entry in &change.entries {
            let key = row_key(object, change.id, &entry.key);
            match &entry.value {
                Some(value) => txn.put_at::<Entries>(key, &EntryRow { value: value.clone() }),
                None => txn.delete_at::<Entries>(key),
            }
        }
        collection.bytes = collection.bytes.saturating_add_signed(change.bytes_added);
        let before = std::mem::replace(&mut collection.head, change.head);
        if !txn.has_level(history::COLLECTION_CHANGES) {
            // Older replicas drop this field.
            collection.head.stream_tag = 0;
        }
        trim(txn, object, collection, before.first, change.head.first.min(before.end()))?;
    }
    Ok(())
}

/// Removes the rows of a log from index `from` up to `to`.
fn trim(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    collection: &mut CollectionRow,
    from: u64,
    to: u64,
) -> Result<(), ReadError> {
    if to.saturating_sub(from) > TRIMMED_AT_ONCE_MAX {
        let from = Bytes::copy_from_slice(&index_key(from));
        let to = Bytes::copy_from_slice(&index_key(to));
        sweep_later(txn, EntryRange { object: object.clone(), id: collection.id, from, to });
        return Ok(());
    }
    for key in (from..to).map(index_key) {
        let stored = row_key(object, collection.id, &key);
        if let Some(entry) = txn.get_at::<Entries>(&stored)? {
            collection.bytes = collection.bytes.saturating_sub((key.len() + entry.value.len()) as u64);
            txn.delete_at::<Entries>(stored);
        }
    }
    Ok(())
}

/// Returns the collection that the new value of a field refers to.
fn referred(txn: &Txn<'_>, change: &FieldChange) -> Option<CollectionId> {
    let value = change.value.as_deref()?;
    match txn.has_level(history::COLLECTION_CHANGES) {
        true => CollectionId::referred_by(value),
        false => CollectionId::referred_without_rest_by(value),
    }
}

/// Returns the first changed field that refers to a collection which the object does not have.
pub(crate) fn dangling<'a>(txn: &Txn<'_>, row: &ObjectRow, changes: &'a [FieldChange]) -> Option<&'a str> {
    let is_missing = |id| !row.collections.iter().any(|collection| collection.id == id);
    changes.iter().find(|change| referred(txn, change).is_some_and(is_missing)).map(|change| change.field.as_str())
}

/// Updates the fields of the collections after `changes`.
pub(crate) fn bind(txn: &Txn<'_>, collections: &mut [CollectionRow], changes: &[FieldChange]) {
    for change in changes {
        let field = &change.field;
        let referred = referred(txn, change);
        for collection in &mut *collections {
            if referred == Some(collection.id) {
                collection.field = Some(field.clone());
            } else {
                collection.field.take_if(|bound| bound == field);
            }
        }
    }
}

/// Removes the collections that no field refers to. The caller writes the row.
pub(crate) fn remove_unbound_of(txn: &mut Txn<'_>, object: &ObjectId, row: &mut ObjectRow) {
    for collection in row.collections.extract_if(.., |collection| collection.field.is_none()) {
        remove(txn, object, &collection);
    }
}

/// As [`remove_unbound_of`], for the stored row.
pub(crate) fn remove_unbound(txn: &mut Txn<'_>, object: &ObjectId) -> Result<(), ReadError> {
    let has_unbound = |row: &ObjectRow| row.collections.iter().any(|collection| collection.field.is_none());
    if let Some(mut row) = txn.get::<Objects>(object)?.filter(has_unbound) {
        remove_unbound_of(txn, object, &mut row);
        txn.put::<Objects>(object, &row);
    }
    Ok(())
}

/// Removes the entries of a collection that has left the row of its object.
pub(crate) fn remove(txn: &mut Txn<'_>, object: &ObjectId, collection: &CollectionRow) {
    restore::forget_deadline(txn, object, collection.id, collection.staged_until);
    // Lower indices of a log are gone, or part of an earlier range.
    let from = match collection.head.is_log {
        true => Bytes::copy_from_slice(&index_key(collection.head.first)),
        false => Bytes::new(),
    };
    sweep_later(txn, EntryRange { object: object.clone(), id: collection.id, from, to: Bytes::from_static(KEY_END) });
}

fn sweep_later(txn: &mut Txn<'_>, range: EntryRange) {
    expiry::set(txn, ExpiryKey { due: txn.now(), what: Expiry::Entries(Box::new(range)) });
}

/// Removes the first rows of `range`, and leaves the rest to a later command. Returns the number of rows removed.
pub(crate) fn sweep(txn: &mut Txn<'_>, range: &EntryRange) -> Result<usize, ReadError> {
    let EntryRange { object, id, from, to } = range;
    if to.is_empty() {
        return restore::expire(txn, object, *id).map(|()| 1);
    }
    let mut keys = Vec::new();
    let mut bytes = 0;
    let mut rest = None;
    txn.visit_before::<Entries>(&row_key(object, *id, from), &row_key(object, *id, to), |(_, _, key), entry| {
        if keys.len() == SWEPT_ROWS_MAX || bytes >= SWEPT_BYTES_SOFT_MAX {
            rest = Some(key);
            return false;
        }
        bytes += (key.len() + entry.value.len()) as u64;
        keys.push(key);
        true
    })?;
    for key in &keys {
        txn.delete_at::<Entries>(row_key(object, *id, key));
    }
    if let Some(mut row) = txn.get::<Objects>(object)?
        && let Some(collection) = row.collections.iter_mut().find(|collection| collection.id == *id)
    {
        collection.bytes = collection.bytes.saturating_sub(bytes);
        txn.put::<Objects>(object, &row);
    }
    if let Some(from) = rest {
        // The next chunk starts after this one, so that it does not scan these tombstones.
        sweep_later(txn, EntryRange { from, ..range.clone() });
    }
    Ok(keys.len())
}

#[cfg(test)]
mod tests;
