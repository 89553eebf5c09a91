//! The permits that an invocation claims. Callers write the invocation's row.
//!
//! | event | a step's claims | the flow's claims |
//! |---|---|---|
//! | the attempt suspends | stay if it awaits the step | stay |
//! | the attempt fails or is paused | end | stay |
//! | a new leader starts another attempt | end if one of them is granted | stay |
//! | the code declares other numbers | stay, and update the limit | the same, unless granted |
//! | the code names another limit | end from that limit on | move to its queue, unless granted |
//! | the code has dropped the limit | end with the attempt | end |
//! | the invocation ends | end | end |
//!
//! A step's permits are not journaled, because each retry is another call to the limited resource.

use abide_model::command::{OutboxBody, OutboxMessage};
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::permit::{
    AcquireChange, Claimant, LimitSpec, PermitAction, PermitClaim, PermitMessage, PermitRequest,
};
use abide_model::protocol::{Code, Notification, NotificationId, NotificationResult, RawMessage, Void};
use abide_model::table::{InvocationRow, Invocations, JournalRow, Status};
use abide_model::view::{ReadError, View};
use bytes::Bytes;

use super::{limit, notify, route, start};
use crate::txn::Txn;

/// Sends a message at the end of the command, after its other messages.
pub(crate) fn post<V: View>(txn: &mut Txn<'_, V>, action: PermitAction, limit: LimitSpec, claimant: Claimant) {
    let message = PermitMessage { action: action.into(), limit, claimant };
    txn.local.push_back(OutboxMessage::new(OutboxBody::Permit(Box::new(message))));
}

/// Applies a message, or forwards one that [`post`] queued for another partition.
pub(crate) fn take<V: View>(txn: &mut Txn<'_, V>, message: Box<PermitMessage>) -> Result<(), ReadError> {
    let Some(key) = message.partition_key() else { return Ok(()) };
    if PartitionId::of(key, txn.partitions()) != txn.partition() {
        return route::send(txn, OutboxBody::Permit(message));
    }
    match message.action() {
        PermitAction::Request => limit::request(txn, &message.limit, &message.claimant),
        PermitAction::Release => limit::release(txn, &message.limit, &message.claimant),
        PermitAction::Update => limit::update(txn, &message.limit),
        PermitAction::Grant => granted(txn, &message.claimant),
    }
}

pub(crate) fn claim<V: View>(
    txn: &mut Txn<'_, V>,
    id: InvocationId,
    row: &mut InvocationRow,
    request: PermitRequest,
    for_step: bool,
) {
    let claim = PermitClaim { request, ticket: txn.next_incarnation(), for_step, granted: false };
    post_claim(txn, PermitAction::Request, id, &claim);
    row.permits.push(claim);
}

/// Makes the claims of a step follow `request`, which the code of a later attempt has made.
pub(crate) fn follow_step<V: View>(
    txn: &mut Txn<'_, V>,
    id: InvocationId,
    row: &mut InvocationRow,
    request: &PermitRequest,
) {
    let is_of_step = |claim: &PermitClaim| claim.for_step && claim.request.completion == request.completion;
    let claim = row.permits.iter_mut().find(|claim| is_of_step(claim) && claim.request.index == request.index);
    let Some(claim) = claim.filter(|claim| is_replaced_by(claim, &request.limit)) else { return };
    if claim.request.limit.id() == request.limit.id() {
        claim.request.limit = request.limit.clone();
        post_claim(txn, PermitAction::Update, id, claim);
    } else {
        // The later limits go too, because a step takes its limits in order.
        release_steps(txn, id, row, |claim| is_of_step(claim) && claim.request.index >= request.index);
    }
}

/// Makes the claim of a journaled `ACQUIRE` follow the code of a later attempt.
pub(crate) fn follow_acquire<V: View>(
    txn: &mut Txn<'_, V>,
    id: InvocationId,
    row: &mut InvocationRow,
    change: AcquireChange,
) {
    let is_acquired = |claim: &PermitClaim| !claim.for_step && claim.request.completion == change.completion;
    let Some(place) = row.permits.iter().position(is_acquired) else { return };
    let Some(limit) = change.limit else {
        let dropped = row.permits.remove(place);
        post_claim(txn, PermitAction::Release, id, &dropped);
        if !dropped.granted {
            // After a rollback, the code waits for this result again.
            notify_acquired(txn, id, row, change.completion);
        }
        return;
    };
    let current = &mut row.permits[place];
    if current.granted || !is_replaced_by(current, &limit) {
        return;
    }
    if current.request.limit.id() == limit.id() {
        current.request.limit = limit;
        post_claim(txn, PermitAction::Update, id, current);
    } else {
        let old = row.permits.remove(place);
        post_claim(txn, PermitAction::Release, id, &old);
        claim(txn, id, row, PermitRequest { limit, ..old.request }, false);
    }
}

