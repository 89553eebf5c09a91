//! Stores the claims on unique values, in the partition of each value. A request never waits.
//!
//! This partition needs no definition of the index, so claims hold from the first turn of new code on.

use abide_model::command::{OutboxBody, Outcome, Response, Sink};
use abide_model::id::ObjectId;
use abide_model::index::claim::{ClaimAction, ClaimMessage, UniqueValue};
use abide_model::protocol::Failure;
use abide_model::table::{Claims, Duplicates, Empty};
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
    sink: Sink,
) -> Result<(), ReadError> {
    let action = ClaimAction::Reserve.into();
    let message = ClaimMessage { action, value, holder: object.key.clone(), sink: Some(sink) };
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
    let message = ClaimMessage { action: action.into(), value, holder: object.key.clone(), sink: None };
    route::send(txn, OutboxBody::Claim(Box::new(message)))
}

pub(crate) fn take<V: View>(txn: &mut Txn<'_, V>, message: ClaimMessage) -> Result<(), ReadError> {
    let action = message.action();
    let ClaimMessage { value, holder, sink, .. } = message;
    let claim = (value, holder);
    let (from, to) = value.bounds();
    let others = txn.first_keys::<Claims>(&from, &to, HOLDERS_READ)?.iter().filter(|other| **other != claim).count();
    let had_claim = txn.get::<Claims>(&claim)?.is_some();
    let has_claim = match action {
        ClaimAction::Reserve => others == 0,
        ClaimAction::Record => true,
        ClaimAction::Release => false,
    };
    if has_claim && !had_claim {
        txn.insert::<Claims>(&claim, &Empty {});
        if others == 1 {
            txn.put::<Duplicates>(&value, &Empty {});
        }
    } else if had_claim && !has_claim {
        txn.delete::<Claims>(&claim);
        if others == 1 {
            txn.delete::<Duplicates>(&value);
        }
    }
    if sink.is_none() {
        return Ok(());
    }
    // The turn words its own failure, because only it knows the field.
    let outcome = if has_claim { Outcome::success(Bytes::new()) } else { Outcome::failure(Failure::default()) };
    route::send(txn, OutboxBody::Response(Response { sink, outcome: Some(outcome), callee: Bytes::new() }))
}
