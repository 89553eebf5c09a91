//! The first part of a pass, which reads the objects and then the entries of a service in key order.
//!
//! The walk skips the subjects that have changed since the pass began, because the feed lists them afterwards. A reader
//! therefore never receives a subject before an earlier removal that covers it.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;

use super::scan::SliceBudget;
use super::{FeedItem, FeedItemKind, FeedSlice, subject_key};
use crate::id::ObjectId;
use crate::table::key::KeyWriter;
use crate::table::{self, Entries, FeedSubjects, ObjectRow, Objects, Table as _};
use crate::view::{RawView, ReadError, RowKey, View as _};

// One key is the position in both tables.
const _: () = assert!(Objects::TAG < Entries::TAG);

pub(super) struct FeedWalk<'a> {
    pub(super) view: &'a dyn RawView,
    pub(super) service: &'a str,
    /// Whether any subject has changed since the pass began.
    pub(super) has_changes: bool,
}

/// The object of the previous entry.
struct EntryHolder {
    object: ObjectId,
    row: ObjectRow,
}

impl FeedWalk<'_> {
    /// Adds the subjects from the slice's position on, and breaks if rows remain.
    pub(super) fn fill(&self, slice: &mut FeedSlice, budget: &mut SliceBudget) -> Result<ControlFlow<()>, ReadError> {
        let from = std::mem::take(&mut slice.next.walk_key);
        let mut holder = None;
        for tag in [Objects::TAG, Entries::TAG] {
            for (key, value) in self.rows(tag, &from, *budget)? {
                if budget.is_spent() {
                    slice.next.walk_key = Bytes::copy_from_slice(&key);
                    return Ok(ControlFlow::Break(()));
                }
                let item = if self.has_changed_after(&key, slice.next.number)? {
                    None
                } else if tag == Objects::TAG {
                    self.object(&key, &value)?
                } else {
                    self.entry(&key, &value, &mut holder)?
                };
                // A row costs at least as much as in `rows`, so the budget ends before a partial list does.
                budget.spend_row(item.as_ref().map_or(0, FeedItem::encoded_len).max(value.len()));
                slice.items.extend(item);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns the service's rows of one table that fit the budget, and one more.
    fn rows(&self, tag: u8, from: &[u8], mut budget: SliceBudget) -> Result<Vec<(RowKey, Bytes)>, ReadError> {
        let mut service = KeyWriter::new(tag);
        service.text(self.service);
        let (first, end) = service.prefix_bounds();
        // The position comes from a client, and may lie outside the service.
        let from = std::cmp::max(from, &*first);
        let mut rows = Vec::new();
        if from < &*end {
            self.view.scan_raw(from, &end, &mut |key, value| {
                rows.push((RowKey::from(key), value.clone()));
                if budget.is_spent() {
                    return ControlFlow::Break(());
                }
                budget.spend_row(value.len());
                ControlFlow::Continue(())
            })?;
        }
        Ok(rows)
    }

    fn has_changed_after(&self, key: &[u8], number: u64) -> Result<bool, ReadError> {
        if !self.has_changes {
            return Ok(false);
        }
        let Some(place) = self.view.get_raw(&subject_key(key))? else { return Ok(false) };
        Ok(FeedSubjects::decode_value(&place)?.number > number)
    }

    /// Returns `None` for an object without data.
    fn object(&self, key: &[u8], value: &Bytes) -> Result<Option<FeedItem>, ReadError> {
        let object = Objects::decode_key(key)?;
        let row = Objects::decode_value(value)?;
        let fields = table::fields(self.view, &object, &row)?;
        if fields.is_empty() && row.collections.is_empty() {
            return Ok(None);
        }
        Ok(Some(FeedItem { kind: FeedItemKind::Object.into(), key: object.key, fields, ..FeedItem::default() }))
    }

    /// Returns `None` for an entry that has gone with its collection or with a trim, and awaits its removal.
    fn entry(
        &self,
        key: &[u8],
        value: &Bytes,
        holder: &mut Option<EntryHolder>,
    ) -> Result<Option<FeedItem>, ReadError> {
        let (object, id, entry_key) = Entries::decode_key(key)?;
        let current = match holder.take() {
            Some(previous) if previous.object == object => previous,
            _ => EntryHolder { row: self.view.get::<Objects>(&object)?.unwrap_or_default(), object: object.clone() },
        };
        if holder.insert(current).row.collection_head(id).is_none_or(|head| head.has_trimmed(&entry_key)) {
            return Ok(None);
        }
        Ok(Some(FeedItem {
            kind: FeedItemKind::Entry.into(),
            key: object.key,
            collection: Some(id),
            entry_key,
            value: Some(Entries::decode_value(value)?.value),
            ..FeedItem::default()
        }))
    }
}
