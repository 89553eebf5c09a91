//! The permits that an invocation claims. Callers write the invocation's row.
//!
//! | event | a step's claims | the flow's claims |
//! |---|---|---|
//! | the attempt suspends, or ends for the [`retries`] of steps | stay if it awaits the step | stay |
//! | the attempt fails otherwise | end | stay |
//! | the invocation is paused otherwise | end | stay if granted; the others leave their queues until an attempt repeats them |
//! | the code stops polling the step | end once one of them is granted | – |
//! | the code drops the future, or returns the permit | end | end |
//! | a new leader starts another attempt | end if one of them is granted | stay |
//! | the code declares other numbers | stay, and update the limit | the same, unless granted |
//! | the code names another limit | end from that limit on | move to its queue, unless granted |
//! | the step waits for an earlier limit | end after that limit | – |
//! | the code has dropped the limit | end with the attempt | end |
//! | the invocation ends | end | end |
//!
//! A step's permits are not journaled, because each retry is another call to the limited resource.

use abide_model::command::{OutboxBody, OutboxMessage};
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::permit::{
    AcquireChange, Claimant, LimitSpec, PermitAction, PermitClaim, PermitMessage, PermitRequest, StepRefusal,
};
use abide_model::protocol::{Code, Failure, Notification, NotificationId, NotificationResult, RawMessage, Void};
use abide_model::table::{InvocationRow, Invocations, JournalRow, Status};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::limit::PermitUse;
use super::{limit, notify, retries, route};
use crate::history;
use crate::txn::Txn;

/// Sends a message at the end of the command, after its other messages.
pub(crate) fn send(txn: &mut Txn<'_>, action: PermitAction, limit: LimitSpec, claimant: Claimant) {
    let message = PermitMessage { action: action.into(), limit, claimant };
    txn.local.push_back(OutboxMessage::new(OutboxBody::Permit(Box::new(message))));
}

/// Applies a message, or forwards one that [`send`] queued for another partition.
pub(crate) fn take(txn: &mut Txn<'_>, message: Box<PermitMessage>) -> Result<(), ReadError> {
    let Some(key) = message.partition_key() else { return Ok(()) };
    if PartitionId::of(key, txn.partitions()) != txn.partition() {
        return route::send(txn, OutboxBody::Permit(message));
    }
    match message.action() {
        PermitAction::Request => limit::request(txn, &message.limit, &message.claimant),
        PermitAction::Release => limit::release(txn, &message.limit, &message.claimant, PermitUse::Used),
        PermitAction::Withdraw => limit::release(txn, &message.limit, &message.claimant, PermitUse::Unused),
        PermitAction::Update => limit::update(txn, &message.limit, &message.claimant),
        PermitAction::Grant => granted(txn, *message),
    }
}

pub(crate) fn claim(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    request: PermitRequest,
    for_step: bool,
) {
    let since = if txn.has_level(history::PERMIT_WAIT_TIMES) { txn.now().0 } else { 0 };
    let claim = PermitClaim { request, ticket: txn.next_incarnation(), for_step, granted: false, since };
    send_claim(txn, PermitAction::Request, id, &claim);
    row.permits.push(claim);
}

/// Makes the claims of a step follow `request`, which the code of a later attempt has made.
pub(crate) fn follow_step(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, request: &PermitRequest) {
    let is_of_step = |claim: &PermitClaim| claim.for_step && claim.request.completion == request.completion;
    let is_requested = |claim: &PermitClaim| is_of_step(claim) && claim.request.index == request.index;
    // A step that waits while it holds a later limit deadlocks with the steps that take both in order.
    if txn.has_level(history::SCOPE_RULES) && !row.permits.iter().any(|claim| is_requested(claim) && claim.granted) {
        release_steps(txn, id, row, |claim| is_of_step(claim) && claim.request.index > request.index);
    }
    let claim = row.permits.iter_mut().find(|claim| is_requested(claim));
    let Some(claim) = claim.filter(|claim| is_replaced_by(claim, &request.limit)) else { return };
    if claim.request.limit.id() == request.limit.id() {
        claim.request.limit = request.limit.clone();
        send_claim(txn, PermitAction::Update, id, claim);
    } else {
        // The later limits go too, because a step takes its limits in order.
        release_steps(txn, id, row, |claim| is_of_step(claim) && claim.request.index >= request.index);
    }
}

