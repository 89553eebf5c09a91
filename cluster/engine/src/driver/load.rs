//! Loads data for handler threads: an object's state and mailbox, or an attempt and its journal.

pub(super) mod journal;

use std::ops::ControlFlow;

use abide_host::{HostEvent, Queued, StartAttempt};
use abide_model::collection::StoredCollections;
use abide_model::command::{Access, Form, Next, Priority, Target};
use abide_model::effect::Work;
use abide_model::id::{ActivationId, InvocationId, Millis, ObjectId, PartitionId};
use abide_model::table::{
    self, Completions, Failures, Fields, InvocationRow, Invocations, Journals, Lane, Lanes, MailboxPosition,
    MailboxRow, Mailboxes, ObjectRow, Objects, Status, Table,
};
use abide_model::view::{RawView, ReadError, View as _};
use abide_partition::Partition;
use abide_sdk::host::Weight;
use abide_storage::Overlay;
use bytes::Bytes;

/// Maximum number of mailbox entries loaded with an object's state.
const QUEUE_MAX: usize = 256;
/// Maximum bytes of their inputs. The first entry is loaded regardless of its size.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Size above which a field fills most of its buffer, even in an older store without blobs.
const COPIED_FIELD_BYTES_MAX: usize = 64 << 10;

/// Loads an object's applied state and the head of its mailbox.
pub(super) fn object(
    view: &Overlay,
    object: ObjectId,
    loader: u32,
    activation: ActivationId,
) -> Result<HostEvent, ReadError> {
    let row = view.get::<Objects>(&object)?.unwrap_or_default();
    let fields = fields(view, &object, &row)?;
    let mut queue = Vec::new();
    let mut more = false;
    if !row.is_idle() {
        let mut ids = mailbox(view, &object, &row)?;
        if ids.len() > QUEUE_MAX {
            ids.truncate(QUEUE_MAX);
            more = true;
        }
        let mut bytes = 0;
        let mut keeps_key = false;
        for id in ids {
            if bytes > QUEUE_BYTES_MAX || keeps_key {
                more = true;
                break;
            }
            let row = invocation(view, id)?;
            let is_flow = row.target.as_ref().is_some_and(|target| target.form() == Form::Flow);
            let held = is_flow || !matches!(row.status, Some(Status::Queued(_)));
            let work = work(view, id, &row)?;
            bytes += work.input.len();
            // The end of a prepared turn causes another load, so the entries after it are not needed.
            keeps_key = row.is_prepared() || !work.target.later_parts().is_empty();
            queue.push(Queued { work, held });
        }
    }
    let version = row.version();
    let holds_reads = row.holds_reads;
    let waits = row.waiters.iter().map(|waiter| waiter.wait).collect();
    let collections = collections(view, &object, row, false)?;
    Ok(HostEvent::Activated {
        object,
        loader,
        activation,
        version,
        fields,
        collections,
        queue,
        more,
        holds_reads,
        waits,
    })
}

/// Returns the turn that holds the key of `object`, if it is at `position` and needs no further event to run.
pub(super) fn due_turn(
    view: &dyn RawView,
    object: &ObjectId,
    position: MailboxPosition,
    slot: &MailboxRow,
) -> Result<Option<Work>, ReadError> {
    let Some(id) = InvocationId::from_bytes(&slot.invocation) else { return Ok(None) };
    let row = invocation(view, id)?;
    let is_turn = row.target.as_ref().is_some_and(|target| target.form() == Form::Turn);
    let is_due = matches!(row.status, Some(Status::Queued(_) | Status::Running(_)));
    // Millions of sleeping flows may hold keys, and their objects need no read.
    if !is_turn || !is_due {
        return Ok(None);
    }

    let holder = view.get::<Objects>(object)?.and_then(|row| row.holder());
    (holder == Some(position)).then(|| work(view, id, &row)).transpose()
}

/// Applies `read` to the target and the row of an invocation. The row of a new flow needs no decoding.
pub(super) fn with_target<T>(
    replica: &Partition,
    id: InvocationId,
    read: impl FnOnce(&Target, &InvocationRow) -> T,
) -> Result<Option<T>, ReadError> {
    let Some(encoded) = replica.view().get_raw(&Invocations::encode_key(&id))? else { return Ok(None) };
    let read_row = |row: &InvocationRow| row.target.as_ref().map(|target| read(target, row));
    Ok(match replica.decoded_flow(id, &encoded) {
        Some(flow) => read_row(&flow.row),
        None => read_row(&Invocations::decode_value(&encoded)?),
    })
}

