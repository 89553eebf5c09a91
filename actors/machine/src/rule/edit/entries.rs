//! An operator's edit of single entries of a map or log.

use std::collections::BTreeSet;

use abide_model::collection::{CollectionChange, CollectionId, EntryEdit, index_key, row_key};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::protocol::Failure;
use abide_model::table::{Entries, Invocations, ObjectRow, Objects};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::CONFLICT;
use crate::rule::{collection, state};
use crate::txn::Txn;

const NOT_FOUND: u32 = 404;

/// Changes all entries of `edit`, or none. The caller gives the object its new version.
pub(super) fn write(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    mut row: ObjectRow,
    edit: EntryEdit,
) -> Result<Result<(), Failure>, ReadError> {
    let EntryEdit { field, entries } = edit;
    let refused = |code, reason: &str| Ok(Err(Failure::new(code, format!("field `{field}` of {object}: {reason}"))));
    let Some(stored) = row.collections.iter().find(|stored| stored.field.as_ref() == Some(&field)) else {
        return refused(NOT_FOUND, "it is not a stored map or log");
    };
    let mut change = CollectionChange { id: stored.id, head: stored.head, entries, ..CollectionChange::default() };
    if let Some(failure) = collection::excess(&row, std::slice::from_ref(&change)) {
        return Ok(Err(failure));
    }
    let value = state::field(txn, object, field.clone())?.unwrap_or_default();
    let has_rest = CollectionId::referred_with_rest_by(&value).is_some();
    let first = index_key(change.head.first);
    let mut keys = BTreeSet::new();
    for (place, entry) in change.entries.iter().enumerate() {
        // Messages name no keys, because the role `view` can read them.
        let number = place + 1;
        if !keys.insert(&entry.key) {
            return refused(CONFLICT, &format!("change {number} repeats the key of an earlier one"));
        }
        let is_trimmed = change.head.is_log && entry.key[..] < first[..];
        let old = txn.get_at::<Entries>(&row_key(object, change.id, &entry.key))?.filter(|_| !is_trimmed);
        let old = old.map(|old| old.value);
        match (&old, &entry.value) {
            (Some(_), Some(_)) => {}
            (Some(_), None) if change.head.is_log => return refused(CONFLICT, "a log cannot lose a single entry"),
            (Some(_), None) => change.head.len = change.head.len.saturating_sub(1),
            (None, _) if has_rest => {
                let reason = format!("the key of change {number} has no row, and the field still holds entries itself");
                return refused(CONFLICT, &reason);
            }
            (None, Some(_)) if !change.head.is_log => change.head.len += 1,
            (None, _) => return refused(NOT_FOUND, &format!("the key of change {number} has no entry")),
        }
        change.bytes_added += size(&entry.key, entry.value.as_ref()) - size(&entry.key, old.as_ref());
    }
    // An edit of a workflow does not queue, and its flow would write back the length that it has read.
    let run = InvocationId::workflow(&object.service, &object.key);
    if change.head != stored.head && txn.get::<Invocations>(&run)?.is_some() {
        return refused(CONFLICT, "the number of entries cannot change until the workflow's run ends");
    }
    collection::write(txn, object, &mut row, &[change])?;
    txn.put::<Objects>(object, &row);
    Ok(Ok(()))
}

fn size(key: &[u8], value: Option<&Bytes>) -> i64 {
    value.map_or(0, |value| i64::try_from(key.len() + value.len()).unwrap_or(i64::MAX))
}
