//! Removes a dropped feed in bounded chunks.

use abide_model::feed::{FeedPhase, change_key};
use abide_model::table::{Expiry, ExpiryKey, FeedChanges};
use abide_model::view::{ReadError, View as _};
use bytes::Bytes;

use super::ActiveFeed;
use crate::rule::expiry;
use crate::txn::Txn;

/// Changes that a chunk removes.
pub(super) const CHUNK_ROWS: usize = 256;
/// The shortest pause that gives the next chunk a new key in `Expiries`. The driver already delays due work while
/// requests queue up.
const PAUSE_MS: u64 = 1;

pub(super) fn run(txn: &mut Txn<'_>, feed: &mut ActiveFeed) -> Result<(), ReadError> {
    let first = change_key(&feed.row.service, 0);
    let end = change_key(&feed.row.service, u64::MAX);
    let cursor = std::mem::take(&mut feed.row.cursor);
    let keys = txn.view_before().key_page::<FeedChanges>(std::cmp::max(&*cursor, &*first), &end, CHUNK_ROWS + 1)?;
    for (_, number) in keys.iter().take(CHUNK_ROWS) {
        feed.forget_change(txn, *number)?;
    }
    feed.is_changed = true;
    if let Some((service, number)) = keys.get(CHUNK_ROWS) {
        feed.row.cursor = Bytes::copy_from_slice(&change_key(service, *number));
        expiry::set(txn, ExpiryKey { due: txn.now().plus(PAUSE_MS), what: Expiry::Feed(service.clone()) });
    } else {
        feed.row.set_phase(FeedPhase::Absent);
    }
    Ok(())
}
