//! Reads the next changes of a feed in one partition.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;

use super::walk::FeedWalk;
use super::{FeedChangeRow, FeedPosition, change_key};
use crate::collection::{CollectionId, row_key};
use crate::id::ObjectId;
use crate::limits::FEED_PAGE_BYTES_SOFT_MAX;
use crate::table::{self, Entries, FeedChanges, FeedDefinitions, FeedSubjects, Fields, Objects, States, Table as _};
use crate::view::{RawView, ReadError, View as _};

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeedScan {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(string, tag = "2")]
    pub service: String,
    #[prost(message, required, tag = "3")]
    pub after: FeedPosition,
    /// Maximum rows to visit. At least 1.
    #[prost(uint64, tag = "4")]
    pub limit: u64,
}

/// The result of a [`FeedScan`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeedSlice {
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<FeedItem>,
    #[prost(message, required, tag = "2")]
    pub next: FeedPosition,
    #[prost(enumeration = "FeedScanEnd", tag = "3")]
    pub end: i32,
}

/// The reason why a scan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum FeedScanEnd {
    /// The partition has no such feed.
    Missing = 0,
    /// The pass may have missed a removal.
    Expired = 1,
    /// The position is ahead of the feed, so it belongs to another history.
    Ahead = 2,
    /// The slice has reached a limit.
    Full = 3,
    CaughtUp = 4,
}

/// The current state of a subject. Its kind names the members in use, besides `key` and `collection`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FeedItem {
    #[prost(enumeration = "FeedItemKind", tag = "1")]
    pub kind: i32,
    #[prost(string, tag = "2")]
    pub key: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub digest: Bytes,
    #[prost(btree_map = "string, bytes", tag = "4")]
    pub fields: Fields,
    #[prost(message, optional, tag = "5")]
    pub collection: Option<CollectionId>,
    #[prost(uint64, tag = "6")]
    pub first: u64,
    #[prost(bytes = "bytes", tag = "7")]
    pub entry_key: Bytes,
    #[prost(bytes = "bytes", optional, tag = "8")]
    pub value: Option<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum FeedItemKind {
    /// Has `fields`.
    Object = 0,
    RemovedObject = 1,
    /// Has `digest` instead of a key.
    ErasedObject = 2,
    /// Has `first`.
    TrimmedLog = 3,
    RemovedCollection = 4,
    /// Has `entry_key`, and `value` unless the entry is removed.
    Entry = 5,
}

/// The rows that a scan may still visit, and the bytes that it may still return.
#[derive(Clone, Copy)]
pub(super) struct SliceBudget {
    rows: u64,
    bytes: usize,
}

impl SliceBudget {
    pub(super) fn is_spent(self) -> bool {
        self.rows == 0 || self.bytes == 0
    }

    pub(super) fn spend_row(&mut self, bytes: usize) {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

impl FeedScan {
    /// The tables that a scan reads.
    pub const TABLES: &'static [u8] =
        &[Objects::TAG, States::TAG, Entries::TAG, FeedDefinitions::TAG, FeedChanges::TAG, FeedSubjects::TAG];

    /// Returns an upper bound for the rows after the position.
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn backlog(&self, view: &dyn RawView) -> Result<u64, ReadError> {
        if self.after.is_walking() {
            return Ok(u64::MAX);
        }
        let feed = view.get::<FeedDefinitions>(&self.service)?.unwrap_or_default();
        Ok(feed.last_number.saturating_sub(self.after.number))
    }

    /// Runs the scan. The view must be at least as new as the one that yielded the position.
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn run(&self, view: &dyn RawView) -> Result<FeedSlice, ReadError> {
        let feed = view.get::<FeedDefinitions>(&self.service)?.unwrap_or_default();
        let mut slice = FeedSlice { next: self.after.clone(), ..FeedSlice::default() };
        if self.after == FeedPosition::default() {
            slice.next.number = feed.last_number;
        }
        let mut budget = SliceBudget { rows: self.limit, bytes: FEED_PAGE_BYTES_SOFT_MAX };
        let has_changes = slice.next.number < feed.last_number;
        let walk = FeedWalk { view, service: &self.service, has_changes };
        let end = if slice.next.number > feed.last_number {
            FeedScanEnd::Ahead
        } else if !feed.phase().is_maintained() {
            FeedScanEnd::Missing
        } else if slice.next.number < feed.forgotten_number {
            FeedScanEnd::Expired
        } else if (self.after.is_walking() && walk.fill(&mut slice, &mut budget)?.is_break())
            || (has_changes && self.fill(view, &mut slice, budget)?.is_break())
        {
            FeedScanEnd::Full
        } else {
            slice.next.number = feed.last_number;
            FeedScanEnd::CaughtUp
        };
        slice.set_end(end);
        Ok(slice)
    }

    /// Adds the changes after the slice's position, and breaks if rows remain.
    fn fill(
        &self,
        view: &dyn RawView,
        slice: &mut FeedSlice,
        mut budget: SliceBudget,
    ) -> Result<ControlFlow<()>, ReadError> {
        let from = change_key(&self.service, slice.next.number + 1);
        let mut rows = Vec::new();
        let mut flow = ControlFlow::Continue(());
        view.scan_bytes::<FeedChanges>(&from, &change_key(&self.service, u64::MAX), &mut |(_, number), row| {
            if rows.len() as u64 == budget.rows {
                flow = ControlFlow::Break(());
            } else {
                rows.push((number, row));
            }
            flow
        })?;
        for (number, row) in rows {
            if budget.is_spent() {
                return Ok(ControlFlow::Break(()));
            }
            if let Some(item) = look_up(view, row)? {
                budget.spend_row(item.encoded_len());
                slice.items.push(item);
            }
            slice.next.number = number;
        }
        Ok(flow)
    }
}

/// Returns `None` for an entry that has gone with its collection or with a trim. The collection's row reports that.
fn look_up(view: &dyn RawView, change: FeedChangeRow) -> Result<Option<FeedItem>, ReadError> {
    let mut item = FeedItem::default();
    if change.is_erased {
        item.set_kind(FeedItemKind::ErasedObject);
        item.digest = change.subject;
        return Ok(Some(item));
    }
    let (object, collection, entry_key) = FeedSubjects::decode_key(&change.subject)?;
    let row = view.get::<Objects>(&object)?.unwrap_or_default();
    let kind = match collection {
        None if change.expires_at != 0 => FeedItemKind::RemovedObject,
        None => {
            item.fields = table::fields(view, &object, &row)?;
            FeedItemKind::Object
        }
        Some(id) => match row.collection_head(id) {
            None if entry_key.is_empty() => FeedItemKind::RemovedCollection,
            Some(head) if entry_key.is_empty() => {
                item.first = head.first;
                FeedItemKind::TrimmedLog
            }
            Some(head) if !head.has_trimmed(&entry_key) => {
                item.value = entry_value(view, &object, id, &entry_key)?;
                FeedItemKind::Entry
            }
            _ => return Ok(None),
        },
    };
    Ok(Some(FeedItem { kind: kind.into(), key: object.key, collection, entry_key, ..item }))
}

fn entry_value(
    view: &dyn RawView,
    object: &ObjectId,
    id: CollectionId,
    key: &[u8],
) -> Result<Option<Bytes>, ReadError> {
    let row = view.get_raw(&row_key(object, id, key))?;
    row.map(|row| Ok(Entries::decode_value(&row)?.value)).transpose()
}
