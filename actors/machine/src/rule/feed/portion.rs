//! Builds and removes feeds in bounded portions.

use abide_model::feed::{FeedPhase, subject_key};
use abide_model::table::key::KeyWriter;
use abide_model::table::{Entries, Expiry, ExpiryKey, FeedChanges, Objects, Table};
use abide_model::view::{ReadError, View};
use bytes::Bytes;
use prost::Message as _;

use super::{ActiveFeed, follow};
use crate::rule::expiry;
use crate::txn::{KeyedRows, Txn};

/// Rows of one table that a portion visits.
pub(super) const PORTION_ROWS: usize = 256;
/// A portion ends after the row with which it has read this many bytes.
const PORTION_BYTES_SOFT_MAX: usize = 4 << 20;
/// The shortest pause that gives the next portion a new key in `Expiries`. The driver already delays due work while
/// requests queue up.
const PAUSE_MS: u64 = 1;

pub(super) fn run<V: View>(txn: &mut Txn<'_, V>, feed: &mut ActiveFeed) -> Result<(), ReadError> {
    let next_phase = if feed.row.phase() == FeedPhase::Dropping {
        for ((_, number), _) in next_rows::<FeedChanges, V>(txn, feed)? {
            feed.forget_change(txn, number)?;
        }
        FeedPhase::Absent
    } else {
        backfill(txn, feed)?;
        FeedPhase::Ready
    };
    feed.is_changed = true;
    if feed.row.cursor.is_empty() {
        feed.row.set_phase(next_phase);
    } else {
        expiry::set(txn, ExpiryKey { due: txn.now().plus(PAUSE_MS), what: Expiry::Feed(feed.row.service.clone()) });
    }
    Ok(())
}

/// Lists the next objects, and after the last one the entries. A subject that a change has listed only moves.
fn backfill<V: View>(txn: &mut Txn<'_, V>, feed: &mut ActiveFeed) -> Result<(), ReadError> {
    if feed.row.cursor.first() != Some(&Entries::TAG) {
        for (object, row) in next_rows::<Objects, V>(txn, feed)? {
            let key = Objects::encode_key(&object);
            if follow::has_data(txn, &key, &row)? {
                feed.record_change(txn, subject_key(&key))?;
            }
        }
        if !feed.row.cursor.is_empty() {
            return Ok(());
        }
    }
    for (entry, _) in next_rows::<Entries, V>(txn, feed)? {
        feed.record_change(txn, subject_key(&Entries::encode_key(&entry)))?;
    }
    Ok(())
}

/// Returns the service's rows from the cursor on, and moves the cursor. It is empty after the last row.
fn next_rows<T: Table, V: View>(txn: &Txn<'_, V>, feed: &mut ActiveFeed) -> Result<KeyedRows<T>, ReadError> {
    let mut service = KeyWriter::new(T::TAG);
    service.text(&feed.row.service);
    let (first, end) = service.prefix_bounds();
    let cursor = std::mem::take(&mut feed.row.cursor);
    let mut rows = Vec::new();
    let mut bytes = 0;
    txn.visit_before::<T>(std::cmp::max(&*cursor, &*first), &end, |key, row| {
        if rows.len() == PORTION_ROWS || bytes >= PORTION_BYTES_SOFT_MAX {
            feed.row.cursor = Bytes::copy_from_slice(&T::encode_key(&key));
            return false;
        }
        bytes += row.encoded_len();
        rows.push((key, row));
        true
    })?;
    Ok(rows)
}
