//! Checks that refusals are true. Each also needs a cause, or a cluster that refuses everything would pass.

use std::ops::Range;
use std::time::Duration;

use super::evidence::ClientEvidence;
use super::{BreachList, ClientPromise};
use crate::history::{BinderAction, BinderMark, ClientOperation, ClientReply, KeyedAction, RequestMode, RoundTrip};

pub(super) fn check(evidence: &ClientEvidence, found: &mut BreachList) {
    for (id, operation) in evidence.operations() {
        if !operation.may_have_run() && evidence.has_run(id) {
            found.add(ClientPromise::TrueRefusal, "a refused or failed operation ran", &[id]);
        }
        let writes = operation.parts.iter().any(|part| part.action.leaves_mark());
        for trip in &operation.trips {
            if writes && matches!(trip.reply, ClientReply::Refused { .. }) && evidence.ran_at(id) < trip.start {
                found.add(ClientPromise::TrueRefusal, "the retry of a committed write was refused", &[id]);
            }
            if trip.reply == ClientReply::Withheld && writes && is_missing(evidence, id) {
                found.add(ClientPromise::Runs, "a write with a withheld result never ran", &[id]);
            }
            if !has_cause(evidence, id, trip) {
                found.add(ClientPromise::TrueRefusal, "a refusal has no cause", &[id]);
            }
        }
    }
}

/// Returns whether a write on one key left no mark, although nothing made it fail or removed it.
fn is_missing(evidence: &ClientEvidence, id: usize) -> bool {
    let operation = &evidence.history[id];
    let may_fail = operation.is_transaction() || operation.must_fail() || evidence.has_rival(id, |_| true);
    !may_fail
        && !evidence.has_run(id)
        && !evidence.may_be_removed(operation.parts[0].key, BinderMark::Ran(id), Duration::MAX)
}

fn has_cause(evidence: &ClientEvidence, id: usize, trip: &RoundTrip) -> bool {
    let operation = &evidence.history[id];
    let since = sharers(evidence, id).map(ClientOperation::start).fold(operation.start(), Duration::min);
    let span = since..trip.end;
    let mut removals = operation
        .parts
        .iter()
        .flat_map(|part| &evidence.removals[part.key])
        .filter(|removal| removal.end > span.start && removal.start < span.end);
    let is_contested = || {
        sharers(evidence, id)
            .any(|other| other.parts == operation.parts && other.user != operation.user && other.start() < trip.end)
    };
    match trip.reply {
        ClientReply::Refused { code: 403, .. } => may_lack_access(evidence, operation, &span),
        ClientReply::Refused { code: 409, .. } => {
            operation.is_transaction() || evidence.has_rival(id, |_| true) || is_contested()
        }
        ClientReply::Refused { code: 422, .. } => {
            // The argument of an operation holds its id, so no other operation repeats it.
            operation.must_fail()
                || evidence.copies(id).any(|copy| copy != id && evidence.history[copy].start() < trip.end)
        }
        ClientReply::Refused { .. } => false,
        ClientReply::Withheld => {
            operation.mode == RequestMode::Call
                && (is_contested() || may_lack_access(evidence, operation, &span) || removals.next().is_some())
        }
        ClientReply::Gone => removals.any(|removal| removal.erases),
        _ => true,
    }
}

/// Returns the operations that may have created the invocation which the operation `id` addresses.
fn sharers<'a>(evidence: &ClientEvidence<'a>, id: usize) -> impl Iterator<Item = &'a ClientOperation> + use<'a> {
    let operation = &evidence.history[id];
    let KeyedAction { key, action } = operation.parts[0];
    evidence.history.iter().filter(move |other| match action {
        BinderAction::Fetch(number) => {
            other.parts == operation.parts || other.action_on(key) == Some(BinderAction::Export(number))
        }
        _ => operation.idempotency_key.is_some() && other.idempotency_key == operation.idempotency_key,
    })
}

/// Returns whether a key of the operation may have belonged to another user at some time in `span`.
fn may_lack_access(evidence: &ClientEvidence, operation: &ClientOperation, span: &Range<Duration>) -> bool {
    evidence.operations().any(|(id, other)| {
        let KeyedAction { key, action: BinderAction::HandOver(owner) } = other.parts[0] else { return false };
        !operation.user.has_access(owner)
            && operation.action_on(key).is_some()
            && other.may_have_run()
            && other.start() < span.end
            && !is_owner_replaced(evidence, key, &(evidence.ran_at(id)..span.start))
    })
}

/// Returns whether `key` certainly had a change of owner or a removal within `span`.
fn is_owner_replaced(evidence: &ClientEvidence, key: usize, span: &Range<Duration>) -> bool {
    evidence.removals[key].iter().any(|removal| removal.start > span.start && removal.confirmed_at < span.end)
        || evidence.operations().any(|(id, other)| {
            matches!(other.action_on(key), Some(BinderAction::HandOver(_)))
                && other.start() > span.start
                && evidence.ran_at(id) < span.end
        })
}
