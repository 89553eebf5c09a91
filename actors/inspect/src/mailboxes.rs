//! Mailboxes that are at least half full.

use std::ops::ControlFlow;

use abide_api::CrowdedMailbox;
use abide_model::quota;
use abide_model::table::{CrowdedMailboxes, Objects, Table};
use abide_model::view::{RawView, ReadError, View};

use crate::{Budget, visit};

/// Returns the mailboxes of a partition that hold at least half of `limit` invocations. Reads at most 2,000 of them.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn crowded_mailboxes(view: &dyn RawView, limit: u64) -> Result<Vec<CrowdedMailbox>, ReadError> {
    let (from, to) = CrowdedMailboxes::whole();
    let mut found = Vec::new();
    visit::<CrowdedMailboxes>(view, &from, &to, &mut Budget::default(), |object, _| {
        let queued = view.get::<Objects>(&object)?.map_or(0, |row| row.queued());
        // The limit may have been raised since the mailbox was indexed.
        if quota::is_crowded(queued, limit) {
            found.push(CrowdedMailbox { service: object.service, key: object.key, queued, limit });
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}
