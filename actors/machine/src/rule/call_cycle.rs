//! Calls to a key that their own call chain holds.
//!
//! A chain is a copy, so it still names a caller that has abandoned its call and ended. Only the partition of the key
//! knows that, so it decides about a call back to an earlier caller.

use abide_model::command::{Holder, Invoke, Target};
use abide_model::error::DEADLOCK;
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use abide_model::table::Invocations;
use abide_model::transaction::Obstacle;
use abide_model::view::ReadError;
use abide_model::wording::DEADLOCK_INTRODUCTION;

use super::accept;
use crate::txn::Txn;

/// Accepts a handler's invocation, unless one of its callers still holds the key.
///
/// This rule has no level of its own, because the sender's partition may reach the level first.
pub(crate) fn accept_unless_cyclic(txn: &mut Txn<'_>, mut invoke: Box<Invoke>) -> Result<(), ReadError> {
    if let Some(target) = &invoke.target
        && let Some(place) = holder_of_key(&invoke.chain, target)
    {
        if is_unfinished(txn, &invoke.chain[place])? {
            let mut failure = failure(&invoke.chain[place..], target);
            if target.part.as_ref().is_some_and(|part| !part.is_first() && part.patience_ms > 0) {
                // A send that has joined the transaction does not wait for itself, so it must still run.
                failure = Obstacle::BusyKey.mark(failure);
            }
            return accept::refuse(txn, 0, &invoke, failure);
        }
        // The callers of the ended holder have its result, so they do not wait for this call either.
        invoke.chain.drain(..=place);
    }
    accept::accept_committed(txn, *invoke)
}

/// Gives each later part of a transaction the callers from the holder of its key on, so that its partition can decide.
pub(crate) fn pass_to_parts(chain: &[Holder], callee: &mut Invoke) {
    let addresses = callee.target.iter().flat_map(|target| target.later_parts());
    for (address, part) in addresses.zip(&mut callee.parts) {
        if let Some(place) = holder_of_key(chain, &address.target()) {
            part.chain = chain[place..].to_vec();
        }
    }
}

pub(crate) fn is_unfinished(txn: &Txn<'_>, holder: &Holder) -> Result<bool, ReadError> {
    let Some(id) = InvocationId::from_bytes(&holder.invocation) else { return Ok(false) };
    Ok(txn.get::<Invocations>(&id)?.is_some())
}

/// Returns the position in `chain` of the invocation that took the key that `callee` needs.
pub(crate) fn holder_of_key(chain: &[Holder], callee: &Target) -> Option<usize> {
    let has_key = |holder: &Holder| holder.service == callee.service && Some(&holder.key) == callee.key.as_ref();
    chain.iter().position(has_key).filter(|_| callee.exclusive_object().is_some())
}

/// Returns the failure of a call to `callee`, whose key the first of `holders` has.
pub(crate) fn failure(holders: &[Holder], callee: &Target) -> Failure {
    let cycle = holders.iter().chain(holders.first());
    let keys: Vec<_> = cycle.map(|holder| format!("{}/{}", holder.service, holder.key)).collect();
    let text = format!("{DEADLOCK_INTRODUCTION}{}", keys.join(" → "));
    Failure::coded(508, DEADLOCK, text).in_part_of(callee)
}
