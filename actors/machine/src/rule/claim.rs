//! Stores the claims on unique values, in the partition of each value. A request never waits.
//!
//! This partition needs no definition of the index, so claims hold from the first turn of new code on.

use abide_model::command::{OutboxBody, Outcome, Response, Sink};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::index::claim::{ClaimAction, ClaimMessage, ClaimRow, UniqueValue};
use abide_model::level;
use abide_model::protocol::Failure;
use abide_model::table::{Claims, Duplicates, Empty};
use abide_model::transaction::Obstacle;
use abide_model::view::{ReadError, View};
use bytes::Bytes;

use super::route;
use crate::txn::Txn;

/// Holders that a message reads: its own, and two others, which are still duplicates without it.
const HOLDERS_READ: usize = 3;

pub(crate) fn reserve<V: View>(
    txn: &mut Txn<'_, V>,
    value: UniqueValue,
    object: &ObjectId,
    transaction: InvocationId,
    sink: Sink,
) -> Result<(), ReadError> {
    let action = ClaimAction::Reserve.into();
    let is_named = txn.has_level(level::POSTPONED_TURNS);
    let reserved_by = if is_named { Bytes::copy_from_slice(&transaction.to_bytes()) } else { Bytes::new() };
    let message = ClaimMessage { action, value, holder: object.key.clone(), sink: Some(sink), reserved_by };
    route::send(txn, OutboxBody::Claim(Box::new(message)))
}

/// Records or releases a claim. Does nothing without a value.
pub(crate) fn send<V: View>(
    txn: &mut Txn<'_, V>,
    action: ClaimAction,
    value: Option<UniqueValue>,
    object: &ObjectId,
) -> Result<(), ReadError> {
    let Some(value) = value else { return Ok(()) };
    let message = ClaimMessage { action: action.into(), value, holder: object.key.clone(), ..ClaimMessage::default() };
    route::send(txn, OutboxBody::Claim(Box::new(message)))
}

pub(crate) fn take<V: View>(txn: &mut Txn<'_, V>, message: ClaimMessage) -> Result<(), ReadError> {
    let action = message.action();
    let ClaimMessage { value, holder, sink, reserved_by, .. } = message;
    let claim = (value, holder);
    let (from, to) = value.bounds();
    let mut rivals = txn.first_keys::<Claims>(&from, &to, HOLDERS_READ)?;
    rivals.retain(|other| *other != claim);
    let others = rivals.len();
    let row = ClaimRow { reserved_by };
    let stored = txn.get::<Claims>(&claim)?;
    let had_claim = stored.is_some();
    let has_claim = match action {
        ClaimAction::Reserve => others == 0,
        ClaimAction::Record => true,
        ClaimAction::Release => false,
    };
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
    if sink.is_none() {
        return Ok(());
    }
    let outcome =
        if has_claim { Outcome::success(Bytes::new()) } else { Outcome::failure(refusal(txn, &row, &rivals)?) };
    route::send(txn, OutboxBody::Response(Response { sink, outcome: Some(outcome), callee: Bytes::new() }))
}

/// Returns a failure without a message, because only the turn knows the field.
fn refusal<V: View>(txn: &Txn<'_, V>, own: &ClaimRow, rivals: &[(UniqueValue, String)]) -> Result<Failure, ReadError> {
    let [rival] = rivals else { return Ok(Failure::default()) };
    // Two parts of one transaction would meet again at every try.
    let may_fail = txn.get::<Claims>(rival)?.is_some_and(|rival| !rival.reserved_by.is_empty() && rival != *own);
    Ok(if may_fail { Obstacle::Reservation.mark(Failure::default()) } else { Failure::default() })
}
