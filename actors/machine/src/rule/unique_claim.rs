//! Stores the claims on unique values, in the partition of each value. A request never waits for a rival.
//!
//! This partition needs no definition of the index, so claims hold from the first turn of new code on.

use abide_model::command::{OutboxBody, Outcome, Response, Sink, Target};
use abide_model::id::{InvocationId, ObjectId, PartitionKey};
use abide_model::index::claim::{ClaimAction, ClaimMessage, ClaimRow, UniqueValue};
use abide_model::protocol::Failure;
use abide_model::table::key::KeyWriter;
use abide_model::table::{Claims, Duplicates, Empty, Invocations, Prepared, Table as _};
use abide_model::transaction::Obstacle;
use abide_model::view::ReadError;
use bytes::Bytes;

use super::index::unique;
use super::{route, transaction_part};
use crate::history;
use crate::txn::Txn;

/// Holders that a message reads: its own, and two others, which are still duplicates without it.
const HOLDERS_READ: usize = 3;
/// Prepared turns of one key that a flush reads. Each object type has at most one.
const PREPARED_READ_MAX: usize = 256;

pub(crate) fn reserve(
    txn: &mut Txn<'_>,
    value: UniqueValue,
    object: &ObjectId,
    transaction: InvocationId,
    sink: Sink,
) -> Result<(), ReadError> {
    let action = ClaimAction::Reserve.into();
    let is_named = txn.has_level(history::POSTPONED_TURNS);
    let reserved_by = if is_named { Bytes::copy_from_slice(&transaction.to_bytes()) } else { Bytes::new() };
    let message =
        ClaimMessage { action, value, holder: object.key.clone(), sink: Some(sink), reserved_by, rival_key: 0 };
    route::send(txn, OutboxBody::Claim(Box::new(message)))
}

/// Records or releases a claim. Does nothing without a value.
pub(crate) fn send(
    txn: &mut Txn<'_>,
    action: ClaimAction,
    value: Option<UniqueValue>,
    object: &ObjectId,
) -> Result<(), ReadError> {
    let Some(value) = value else { return Ok(()) };
    let message = ClaimMessage { action: action.into(), value, holder: object.key.clone(), ..ClaimMessage::default() };
    route::send(txn, OutboxBody::Claim(Box::new(message)))
}

pub(crate) fn take(txn: &mut Txn<'_>, mut message: ClaimMessage) -> Result<(), ReadError> {
    let action = message.action();
    if action == ClaimAction::Flush {
        let next = if is_being_released(txn, &message)? { ClaimAction::Defer } else { ClaimAction::Recheck };
        message.set_action(next);
        return route::send(txn, OutboxBody::Claim(Box::new(message)));
    }
    if action == ClaimAction::Defer {
        return send_outcome(txn, message.sink, Outcome::failure(Obstacle::Reservation.mark(Failure::default())));
    }
    let (from, to) = message.value.bounds();
    let mut rivals = txn.first_keys::<Claims>(&from, &to, HOLDERS_READ)?;
    rivals.retain(|(_, holder)| *holder != message.holder);
    // A recheck stores nothing, because its turn may have ended and released the value meanwhile.
    if action != ClaimAction::Recheck {
        store(txn, &message, rivals.len())?;
    }
    if message.sink.is_none() { Ok(()) } else { respond(txn, message, &rivals) }
}

/// Returns whether the rival gives up the value in another transaction, whose last part may have committed.
///
/// A turn that awaits a reservation is undecided. It does not count, so two turns that swap values never wait in a cycle.
fn is_being_released(txn: &Txn<'_>, flush: &ClaimMessage) -> Result<bool, ReadError> {
    let mut prefix = KeyWriter::new(Prepared::TAG);
    prefix.u64(flush.rival_key);
    let (from, to) = prefix.prefix_bounds();
    for id in txn.first_keys::<Prepared>(&from, &to, PREPARED_READ_MAX)? {
        if let Some(turn) = txn.get::<Prepared>(&id)?.filter(|turn| turn.awaited_reservation().is_none())
            && let Some(row) = txn.get::<Invocations>(&id)?
            && transaction_part::of(&row)
                .is_some_and(|part| part.transaction_id(id).to_bytes()[..] != flush.reserved_by[..])
            && let Some(object) = row.target.as_ref().and_then(Target::object)
            && unique::releases(txn, &object, &turn.record, flush.value)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Adds or removes the claim of `message`, beside those of `others` objects.
fn store(txn: &mut Txn<'_>, message: &ClaimMessage, others: usize) -> Result<(), ReadError> {
    let ClaimMessage { value, holder, reserved_by, .. } = message.clone();
    let claim = (value, holder);
    let row = ClaimRow { reserved_by };
    let stored = txn.get::<Claims>(&claim)?;
    let had_claim = stored.is_some();
    let action = message.action();
    let has_claim = action == ClaimAction::Record || (action == ClaimAction::Reserve && others == 0);
    if has_claim && !had_claim {
        txn.insert::<Claims>(&claim, &row);
        if others == 1 {
            txn.put::<Duplicates>(&value, &Empty {});
        }
    } else if had_claim && !has_claim {
        txn.delete::<Claims>(&claim);
        if others == 1 {
            txn.delete::<Duplicates>(&value);
        }
    } else if stored.is_some_and(|stored| stored != row) {
        txn.put::<Claims>(&claim, &row);
    }
    Ok(())
}

/// Responds to a reservation. A failure has no message, because only the turn knows the field.
fn respond(txn: &mut Txn<'_>, mut message: ClaimMessage, rivals: &[(UniqueValue, String)]) -> Result<(), ReadError> {
    let is_recheck = message.action() == ClaimAction::Recheck;
    let refusal = Failure::default();
    let outcome = match rivals {
        [] if is_recheck => Outcome::failure(Obstacle::Release.mark(refusal)),
        [] => Outcome::success(Bytes::new()),
        [rival @ (_, key)] => {
            let ClaimRow { reserved_by } = txn.get::<Claims>(rival)?.unwrap_or_default();
            let is_stored = reserved_by.is_empty();
            // A request names its transaction only from `history::POSTPONED_TURNS` on.
            if is_stored && !is_recheck && !message.reserved_by.is_empty() {
                message.set_action(ClaimAction::Flush);
                message.rival_key = PartitionKey::of(key).0;
                return route::send(txn, OutboxBody::Claim(Box::new(message)));
            }
            // Two parts of one transaction would meet again at every try.
            let is_final = is_stored || reserved_by == message.reserved_by;
            Outcome::failure(if is_final { refusal } else { Obstacle::Reservation.mark(refusal) })
        }
        _ => Outcome::failure(refusal),
    };
    send_outcome(txn, message.sink, outcome)
}

fn send_outcome(txn: &mut Txn<'_>, sink: Option<Sink>, outcome: Outcome) -> Result<(), ReadError> {
    route::send(txn, OutboxBody::Response(Response { sink, outcome: Some(outcome), callee: Bytes::new() }))
}
