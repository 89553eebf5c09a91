//! An operator's edit of an object's state.
//!
//! An edit must not overtake accepted invocations or change the state under a running flow, so it queues as an
//! exclusive invocation. Operators can list, cancel and await it like any other. An edit after a sleeping flow waits
//! until that flow ends. The machine applies an edit as soon as it reaches the front of the mailbox. Only a
//! [`restore`] overtakes the mailbox, and can hold the key between commands.
//!
//! | case | result |
//! |---|---|
//! | the edit is malformed, exceeds a limit, or its target has no state | refused at acceptance |
//! | the object is idle, or is a workflow, which has no mailbox | applied at acceptance |
//! | the turn that holds the key waits because it cannot read the state | applied at acceptance |
//! | the mailbox is not empty | queues like a turn, and can be cancelled or killed like one |
//! | the state differs from the expected one | fails with 409 |
//! | the state would exceed its limit | fails with 413 |
//! | the edit gives a unique field a new value, and is no migration | fails with 422 |
//! | the edit would remove a collection of a running workflow | fails with 409 |
//! | the edit names entries that cannot be changed | fails with 404 or 409 |
//! | otherwise | writes a new version of the state, and succeeds with an empty result |
//! | no field remains, and the object becomes idle | the object's row is removed too |

mod entries;
pub(crate) mod restore;

use abide_model::collection::EntryEdit;
use abide_model::command::{Form, MigrationMark, Outcome, Priority, StateEdit, Target};
use abide_model::error::STATE_MISMATCH;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::limits::SizeLimits;
use abide_model::protocol::Failure;
use abide_model::table::{Failures, InvocationRow, Invocations, MailboxPosition, ObjectRow, Objects, Status};
use abide_model::view::ReadError;
use abide_model::wording::EXPECTED_VERSION;
use bytes::Bytes;
use prost::Message;

use super::complete::{self, EndCause, Record};
use super::index::unique;
use super::mailbox::KeyHolder;
use super::{collection, key_wait, mailbox, removal, state, state_size};
use crate::history;
use crate::txn::Txn;

/// The failure code of an edit that expected another state.
const CONFLICT: u32 = 409;
/// Most messages of normal priority that a repair overtakes. One command reads them all.
const OVERTAKEN_MAX: u64 = 10_000;

/// The result of applying an edit.
pub(crate) struct EditResult {
    pub(crate) outcome: Outcome,
    /// Whether the edit left the object without fields.
    pub(crate) emptied: bool,
}

/// Returns the object whose state an invocation of [`abide_model::command::Form::Edit`] edits.
pub(crate) fn object(target: &Target) -> Option<ObjectId> {
    target.writable_object().or_else(|| target.workflow_object())
}

/// Decodes and validates the input of an edit.
pub(crate) fn read(input: &Bytes, sizes: &SizeLimits) -> Result<StateEdit, String> {
    let edit = StateEdit::decode(input.clone()).map_err(|error| format!("the state edit does not decode: {error}"))?;
    state::excess(&edit.changes, sizes).map_or(Ok(edit), Err)
}

/// Returns whether the mailbox cannot advance without an edit. The holder has committed nothing since it got the key.
pub(crate) fn is_repair(txn: &Txn<'_>, object: &ObjectId, state: &ObjectRow) -> Result<bool, ReadError> {
    let holder = mailbox::holder(txn, object, state)?.filter(|_| txn.has_level(history::STATE_READERS));
    let Some(KeyHolder { id, row }) = holder else { return Ok(false) };
    let is_turn = row.target.as_ref().is_some_and(|target| target.form() == Form::Turn);
    let rests = matches!(row.status, Some(Status::BackingOff(_) | Status::Paused(_)));
    let is_stuck = rests && (is_turn || key_wait::is_still_asked(txn, id, &row)?);
    let last_failure = txn.get::<Failures>(&id)?.and_then(|mut failures| failures.attempts.pop()?.failure);
    // An unreadable entry is a panic, so only its text has the code.
    let is_mismatch = |failure: Failure| {
        let has_code = !is_turn && failure.code == u32::from(STATE_MISMATCH.0);
        has_code || failure.message.contains(&STATE_MISMATCH.to_string())
    };
    Ok(is_stuck && last_failure.is_some_and(is_mismatch) && !has_queued_edit(txn, object, state)?)
}