/// Makes the claim of a journaled `ACQUIRE` follow the code of a later attempt.
pub(crate) fn follow_acquire(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, change: AcquireChange) {
    let is_acquired = |claim: &PermitClaim| !claim.for_step && claim.request.completion == change.completion;
    let Some(place) = row.permits.iter().position(is_acquired) else { return };
    let Some(limit) = change.limit else {
        let dropped = row.permits.remove(place);
        send_claim(txn, PermitAction::Release, id, &dropped);
        if !dropped.granted {
            // After a rollback, the code waits for this result again.
            let refusal = change.is_withdrawn.then(|| Failure::new(409, "the flow has withdrawn this request"));
            notify_acquired(txn, id, row, change.completion, refusal);
        }
        return;
    };
    let current = &mut row.permits[place];
    if current.granted {
        return;
    }
    if is_replaced_by(current, &limit) {
        if current.request.limit.id() != limit.id() {
            let old = row.permits.remove(place);
            send_claim(txn, PermitAction::Release, id, &old);
            return claim(txn, id, row, PermitRequest { limit, ..old.request }, false);
        }
        current.request.limit = limit;
        send_claim(txn, PermitAction::Update, id, current);
    }
    repeat(txn, id, current);
}

/// Sends the request of a waiting claim again. The limit lacks it after a pause, and may lack it after a restore.
pub(crate) fn repeat(txn: &mut Txn<'_>, id: InvocationId, claim: &PermitClaim) {
    if !claim.granted && txn.has_level(history::PERMIT_RECOVERY) {
        send_claim(txn, PermitAction::Request, id, claim);
    }
}

/// Takes a paused flow out of the queues, so that it gets no permit that it cannot use.
pub(crate) fn leave_queues(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) {
    if !txn.has_level(history::PERMIT_RECOVERY) {
        return;
    }
    for claim in row.permits.iter_mut().filter(|claim| !claim.granted) {
        send_claim(txn, PermitAction::Withdraw, id, claim);
        // A grant that is in flight must not count.
        claim.ticket = txn.next_incarnation();
    }
}

/// An invalid limit replaces none, so that a mistake in a release does not fail the whole backlog.
fn is_replaced_by(claim: &PermitClaim, limit: &LimitSpec) -> bool {
    claim.request.limit != *limit && limit.fault().is_none()
}

/// Completes an `ACQUIRE`, with its permit or with `refusal`.
pub(crate) fn notify_acquired(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    completion: u32,
    refusal: Option<Failure>,
) {
    let result = refusal.map_or(NotificationResult::Void(Void {}), NotificationResult::Failure);
    let notification = Notification { id: Some(NotificationId::Completion(completion)), result: Some(result) };
    notify::notify(txn, id, row, Code::ACQUIRED, &notification);
}

fn send_claim(txn: &mut Txn<'_>, action: PermitAction, id: InvocationId, claim: &PermitClaim) {
    let claimant = Claimant { invocation: Bytes::copy_from_slice(&id.to_bytes()), ticket: claim.ticket };
    send(txn, action, claim.request.limit.clone(), claimant);
    if !claim.granted {
        txn.emit(Effect::WaitChanged { invocation: id });
    }
}

/// Ends the claims of steps that match `ends`.
pub(crate) fn release_steps(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    ends: impl Fn(&PermitClaim) -> bool,
) {
    if row.permits.is_empty() {
        return;
    }
    for claim in row.permits.extract_if(.., |claim| claim.for_step && ends(claim)) {
        send_claim(txn, PermitAction::Release, id, &claim);
    }
}

