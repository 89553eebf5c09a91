//! Reads pages of maps and logs.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_api::{Collection, CollectionKind};
use abide_model::collection::{CollectionId, CollectionRow, KEY_END, index_key, row_key};
use abide_model::id::ObjectId;
use abide_model::table::{Entries, ObjectRow, Objects, States};
use abide_model::view::{RawView, ReadError, RowKey, View as _};
use abide_sdk::host::inline_entries;
use bytes::Bytes;

use crate::{Budget, visit};

/// A page with unconverted entries ends after the entry that reaches this size, in bytes.
const MERGED_BYTES_SOFT_MAX: usize = 4 << 20;

/// Consecutive entries of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryPage {
    pub collection: Collection,
    /// Encoded keys with their JSON values.
    pub entries: Vec<(Bytes, Bytes)>,
    /// Whether more entries may follow.
    pub more: bool,
}

#[must_use]
pub fn collection(row: &CollectionRow) -> Collection {
    let head = row.head;
    Collection {
        kind: if head.is_log { CollectionKind::Log } else { CollectionKind::Map },
        entries: head.len,
        first: head.is_log.then_some(head.first),
        closed: head.is_log.then_some(head.closed),
        bytes: row.bytes,
    }
}

/// Returns the bounds `[from, to)` of a collection's visible rows. Trimmed rows may still be stored below them.
#[must_use]
pub fn entry_range(object: &ObjectId, row: &CollectionRow) -> (RowKey, RowKey) {
    let first = index_key(row.head.first);
    (row_key(object, row.id, if row.head.is_log { &first } else { &[] }), row_key(object, row.id, KEY_END))
}

/// Returns the entries that a conversion has not moved from the field to rows.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn unconverted_entries(
    view: &dyn RawView,
    object: &ObjectId,
    row: &ObjectRow,
    collection: &CollectionRow,
) -> Result<BTreeMap<Bytes, Bytes>, ReadError> {
    let Some(field) = &collection.field else { return Ok(BTreeMap::new()) };
    let value = match row.fields_here()? {
        Some(mut fields) => fields.remove(field),
        None => view.get::<States>(&(object.clone(), field.clone()))?.map(|stored| stored.value),
    };
    let Some(value) = value.filter(|value| CollectionId::referred_with_rest_by(value).is_some()) else {
        return Ok(BTreeMap::new());
    };
    let (from, to) = entry_range(object, collection);
    let first_key = view.first::<Entries>(&from, &to)?.map(|((_, _, key), _)| key);
    Ok(inline_entries(&value, collection.head.is_log, first_key.as_deref()))
}

/// Returns up to `limit` entries from the encoded key `from` on, or fewer if they are large. Returns `None` unless
/// `field` is a collection.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn entries(
    view: &dyn RawView,
    object: &ObjectId,
    field: &str,
    from: &[u8],
    limit: usize,
) -> Result<Option<EntryPage>, ReadError> {
    let stored = view.get::<Objects>(object)?.unwrap_or_default();
    let Some(row) = stored.collections.iter().find(|row| row.field.as_deref() == Some(field)) else { return Ok(None) };
    let unconverted = unconverted_entries(view, object, &stored, row)?.split_off(from);
    let (first, end) = entry_range(object, row);
    let from = first.max(row_key(object, row.id, from));
    let mut entries = Vec::new();
    let last = visit::<Entries>(view, &from, &end, &mut Budget::default(), |(_, _, key), entry| {
        if entries.len() == limit {
            return Ok(ControlFlow::Break(()));
        }
        entries.push((key, entry.value));
        Ok(ControlFlow::Continue(()))
    })?;
    let mut page = EntryPage { collection: collection(row), entries, more: last.is_some() };
    if !unconverted.is_empty() {
        page.merge(unconverted, limit);
    }
    Ok(Some(page))
}

impl EntryPage {
    /// Adds the `entries` that lie within the page, and shortens it to `limit` entries or about
    /// [`MERGED_BYTES_SOFT_MAX`].
    fn merge(&mut self, mut entries: BTreeMap<Bytes, Bytes>, limit: usize) {
        if let Some((last, _)) = self.entries.last().filter(|_| self.more) {
            entries.split_off(last);
        }
        entries.extend(self.entries.drain(..));
        let mut bytes = 0;
        for (key, value) in entries {
            if self.entries.len() == limit || bytes >= MERGED_BYTES_SOFT_MAX {
                self.more = true;
                break;
            }
            bytes += key.len() + value.len();
            self.entries.push((key, value));
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::collection::{CollectionHead, EntryRow};
    use abide_model::table::StateRow;
    use abide_model::testing::MemoryView;

    use super::*;

    #[test]
    fn entries_of_a_partly_converted_map_include_those_in_the_field() {
        let mut view = MemoryView::default();
        let object = ObjectId { service: "S".into(), key: "k".into() };
        let map = CollectionRow { field: Some("map".into()), ..CollectionRow::default() };
        for key in [1, 3, 11] {
            view.put::<Entries>(
                &(object.clone(), map.id, index_key(key).to_vec().into()),
                &EntryRow { value: "0".into() },
            );
        }
        let value = map.id.reference_with_rest(r#"{"10":0,"2":0,"12":0}"#).into();
        view.put::<States>(&(object.clone(), "map".to_owned()), &StateRow { value });
        view.put::<Objects>(&object, &ObjectRow { collections: vec![map], ..ObjectRow::default() });
        let page = |from, limit| {
            let page = entries(&view, &object, "map", &index_key(from), limit).unwrap().unwrap();
            (page.entries.iter().map(|(key, _)| key[8]).collect::<Vec<_>>(), page.more)
        };
        assert_eq!(page(0, 100), (vec![1, 2, 3, 10, 11, 12], false));
        assert_eq!(page(0, 2), (vec![1, 2], true));
        assert_eq!(page(3, 3), (vec![3, 10, 11], true));
    }

    #[test]
    fn entries_of_a_trimmed_log_start_at_its_first_index_and_end_at_the_budget() {
        let mut view = MemoryView::default();
        let object = ObjectId { service: "S".into(), key: "k".into() };
        let head = CollectionHead { is_log: true, first: 3, len: 6, ..CollectionHead::default() };
        let log = CollectionRow { head, field: Some("log".into()), ..CollectionRow::default() };
        let value = EntryRow { value: vec![b'1'; 1 << 20].into() };
        for id in [log.id, CollectionId { created_at: 0, nonce: 1 }] {
            (0..9)
                .for_each(|index| view.put::<Entries>(&(object.clone(), id, index_key(index).to_vec().into()), &value));
        }
        view.put::<Objects>(&object, &ObjectRow { collections: vec![log], ..ObjectRow::default() });
        let page = |from, limit| {
            let page = entries(&view, &object, "log", &index_key(from), limit).unwrap().unwrap();
            (page.entries.iter().map(|(key, _)| key[8]).collect::<Vec<_>>(), page.more)
        };
        assert_eq!(page(0, 2), (vec![3, 4], true));
        assert_eq!(page(0, 100), (vec![3, 4, 5, 6], true));
        assert_eq!(page(7, 2), (vec![7, 8], false));
        assert_eq!(entries(&view, &object, "other", &[], 1).unwrap(), None);
    }
}
