//! Applies the result of a turn.
//!
//! A direct turn ran before its request was in the log, and carries that request. Any other turn was accepted earlier.
//!
//! | case | result |
//! |---|---|
//! | the turn exceeds a limit | a direct turn is refused, and any other fails; its changes are dropped |
//! | the state would exceed its limit | fails with 413; its changes are dropped |
//! | direct turn with a duplicate id | answered by the earlier invocation; its changes are dropped |
//! | direct turn on a free key and the applied state | changes, messages and outcome take effect |
//! | any other direct turn | the request enters the mailbox and runs again; the activation is invalid |
//! | queued turn that holds the key, on the applied state | changes, messages and outcome take effect |
//! | such a turn, direct or queued, with a later part or a new unique value | it is [`prepared`]; the activation is invalid |
//! | such a turn that would overtake a postponed transaction | dropped; see [`transaction_order`] |
//! | any other queued turn | dropped; the invocation keeps its place in the mailbox |
//! | turn of a key that is being erased | dropped; a direct one is held and runs again, and an earlier one is erased |
//! | direct shared turn that names an outdated state | dropped; it runs again |
//! | any other turn that is not exclusive | messages and outcome take effect once |

use abide_model::command::{Access, Form, Invoke, Outcome, Target, Turn};
use abide_model::effect::{Answer, Effect};
use abide_model::error::{INVALID_REQUEST, TOO_LARGE};
use abide_model::id::{ActivationId, InvocationId, Millis, ObjectId};
use abide_model::limits;
use abide_model::protocol::Failure;
use abide_model::table::{Invocations, ObjectRow, Objects, Status};
use abide_model::transaction::Obstacle;
use abide_model::view::ReadError;
use bytes::Bytes;

use crate::rule::accept::{self, First};
use crate::rule::complete::{EndCause, Record};
use crate::rule::index::unique;
use crate::rule::{
    caller, collection, complete, erasure, import_source, mailbox, postpone, prepared, removal, state, state_size,
    transaction_order, transaction_part, turn_record,
};
use crate::txn::Txn;

pub(super) fn apply(txn: &mut Txn<'_>, request: u64, mut turn: Turn) -> Result<(), ReadError> {
    let Some(id) = InvocationId::from_bytes(&turn.id) else {
        return malformed(txn, request, "the invocation id is malformed");
    };
    match turn.accept.take() {
        Some(invoke) => direct(txn, request, id, *invoke, turn),
        None => from_mailbox(txn, id, turn),
    }
}

/// Returns the failure of a turn that exceeds a limit.
fn excess(turn: &Turn, sizes: &limits::SizeLimits) -> Option<Failure> {
    let too_large = |what: String| Some(Failure::new(u32::from(TOO_LARGE.0), what));
    let messages = turn.sends.len() + turn.cancels.len() + turn.awakeables.len();
    if messages > limits::SENDS_PER_TURN_MAX {
        return too_large(format!("the turn sends {messages} messages, more than allowed"));
    }
    state::excess(&turn.changes, sizes).and_then(too_large)
}

/// Returns the failure of a turn that grows the state of its object past the limit.
fn state_excess(
    txn: &Txn<'_>,
    object: Option<(&ObjectId, &ObjectRow)>,
    turn: &Turn,
) -> Result<Option<Failure>, ReadError> {
    let Some((object, row)) = object else { return Ok(None) };
    if !turn.collections.is_empty()
        && let Some(failure) = collection::excess(row, &turn.collections)
    {
        return Ok(Some(failure));
    }
    state_size::excess(txn, object, row, &turn.changes, false)
}

fn direct(txn: &mut Txn<'_>, request: u64, id: InvocationId, invoke: Invoke, turn: Turn) -> Result<(), ReadError> {
    let object = invoke.target.as_ref().and_then(Target::exclusive_object);
    let valid =
        accept::validate(&invoke, txn.sizes()).and_then(|(accepted, target)| match excess(&turn, txn.sizes()) {
            Some(failure) => Err(failure),
            None if accepted != id => {
                Err(Failure::new(u32::from(INVALID_REQUEST.0), "the turn and its request have different ids"))
            }
            None => Ok(target),
        });
    let target = match valid {
        Ok(target) => target,
        Err(failure) => {
            reject(txn, object, &turn);
            return accept::refuse(txn, request, &invoke, failure);
        }
    };
    // Nothing of such an invocation is kept, so it cannot be a known duplicate: skip the lookup.
    let leaves_no_record =
        invoke.idempotency_key.is_none() && invoke.retention_ms == 0 && invoke.journal_retention_ms == 0;
    if !leaves_no_record && accept::answer_if_known(txn, request, id, &invoke)? {
        reject(txn, object, &turn);
        return Ok(());
    }
    let is_due_turn = target.form() == Form::Turn && Millis(invoke.execute_at) <= txn.now();
    let state = object.as_ref().map(|object| txn.get::<Objects>(object)).transpose()?.map(Option::unwrap_or_default);
    // The host runs ahead of the log. Its result counts only if no other invocation holds the key or has changed the
    // state.
    let ran_in_order = state.as_ref().is_none_or(|state| state.is_idle() && turn.base == Some(state.version()));
    if !(is_due_turn && ran_in_order)
        || erasure::is_active(txn, target)
        || import_source::is_away(txn, target)?
        || is_outdated_read(txn, target, &turn)?
    {
        // Before the Enqueued effect, so that the host does not run it on the invalid state.
        reject(txn, object, &turn);
        return accept::accept(txn, request, invoke, First::Due);
    }
    if object.is_some() && (target.part.is_some() || !turn.unique.is_empty()) {
        // The turn may have to wait, so it needs a row and the key. Its record still counts, which saves a commit.
        reject(txn, object, &turn);
        accept::accept(txn, request, invoke, First::Due)?;
        return from_mailbox(txn, id, Turn { incarnation: 0, ..turn });
    }
    txn.emit(Effect::Accepted { request, invocation: id, known: false, execute_at: None });
    if let Some(failure) = state_excess(txn, object.as_ref().zip(state.as_ref()), &turn)? {
        reject(txn, object, &turn);
        return complete::complete_at_once(txn, id, invoke, Outcome::failure(failure));
    }
    turn_record::commit(txn, id, object.as_ref().zip(state), &turn, invoke.state_ttl_ms, caller::of(txn, &invoke))?;
    if let Some(removed) = turn.removal {
        removal::carry_out(txn, id, target, *removed)?;
    }
    complete::complete_at_once(txn, id, invoke, turn.outcome.unwrap_or_default())
}

