//! Finds the subjects that a command has changed.

use abide_model::collection::row_key;
use abide_model::feed::subject_key;
use abide_model::table::{Entries, FieldsPlace, ObjectRow, Objects, States, Table as _, fields_apart};
use abide_model::view::{ReadError, RowKey, View as _, WriteOp};
use bytes::Bytes;

use super::ActiveFeed;
use crate::txn::Txn;

/// Records the changes of objects and whole collections. Each of them writes the object's row.
pub(super) fn objects(txn: &mut Txn<'_>, feed: &mut ActiveFeed) -> Result<(), ReadError> {
    for (key, before, after) in txn.changed_where::<Objects>(|key| feed.covers(key))? {
        let before = decode(before)?;
        let after = decode(after)?;
        collections(txn, feed, &key, &before, &after)?;
        let is_changed = before.fields != after.fields
            || before.collections.is_empty() != after.collections.is_empty()
            || txn.written::<States>().any(|(field, _)| field[1..].starts_with(&key[1..]));
        if !is_changed {
            continue;
        }
        if has_data(&key, &after, |from, to| txn.first_keys::<States>(from, to, 1))? {
            feed.record_change(txn, subject_key(&key))?;
        } else if has_data(&key, &before, |from, to| txn.view_before().key_page::<States>(from, to, 1))? {
            feed.record_removal(txn, subject_key(&key))?;
        }
    }
    Ok(())
}

fn decode(row: Option<Bytes>) -> Result<ObjectRow, ReadError> {
    Ok(row.as_ref().map(Objects::decode_value).transpose()?.unwrap_or_default())
}

/// Returns whether readers receive an object. A flow can hold a collection while the object has no field.
fn has_data<T>(
    key: &RowKey,
    row: &ObjectRow,
    scan_fields: impl FnOnce(&[u8], &[u8]) -> Result<Vec<T>, ReadError>,
) -> Result<bool, ReadError> {
    Ok(match &row.fields {
        _ if !row.collections.is_empty() => true,
        Some(FieldsPlace::Here(inline)) => !inline.is_empty(),
        _ if row.is_stateless() => false,
        _ if row.state_bytes > 0 => true,
        _ => {
            let (from, to) = fields_apart(&Objects::decode_key(key)?);
            !scan_fields(&from, &to)?.is_empty()
        }
    })
}

fn collections(
    txn: &mut Txn<'_>,
    feed: &mut ActiveFeed,
    key: &RowKey,
    before: &ObjectRow,
    after: &ObjectRow,
) -> Result<(), ReadError> {
    for collection in &before.collections {
        let subject = || Objects::decode_key(key).map(|object| subject_key(&row_key(&object, collection.id, &[])));
        match after.collection_head(collection.id) {
            None => feed.record_removal(txn, subject()?)?,
            Some(head) if head.is_log && head.first != collection.head.first => feed.record_change(txn, subject()?)?,
            Some(_) => {}
        }
    }
    Ok(())
}

/// Records the changes of entries. Trimmed and cleared ones leave no marks, because the collection's row covers them.
pub(super) fn entries(txn: &mut Txn<'_>, feed: &mut ActiveFeed) -> Result<(), ReadError> {
    let covered = txn.written::<Entries>().filter(|(key, _)| feed.covers(key));
    let writes: Vec<_> = covered.map(|(key, op)| (key.clone(), op.clone())).collect();
    for (key, op) in writes {
        if op != WriteOp::Delete {
            feed.record_change(txn, subject_key(&key))?;
            continue;
        }
        let (object, id, entry_key) = Entries::decode_key(&key)?;
        let head = txn.get::<Objects>(&object)?.and_then(|row| row.collection_head(id));
        if head.is_none_or(|head| head.has_trimmed(&entry_key)) {
            feed.forget_subject(txn, subject_key(&key))?;
        } else if txn.get_before::<Entries>(&(object, id, entry_key))?.is_some() {
            feed.record_removal(txn, subject_key(&key))?;
        }
    }
    Ok(())
}
