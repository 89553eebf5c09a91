//! The holders of contended keys, and the age of their queues.

use abide_api::Time;
use abide_model::command::Priority;
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::table::{Counts, Group, Invocations, MailboxPosition, Objects, Status, StatusKind, TransactionLines};
use abide_model::view::{RawView, ReadError, View};

use crate::invocation::time;
use crate::tally::oldest;
use crate::waits::{holder, queued};

/// Mailbox slots that are read at the head of each lane. They may hold the key's holder, or holes left by
/// cancellations.
const HEAD_SLOTS: usize = 4;

/// A key with waiting invocations, and the invocation that holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldKey {
    pub object: ObjectId,
    pub waiting: u64,
    pub holder: InvocationId,
    pub handler: String,
    pub status: StatusKind,
    /// The time at which the holder started.
    pub since: Time,
}

/// Returns the holders of `queues`, which are keys with their numbers of waiting invocations. Omits keys whose holder
/// is about to start.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn held_keys(view: &dyn RawView, queues: Vec<(ObjectId, u64)>) -> Result<Vec<HeldKey>, ReadError> {
    let mut found = Vec::new();
    for (object, waiting) in queues {
        let Some(holder) = holder(view, &object)? else { continue };
        let Some(row) = view.get::<Invocations>(&holder)? else { continue };
        let status = row.status.as_ref().map_or(StatusKind::Queued, Status::kind);
        if status != StatusKind::Queued {
            let since = time(row.started_at.max(row.created_at));
            found.push(HeldKey {
                object,
                waiting,
                holder,
                handler: row.target.unwrap_or_default().handler,
                status,
                since,
            });
        }
    }
    Ok(found)
}

/// Returns the time since which invocations have waited for the key of a pending `group`.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn pending_since(view: &dyn RawView, group: &Group) -> Result<Option<Millis>, ReadError> {
    let object = ObjectId { service: group.service.clone(), key: group.detail.clone() };
    let mailbox = view.get::<Objects>(&object)?.unwrap_or_default();
    let pending = view.get::<Counts>(group)?.map_or(0, |row| row.count);
    // Parked transactions wait outside of the mailbox, so its heads would hide their age.
    if pending > mailbox.queued()
        && let Some(oldest) = oldest(view, group)?
        && view.get::<TransactionLines>(&oldest.invocation)?.is_some()
    {
        return Ok(Some(oldest.at));
    }
    if mailbox.queued() == 0 {
        return Ok(None);
    }
    let mut heads = Vec::new();
    for class in Priority::ORDER {
        let lane = mailbox.lane(class);
        for seq in (lane.head..lane.tail).take(HEAD_SLOTS) {
            if let Some(id) = queued(view, object.clone(), MailboxPosition { class, seq })?
                && let Some(row) = view.get::<Invocations>(&id)?
                && matches!(row.status, Some(Status::Queued(_)))
            {
                heads.push(Millis(row.modified_at));
                break;
            }
        }
    }
    match heads.into_iter().min() {
        Some(since) => Ok(Some(since)),
        // The index comes last, because its scan passes the deleted rows of a draining queue.
        None => Ok(oldest(view, group)?.map(|listing| listing.at)),
    }
}
