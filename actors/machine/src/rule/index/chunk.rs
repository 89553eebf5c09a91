//! Builds and removes indexes in bounded chunks.

use abide_model::erasure::KeySelection;
use abide_model::id::ObjectId;
use abide_model::index::key::AFTER_ALL;
use abide_model::index::{IndexId, IndexPhase};
use abide_model::table::{Expiry, ExpiryKey, IndexCounts, IndexDefinitions, IndexRows, ObjectRow, Objects, Table};
use abide_model::view::{ReadError, View as _};
use bytes::Bytes;

use super::{ActiveIndex, rows, unique};
use crate::rule::expiry;
use crate::txn::Txn;

/// Objects that one chunk indexes, or rows of each table that it removes.
pub(super) const CHUNK_ROWS: usize = 256;
/// A chunk ends after the object with which its indexed values reach this many bytes.
const CHUNK_BYTES_SOFT_MAX: usize = 4 << 20;
/// The pause between two chunks leaves most of the driver's time to requests.
const PAUSE_MS: u64 = 50;

pub(super) fn run_due(txn: &mut Txn<'_>, indexes: &mut Vec<ActiveIndex>) -> Result<(), ReadError> {
    let mut removed = Vec::new();
    for index in indexes.iter_mut().filter(|index| index.is_due) {
        index.is_due = false;
        if let Some(cursor) = index.row.claim_cursor.take() {
            index.row.claim_cursor =
                walk(txn, index, &cursor, |txn, object, row| unique::visit(txn, index, object, row))?;
            txn.put::<IndexDefinitions>(&index.id, &index.row);
        }
        let next = match index.row.phase() {
            _ if index.row.claim_cursor.is_some() => Some(index.row.cursor.clone()),
            IndexPhase::Building => backfill(txn, index)?,
            IndexPhase::Ready => continue,
            IndexPhase::Dropping => match sweep::<IndexRows>(txn, index)? {
                None => sweep::<IndexCounts>(txn, index)?,
                next => next,
            },
        };
        if next.is_some() {
            expiry::set(txn, ExpiryKey { due: txn.now().plus(PAUSE_MS), what: Expiry::Index(index.id) });
        } else if index.row.phase() == IndexPhase::Building {
            index.row.set_phase(IndexPhase::Ready);
        } else {
            txn.delete::<IndexDefinitions>(&index.id);
            removed.push(index.id);
            continue;
        }
        index.row.cursor = next.unwrap_or_default();
        txn.put::<IndexDefinitions>(&index.id, &index.row);
    }
    indexes.retain(|index| !removed.contains(&index.id));
    Ok(())
}

/// Moves the cursors past erased keys and their values.
pub(crate) fn pass_erased(txn: &mut Txn<'_>, keys: &KeySelection) -> Result<(), ReadError> {
    let (from, to) = keys.bounds::<Objects>();
    for position in 0..txn.indexes.indexes.len() {
        let index = &txn.indexes.indexes[position];
        if index.row.definition.service != keys.service {
            continue;
        }
        let id = index.id;
        let mut row = index.row.clone();
        for cursor in row.claim_cursor.iter_mut().chain([&mut row.cursor]) {
            if from[..] <= cursor[..] && cursor[..] < to[..] {
                let next = txn.view_before().first_key(&to, &index.objects_end)?;
                *cursor = Bytes::copy_from_slice(next.as_ref().unwrap_or(&index.objects_end));
            }
        }
        pass_removed::<IndexRows>(txn, id, &mut row.cursor)?;
        pass_removed::<IndexCounts>(txn, id, &mut row.cursor)?;
        if row != index.row {
            txn.put::<IndexDefinitions>(&id, &row);
            txn.indexes.indexes[position].row = row;
        }
    }
    Ok(())
}

/// Moves the cursor of a [`sweep`] of `T` to a row that still exists, or else to the end.
fn pass_removed<T: Table<Key = (IndexId, Bytes)>>(
    txn: &Txn<'_>,
    id: IndexId,
    cursor: &mut Bytes,
) -> Result<(), ReadError> {
    if cursor.first() == Some(&T::TAG) {
        let end = T::encode_key(&(id, Bytes::from_static(&[AFTER_ALL])));
        let next = txn.first_keys::<T>(cursor, &end, 1)?.pop();
        *cursor = Bytes::copy_from_slice(&next.map_or(end, |key| T::encode_key(&key)));
    }
    Ok(())
}

/// Indexes the next objects. Returns the next cursor, or `None` at the end.
fn backfill(txn: &mut Txn<'_>, index: &mut ActiveIndex) -> Result<Option<Bytes>, ReadError> {
    let mut visited = 0;
    let next = walk(txn, index, &index.row.cursor, |txn, object, row| {
        visited += 1;
        rows::add_stored(txn, index, object, row)
    })?;
    index.row.backfilled += visited;
    Ok(next)
}

/// Visits one chunk of the objects, and returns the next cursor. `visit` returns the bytes that it has read.
fn walk(
    txn: &mut Txn<'_>,
    index: &ActiveIndex,
    cursor: &[u8],
    mut visit: impl FnMut(&mut Txn<'_>, &ObjectId, &ObjectRow) -> Result<usize, ReadError>,
) -> Result<Option<Bytes>, ReadError> {
    let from = std::cmp::max(cursor, &*index.first_object);
    let objects = txn.view_before().page::<Objects>(from, &index.objects_end, CHUNK_ROWS + 1)?;
    let mut bytes = 0;
    for (count, (object, row)) in objects.into_iter().enumerate() {
        if count == CHUNK_ROWS || bytes >= CHUNK_BYTES_SOFT_MAX {
            return Ok(Some(Bytes::copy_from_slice(&Objects::encode_key(&object))));
        }
        bytes += visit(txn, &object, &row)?;
    }
    Ok(None)
}

/// Removes the next rows of an index from one table. Returns the next cursor, or `None` at the end.
fn sweep<T: Table<Key = (IndexId, Bytes)>>(txn: &mut Txn<'_>, index: &ActiveIndex) -> Result<Option<Bytes>, ReadError> {
    let first = T::encode_key(&(index.id, Bytes::new()));
    let end = T::encode_key(&(index.id, Bytes::from_static(&[AFTER_ALL])));
    // Without the cursor, each chunk would pass the tombstones of all earlier ones.
    let from = std::cmp::max(&*index.row.cursor, &*first);
    if *from >= *end {
        return Ok(None);
    }
    let mut keys = txn.view_before().key_page::<T>(from, &end, CHUNK_ROWS + 1)?.into_iter();
    for key in keys.by_ref().take(CHUNK_ROWS) {
        txn.delete::<T>(&key);
    }
    Ok(keys.next().map(|key| Bytes::copy_from_slice(&T::encode_key(&key))))
}
