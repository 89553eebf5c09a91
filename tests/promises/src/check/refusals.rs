//! Checks that refusals are true. Each also needs a cause, or a cluster that refuses everything would pass.

use std::time::Duration;

use super::evidence::ClientEvidence;
use super::{BreachList, ClientPromise};
use crate::history::{BinderAction, ClientReply, RoundTrip};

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
            if !has_cause(evidence, id, trip) {
                found.add(ClientPromise::TrueRefusal, "a refusal has no cause", &[id]);
            }
        }
    }
}

fn has_cause(evidence: &ClientEvidence, id: usize, trip: &RoundTrip) -> bool {
    let operation = &evidence.history[id];
    let is_shared = || matches!(operation.parts[0].action, BinderAction::Fetch(_)) || evidence.copies(id).count() > 1;
    let may_lack_access = || is_shared() || evidence.may_lose_access(id, Duration::ZERO);
    match trip.reply {
        ClientReply::Refused { code: 403, .. } => may_lack_access(),
        ClientReply::Refused { code: 409, .. } => operation.is_transaction() || evidence.has_rival(id, |_| true),
        ClientReply::Refused { code: 422, .. } => operation.must_fail(),
        ClientReply::Refused { .. } => false,
        ClientReply::Withheld => {
            may_lack_access()
                || operation.parts.iter().any(|part| evidence.may_be_removed(part.key, operation.start(), trip.end))
        }
        _ => true,
    }
}