/// An invalid limit replaces none, so that a mistake in a release does not fail the whole backlog.
fn is_replaced_by(claim: &PermitClaim, limit: &LimitSpec) -> bool {
    claim.request.limit != *limit && limit.fault().is_none()
}

fn notify_acquired<V: View>(txn: &mut Txn<'_, V>, id: InvocationId, row: &mut InvocationRow, completion: u32) {
    let id_of_result = Some(NotificationId::Completion(completion));
    let notification = Notification { id: id_of_result, result: Some(NotificationResult::Void(Void {})) };
    notify::notify(txn, id, row, Code::ACQUIRED, &notification);
}

fn post_claim<V: View>(txn: &mut Txn<'_, V>, action: PermitAction, id: InvocationId, claim: &PermitClaim) {
    let claimant = Claimant { invocation: Bytes::copy_from_slice(&id.to_bytes()), ticket: claim.ticket };
    post(txn, action, claim.request.limit.clone(), claimant);
}

/// Ends the claims of steps that match `ends`.
pub(crate) fn release_steps<V: View>(
    txn: &mut Txn<'_, V>,
    id: InvocationId,
    row: &mut InvocationRow,
    ends: impl Fn(&PermitClaim) -> bool,
) {
    if row.permits.is_empty() {
        return;
    }
    for claim in row.permits.extract_if(.., |claim| claim.for_step && ends(claim)) {
        post_claim(txn, PermitAction::Release, id, &claim);
    }
}

/// Ends all claims of the steps that hold a permit. A step that kept its place at a later limit would take its limits out of order.
pub(crate) fn release_holding_steps<V: View>(txn: &mut Txn<'_, V>, id: InvocationId, row: &mut InvocationRow) {
    let holding: Vec<_> = row.permits.iter().filter(|claim| claim.granted).map(|it| it.request.completion).collect();
    release_steps(txn, id, row, |claim| holding.contains(&claim.request.completion));
}

pub(crate) fn release_all<V: View>(txn: &mut Txn<'_, V>, id: InvocationId, row: &InvocationRow) {
    for claim in &row.permits {
        post_claim(txn, PermitAction::Release, id, claim);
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
pub(crate) fn notify_step<V: View>(txn: &mut Txn<'_, V>, id: InvocationId, attempt: u32, request: &PermitRequest) {
    let entry = JournalRow::new(RawMessage::new(Code::STEP_PERMITTED, request), txn.now());
    // The entry is not in the journal. Index 0 leaves the attempt's position there unchanged.
    txn.emit(Effect::Notify { invocation: id, attempt, index: 0, entry });
}

fn granted<V: View>(txn: &mut Txn<'_, V>, claimant: &Claimant) -> Result<(), ReadError> {
    let Some(id) = claimant.id() else { return Ok(()) };
    let Some(mut row) = txn.get::<Invocations>(&id)? else { return Ok(()) };
    // The release of a missing claim is on its way to the limit.
    let is_granted = |claim: &PermitClaim| claim.ticket == claimant.ticket && !claim.granted;
    let Some(place) = row.permits.iter().position(is_granted) else { return Ok(()) };
    row.permits[place].granted = true;
    let PermitClaim { request, for_step, .. } = row.permits[place].clone();
    if !for_step {
        if request.limit.is_rate() {
            post_claim(txn, PermitAction::Release, id, &row.permits.remove(place));
        }
        notify_acquired(txn, id, &mut row, request.completion);
    } else if matches!(row.status, Some(Status::Suspended(_))) {
        start::start(txn, id, &mut row);
    } else {
        notify_step(txn, id, row.attempt, &request);
    }
    txn.put::<Invocations>(&id, &row);
    Ok(())
}

#[cfg(test)]
mod tests;
