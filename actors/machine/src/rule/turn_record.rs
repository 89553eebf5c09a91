//! Applies the record of a turn that has passed all checks.

use abide_model::command::{AwakeableCompletion, Invoke, OutboxBody, Signal, Turn};
use abide_model::id::{ActivationId, InvocationId, ObjectId};
use abide_model::protocol::{SIGNAL_CANCEL, SignalId, SignalResult, Void};
use abide_model::table::ObjectRow;
use abide_model::view::ReadError;
use bytes::Bytes;

use super::{caller, collection, key_wait, route, state};
use crate::history;
use crate::txn::Txn;

/// Writes the changed fields of the object, whose row is given, and sends the messages.
pub(crate) fn commit(
    txn: &mut Txn<'_>,
    id: InvocationId,
    object: Option<(&ObjectId, ObjectRow)>,
    turn: &Turn,
    ttl_ms: u64,
    caller_name: &str,
) -> Result<(), ReadError> {
    if let Some((object, mut state)) = object.filter(|_| !turn.changes.is_empty() || !turn.collections.is_empty()) {
        if !turn.collections.is_empty() {
            collection::write(txn, object, &mut state, &turn.collections)?;
        }
        state::write_of(txn, object, &mut state, &turn.changes)?;
        if !state.collections.is_empty() {
            collection::remove_unbound_of(txn, object, &mut state);
        }
        caller::attribute(&mut state, caller_name);
        let version = state.version().next(ActivationId(turn.activation));
        key_wait::note_false(&mut state, &turn.still_waiting, version);
        state::set_version(txn, object, state, version, ttl_ms);
    }
    send_messages(txn, id, turn)
}

/// Sends the requests, cancellations and completions in the handler's order.
fn send_messages(txn: &mut Txn<'_>, id: InvocationId, turn: &Turn) -> Result<(), ReadError> {
    let mut completions = PendingCompletions { rest: &turn.awakeables, other_messages: 0 };
    let mut cancels = turn.cancels.iter();
    let mut sent_cancels = 0;
    for send in &turn.sends {
        while sent_cancels < send.earlier_cancels
            && let Some(target) = cancels.next()
        {
            completions.send_before_message(txn)?;
            cancel(txn, target.clone())?;
            sent_cancels += 1;
        }
        completions.send_before_message(txn)?;
        let invoked_by = Bytes::copy_from_slice(&id.to_bytes());
        route::send(txn, OutboxBody::Invoke(Box::new(Invoke { invoked_by, earlier_cancels: 0, ..send.clone() })))?;
    }
    for target in cancels {
        completions.send_before_message(txn)?;
        cancel(txn, target.clone())?;
    }
    completions.rest.iter().try_for_each(|completion| complete(txn, completion))
}

struct PendingCompletions<'a> {
    rest: &'a [AwakeableCompletion],
    /// The requests and cancellations that have been sent.
    other_messages: u32,
}

impl PendingCompletions<'_> {
    /// Sends the completions that precede the next request or cancellation, and counts that message.
    fn send_before_message(&mut self, txn: &mut Txn<'_>) -> Result<(), ReadError> {
        while let Some((next, rest)) = self.rest.split_first()
            && next.earlier_messages <= self.other_messages
        {
            complete(txn, next)?;
            self.rest = rest;
        }
        self.other_messages += 1;
        Ok(())
    }
}

fn complete(txn: &mut Txn<'_>, completion: &AwakeableCompletion) -> Result<(), ReadError> {
    route::send(txn, OutboxBody::Signal(completion.signal.clone()))
}

fn cancel(txn: &mut Txn<'_>, target: Bytes) -> Result<(), ReadError> {
    // Builds at level 1 ignore `cancels`.
    if txn.has_level(history::PROMPT_CANCELLATION) {
        let signal = Some(SignalId::Index(SIGNAL_CANCEL));
        let result = Some(SignalResult::Void(Void {}));
        route::send(txn, OutboxBody::Signal(Signal { target, signal, result, awakeable_token: Some(Bytes::new()) }))?;
    }
    Ok(())
}
