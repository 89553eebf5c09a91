//! Decides from its journal whether a failed flow counts as cancelled, because its own error type may have any code and
//! text.
//!
//! | the flow has received a cancellation, and | counts as | dead letter, if the failure has no recipient |
//! |---|---|---|
//! | returns it unchanged | cancelled | no |
//! | returns another error, and no later operation failed | cancelled | no |
//! | returns another error after a later operation failed or timed out | failed | yes, without a redrive |
//! | is ended by its retry policy or a limit | failed | yes, without a redrive |
//!
//! The cancellation that a full journal causes does not count, because no caller or operator asked for it.

use std::collections::BTreeSet;

use abide_model::command::Outcome;
use abide_model::id::InvocationId;
use abide_model::level;
use abide_model::protocol::{Code, Notification, NotificationId, NotificationResult, RawMessage, SIGNAL_CANCEL};
use abide_model::table::{InvocationRow, Journals};
use abide_model::view::ReadError;

use crate::txn::Txn;

/// Marks the outcome that a flow has returned, if it stands for the flow's cancellation.
#[inline]
pub(crate) fn mark(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    outcome: &mut Outcome,
) -> Result<(), ReadError> {
    if !outcome.is_failure() || outcome.is_bare_cancellation() || !txn.has_level(level::RECEIVED_CANCELS) {
        return Ok(());
    }
    if let Some(index) = requested_at(txn, id, row)? {
        outcome.is_reworded_cancellation = !has_failed_undo(txn, id, row, index)?;
    }
    Ok(())
}

/// Returns the index of the journal's first cancellation, unless the only one is that of a full journal.
pub(super) fn requested_at(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<Option<u32>, ReadError> {
    let mut first = None;
    for index in 1..row.journal_len {
        if !txn.get::<Journals>(&(id, index))?.is_some_and(|entry| is_cancel(&entry.message())) {
            continue;
        }
        if !row.full || first.is_some() {
            return Ok(first.or(Some(index)));
        }
        first = Some(index);
    }
    Ok(None)
}

pub(super) fn is_cancel(message: &RawMessage) -> bool {
    let cancel = NotificationId::SignalIndex(SIGNAL_CANCEL);
    message.code == Code::SIGNAL && message.decode::<Notification>().is_ok_and(|signal| signal.id == Some(cancel))
}

/// Returns whether an operation that began after the entry `cancelled_at` has failed or timed out.
fn has_failed_undo(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow, cancelled_at: u32) -> Result<bool, ReadError> {
    let mut begun = BTreeSet::new();
    // A timeout leaves only its sleep in the journal.
    let mut ends_with_sleep = false;
    for index in cancelled_at + 1..row.journal_len {
        let Some(entry) = txn.get::<Journals>(&(id, index))? else { continue };
        let message = entry.message();
        if !message.code.is_notification() {
            begun.extend(message.completion_ids().unwrap_or_default());
            continue;
        }
        let notification: Notification = message.decode().unwrap_or_default();
        if !matches!(notification.id, Some(NotificationId::Completion(completion)) if begun.contains(&completion)) {
            continue;
        }
        // A call can enter the journal before the flow has seen the cancellation, which then spreads to the callee.
        if let Some(NotificationResult::Failure(failure)) = notification.result
            && !Outcome::failure(failure).is_bare_cancellation()
        {
            return Ok(true);
        }
        ends_with_sleep = message.code == Code::SLEEP_DONE;
    }
    Ok(ends_with_sleep)
}
