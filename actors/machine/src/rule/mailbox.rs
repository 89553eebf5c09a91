//! The durable queue of an object's exclusive invocations.
//!
//! An exclusive invocation stays in the FIFO lane of its class from acceptance to completion. One invocation holds the
//! key until it leaves. The key then passes to the front of the first non-empty lane in [`Priority::ORDER`]. The host
//! may run queued turns ahead in this order. A flow runs only while it holds the key, and an edit is applied when it
//! receives the key.
//!
//! | event | holder of the key afterwards |
//! |---|---|
//! | an invocation enters an empty mailbox | that invocation |
//! | an invocation of any priority enters another mailbox | unchanged |
//! | a restore must reserve unique values, and the holder is a turn that has not started | the restore |
//! | a waiting invocation leaves | unchanged; the empty slot is skipped later |
//! | the holder leaves | a due [waiter](super::key_wait), else the oldest invocation of the highest priority, or none |
//!
//! Consecutive edits of an object run in one command, which also skips the cancelled invocations before the next
//! holder. Such a command therefore grows with the mailbox.

use abide_model::command::{Form, Outcome, Priority, Target};
use abide_model::effect::{Effect, Work};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::quota;
use abide_model::table::{
    CrowdedMailboxes, Empty, InvocationRow, Invocations, Lanes, MailboxPosition, MailboxRow, Mailboxes, ObjectRow,
    Objects, Status,
};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::complete::{self, EndCause, Record};
use super::control::kept;
use super::edit::restore::StateRestore;
use super::{edit, key_wait, start};
use crate::history;
use crate::txn::Txn;

/// Returns the place of an invocation in the mailbox of its object.
pub(crate) fn place(row: &InvocationRow) -> Option<MailboxPosition> {
    let class = row.target.as_ref().map_or(Priority::Normal, Target::class);
    row.mailbox_seq.map(|seq| MailboxPosition { class, seq })
}

/// Returns whether the invocation with `row` holds the key of its object, whose row is `state`.
pub(crate) fn holds(state: &ObjectRow, row: &InvocationRow) -> bool {
    state.holder().is_some_and(|holder| place(row) == Some(holder))
}

/// Returns the invocation at `place` in the mailbox of `object`.
pub(crate) fn at(txn: &Txn<'_>, object: &ObjectId, place: MailboxPosition) -> Result<Option<InvocationId>, ReadError> {
    let slot = match place.class {
        Priority::Normal => txn.get::<Mailboxes>(&(object.clone(), place.seq))?,
        class => txn.get::<Lanes>(&(object.clone(), class, place.seq))?,
    };
    slot.map(|slot| read(object, &slot)).transpose()
}

/// The invocation that holds the key of an object.
pub(crate) struct KeyHolder {
    pub(crate) id: InvocationId,
    pub(crate) row: InvocationRow,
}

/// Returns the holder of `object`, whose row is `state`.
pub(crate) fn holder(txn: &Txn<'_>, object: &ObjectId, state: &ObjectRow) -> Result<Option<KeyHolder>, ReadError> {
    let Some(place) = state.holder() else { return Ok(None) };
    let Some(id) = at(txn, object, place)? else { return Ok(None) };
    Ok(txn.get::<Invocations>(&id)?.map(|row| KeyHolder { id, row }))
}

/// Decodes the invocation id in a mailbox slot of `object`.
pub(crate) fn read(object: &ObjectId, slot: &MailboxRow) -> Result<InvocationId, ReadError> {
    InvocationId::from_bytes(&slot.invocation)
        .ok_or_else(|| ReadError(format!("the mailbox of {object} holds a malformed invocation id")))
}

fn put(txn: &mut Txn<'_>, object: &ObjectId, place: MailboxPosition, id: InvocationId) {
    let slot = MailboxRow { invocation: Bytes::copy_from_slice(&id.to_bytes()) };
    match place.class {
        Priority::Normal => txn.insert::<Mailboxes>(&(object.clone(), place.seq), &slot),
        class => txn.insert::<Lanes>(&(object.clone(), class, place.seq), &slot),
    }
}

fn remove(txn: &mut Txn<'_>, object: &ObjectId, place: MailboxPosition) {
    match place.class {
        Priority::Normal => txn.delete::<Mailboxes>(&(object.clone(), place.seq)),
        class => txn.delete::<Lanes>(&(object.clone(), class, place.seq)),
    }
}

