//! Measures the work that waits for a handler.

use std::ops::ControlFlow;

use abide_model::id::ObjectId;
use abide_model::table::key::KeyWriter;
use abide_model::table::{Counts, Invocations, StatusKind, Table};
use abide_model::view::{RawView, ReadError, View};

use crate::waits::holder;

/// Invocations in the queue of a blocked key that count as one. They must not stop the other keys, but they fill the
/// disk, so they need a limit too.
const BLOCKED_PER_COUNT: u64 = 32;
/// Queues whose holder one measurement reads. Shorter ones than this share of the limit always count fully.
const LONG_QUEUES_MAX: u64 = 128;
/// The statuses in which an invocation blocks the key that it holds.
const BLOCKING: [StatusKind; 3] = [StatusKind::BackingOff, StatusKind::Paused, StatusKind::Suspended];

/// Counts the unfinished invocations of a handler, without those that wait for a time or an event. The count may end at
/// `limit`, which also bounds the rows that are read.
///
/// The queue of a blocked key counts only in part. `held_keys` are blocked by a pause or a quarantine.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn due_invocations(
    view: &dyn RawView,
    service: &str,
    handler: &str,
    held_keys: &[String],
    limit: u64,
) -> Result<u64, ReadError> {
    let mut count = 0;
    let mut long_queues = Vec::new();
    for status in [StatusKind::Running, StatusKind::BackingOff, StatusKind::Paused, StatusKind::Queued] {
        let mut prefix = counts_of(status, service);
        prefix.text(handler);
        let (from, to) = prefix.prefix_bounds();
        view.scan_bytes::<Counts>(&from, &to, &mut |group, row| {
            let is_long = status == StatusKind::Queued && row.count > limit / LONG_QUEUES_MAX;
            if is_long && (long_queues.len() as u64) < LONG_QUEUES_MAX {
                long_queues.push((group.detail, row.count));
            } else {
                count += row.count;
            }
            if count < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    // A healthy service is measured often, and this spares it the reads of the holders.
    let reads_holders = !long_queues.is_empty() && has_blocking(view, service)?;
    for (key, length) in long_queues {
        let object = ObjectId { service: service.to_owned(), key };
        let is_blocked = held_keys.contains(&object.key) || (reads_holders && holder_blocks(view, &object)?);
        count += if is_blocked { length.div_ceil(BLOCKED_PER_COUNT) } else { length };
    }
    Ok(count)
}

fn counts_of(status: StatusKind, service: &str) -> KeyWriter {
    let mut prefix = KeyWriter::new(Counts::TAG);
    prefix.u8(status as u8);
    prefix.text(service);
    prefix
}

fn has_blocking(view: &dyn RawView, service: &str) -> Result<bool, ReadError> {
    let mut is_found = false;
    for status in BLOCKING {
        let (from, to) = counts_of(status, service).prefix_bounds();
        view.scan_bytes::<Counts>(&from, &to, &mut |_, _| {
            is_found = true;
            ControlFlow::Break(())
        })?;
    }
    Ok(is_found)
}

fn holder_blocks(view: &dyn RawView, object: &ObjectId) -> Result<bool, ReadError> {
    let Some(id) = holder(view, object)? else { return Ok(false) };
    let status = view.get::<Invocations>(&id)?.and_then(|row| row.status);
    Ok(status.is_some_and(|status| BLOCKING.contains(&status.kind())))
}

#[cfg(test)]
mod tests {
    use abide_model::id::{InvocationId, PartitionKey};
    use abide_model::table::{
        Awaiting, CountRow, Empty, Group, InvocationRow, MailboxRow, Mailboxes, ObjectRow, Objects, Status,
    };
    use abide_model::testing::MemoryView;

    use super::*;

    /// Adds a key that another handler holds with `status`, and `length` invocations of `add` after it.
    fn add_queue(rows: &mut MemoryView, key: &str, status: Status, length: u64) {
        let object = ObjectId { service: "Tally".into(), key: key.into() };
        let id = InvocationId { partition_key: PartitionKey::of(key), unique: 1 };
        let group = |status, handler: &str, detail: &str| Group {
            status,
            service: "Tally".into(),
            handler: handler.into(),
            code: 0,
            detail: detail.into(),
        };
        rows.put::<Counts>(&group(status.kind(), "other", ""), &CountRow { count: 1 });
        rows.put::<Counts>(&group(StatusKind::Queued, "add", key), &CountRow { count: length });
        rows.put::<Invocations>(&id, &InvocationRow { status: Some(status), ..InvocationRow::default() });
        rows.put::<Objects>(&object, &ObjectRow { tail: length + 1, ..ObjectRow::default() });
        rows.put::<Mailboxes>(&(object, 0), &MailboxRow { invocation: id.to_bytes().to_vec().into() });
    }

    #[test]
    fn queue_of_a_blocked_key_counts_in_part_and_others_fully() {
        for (status, held_keys, expected) in [
            (Status::BackingOff(1), vec![], 700),
            (Status::Paused(Empty {}), vec![], 700),
            (Status::Suspended(Awaiting::default()), vec![], 700),
            (Status::Queued(Empty {}), vec!["a".to_owned()], 700),
            (Status::Queued(Empty {}), vec![], 6_900),
            (Status::Running(Empty {}), vec![], 6_900),
        ] {
            let mut rows = MemoryView::default();
            add_queue(&mut rows, "a", status.clone(), 6_400);
            add_queue(&mut rows, "b", Status::Running(Empty {}), 500);
            assert_eq!(due_invocations(&rows, "Tally", "add", &held_keys, 4_096).unwrap(), expected, "{status:?}");
        }
    }

    #[test]
    fn outage_of_many_keys_reaches_the_limit() {
        let mut rows = MemoryView::default();
        for key in 0..300 {
            add_queue(&mut rows, &key.to_string(), Status::BackingOff(1), 40);
        }
        assert!(due_invocations(&rows, "Tally", "add", &[], 4_096).unwrap() >= 4_096);
    }
}
