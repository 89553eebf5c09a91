//! The holders of contended keys.

use abide_api::Time;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::table::{Invocations, Status, StatusKind};
use abide_model::view::{RawView, ReadError, View};

use crate::invocation::time;
use crate::waits::holder;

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
