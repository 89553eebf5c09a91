//! Routes messages to other invocations: directly within this partition, otherwise through the outbox.
//!
//! A message is part of its sender's commit, and the receiving partition deduplicates it by its number. Handlers
//! therefore need no deduplication of their own.

use abide_model::command::{OutboxBody, OutboxMessage, Verb};
use abide_model::effect::{Answer, Effect};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{Direction, ImportAliases, Outbox, SequenceRow, Sequences};
use abide_model::view::ReadError;

use super::{call_cycle, control, erasure, import_source, notify, permit, signal, unique_claim};
use crate::history;
use crate::txn::Txn;

/// Journal entries of killed invocations after which a command postpones further kills.
const KILLED_ENTRIES_SOFT_MAX: usize = 4_096;

/// Sends `body` to its partition. Drops malformed messages, which only a bug can produce.
pub(crate) fn send(txn: &mut Txn<'_>, mut body: OutboxBody) -> Result<(), ReadError> {
    if let OutboxBody::Invoke(invoke) = &mut body
        && !txn.has_level(history::AWAKEABLE_TOKENS)
    {
        // Builds at level 1 store the message without a token.
        invoke.awakeable_token.clear();
    }
    let message = OutboxMessage::new(body);
    let Some(key) = message.partition_key() else { return Ok(()) };
    let to = PartitionId::of(key, txn.partitions());
    if to == txn.partition() {
        // The sender may hold a row that it has not written yet, so the message waits for the end of the command.
        txn.local.push_back(message);
        return Ok(());
    }
    store(txn, to, message)
}

/// Sends `body` to this partition through the outbox, so that a later command continues the work of this one.
pub(crate) fn send_later(txn: &mut Txn<'_>, body: OutboxBody) -> Result<(), ReadError> {
    store(txn, txn.partition(), OutboxMessage::new(body))
}

/// Puts `message` into the outbox.
fn store(txn: &mut Txn<'_>, to: PartitionId, message: OutboxMessage) -> Result<(), ReadError> {
    let sequence = (Direction::Sent, to);
    let seq = txn.get::<Sequences>(&sequence)?.unwrap_or_default().last + 1;
    txn.put::<Sequences>(&sequence, &SequenceRow { last: seq });
    txn.insert::<Outbox>(&(to, seq), &message);
    txn.emit(Effect::Ship { to, seq, message });
    Ok(())
}

/// Applies a message from this or another partition.
pub(crate) fn take(txn: &mut Txn<'_>, mut message: OutboxMessage) -> Result<(), ReadError> {
    if let Some(body) = &mut message.body
        && follow_alias(txn, body)?
    {
        return send(txn, body.clone());
    }
    match message.body {
        Some(OutboxBody::Invoke(invoke)) => call_cycle::accept_unless_cyclic(txn, invoke),
        Some(OutboxBody::Response(response)) => notify::respond_here(txn, response),
        Some(OutboxBody::Signal(it)) => signal::deliver_committed(txn, &it),
        // A call tree has no bound, so the partition sends the rest of a kill to itself.
        Some(OutboxBody::Control(it))
            if it.verb() == Verb::Kill
                && txn.killed_entries >= KILLED_ENTRIES_SOFT_MAX
                && txn.has_level(history::CHUNKED_KILLS) =>
        {
            send_later(txn, OutboxBody::Control(it))
        }
        Some(OutboxBody::Control(it)) => match control::carry_out(txn, &it)? {
            Answer::Refused(_) if it.verb() == Verb::Kill => import_source::note_kill(txn, &it.target),
            _ => Ok(()),
        },
        Some(OutboxBody::Attach(it)) => notify::attach(txn, it),
        Some(OutboxBody::Peek(it)) => notify::peek(txn, it),
        Some(OutboxBody::Permit(it)) => permit::take(txn, it),
        Some(OutboxBody::Erase(it)) => erasure::take(txn, *it),
        Some(OutboxBody::Claim(it)) => unique_claim::take(txn, *it),
        // A newer replica would apply the message, so skipping it would make the replicas diverge.
        None => Err(ReadError("a message between partitions is of a kind this build does not know".into())),
    }
}

/// Replaces an id from the source of an import with the stored one. Returns whether the target has changed.
fn follow_alias(txn: &Txn<'_>, body: &mut OutboxBody) -> Result<bool, ReadError> {
    let target = match body {
        OutboxBody::Signal(signal) => &mut signal.target,
        OutboxBody::Control(control) => &mut control.target,
        OutboxBody::Attach(attach) | OutboxBody::Peek(attach) => &mut attach.target,
        _ => return Ok(false),
    };
    let Some(id) = InvocationId::from_bytes(target) else { return Ok(false) };
    let Some(alias) = txn.get::<ImportAliases>(&id)? else { return Ok(false) };
    *target = alias.invocation;
    Ok(true)
}

/// Handles the messages that this command sent to its own partition, and those that they caused.
pub(crate) fn settle(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    while let Some(message) = txn.local.pop_front() {
        take(txn, message)?;
    }
    Ok(())
}