/// Returns whether a shared turn read a state that has changed since. Its stored result could hold erased data.
///
/// A shared turn names its state only from level 13 on.
fn is_outdated_read(txn: &Txn<'_>, target: &Target, turn: &Turn) -> Result<bool, ReadError> {
    let Some(base) = turn.base.filter(|_| target.access() == Access::Shared) else { return Ok(false) };
    let Some(object) = target.object() else { return Ok(false) };
    Ok(txn.get::<Objects>(&object)?.unwrap_or_default().version() != base)
}

fn from_mailbox(txn: &mut Txn<'_>, id: InvocationId, turn: Turn) -> Result<(), ReadError> {
    let Some(row) = txn.get::<Invocations>(&id)? else {
        // The turn was cancelled or killed, and the host has received an `Abort`. If the turn changed state, all later
        // records of its activation fail the version check, because no other writer can produce that version.
        return Ok(());
    };
    let object = row.target.as_ref().and_then(Target::exclusive_object);
    if erasure::erase_if_covered(txn, id, &row)? {
        reject(txn, object, &turn);
        return Ok(());
    }
    // The record may be late: the invocation may be paused by now, may have become a flow, or its id may be reused.
    let awaits_turn = matches!(row.status, Some(Status::Running(_) | Status::Queued(_)))
        && row.is_incarnation(turn.incarnation)
        && !accept::can_listen(&row);
    let state = object.as_ref().map(|object| txn.get::<Objects>(object)).transpose()?.map(Option::unwrap_or_default);
    let holds = |state: &ObjectRow| mailbox::holds(state, &row) && turn.base == Some(state.version());
    if !awaits_turn || !state.as_ref().is_none_or(holds) {
        reject(txn, object, &turn);
        return Ok(());
    }
    if transaction_order::must_wait(txn, id, &row)? {
        reject(txn, object, &turn);
        return transaction_order::park(txn, id, row);
    }
    let failure = excess(&turn, txn.sizes())
        .or(state_excess(txn, object.as_ref().zip(state.as_ref()), &turn)?)
        .or_else(|| transaction_part::excess(&row, turn.outcome.as_ref()));
    if let Some(failure) = failure {
        // A retry would exceed the limit again, so the invocation fails.
        reject(txn, object, &turn);
        return complete::complete(txn, id, &row, Outcome::failure(failure), EndCause::Flow, Record::Retained);
    }
    if let Some(failure) = unique::add_missing(txn, &turn) {
        reject(txn, object, &turn);
        return postpone::or_fail(txn, id, &row, failure, Some(Obstacle::MissingCode));
    }
    let reservations = match &object {
        Some(object) if !turn.unique.is_empty() => unique::reservations(txn, object, &turn)?,
        _ => Vec::new(),
    };
    let has_successor = transaction_part::of(&row).is_some_and(|part| !part.later.is_empty());
    if (has_successor || !reservations.is_empty()) && !turn.outcome.as_ref().is_some_and(Outcome::is_failure) {
        reject(txn, object, &turn);
        if let Some(failure) = unique::refuse_unchecked(txn, &reservations) {
            return postpone::or_complete(txn, id, &row, Outcome::failure(failure), Some(Obstacle::IndexBuild));
        }
        return prepared::begin(txn, id, row, turn, reservations);
    }
    turn_record::commit(txn, id, object.as_ref().zip(state), &turn, row.state_ttl_ms, &row.caller)?;
    if let (Some(removed), Some(target)) = (turn.removal, &row.target) {
        removal::carry_out(txn, id, target, *removed)?;
    }
    let outcome = transaction_part::with_results(txn, &row, turn.outcome.unwrap_or_default(), &Bytes::new());
    complete::complete(txn, id, &row, outcome, EndCause::Turn, Record::Retained)
}

/// Makes the host drop the activation, because its state includes the changes of this turn.
fn reject(txn: &mut Txn<'_>, object: Option<ObjectId>, turn: &Turn) {
    if let Some(object) = object {
        txn.emit(Effect::TurnRejected { object, activation: ActivationId(turn.activation) });
    }
}

fn malformed(txn: &mut Txn<'_>, request: u64, what: &str) -> Result<(), ReadError> {
    txn.emit(Effect::Answered { request, answer: Answer::Refused(Failure::new(u32::from(INVALID_REQUEST.0), what)) });
    Ok(())
}

#[cfg(test)]
mod tests;
