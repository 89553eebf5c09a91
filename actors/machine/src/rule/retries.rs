//! A native flow whose steps wait for their retries.
//!
//! The flow backs off until its earliest step is due, and is paused if none has an attempt left. In both statuses, its
//! other operations start it as they start a suspended flow. That attempt runs only the steps that are due.

use abide_model::id::{InvocationId, Millis};
use abide_model::level;
use abide_model::protocol::Notification;
use abide_model::retries::{RetryWake, StepRetry};
use abide_model::table::{Awaiting, InvocationRow, Journals, Status, TimerKey, Timers};
use abide_model::view::ReadError;

use super::{permit, start};
use crate::txn::Txn;

/// Returns whether an awaited permit is granted, or an awaited notification follows the first `seen` entries.
pub(crate) fn has_arrived(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    awaiting: &Awaiting,
    seen: u32,
) -> Result<bool, ReadError> {
    if !row.permits.is_empty() && awaiting.completions.iter().any(|step| permit::is_step_permitted(row, *step)) {
        return Ok(true);
    }
    for index in seen.max(1)..row.journal_len {
        let Some(entry) = txn.get::<Journals>(&(id, index))? else { continue };
        let message = entry.message();
        if !message.code.is_notification() {
            continue;
        }
        let notification: Notification = message.decode()?;
        if notification.id.as_ref().is_some_and(|id| awaiting.includes(id)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes the fields that a replica of the previous release would not store.
pub(crate) fn fit_level(txn: &Txn<'_>, step: &mut StepRetry) {
    if !txn.has_level(level::REQUESTED_WAITS) {
        step.polls = 0;
    }
}

/// Starts a stopped flow before its retry is due.
pub(crate) fn wake(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow) {
    if let Some(Status::BackingOff(due)) = row.status {
        txn.delete::<Timers>(&TimerKey::retry(Millis(due), id));
    }
    start::start(txn, id, row);
}

/// Stops the flow's operations from starting it.
#[inline]
pub(crate) fn take_wake(row: &mut InvocationRow) -> Option<RetryWake> {
    let wake = row.retries.as_mut()?.wake.take();
    row.retries.take_if(|retries| retries.steps.is_empty());
    wake
}

/// Ends the wait of the steps for which the retry timer was set.
pub(crate) fn mark_due(row: &mut InvocationRow) {
    let Some(wake) = take_wake(row) else { return };
    let steps = row.retries.iter_mut().flat_map(|retries| &mut retries.steps);
    steps.filter(|step| step.due <= wake.due).for_each(|step| step.due = 0);
}

/// Forgets the failures of a step that has a result.
#[inline]
pub(crate) fn end_step(row: &mut InvocationRow, completion: u32) {
    let Some(retries) = &mut row.retries else { return };
    retries.remove(completion);
    if retries.steps.is_empty() {
        row.retries = None;
    }
}

#[cfg(test)]
mod tests;