/// Returns the time at which an attempt became due. A new leader overwrites that time in the row, so the result comes
/// from the event that has caused the attempt: the start, the latest entry or the latest failure.
pub(super) fn due_since(view: &dyn RawView, id: InvocationId, row: &InvocationRow) -> Millis {
    let mut since = row.started_at.max(row.created_at);
    // A store that fails to read stops the driver at the next command.
    if row.journal_len > 1
        && let Ok(Some(entry)) = view.get::<Journals>(&(id, row.journal_len - 1))
    {
        since = since.max(entry.appended_at);
    }
    if row.has_failures
        && let Ok(Some(history)) = view.get::<Failures>(&id)
        && let Some(failed) = history.attempts.last()
    {
        let due = match failed.next {
            Some(Next::RetryAfter(ms)) => failed.at.saturating_add(ms),
            Some(Next::Pause(_) | Next::Fail(_)) | None => row.modified_at,
        };
        since = since.max(due);
    }
    Millis(since.min(row.modified_at))
}

/// Returns whether reads of `object` must wait for a prepared part.
pub(super) fn holds_reads(view: &dyn RawView, object: &ObjectId) -> Result<bool, ReadError> {
    Ok(view.get::<Objects>(object)?.is_some_and(|row| row.holds_reads))
}

/// Returns the head of the mailbox: the key's holder, then each priority class in order. A longer mailbox yields
/// [`QUEUE_MAX`] + 1 entries.
fn mailbox(view: &dyn RawView, object: &ObjectId, row: &ObjectRow) -> Result<Vec<InvocationId>, ReadError> {
    let mut ids = Vec::new();
    let Some(holder) = row.holder() else { return Ok(ids) };
    let first = Priority::ORDER.into_iter().find(|class| !row.lane(*class).is_empty());
    let ahead = first != Some(holder.class);
    if ahead {
        lane_of(view, object, holder.class, Lane { head: holder.seq, tail: holder.seq + 1 }, &mut ids)?;
    }
    for class in Priority::ORDER {
        let mut lane = row.lane(class);
        lane.head += u64::from(ahead && class == holder.class);
        lane_of(view, object, class, lane, &mut ids)?;
    }
    Ok(ids)
}

