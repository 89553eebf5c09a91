//! Flows that free their object's key until a condition on its state holds.
//!
//! The machine cannot evaluate a condition. It gives the key to each *due* waiter, whose code then continues or returns
//! the key. A waiter is due unless its condition is known to be false on the current version of the state.
//!
//! | event | result |
//! |---|---|
//! | a holder leaves, or an idle object changes | the first due waiter gets the key, before any message |
//! | a holder names false conditions | those waiters are not due for the state that it has written |
//! | a waiter would start, as for a timer, a cancellation or an operator's resume | it is due whatever the state is |
//! | another build leads | each waiter is due once, because its condition may have changed |
//! | a paused waiter is due | it gets the key and stays paused, like any paused holder |
//! | a waiter ends without the key, as after a kill | it only leaves the list |

use abide_model::command::{StateVersion, Target};
use abide_model::effect::Effect;
use abide_model::error::OVERLOADED;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::key_wait::{KeyWaiter, WaitId};
use abide_model::limits::KEY_WAITERS_MAX;
use abide_model::protocol::{Code, Failure, Notification, NotificationId, NotificationResult, RawMessage};
use abide_model::table::{Awaiting, InvocationRow, Invocations, Journals, MailboxPosition, ObjectRow, Objects, Status};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::{collection, deploy_wakeup, edit, mailbox, notify, replay_boundary, start};
use crate::txn::Txn;

/// The way in which a flow frees its key.
pub(crate) enum Release {
    /// It begins a wait, after the other waiters.
    New { entry: RawMessage, completion: u32 },
    /// Its condition is still false, so it keeps its place and its journal.
    Again,
}

/// A reason to look for due waiters before the command ends.
pub(crate) enum Review {
    Changed(ObjectId),
    Woken(ObjectId, InvocationId),
}

fn position(state: &ObjectRow, id: InvocationId) -> Option<usize> {
    state.waiters.iter().position(|waiter| *waiter.invocation == id.to_bytes())
}

/// Suspends the flow `id`, which holds the key of `object`, and passes that key on.
pub(crate) fn free_key(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    id: InvocationId,
    row: &mut InvocationRow,
    release: Release,
    awaiting: Awaiting,
) -> Result<(), ReadError> {
    let mut state = txn.get::<Objects>(object)?.unwrap_or_default();
    let place = mailbox::place(row).filter(|_| mailbox::holds(&state, row));
    let place = place.ok_or_else(|| ReadError(format!("the flow {id} runs without the key of {object}")))?;
    let earlier = position(&state, id);
    if let Some(earlier) = earlier {
        state.waiters.remove(earlier);
    }

    let last = state.waiters.len();
    let position = match release {
        Release::Again => earlier.unwrap_or(last),
        Release::New { entry, completion } => {
            // The code after the wait is new, so the entry itself does not count as handled.
            replay_boundary::record_all(txn, row);
            notify::append(txn, id, row, entry);
            if last >= KEY_WAITERS_MAX {
                refuse(txn, object, id, row, completion);
                return Ok(());
            }
            last
        }
    };
    let waiter = KeyWaiter {
        invocation: Bytes::copy_from_slice(&id.to_bytes()),
        wait: WaitId { incarnation: row.incarnation, attempt: row.attempt },
        false_at: Some(state.version()),
    };
    state.waiters.insert(position, waiter);
    // The end of this flow must not remove the collections that a later holder has in its variables.
    if std::mem::take(&mut row.moves_collections) {
        collection::remove_unbound_of(txn, object, &mut state);
    }
    txn.put::<Objects>(object, &state);

    row.is_key_waiter = true;
    row.waiting_build = deploy_wakeup::build_mark(txn)?;
    row.mailbox_seq = None;
    start::rest(txn, id, row, Status::Suspended(awaiting));
    txn.emit(Effect::Abort { invocation: id, object: Some(object.clone()) });
    mailbox::leave(txn, object, place, false)
}

