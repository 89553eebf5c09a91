//! Keeps the order of sent transactions with the same objects and priority, although a postponed one frees its keys.
//!
//! | event | result |
//! |---|---|
//! | a sent transaction is postponed | it starts a [line](abide_model::transaction::LineRow), or keeps its place |
//! | another one has run its first part | its record is dropped, and it is parked in the line, outside of the mailbox |
//! | the oldest member ends | the next members enter the mailbox again |
//! | the line is [full](refuse_if_full) | further transactions on its objects are refused, as by a full mailbox |
//!
//! Members join while they hold their first key, so a line has the order of that mailbox. Transactions with other
//! objects pass, because one paused customer would otherwise stop all payments of a shop.

use abide_model::command::Target;
use abide_model::error::MAILBOX_FULL;
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use abide_model::table::{Counts, Empty, Group, InvocationRow, Invocations, Status, StatusKind, TransactionLines};
use abide_model::transaction::{LineRow, line_anchor};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::{postpone, transaction_part};
use crate::history;
use crate::txn::Txn;

/// The members that may queue at once. A single one per trip through a busy mailbox might never drain the line.
const QUEUED_MEMBERS_MAX: usize = 16;

/// Returns `None` unless `row` is the first part of a sent transaction.
#[inline]
fn anchor_of(row: &InvocationRow) -> Option<InvocationId> {
    let is_ordered = transaction_part::of(row)?.is_first() && postpone::is_sent(row);
    row.target.as_ref().filter(|_| is_ordered).map(line_anchor)
}

/// Returns whether an earlier transaction must end first.
#[inline]
pub(crate) fn must_wait(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<bool, ReadError> {
    let Some(anchor) = anchor_of(row) else { return Ok(false) };
    Ok(txn.get::<TransactionLines>(&anchor)?.is_some_and(|ends| ends.next != link_to(id)))
}

/// Returns the refusal for a transaction with a line, if its first handler and key have `mailbox_max` pending
/// invocations. All their lines share this limit, but transactions without a line still pass.
#[inline]
pub(super) fn refuse_if_full(txn: &Txn<'_>, first: &Target) -> Result<Option<Failure>, ReadError> {
    if first.part.is_none() || txn.get::<TransactionLines>(&line_anchor(first))?.is_none() {
        return Ok(None);
    }
    let pending = Group {
        status: StatusKind::Queued,
        service: first.service.clone(),
        handler: first.handler.clone(),
        code: 0,
        detail: first.key.clone().unwrap_or_default(),
    };
    let limit = txn.quotas.mailbox;
    if txn.get::<Counts>(&pending)?.is_none_or(|row| row.count < limit) {
        return Ok(None);
    }
    let text = format!("too many transactions wait for an earlier one on the same objects ({limit}); retry later");
    Ok(Some(Failure::new(u32::from(MAILBOX_FULL.0), text)))
}

pub(super) fn on_postponed(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    if txn.has_level(history::ORDERED_TRANSACTIONS) { join(txn, id, row) } else { Ok(()) }
}

/// Takes a transaction that [`must_wait`] out of its mailbox.
pub(crate) fn park(txn: &mut Txn<'_>, id: InvocationId, row: InvocationRow) -> Result<(), ReadError> {
    join(txn, id, &row)?;
    update(txn, id, |member| member.is_parked = true)?;
    transaction_part::forget_deadline(txn, id, &row)?;
    postpone::step_aside(txn, id, row, Status::Queued(Empty {}))
}

fn join(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    let Some(anchor) = anchor_of(row) else { return Ok(()) };
    if txn.get::<TransactionLines>(&id)?.is_some() {
        return Ok(());
    }
    let last = txn.get::<TransactionLines>(&anchor)?.map_or(Ok(anchor), |ends| follow(&ends.previous))?;
    txn.put::<TransactionLines>(&id, &LineRow { previous: link_to(last), next: link_to(anchor), is_parked: false });
    update(txn, last, |last| last.next = link_to(id))?;
    update(txn, anchor, |ends| ends.previous = link_to(id))
}

/// Removes an invocation that has ended and left its mailbox.
#[inline]
pub(super) fn leave(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    anchor_of(row).map_or(Ok(()), |anchor| unlink(txn, id, anchor))
}

fn unlink(txn: &mut Txn<'_>, id: InvocationId, anchor: InvocationId) -> Result<(), ReadError> {
    let Some(member) = txn.get::<TransactionLines>(&id)? else { return Ok(()) };
    txn.delete::<TransactionLines>(&id);
    let previous = follow(&member.previous)?;
    let next = follow(&member.next)?;
    if previous == next {
        txn.delete::<TransactionLines>(&anchor);
        return Ok(());
    }
    update(txn, previous, |previous| previous.next = member.next)?;
    update(txn, next, |next| next.previous = member.previous)?;
    if previous == anchor { queue_from(txn, next) } else { Ok(()) }
}

fn queue_from(txn: &mut Txn<'_>, mut id: InvocationId) -> Result<(), ReadError> {
    for _ in 0..QUEUED_MEMBERS_MAX {
        // Only the anchor is no invocation.
        let Some(mut row) = txn.get::<Invocations>(&id)? else { break };
        let member = txn.get::<TransactionLines>(&id)?.unwrap_or_default();
        if member.is_parked {
            update(txn, id, |member| member.is_parked = false)?;
            postpone::retry(txn, id, &mut row)?;
        }
        id = follow(&member.next)?;
    }
    Ok(())
}

fn update(txn: &mut Txn<'_>, id: InvocationId, change: impl FnOnce(&mut LineRow)) -> Result<(), ReadError> {
    let mut row = txn.get::<TransactionLines>(&id)?.unwrap_or_default();
    change(&mut row);
    txn.put::<TransactionLines>(&id, &row);
    Ok(())
}

fn link_to(id: InvocationId) -> Bytes {
    Bytes::copy_from_slice(&id.to_bytes())
}

fn follow(link: &[u8]) -> Result<InvocationId, ReadError> {
    InvocationId::from_bytes(link).ok_or_else(|| ReadError("a line of transactions has a malformed link".into()))
}