/// Writes the row of an object whose mailbox changed, and updates the index of crowded mailboxes.
pub(crate) fn save(txn: &mut Txn<'_>, object: &ObjectId, state: &mut ObjectRow) {
    let crowded = txn.has_quotas() && quota::is_crowded(state.queued(), txn.quotas.mailbox);
    match (std::mem::replace(&mut state.crowded, crowded), crowded) {
        (false, true) => txn.insert::<CrowdedMailboxes>(object, &Empty {}),
        (true, false) => txn.delete::<CrowdedMailboxes>(object),
        _ => {}
    }
    txn.put::<Objects>(object, state);
}

/// Returns the row of an object for an invocation that enters its mailbox.
///
/// An earlier message of this command may have changed the idle object. Its due waiters then get the key first.
#[inline]
pub(crate) fn open(txn: &mut Txn<'_>, object: &ObjectId) -> Result<ObjectRow, ReadError> {
    let mut state = txn.get::<Objects>(object)?.unwrap_or_default();
    if state.is_idle() {
        key_wait::offer_key(txn, object, &mut state, None)?;
    }
    Ok(state)
}

/// Puts an accepted invocation after all others of its class and its object, and starts it when the object is idle.
pub(crate) fn enqueue(
    txn: &mut Txn<'_>,
    object: ObjectId,
    id: InvocationId,
    row: &mut InvocationRow,
    work: Work,
) -> Result<(), ReadError> {
    let state = open(txn, &object)?;
    let idle = state.is_idle();
    let form = work.target.form();
    if form == Form::Edit {
        return enqueue_edit(txn, object, state, row, work);
    }
    push(txn, object, state, row, work);
    if idle && form == Form::Flow {
        start::start(txn, id, row);
    } else {
        txn.put::<Invocations>(&id, row);
    }
    Ok(())
}

/// An edit queues with normal priority. A restore never waits: it applies at once, or takes the key in an empty lane.
fn enqueue_edit(
    txn: &mut Txn<'_>,
    object: ObjectId,
    mut state: ObjectRow,
    row: &mut InvocationRow,
    mut work: Work,
) -> Result<(), ReadError> {
    let id = work.id;
    let mut reservations = Vec::new();
    let class = match StateRestore::read(&object, &work.input) {
        Some(restore) => {
            reservations = restore.reservations(txn, row)?;
            if reservations.is_empty() { None } else { restore.lane_for_key(txn, &state)? }
        }
        None if state.is_idle() || edit::is_repair(txn, &object, &state)? => None,
        None => Some(Priority::Normal),
    };
    let Some(class) = class else { return edit::at_once(txn, id, &object, row, &work.input) };
    work.target.set_priority(class);
    row.target.get_or_insert_default().set_priority(class);
    if reservations.is_empty() {
        push(txn, object, state, row, work);
        txn.put::<Invocations>(&id, row);
        return Ok(());
    }
    state.set_holding(class);
    push(txn, object, state, row, work);
    StateRestore::prepare(txn, id, row.clone(), reservations)
}

/// Gives `work` the last place of its class, and the key if that is free. The caller writes `row`.
pub(crate) fn push(txn: &mut Txn<'_>, object: ObjectId, mut state: ObjectRow, row: &mut InvocationRow, work: Work) {
    let place = add_slot(&mut state, work.target.class());
    save(txn, &object, &mut state);
    put(txn, &object, place, work.id);
    row.mailbox_seq = Some(place.seq);
    row.status = Some(Status::Queued(Empty {}));
    // The host receives each turn at once, so that it can run ahead of the log. An edit needs no host.
    if work.target.form() != Form::Edit {
        txn.emit(Effect::Enqueued { object, work });
    }
}

/// Adds the last place of `class`, which has the key if that is free.
#[inline]
fn add_slot(state: &mut ObjectRow, class: Priority) -> MailboxPosition {
    if state.is_idle() {
        state.set_holding(class);
    }
    let mut lane = state.lane(class);
    let place = MailboxPosition { class, seq: lane.tail };
    lane.tail += 1;
    state.set_lane(class, lane);
    place
}

/// Makes a flow without a place the holder, in the slot that the last one has `left` or in an empty mailbox. The caller
/// writes `row`.
pub(crate) fn take_key(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    state: &mut ObjectRow,
    id: InvocationId,
    row: &mut InvocationRow,
    left: Option<MailboxPosition>,
) {
    debug_assert!(row.mailbox_seq.is_none() && state.holder() == left, "the flow or the key is taken");
    let target = row.target.get_or_insert_default();
    let place = left.unwrap_or_else(|| add_slot(state, target.class()));
    target.set_priority(place.class);
    row.mailbox_seq = Some(place.seq);
    save(txn, object, state);
    put(txn, object, place, id);
}