/// Fails the wait. The flow keeps its key.
fn refuse(txn: &mut Txn<'_>, object: &ObjectId, id: InvocationId, row: &mut InvocationRow, completion: u32) {
    let text = format!("{KEY_WAITERS_MAX} flows of {object} wait in `cx.until`, and no further one can; retry later");
    let result = NotificationResult::Failure(Failure::new(u32::from(OVERLOADED.0), text));
    let refusal = Notification { id: Some(NotificationId::Completion(completion)), result: Some(result) };
    notify::append(txn, id, row, RawMessage::new(Code::KEY_RELEASE_DONE, &refusal));
    start::start(txn, id, row);
}

/// Records that the conditions of `waits` are false on `version`. The caller writes the row.
#[inline]
pub(crate) fn note_false(state: &mut ObjectRow, waits: &[WaitId], version: StateVersion) {
    for waiter in &mut state.waiters {
        if waiter.false_at.is_some() && waits.contains(&waiter.wait) {
            waiter.false_at = Some(version);
        }
    }
}

/// Makes a flow that has freed its key due. Its attempt starts once it has the key again.
#[cold]
pub(crate) fn wake(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) {
    if !matches!(row.status, Some(Status::Suspended(_))) {
        row.status = Some(Status::Suspended(Awaiting::default()));
        txn.emit(Effect::WaitChanged { invocation: id });
    }
    txn.put::<Invocations>(&id, row);
    // The caller may hold the object's row, so that changes later.
    let object = row.target.as_ref().and_then(Target::exclusive_object);
    txn.key_reviews.extend(object.map(|object| Review::Woken(object, id)));
}

/// Gives the keys of idle objects to their due waiters.
#[inline]
pub(crate) fn settle(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    if txn.key_reviews.is_empty() {
        return Ok(());
    }
    for review in std::mem::take(&mut txn.key_reviews) {
        let (Review::Changed(object) | Review::Woken(object, _)) = &review;
        let Some(mut state) = txn.get::<Objects>(object)? else { continue };
        if let Review::Woken(_, id) = &review
            && let Some(position) = position(&state, *id)
        {
            state.waiters[position].false_at = None;
            txn.put::<Objects>(object, &state);
        }
        if state.is_idle() {
            offer_key(txn, object, &mut state, None)?;
        }
    }
    Ok(())
}

/// Gives the key to the first due waiter, and returns whether there is one.
///
/// The waiter takes the slot that the last holder has `left`, so it precedes every lane. An idle object has no such slot.
#[inline]
pub(crate) fn offer_key(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    state: &mut ObjectRow,
    left: Option<MailboxPosition>,
) -> Result<bool, ReadError> {
    let Some(waiter) = state.due_waiter() else { return Ok(false) };
    let unknown = || ReadError(format!("a flow that waits for {object} has no row"));
    let id = InvocationId::from_bytes(&waiter.invocation).ok_or_else(unknown)?;
    let mut row = txn.get::<Invocations>(&id)?.ok_or_else(unknown)?;

    mailbox::take_key(txn, object, state, id, &mut row, left);
    if matches!(row.status, Some(Status::Paused(_))) {
        txn.put::<Invocations>(&id, &row);
    } else {
        start::start(txn, id, &mut row);
    }
    // The host's copy of the mailbox lacks the new holder.
    txn.emit(Effect::StateChanged { object: object.clone() });
    Ok(true)
}

/// Returns whether a flow has got its key back and has issued no command since, so any state fits its journal.
pub(crate) fn is_still_asked(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    if !row.is_key_waiter {
        return Ok(false);
    }
    for index in (0..row.journal_len).rev() {
        if let Some(entry) = txn.get::<Journals>(&(id, index))?.filter(|entry| entry.code().is_command()) {
            return Ok(entry.code() == Code::KEY_RELEASE);
        }
    }
    Ok(false)
}

/// Removes a flow that ends from the waiters of its object.
#[cold]
pub(crate) fn forget(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    let Some(object) = row.target.as_ref().and_then(Target::exclusive_object) else { return Ok(()) };
    let Some(mut state) = txn.get::<Objects>(&object)? else { return Ok(()) };
    state.waiters.retain(|waiter| *waiter.invocation != id.to_bytes());
    txn.put::<Objects>(&object, &state);
    if state.is_unused() && (state.deleted || state.is_stateless() && state.collections.is_empty()) {
        edit::forget_emptied(txn, &object)?;
        // The host still has the version of the row.
        txn.emit(Effect::StateChanged { object });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