/// Appends a lane to `ids`, until there are more than [`QUEUE_MAX`].
fn lane_of(
    view: &dyn RawView,
    object: &ObjectId,
    class: Priority,
    lane: Lane,
    ids: &mut Vec<InvocationId>,
) -> Result<(), ReadError> {
    if lane.is_empty() || ids.len() > QUEUE_MAX {
        return Ok(());
    }
    let mut add = |slot: MailboxRow| {
        ids.extend(InvocationId::from_bytes(&slot.invocation));
        if ids.len() > QUEUE_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    if class == Priority::Normal && lane.len() == 1 {
        // A lookup usually finds a new row in memory. A scan always searches the store.
        let slot = view.get::<Mailboxes>(&(object.clone(), lane.head))?;
        ids.extend(slot.and_then(|slot| InvocationId::from_bytes(&slot.invocation)));
        Ok(())
    } else if class == Priority::Normal {
        let key = |seq| Mailboxes::encode_key(&(object.clone(), seq));
        view.scan_bytes::<Mailboxes>(&key(lane.head), &key(lane.tail), &mut |_, slot| add(slot))
    } else {
        let key = |seq| Lanes::encode_key(&(object.clone(), class, seq));
        view.scan_bytes::<Lanes>(&key(lane.head), &key(lane.tail), &mut |_, slot| add(slot))
    }
}

/// Loads an attempt. Returns `None` if the invocation is no longer running.
pub(super) fn attempt(
    replica: &Partition,
    partition: PartitionId,
    id: InvocationId,
    term: u64,
) -> Result<Option<StartAttempt>, ReadError> {
    let view = replica.view();
    let Some(encoded) = view.get_raw(&Invocations::encode_key(&id))? else { return Ok(None) };
    let decoded = replica.decoded_flow(id, &encoded);
    let row = match decoded {
        Some(flow) => &*flow.row,
        None => &Invocations::decode_value(&encoded)?,
    };
    if !matches!(row.status, Some(Status::Running(_))) {
        return Ok(None);
    }
    let no_target = Target::default();
    let target = row.target.as_ref().unwrap_or(&no_target);
    let object = target.object();
    let is_flow = target.form() == Form::Flow;
    let len = if is_flow { row.journal_len } else { 1 };
    let (journal, stored) = match decoded.and_then(|flow| flow.input.clone()) {
        Some(input) => (vec![input], None),
        None => journal::load(view, id, len)?,
    };
    let mut life = 0;
    let (fields, collections) = match &object {
        Some(object) if target.workflow && !is_flow => workflow_state(view, object)?,
        Some(object) if is_flow && target.access() == Access::Shared => {
            let stored = view.get::<Objects>(object)?.unwrap_or_default();
            life = row.owner.as_ref().and_then(|owner| owner.lives.first().copied()).unwrap_or(stored.life);
            (fields(view, object, &stored)?, collections(view, object, stored, false)?)
        }
        Some(object) => state(view, object, is_flow)?,
        None => (Fields::new(), None),
    };
    let work = Work::read(id, row, journal.first())?;
    // The idempotency key of a workflow's run is internal to the engine, and that of a timer is a name that repeats.
    let has_internal_key = target.run_object().is_some() || row.is_timer;
    Ok(Some(StartAttempt {
        idempotency_key: row.idempotency_key.clone().filter(|_| !has_internal_key),
        weight: Weight::default(),
        partition,
        work,
        object,
        term,
        attempt: row.attempt,
        version: row.version.clone(),
        failures: row.failures,
        last_failure: row.last_failure.clone().filter(|_| row.failures > 0),
        retries: row.retries.clone(),
        handled_len: row.handled_len,
        lost_len: row.lost_len,
        level: replica.level(),
        journal: if is_flow { journal } else { Vec::new() },
        stored,
        fields,
        collections,
        latest: None,
        life,
    }))
}

/// Loads an object's applied state.
///
/// An exclusive flow may run for days and is the only writer, so its view pins no rows. A shared flow gets a new view
/// after each wait.
pub(super) fn state(
    view: &Overlay,
    object: &ObjectId,
    is_exclusive_flow: bool,
) -> Result<(Fields, Option<StoredCollections>), ReadError> {
    let row = view.get::<Objects>(object)?.unwrap_or_default();
    Ok((fields(view, object, &row)?, collections(view, object, row, is_exclusive_flow)?))
}

/// Loads the applied state of a workflow for a read handler. Its collections are final once the run has ended.
pub(super) fn workflow_state(
    view: &Overlay,
    object: &ObjectId,
) -> Result<(Fields, Option<StoredCollections>), ReadError> {
    let run = InvocationId::workflow(&object.service, &object.key);
    if view.get::<Completions>(&run)?.is_none() {
        return state(view, object, false);
    }
    let row = view.get::<Objects>(object)?.unwrap_or_default();
    let fields = fields(view, object, &row)?;
    Ok((fields, Some(StoredCollections::after_run(object.clone(), row.collections, view.entries(object)?))))
}

fn collections(
    view: &Overlay,
    object: &ObjectId,
    row: ObjectRow,
    is_exclusive_flow: bool,
) -> Result<Option<StoredCollections>, ReadError> {
    if row.collections.is_empty() {
        return Ok(None);
    }
    let entries = if is_exclusive_flow { view.live_entries(object) } else { view.entries(object)? };
    Ok(Some(StoredCollections::new(object.clone(), row.collections, entries)))
}

/// Copies an object's small fields. Each may be a slice of a whole block, which an active object would otherwise pin.
fn fields(view: &dyn RawView, object: &ObjectId, row: &ObjectRow) -> Result<Fields, ReadError> {
    let mut fields = table::fields(view, object, row)?;
    for value in fields.values_mut().filter(|value| value.len() <= COPIED_FIELD_BYTES_MAX) {
        *value = Bytes::copy_from_slice(value);
    }
    Ok(fields)
}

fn invocation(view: &dyn RawView, id: InvocationId) -> Result<InvocationRow, ReadError> {
    view.get::<Invocations>(&id)?.ok_or_else(|| ReadError(format!("invocation {id} is queued but has no row")))
}

fn work(view: &dyn RawView, id: InvocationId, row: &InvocationRow) -> Result<Work, ReadError> {
    Work::read(id, row, view.get::<Journals>(&(id, 0))?.as_ref())
}
