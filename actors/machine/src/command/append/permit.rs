//! A flow's requests for the permits of cluster-wide limits.

use abide_model::command::Outcome;
use abide_model::error::TOO_LARGE;
use abide_model::limits::PERMITS_PER_INVOCATION_MAX;
use abide_model::permit::{AcquireChange, PermitClaim, PermitRequest, StepRefusal, StepRelease};
use abide_model::protocol::{Code, Failure, RawMessage};

use super::{AppendStep, AppendingAttempt, StepResult, Violation, finish};
use crate::history;
use crate::rule::complete::EndCause;
use crate::rule::{deploy_wakeup, limit, permit};
use crate::txn::Txn;

pub(super) fn request(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let Ok(request) = raw.decode::<PermitRequest>() else {
        return Ok(Err(Violation::new(format!("a {} does not decode", raw.code))));
    };
    let for_step = raw.code == Code::STEP_PERMIT;
    // An attempt repeats the requests of the suspended attempt before it.
    let is_same = |claim: &&PermitClaim| {
        claim.for_step && (claim.request.completion, claim.request.index) == (request.completion, request.index)
    };
    if for_step && txn.has_level(history::LIMIT_CHANGES) {
        let is_dropped = |claim: &PermitClaim| is_same(&claim) && claim.request.limit != request.limit;
        deploy_wakeup::rescan_if_dropped(txn, &attempt.row, is_dropped)?;
        permit::follow_step(txn, attempt.id, &mut attempt.row, &request);
    }
    for claim in attempt.row.permits.iter().filter(|claim| claim.for_step && claim.granted) {
        if for_step && is_same(&claim) {
            // A claim that could not follow the code still counts for it.
            permit::notify_step(txn, attempt.id, attempt.row.attempt, &request);
        } else if for_step && request.is_first {
            permit::notify_step(txn, attempt.id, attempt.row.attempt, &claim.request);
        }
    }
    if for_step && let Some(claim) = attempt.row.permits.iter().find(is_same) {
        permit::repeat(txn, attempt.id, claim);
        return Ok(Ok(AppendStep::Continue));
    }
    let too_many = (attempt.row.permits.len() >= PERMITS_PER_INVOCATION_MAX).then(|| {
        let text = format!("a flow may hold and await at most {PERMITS_PER_INVOCATION_MAX} permits");
        Failure::coded(413, TOO_LARGE, text)
    });
    let refusal = limit::fault(txn, &request.limit).or(too_many);
    if let Some(failure) = refusal.clone().filter(|_| !txn.has_level(history::LIMIT_CHANGES)) {
        finish(txn, attempt, Outcome::failure(failure), EndCause::Flow)?;
        return Ok(Ok(AppendStep::Over));
    }
    if !for_step {
        attempt.append(txn, raw);
    }
    let completion = request.completion;
    if refusal.is_none() {
        permit::claim(txn, attempt.id, &mut attempt.row, request, for_step);
    } else if for_step {
        permit::refuse_step(txn, attempt.id, attempt.row.attempt, &StepRefusal { completion, failure: refusal });
    } else {
        permit::notify_acquired(txn, attempt.id, &mut attempt.row, completion, refusal);
    }
    Ok(Ok(AppendStep::Continue))
}

pub(super) fn release(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: &RawMessage) -> StepResult {
    let Ok(StepRelease { completion, rates_only, is_unused }) = raw.decode() else {
        return Ok(Err(Violation::new(format!("a {} does not decode", raw.code))));
    };
    if is_unused && txn.has_level(history::PERMIT_RECOVERY) {
        permit::withdraw_step(txn, attempt.id, &mut attempt.row, completion);
    }
    permit::release_steps(txn, attempt.id, &mut attempt.row, |claim| {
        claim.request.completion == completion && (!rates_only || claim.request.limit.is_rate())
    });
    if txn.has_level(history::LIMIT_CHANGES)
        && let Ok(change) = raw.decode::<AcquireChange>()
    {
        let is_dropped = |claim: &PermitClaim| {
            let is_moved = change.limit.as_ref().map_or(!change.is_withdrawn, |limit| claim.request.limit != *limit);
            !claim.for_step && claim.request.completion == change.completion && is_moved
        };
        deploy_wakeup::rescan_if_dropped(txn, &attempt.row, is_dropped)?;
        permit::follow_acquire(txn, attempt.id, &mut attempt.row, change);
    }
    Ok(Ok(AppendStep::Continue))
}
