//! Describes the parts of transactions, and the turns that wait for their commit.

use std::ops::ControlFlow;

use abide_api::{Cause, Content, PartSummary, TransactionSummary};
use abide_model::command::{Invoke, Target};
use abide_model::error::{HANDLER_HELD, INDEX_NOT_READY, KEY_BUSY, VALUE_TAKEN};
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionKey};
use abide_model::table::{Group, InvocationRow, Invocations, Objects, Prepared, Status, Table, TransactionLines};
use abide_model::transaction::{DEADLOCK_NOTE, PartAddress, line_anchor};
use abide_model::view::{RawView, ReadError, RowKey, View};

use crate::invocation::{name, time};
use crate::tally::oldest;
use crate::value::content;
use crate::{Budget, key_after, visit};

/// Returns the transaction of the invocation `id` without its inputs, or `None` if `target` is not a part.
#[must_use]
pub fn transaction_of(id: InvocationId, target: &Target) -> Option<Box<TransactionSummary>> {
    let link = target.part.as_ref().filter(|link| link.refusal.is_none())?;
    let own =
        PartSummary { position: link.position, target: target.to_string(), invocation_id: id.to_string(), input: None };
    let parts = std::iter::once(own).chain(link.later.iter().map(later_part)).collect();
    Some(Box::new(TransactionSummary { id: link.transaction_id(id).to_string(), parts }))
}

fn later_part(address: &PartAddress) -> PartSummary {
    PartSummary {
        position: address.position,
        target: address.target().to_string(),
        invocation_id: name(&address.id).unwrap_or_default(),
        input: None,
    }
}

pub(crate) fn add_inputs(transaction: &mut TransactionSummary, own: Content, later: &[Invoke]) {
    let inputs = std::iter::once(own).chain(later.iter().map(|part| content(&part.input)));
    for (part, input) in transaction.parts.iter_mut().zip(inputs) {
        part.input = Some(input);
    }
}

/// Returns the obstacle of a transaction that backs off although nothing is broken.
pub(crate) fn passing_obstacle(row: &InvocationRow) -> Option<&str> {
    let is_postponed = row.target.as_ref()?.part.is_some() && matches!(row.status, Some(Status::BackingOff(_)));
    let failure = row.last_failure.as_ref().filter(|_| is_postponed)?;
    let is_passing = [KEY_BUSY, HANDLER_HELD, INDEX_NOT_READY, VALUE_TAKEN].contains(&failure.stable_code()?);
    (is_passing && !failure.message.ends_with(DEADLOCK_NOTE)).then_some(&failure.message)
}

/// Returns whether the invocations of `group` are transactions that back off although nothing is broken.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn is_postponed(view: &dyn RawView, group: &Group) -> Result<bool, ReadError> {
    let Some(oldest) = oldest(view, group)? else { return Ok(false) };
    Ok(view.get::<Invocations>(&oldest.invocation)?.as_ref().and_then(passing_obstacle).is_some())
}

/// Returns the oldest member of the line in which the transaction `id` is parked.
pub(crate) fn awaited_in_line(
    view: &dyn RawView,
    id: InvocationId,
    target: &Target,
) -> Result<Option<InvocationId>, ReadError> {
    if target.part.is_none() || !view.get::<TransactionLines>(&id)?.is_some_and(|member| member.is_parked) {
        return Ok(None);
    }
    Ok(view.get::<TransactionLines>(&line_anchor(target))?.and_then(|ends| InvocationId::from_bytes(&ends.next)))
}

/// The request whose response a prepared turn awaits.
#[derive(Clone, Debug, PartialEq)]
pub struct AwaitedRequest {
    /// [`Cause::Part`] or [`Cause::Reservation`].
    pub cause: Cause,
    /// The key of the partition that responds.
    pub responder: PartitionKey,
    /// The later parts, starting with the awaited one. A turn that awaits a reservation has invoked none.
    pub parts: Vec<InvocationId>,
    /// Together with `completion`, it distinguishes the requests of one id.
    incarnation: u64,
    completion: u32,
}

/// Returns `None` unless the invocation `id` is prepared.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn awaited_request(view: &dyn RawView, id: InvocationId) -> Result<Option<AwaitedRequest>, ReadError> {
    let Some(row) = view.get::<Invocations>(&id)?.filter(InvocationRow::is_prepared) else { return Ok(None) };
    let Some(prepared) = view.get::<Prepared>(&id)? else { return Ok(None) };
    let since = time(row.modified_at);
    let request = |cause, responder, parts| AwaitedRequest {
        cause,
        responder,
        parts,
        incarnation: row.incarnation,
        completion: prepared.granted,
    };
    if let Some(reservation) = prepared.awaited_reservation() {
        let cause = Cause::Reservation { field: reservation.field.clone(), since };
        return Ok(Some(request(cause, reservation.value.partition_key(), Vec::new())));
    }
    let later = row.target.as_ref().map(Target::later_parts).unwrap_or_default();
    Ok(later.first().and_then(|next| {
        let PartSummary { position, target, invocation_id, .. } = later_part(next);
        let cause = Cause::Part { position, callee: target, callee_id: invocation_id, since };
        Some(request(cause, next.id()?.partition_key, later.iter().filter_map(PartAddress::id).collect()))
    }))
}

/// A turn that has run and still holds its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndecidedTurn {
    pub id: InvocationId,
    pub service: String,
    pub handler: String,
    /// Log time of the preparation.
    pub since: Millis,
}

/// Returns the prepared turns after the key `last`. Also returns the key of the last row if more may follow.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn prepared_turns(
    view: &dyn RawView,
    last: Option<&[u8]>,
) -> Result<(Vec<UndecidedTurn>, Option<RowKey>), ReadError> {
    let (first, to) = Prepared::whole();
    let mut found = Vec::new();
    let last = visit::<Prepared>(view, &last.map_or(first, key_after), &to, &mut Budget::default(), |id, _| {
        if let Some(row) = view.get::<Invocations>(&id)? {
            let Target { service, handler, .. } = row.target.unwrap_or_default();
            found.push(UndecidedTurn { id, service, handler, since: Millis(row.modified_at) });
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((found, last))
}

/// A prepared part with changes for its object. Its transaction may have committed in another partition.
#[derive(Clone, Debug)]
pub struct UnappliedPart {
    pub object: ObjectId,
    /// The keys of this part and of the later ones. The decision travels from the last one to the first.
    pub path: Vec<PartitionKey>,
}

/// Returns the parts whose changes the view may lack.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn unapplied_parts(view: &dyn RawView) -> Result<Vec<UnappliedPart>, ReadError> {
    let (from, to) = Prepared::whole();
    let mut ids = Vec::new();
    view.scan_raw(&from, &to, &mut |key, _| {
        ids.push(Prepared::decode_key(key));
        ControlFlow::Continue(())
    })?;
    let mut parts = Vec::new();
    for id in ids {
        if let Some(target) = view.get::<Invocations>(&id?)?.and_then(|row| row.target)
            && let Some(object) = target.object()
            && view.get::<Objects>(&object)?.is_some_and(|row| row.holds_reads)
        {
            let keys = std::iter::once(&object.key).chain(target.later_parts().iter().map(|part| &part.key));
            parts.push(UnappliedPart { path: keys.map(|key| PartitionKey::of(key)).collect(), object });
        }
    }
    Ok(parts)
}
