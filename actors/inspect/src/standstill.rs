//! Finds the time since which a queue or a handler has made no progress.

use std::ops::ControlFlow;

use abide_model::command::Priority;
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::permit::{LimitId, LimitRow, PermitKey};
use abide_model::table::{
    Group, InvocationRow, Invocations, LimitQueues, Listings, MailboxPosition, Objects, Permits, StatusKind, Table as _,
};
use abide_model::view::{RawView, ReadError, View};

use crate::blocked::HOLDERS_MAX;
use crate::{Budget, limits, visit, waits};

/// Positions of a mailbox lane that are searched for its first waiter. Cancelled invocations leave holes.
const POSITIONS_MAX: usize = 16;
/// Invocations of each status whose rows [`pileup`] reads.
const NEWER_MAX: usize = 32;
/// Earlier invocations of each status that it counts.
const OLDER_MAX: usize = 256;

/// The unfinished invocations of one handler in a partition, divided at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pileup {
    /// Some of those that became due afterwards, with their due times.
    pub newer: Vec<(Millis, InvocationId)>,
    /// A lower bound on the number of the others.
    pub older: u64,
}

/// Returns the time from which an invocation's duration counts.
#[must_use]
pub fn due_time(row: &InvocationRow) -> Millis {
    Millis(row.created_at.max(row.execute_at))
}

/// Returns the start of the longest wait behind the holder of a key.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn key_queue_since(view: &dyn RawView, object: &ObjectId) -> Result<Option<Millis>, ReadError> {
    let Some(queues) = view.get::<Objects>(object)? else { return Ok(None) };
    let mut starts = Vec::new();
    for class in Priority::ORDER {
        let lane = queues.lane(class);
        let positions = (lane.head..lane.tail).map(|seq| MailboxPosition { class, seq });
        for position in positions.filter(|position| Some(*position) != queues.holder()).take(POSITIONS_MAX) {
            let Some(id) = waits::queued(view, object.clone(), position)? else { continue };
            starts.extend(view.get::<Invocations>(&id)?.map(|row| Millis(row.modified_at)));
            break;
        }
    }
    Ok(starts.into_iter().min())
}

/// Returns the time since which the queue of a concurrency limit has stood still, and the limit's latest holder.
/// Returns `None` unless that time is before `deadline`.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn limit_standstill(
    view: &dyn RawView,
    limit: &LimitId,
    row: &LimitRow,
    deadline: Millis,
) -> Result<Option<(Millis, InvocationId)>, ReadError> {
    let [from, to] = [row.head, row.tail].map(|position| LimitQueues::encode_key(&(limit.clone(), position)));
    let Some((_, first)) = view.first::<LimitQueues>(&from, &to)? else { return Ok(None) };
    let Some(invocation) = first.id() else { return Ok(None) };
    let waiter = PermitKey { limit: limit.clone(), is_waiting: true, invocation, ticket: first.ticket };
    let requested = view.get::<Permits>(&waiter)?.map(|request| Millis(request.since));
    let Some(requested) = requested.filter(|requested| *requested < deadline) else { return Ok(None) };

    let holders = limits::holders(view, limit, HOLDERS_MAX)?;
    let latest = holders.into_iter().max_by_key(|(_, permit)| permit.since);
    let standstill = latest.map(|(holder, permit)| (requested.max(Millis(permit.since)), holder.invocation));
    Ok(standstill.filter(|(since, _)| *since < deadline))
}

/// Divides a handler's running, suspended and retrying invocations at `time`.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn pileup(view: &dyn RawView, service: &str, handler: &str, time: Millis) -> Result<Pileup, ReadError> {
    let mut found = Pileup::default();
    let mut ranges = vec![Group::listed(StatusKind::BackingOff, Some(service), Some(handler))];
    for status in [StatusKind::Running, StatusKind::Suspended] {
        let (service, handler) = (service.to_owned(), handler.to_owned());
        let (start, end) = Group { status, service, handler, code: 0, detail: String::new() }.bounds();
        let mut middle = start.clone();
        middle.extend(&time.0.to_be_bytes());
        visit::<Listings>(view, &start, &middle, &mut Budget { rows: OLDER_MAX, ..Budget::default() }, |_, _| {
            found.older += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        ranges.push((middle, end));
    }

    for (from, to) in ranges {
        visit::<Listings>(view, &from, &to, &mut Budget { rows: NEWER_MAX, ..Budget::default() }, |listing, _| {
            match view.get::<Invocations>(&listing.invocation)?.as_ref().map(due_time) {
                Some(due) if due >= time => found.newer.push((due, listing.invocation)),
                _ => found.older += 1,
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(found)
}