/// An earlier edit would overwrite a repair that has overtaken it. A mailbox that is too long to search may have one.
fn has_queued_edit(txn: &Txn<'_>, object: &ObjectId, state: &ObjectRow) -> Result<bool, ReadError> {
    let class = Priority::Normal;
    let lane = state.lane(class);
    if lane.tail - lane.head > OVERTAKEN_MAX {
        return Ok(true);
    }
    for seq in lane.head..lane.tail {
        let Some(id) = mailbox::at(txn, object, MailboxPosition { class, seq })? else { continue };
        if txn.get::<Invocations>(&id)?.and_then(|row| row.target).is_some_and(|target| target.form() == Form::Edit) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Applies and completes an edit that need not queue.
pub(crate) fn at_once(
    txn: &mut Txn<'_>,
    id: InvocationId,
    object: &ObjectId,
    row: &InvocationRow,
    input: &Bytes,
) -> Result<(), ReadError> {
    let edited = carry_out(txn, object, row, input)?;
    if edited.emptied {
        forget_emptied(txn, object)?;
    }
    complete::complete(txn, id, row, edited.outcome, EndCause::Edit, Record::Retained)
}

/// Changes the state, if it is the expected one.
pub(crate) fn carry_out(
    txn: &mut Txn<'_>,
    object: &ObjectId,
    row: &InvocationRow,
    input: &Bytes,
) -> Result<EditResult, ReadError> {
    if let Some(restore) = restore::StateRestore::read(object, input) {
        return Ok(EditResult { outcome: restore.carry_out(txn, row, &[])?, emptied: false });
    }
    // The entry that accepted the edit may have had a newer format than this one.
    let edit = read(input, &SizeLimits::NEWEST)
        .map_err(|error| ReadError(format!("an edit of {object} was accepted, but {error}")))?;
    let stored = txn.get::<Objects>(object)?.unwrap_or_default();
    let version = stored.version();
    let expires_at = stored.expires_at;
    if let Some(expected) = edit.expected.filter(|expected| *expected != version) {
        let text = format!(
            "the state of {object} has version {} by writer {}, not the {EXPECTED_VERSION} {} by writer {}; \
             read it again",
            version.version, version.writer, expected.version, expected.writer
        );
        return Ok(EditResult { outcome: Outcome::failure(Failure::new(CONFLICT, text)), emptied: false });
    }
    if let Some(failure) = state_size::excess(txn, object, &stored, &edit.changes, edit.replace)? {
        return Ok(EditResult { outcome: Outcome::failure(failure), emptied: false });
    }
    // Nodes mark an edit only at level 14, so no older build applies one.
    let is_migration = MigrationMark::decode(input.clone()).is_ok_and(|mark| mark.is_migration);
    if !is_migration
        && let Some(failure) = unique::refuse_unprepared(txn, unique::stored(txn, object), object, &edit.changes)?
    {
        return Ok(EditResult { outcome: Outcome::failure(failure), emptied: false });
    }
    if let Some(field) =
        collection::dangling(txn, &stored, &edit.changes).filter(|_| txn.has_level(history::COLLECTIONS))
    {
        let text =
            format!("field `{field}` of {object} refers to a collection that no longer exists; read the state again");
        return Ok(EditResult { outcome: Outcome::failure(Failure::new(CONFLICT, text)), emptied: false });
    }
    if txn.has_level(history::GUARDED_RUN_COLLECTIONS) && removes_collection_of_run(txn, object, &stored, &edit)? {
        let text = format!(
            "the edit would remove a map or log of {object}, whose run still writes to it; wait for the run, or kill it"
        );
        return Ok(EditResult { outcome: Outcome::failure(Failure::new(CONFLICT, text)), emptied: false });
    }
    // Nodes accept edits of entries only at level 13, so no older build applies one.
    if let Some(edit) = EntryEdit::decode(input.clone()).ok().filter(|edit| !edit.entries.is_empty())
        && let Err(failure) = entries::write(txn, object, stored, edit)?
    {
        return Ok(EditResult { outcome: Outcome::failure(failure), emptied: false });
    }
    if edit.replace {
        state::clear(txn, object)?;
    }
    if state::write(txn, object, &edit.changes)? {
        collection::remove_unbound(txn, object)?;
    }
    state::publish(txn, object, row.state_ttl_ms, "")?;
    if is_migration {
        state::keep_expiry(txn, object, expires_at)?;
    }
    let emptied = edit.replace && state::names(txn, object)?.is_empty();
    if emptied {
        removal::note_end(txn, object);
    }
    Ok(EditResult { outcome: Outcome::success(Bytes::new()), emptied })
}

/// The run would add its later entries to a collection without a field, so they would be lost.
fn removes_collection_of_run(
    txn: &Txn<'_>,
    object: &ObjectId,
    stored: &ObjectRow,
    edit: &StateEdit,
) -> Result<bool, ReadError> {
    let mut collections = stored.collections.clone();
    if edit.replace {
        collections.iter_mut().for_each(|collection| collection.field = None);
    }
    collection::bind(txn, &mut collections, &edit.changes);
    let removes_any = collections.iter().any(|collection| collection.field.is_none());
    Ok(removes_any && txn.get::<Invocations>(&InvocationId::workflow(&object.service, &object.key))?.is_some())
}

/// Removes the row of an object that an edit left without fields, unless the object is still in use.
pub(crate) fn forget_emptied(txn: &mut Txn<'_>, object: &ObjectId) -> Result<(), ReadError> {
    match txn.get::<Objects>(object)? {
        Some(row) if row.is_unused() => state::forget_row(txn, object, &row),
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests;
