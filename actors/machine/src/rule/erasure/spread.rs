//! Makes the erasures of one invocation take effect at a consistent cut of all partitions.
//!
//! The *listeners* are the invocation's partition, and those that can have the keys. Each listener exchanges markers
//! with every other partition, and a partition sends its own when it begins the erasures. Messages arrive in order, so
//! an invocation that precedes its sender's marker is erased on arrival.
//!
//! A listener holds new requests for the keys until it has all markers, and the invocation's callers wait as long. A
//! message that results from their answer therefore follows the marker of its partition.
//!
//! Any other partition holds new transactions with the keys until it has the listeners' markers. Their parts could
//! otherwise overtake its marker through a third partition, and read the old data.
//!
//! A prefix therefore causes one message between each pair of partitions, in each direction. The prefixes of one
//! handler share them.

use abide_model::command::{Invoke, OutboxBody, OutboxMessage, Outcome, Response, Target};
use abide_model::erasure::{ErasedCounts, Erasure, ErasureId, ErasureMarker, ErasureMessage, ErasureSpreadRow, erased};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{
    Completions, Direction, ErasureSpreads, Erasures, InvocationRow, Invocations, Outbox, Sequences,
};
use abide_model::view::ReadError;

use super::{chunk, remains, tenants};
use crate::rule::{notify, route};
use crate::txn::Txn;

/// Unacknowledged messages for a partition beyond which it gets no reminder.
const REMINDER_BACKLOG_MAX: u64 = 1_024;

/// Makes the erasures of `invocation` begin at the end of the command.
pub(super) fn start(txn: &mut Txn<'_>, invocation: InvocationId, erasures: &[Erasure]) -> Result<(), ReadError> {
    let Some((first, further)) = erasures.split_first() else { return Ok(()) };
    let own = txn.partition().0;
    let partitions = txn.partitions();
    let marker = ErasureMarker { further: further.to_vec(), origin: own, sender: own, partitions, is_reminder: false };
    txn.erasures.starting.entry(invocation).or_default();
    send(txn, own, first, marker)
}

/// Sends a response, unless it has to wait for the erasures of `callee`.
#[inline]
pub(crate) fn respond(txn: &mut Txn<'_>, callee: InvocationId, response: Response) -> Result<(), ReadError> {
    let Some(responses) = txn.erasures.starting.get_mut(&callee) else {
        return route::send(txn, OutboxBody::Response(response));
    };
    responses.push(response);
    Ok(())
}

fn send(txn: &mut Txn<'_>, to: u32, first: &Erasure, marker: ErasureMarker) -> Result<(), ReadError> {
    let to = PartitionId(to).first_key(txn.partitions()).0;
    let message = ErasureMessage { to, erasure: first.clone(), marker: Some(marker), ..ErasureMessage::default() };
    route::send(txn, OutboxBody::Erase(Box::new(message)))
}

pub(super) fn on_marker(txn: &mut Txn<'_>, first: &Erasure, marker: &ErasureMarker) -> Result<(), ReadError> {
    let Some(id) = ErasureId::from_bytes(&first.id) else { return Ok(()) };
    let own = ErasureMarker { sender: txn.partition().0, is_reminder: false, ..marker.clone() };
    let may_have_finished = marker.is_reminder && super::may_be_forgotten(txn, id);
    if !may_have_finished && txn.get::<Erasures>(&id)?.is_none() {
        begin(txn, id, first, own)?;
    } else if marker.is_reminder && marker.partitions == txn.partitions() {
        send(txn, marker.sender, first, own)?;
    }
    let Some(mut row) = txn.get::<ErasureSpreads>(&id)? else { return Ok(()) };
    for erasure in std::iter::once(first).chain(&marker.further).filter(|erasure| erasure.keys.is_prefix) {
        tenants::erase_late(txn, erasure, &[])?;
    }
    row.awaited.retain(|partition| *partition != marker.sender);
    if row.awaited.is_empty() {
        return end(txn, id, row);
    }
    txn.put::<ErasureSpreads>(&id, &row);
    Ok(())
}

fn begin(txn: &mut Txn<'_>, id: ErasureId, first: &Erasure, marker: ErasureMarker) -> Result<(), ReadError> {
    let erasures = || std::iter::once(first).chain(&marker.further);
    let mut numbers = Vec::new();
    for erasure in erasures() {
        numbers.extend(super::begin(txn, erasure.clone(), first.id.clone())?);
    }
    let partitions = txn.partitions();
    if marker.partitions != partitions {
        if txn.erasures.saved_sender.is_none() {
            return Ok(());
        }
        // The other saved outboxes may hold earlier messages. The first reminder ends the wait for their markers.
        let parent = PartitionId::of(txn.partition().first_key(partitions), marker.partitions);
        let awaited = (0..marker.partitions).filter(|partition| *partition != parent.0).collect();
        let row = ErasureSpreadRow { first: first.clone(), marker, awaited, numbers, responses: Vec::new() };
        txn.insert::<ErasureSpreads>(&id, &row);
        return Ok(());
    }
    let listens = |partition| {
        partition == marker.origin
            || erasures().any(|erasure| super::may_have_keys(PartitionId(partition), partitions, &erasure.keys))
    };
    let own = marker.sender;
    let is_listener = listens(own);
    let peers: Vec<_> = (0..partitions).filter(|other| *other != own && (is_listener || listens(*other))).collect();
    for to in &peers {
        send(txn, *to, first, marker.clone())?;
    }
    if let Some(starter) = InvocationId::from_bytes(&first.started_by) {
        let responses = txn.erasures.starting.remove(&starter).unwrap_or_default();
        txn.erasures.spreading.insert((starter, id));
        let row = ErasureSpreadRow { first: first.clone(), marker, awaited: peers, numbers, responses };
        txn.insert::<ErasureSpreads>(&id, &row);
    }
    Ok(())
}

