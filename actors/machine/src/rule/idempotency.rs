//! Ties an idempotency key to the client's request that first used it.
//!
//! | later request with the key | result |
//! |---|---|
//! | a client's, with another argument | refused with 422 |
//! | another verified caller's | joins the invocation, but its node withholds the result |
//! | a client's, after a cancellation before the start | answered with the retained 409 |
//!
//! Handlers, schedules and subscriptions send each message once, so their messages have no digest. A handler may cancel
//! its message and send another one under the same key.

use abide_model::authorization::ResultOwner;
use abide_model::command::{Invoke, Outcome, Target};
use abide_model::effect::{Effect, RuleWarning};
use abide_model::id::InvocationId;
use abide_model::idempotency::RequestDigest;
use abide_model::level;
use abide_model::protocol::Header;
use abide_model::table::InvocationRow;

use super::complete::Record;
use crate::history;
use crate::txn::Txn;

/// Returns the digest that the rows of `invoke` store. The previous release drops the field, so it waits for its level.
#[inline]
pub(super) fn digest(txn: &Txn<'_>, invoke: &Invoke) -> u64 {
    if txn.has_level(level::REQUEST_DIGESTS) { invoke.digest } else { 0 }
}

#[inline]
pub(super) fn input_checksum(txn: &Txn<'_>, invoke: &Invoke) -> u32 {
    let is_compared = invoke.idempotency_key.is_some() && txn.has_level(history::INPUT_CHECKSUMS);
    if is_compared { InvocationRow::checksum_of(&invoke.input) } else { 0 }
}

/// Returns whether `invoke` must be refused, because the request `first` had another argument.
///
/// If either request lacks a digest, a different `first_checksum` causes only a warning.
pub(super) fn is_reused(
    txn: &mut Txn<'_>,
    invoke: &Invoke,
    first: InvocationId,
    first_digest: RequestDigest,
    first_checksum: u32,
) -> bool {
    let repeated = RequestDigest(digest(txn, invoke));
    if repeated.is_comparable_to(first_digest) {
        return repeated.conflicts_with(first_digest);
    }
    let checksum = input_checksum(txn, invoke);
    if first_checksum != 0 && checksum != 0 && first_checksum != checksum {
        let Target { service, handler, .. } = invoke.target.clone().unwrap_or_default();
        txn.emit(Effect::Warn(Box::new(RuleWarning::ReusedKey { service, handler, first })));
    }
    false
}

/// Reserves `outcome` for the sender of `headers`.
#[cold]
pub(super) fn make_private(outcome: &mut Outcome, headers: &[Header]) {
    if outcome.owner.is_none() {
        outcome.owner = ResultOwner::of(headers).map(Box::new);
    }
    if let Some(owner) = &mut outcome.owner {
        owner.make_private(false);
    }
}

/// Returns the record of an invocation that is cancelled or killed before its start.
pub(super) fn record_of_unstarted(txn: &Txn<'_>, row: &InvocationRow) -> Record {
    let is_of_client = row.invoked_by.is_empty() && row.schedule.is_empty() && !row.is_timer;
    let is_run = row.target.as_ref().is_some_and(|target| target.run_object().is_some());
    let may_be_retried = is_of_client && (row.idempotency_key.is_some() || is_run);
    if may_be_retried && txn.has_level(level::RETAINED_CANCELLATIONS) { Record::Unstarted } else { Record::Withdrawn }
}

#[cfg(test)]
mod tests;
