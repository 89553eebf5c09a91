//! Reads the latest state of refused rows. Later changes are in the feed, so they follow a retry.

use abide_model::collection::row_key;
use abide_model::feed::{FeedItem, FeedItemKind};
use abide_model::id::ObjectId;
use abide_model::limits::FEED_PAGE_BYTES_SOFT_MAX;
use abide_model::table::{self, Entries, Objects, Table as _};
use abide_model::view::{RawView, ReadError, View as _};
use prost::Message as _;

use crate::sink::{RefusedRow, RowAddress};

/// Characters of a key in a report.
const KEY_CHARS_MAX: usize = 200;

/// Returns an item for each of the first rows that fit one batch.
pub(super) fn look_up(view: &dyn RawView, service: &str, rows: Vec<RefusedRow>) -> Result<Vec<FeedItem>, ReadError> {
    let mut items = Vec::new();
    let mut bytes = 0;
    for row in rows {
        let item = current_item(view, service, row.address)?;
        bytes += item.encoded_len();
        items.push(item);
        if bytes >= FEED_PAGE_BYTES_SOFT_MAX {
            break;
        }
    }
    Ok(items)
}

fn current_item(view: &dyn RawView, service: &str, address: RowAddress) -> Result<FeedItem, ReadError> {
    let RowAddress { key, collection, encoded_key } = address;
    let object = ObjectId { service: service.to_owned(), key: key.clone() };
    let row = view.get::<Objects>(&object)?.unwrap_or_default();
    let mut item = FeedItem { key, collection, entry_key: encoded_key, ..FeedItem::default() };
    let Some(id) = collection else {
        item.fields = table::fields(view, &object, &row)?;
        let is_gone = item.fields.is_empty() && row.collections.is_empty();
        item.set_kind(if is_gone { FeedItemKind::RemovedObject } else { FeedItemKind::Object });
        return Ok(item);
    };
    item.set_kind(FeedItemKind::Entry);
    if row.collection_head(id).is_some_and(|head| !head.has_trimmed(&item.entry_key))
        && let Some(entry) = view.get_raw(&row_key(&object, id, &item.entry_key))?
    {
        item.value = Some(Entries::decode_value(&entry)?.value);
    }
    Ok(item)
}

pub(super) fn address(item: &FeedItem) -> RowAddress {
    RowAddress { key: item.key.clone(), collection: item.collection, encoded_key: item.entry_key.clone() }
}

pub(super) fn describe(RefusedRow { address, cause }: &RefusedRow) -> String {
    let row = if address.collection.is_some() { "an entry" } else { "the row" };
    let key: String = address.key.chars().take(KEY_CHARS_MAX).collect();
    format!(
        "{row} of the key `{key}` is set aside: {cause}. `projection_refusals` lists all such rows, and the \
         others are still copied"
    )
}