/// Ends the claims of a step that has not started.
pub(crate) fn withdraw_step(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, completion: u32) {
    for claim in row.permits.extract_if(.., |claim| claim.for_step && claim.request.completion == completion) {
        send_claim(txn, PermitAction::Withdraw, id, &claim);
    }
}

/// Ends all claims of the steps that hold a permit. A step that kept its place at a later limit would take its limits
/// out of order.
pub(crate) fn release_holding_steps(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) {
    let holding: Vec<_> = row.permits.iter().filter(|claim| claim.granted).map(|it| it.request.completion).collect();
    release_steps(txn, id, row, |claim| holding.contains(&claim.request.completion));
}

pub(crate) fn release_all(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) {
    for claim in &row.permits {
        send_claim(txn, PermitAction::Release, id, claim);
    }
}

/// Returns whether one of the steps `completions` has a claim.
pub(crate) fn is_step_claiming(row: &InvocationRow, completions: &[u32]) -> bool {
    row.permits.iter().any(|claim| claim.for_step && completions.contains(&claim.request.completion))
}

/// Returns whether a step has claims, and all are granted.
pub(crate) fn is_step_permitted(row: &InvocationRow, completion: u32) -> bool {
    let mut claims =
        row.permits.iter().filter(|claim| claim.for_step && claim.request.completion == completion).peekable();
    claims.peek().is_some() && claims.all(|claim| claim.granted)
}

/// Reports a step's permit to the running attempt.
pub(crate) fn notify_step(txn: &mut Txn<'_>, id: InvocationId, attempt: u32, request: &PermitRequest) {
    answer_step(txn, id, attempt, RawMessage::new(Code::STEP_PERMITTED, request));
}

/// Reports to the running attempt that a step gets no permit. The attempt journals the failure as the step's result.
pub(crate) fn refuse_step(txn: &mut Txn<'_>, id: InvocationId, attempt: u32, refusal: &StepRefusal) {
    answer_step(txn, id, attempt, RawMessage::new(Code::STEP_PERMITTED, refusal));
}

fn answer_step(txn: &mut Txn<'_>, id: InvocationId, attempt: u32, message: RawMessage) {
    let entry = JournalRow::new(message, txn.now());
    // The entry is not in the journal. Index 0 leaves the attempt's position there unchanged.
    txn.emit(Effect::Notify { invocation: id, attempt, index: 0, entry });
}

fn granted(txn: &mut Txn<'_>, grant: PermitMessage) -> Result<(), ReadError> {
    let Some(id) = grant.claimant.id() else { return Ok(()) };
    let mut row = txn.get::<Invocations>(&id)?.unwrap_or_default();
    let Some(place) = row.permits.iter().position(|claim| claim.ticket == grant.claimant.ticket) else {
        // The release of a missing claim is on its way to the limit, unless a restore has lost it.
        if txn.has_level(history::PERMIT_RECOVERY) {
            send(txn, PermitAction::Release, grant.limit, grant.claimant);
        }
        return Ok(());
    };
    if row.permits[place].granted {
        return Ok(());
    }
    // A flow that was paused under the older rules is still in its queues.
    if matches!(row.status, Some(Status::Paused(_)))
        && row.retry_wake().is_none()
        && txn.has_level(history::PERMIT_RECOVERY)
    {
        leave_queues(txn, id, &mut row);
        txn.put::<Invocations>(&id, &row);
        return Ok(());
    }
    row.permits[place].granted = true;
    txn.emit(Effect::WaitChanged { invocation: id });
    let PermitClaim { request, for_step, .. } = row.permits[place].clone();
    if !for_step {
        if request.limit.is_rate() {
            send_claim(txn, PermitAction::Release, id, &row.permits.remove(place));
        }
        notify_acquired(txn, id, &mut row, request.completion, None);
    } else if matches!(row.status, Some(Status::Suspended(_))) || row.retry_wake().is_some() {
        retries::wake(txn, id, &mut row);
    } else {
        notify_step(txn, id, row.attempt, &request);
    }
    txn.put::<Invocations>(&id, &row);
    Ok(())
}

#[cfg(test)]
mod tests;
