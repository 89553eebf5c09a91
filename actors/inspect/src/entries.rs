//! Reads pages of maps and logs.

use std::ops::ControlFlow;

use abide_api::{Collection, CollectionKind};
use abide_model::collection::{CollectionRow, KEY_END, index_key, row_key};
use abide_model::id::ObjectId;
use abide_model::table::{Entries, Objects};
use abide_model::view::{RawView, ReadError, RowKey, View};
use bytes::Bytes;

use crate::{Budget, visit};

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

/// Returns up to `limit` entries from the encoded key `from` on, or fewer if they are large. Returns `None` unless `field` is a
/// collection.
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
    let rows = view.get::<Objects>(object)?.unwrap_or_default().collections;
    let Some(row) = rows.iter().find(|row| row.field.as_deref() == Some(field)) else { return Ok(None) };
    let (first, end) = entry_range(object, row);
    let (from, mut entries) = (first.max(row_key(object, row.id, from)), Vec::new());
    let last = visit::<Entries>(view, &from, &end, &mut Budget::default(), |(_, _, key), entry| {
        if entries.len() == limit {
            return Ok(ControlFlow::Break(()));
        }
        entries.push((key, entry.value));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Some(EntryPage { collection: collection(row), entries, more: last.is_some() }))
}

#[cfg(test)]
mod tests {
    use abide_model::collection::{CollectionHead, CollectionId, EntryRow};
    use abide_model::table::ObjectRow;
    use abide_model::testing::MemoryView;

    use super::*;

    #[test]
    fn entries_of_a_trimmed_log_start_at_its_first_index_and_end_at_the_budget() {
        let (mut view, object) = (MemoryView::default(), ObjectId { service: "S".into(), key: "k".into() });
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
