//! Applies the record of a turn that has passed all checks.

use abide_model::command::{Invoke, OutboxBody, Signal, Turn};
use abide_model::id::{ActivationId, InvocationId, ObjectId};
use abide_model::level;
use abide_model::protocol::{SIGNAL_CANCEL, SignalId, SignalResult, Void};
use abide_model::table::ObjectRow;
use abide_model::view::{ReadError, View};
use bytes::Bytes;

use super::{caller, collection, route, state};
use crate::txn::Txn;

/// Writes the changed fields of the object, whose row is given, and sends the messages.
pub(crate) fn commit<V: View>(
    txn: &mut Txn<'_, V>,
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
        state::set_version_of(txn, object, state, version, ttl_ms);
    }
    for send in &turn.sends {
        let invoked_by = Bytes::copy_from_slice(&id.to_bytes());
        route::send(txn, OutboxBody::Invoke(Box::new(Invoke { invoked_by, ..send.clone() })))?;
    }
    // Builds at level 1 ignore `cancels`.
    for target in turn.cancels.iter().filter(|_| txn.has_level(level::PROMPT_CANCELLATION)).cloned().collect::<Vec<_>>()
    {
        let signal = Some(SignalId::Index(SIGNAL_CANCEL));
        let result = Some(SignalResult::Void(Void {}));
        route::send(txn, OutboxBody::Signal(Signal { target, signal, result, awakeable_token: Some(Bytes::new()) }))?;
    }
    Ok(())
}