/// Removes the invocation at `place` and passes the key on if it held it.
///
/// `by_turn` means that a turn's record ended it. The host then continues with the mailbox by itself.
pub(crate) fn leave(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    place: MailboxPosition,
    mut by_turn: bool,
) -> Result<(), ReadError> {
    remove(txn, object, place);
    let mut state = txn.get::<Objects>(object)?.unwrap_or_default();
    if state.holder() != Some(place) {
        return Ok(());
    }
    let mut emptied = false;
    // An edit or a refused restart ends within this command, so the key can pass through several holders.
    loop {
        let left = state.holder();
        if key_wait::offer_key(txn, object, &mut state, left)? {
            return Ok(());
        }
        let Some((next, id)) = advance(txn, object, &mut state)? else { break };
        save(txn, object, &mut state);
        let mut row = txn
            .get::<Invocations>(&id)?
            .ok_or_else(|| ReadError(format!("invocation {id} is in the mailbox of {object} but has no row")))?;
        match row.target.as_ref().map(|target| target.form()) {
            Some(Form::Flow) => {
                if let Some(failure) = kept::failure_at_key(txn, id, &row, object)? {
                    complete::end(txn, id, &row, Outcome::failure(failure), EndCause::Order, Record::Retained)?;
                    remove(txn, object, next);
                    // The end has invalidated the host's copy of the mailbox.
                    by_turn = false;
                    continue;
                }
                start::start(txn, id, &mut row);
            }
            Some(Form::Turn) | None if !by_turn => {
                let work = start::work(txn, id, &row)?;
                txn.emit(Effect::Enqueued { object: object.clone(), work });
            }
            Some(Form::Turn) | None => {}
            Some(Form::Edit) => {
                let work = start::work(txn, id, &row)?;
                let edited = edit::carry_out(txn, object, &row, &work.input)?;
                emptied = edited.emptied || (emptied && edited.outcome.is_failure());
                complete::end(txn, id, &row, edited.outcome, EndCause::Edit, Record::Retained)?;
                remove(txn, object, next);
                state = txn.get::<Objects>(object)?.unwrap_or_default();
                // The host's state is invalid, so its turns must be offered again.
                by_turn = false;
                continue;
            }
        }
        return Ok(());
    }
    let is_empty = state.is_stateless() && state.collections.is_empty() && state.waiters.is_empty();
    if is_empty && txn.has_level(history::NO_EMPTY_OBJECTS) {
        if state.crowded {
            txn.delete::<CrowdedMailboxes>(object);
        }
        // No list shows such a row, and no TTL would remove it.
        txn.delete::<Objects>(object);
        return Ok(());
    }
    save(txn, object, &mut state);
    if state.deleted {
        // The host still has the version of the row.
        txn.emit(Effect::StateChanged { object: object.clone() });
    }
    if emptied || state.deleted { edit::forget_emptied(txn, object) } else { Ok(()) }
}

/// Shortens a lane whose last slot is the empty `place`, because empty slots count towards the mailbox's limit.
pub(crate) fn reclaim_last(txn: &mut Txn<'_>, object: &ObjectId, place: MailboxPosition) -> Result<(), ReadError> {
    let mut state = txn.get::<Objects>(object)?.unwrap_or_default();
    let mut lane = state.lane(place.class);
    if lane.head < place.seq && lane.tail == place.seq + 1 && at(txn, object, place)?.is_none() {
        lane.tail = place.seq;
        state.set_lane(place.class, lane);
        save(txn, object, &mut state);
    }
    Ok(())
}

/// Passes the key on after its holder has left, and returns the new holder. Skips the slots of cancelled invocations.
fn advance(
    txn: &Txn<'_>,
    object: &ObjectId,
    state: &mut ObjectRow,
) -> Result<Option<(MailboxPosition, InvocationId)>, ReadError> {
    let Some(left) = state.holder() else { return Ok(None) };
    let mut lane = state.lane(left.class);
    lane.head += 1;
    state.set_lane(left.class, lane);
    for class in Priority::ORDER {
        let mut lane = state.lane(class);
        while !lane.is_empty() {
            let place = MailboxPosition { class, seq: lane.head };
            if let Some(id) = at(txn, object, place)? {
                state.set_lane(class, lane);
                state.set_holding(class);
                return Ok(Some((place, id)));
            }
            lane.head += 1;
        }
        state.set_lane(class, lane);
    }
    state.set_holding(Priority::Normal);
    Ok(None)
}

#[cfg(test)]
mod tests;