fn end(txn: &mut Txn<'_>, id: ErasureId, row: ErasureSpreadRow) -> Result<(), ReadError> {
    txn.delete::<ErasureSpreads>(&id);
    for number in row.numbers {
        chunk::wake(txn, number)?;
    }
    let Some(starter) = InvocationId::from_bytes(&row.first.started_by) else { return Ok(()) };
    txn.erasures.spreading.remove(&(starter, id));
    txn.erasures.revision += 1;
    // A restore into more partitions copies the row to each child.
    if PartitionId::of(starter.partition_key, txn.partitions()) == txn.partition() {
        for response in row.responses {
            route::send(txn, OutboxBody::Response(response))?;
        }
    }
    Ok(())
}

pub(super) fn is_open(txn: &Txn<'_>, spread: &[u8]) -> Result<bool, ReadError> {
    let Some(id) = ErasureId::from_bytes(spread) else { return Ok(false) };
    Ok(txn.get::<ErasureSpreads>(&id)?.is_some())
}

/// Requests the missing markers again, because a restore may have lost them.
pub(super) fn remind(txn: &mut Txn<'_>, id: ErasureId) -> Result<(), ReadError> {
    let Some(row) = txn.get::<ErasureSpreads>(&id)? else { return Ok(()) };
    if row.marker.partitions != txn.partitions() {
        // This command may be running the chunks of the erasures, so they keep their times.
        return end(txn, id, ErasureSpreadRow { numbers: Vec::new(), ..row });
    }
    for to in row.awaited.into_iter().map(PartitionId) {
        let last = txn.get::<Sequences>(&(Direction::Sent, to))?.unwrap_or_default().last;
        // Reminders must not pile up for a partition that is down.
        if txn.get::<Outbox>(&(to, last.saturating_sub(REMINDER_BACKLOG_MAX)))?.is_none() {
            send(txn, to.0, &row.first, ErasureMarker { is_reminder: true, ..row.marker.clone() })?;
        }
    }
    Ok(())
}

/// Erases an invocation that `sender` sent before it began an erasure of the target. Returns whether it did.
#[cold]
pub(crate) fn erase_in_flight(
    txn: &mut Txn<'_>,
    sender: PartitionId,
    message: &OutboxMessage,
) -> Result<bool, ReadError> {
    let Some(OutboxBody::Invoke(invoke)) = &message.body else { return Ok(false) };
    let (Some(id), Some(erasure)) = (invoke.id(), awaiting(txn, sender, invoke)?) else { return Ok(false) };
    if txn.get::<Invocations>(&id)?.is_none() && txn.get::<Completions>(&id)?.is_none() {
        let row = InvocationRow { execute_at: invoke.execute_at, ..InvocationRow::accepted(invoke, txn.now()) };
        remains::leave_for_unfinished(txn, id, &row)?;
    }
    if let Some(sink) = &invoke.sink {
        let part = invoke.target.as_ref().and_then(|target| target.part.as_ref());
        let failure = part.map_or_else(erased, |part| erased().at_position(part.position));
        notify::respond(txn, id, sink, Some(Outcome::failure(failure)))?;
    }
    super::count(txn, erasure, ErasedCounts { invocations: 1, ..ErasedCounts::default() })?;
    Ok(true)
}

/// Returns an erasure of the target's key that lacks the marker of `sender`.
fn awaiting(txn: &Txn<'_>, sender: PartitionId, invoke: &Invoke) -> Result<Option<ErasureId>, ReadError> {
    let Some(Target { service, key: Some(key), .. }) = &invoke.target else { return Ok(None) };
    let saved = txn.erasures.saved_sender;
    let partitions = saved.map_or(txn.partitions(), |saved| saved.partitions);
    let sender = saved.map_or(sender, |saved| saved.partition);
    for fence in txn.erasures.of_key(service, key) {
        let Some(spread) = fence.spread else { continue };
        let row = txn.get::<ErasureSpreads>(&spread)?;
        if row.is_some_and(|row| row.marker.partitions == partitions && row.awaited.contains(&sender.0)) {
            return Ok(Some(fence.id));
        }
    }
    Ok(None)
}
