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
use abide_model::protocol::{Code, Notification, NotificationId, NotificationResult, RawMessage, SIGNAL_CANCEL};
use abide_model::table::{InvocationRow, Journals};
use abide_model::view::ReadError;

use crate::history;
use crate::txn::Txn;

/// Marks the outcome that a flow has returned, if it stands for the flow's cancellation.
#[inline]
pub(crate) fn mark(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    outcome: &mut Outcome,
) -> Result<(), ReadError> {
    if !outcome.is_failure() || outcome.is_bare_cancellation() || !txn.has_level(history::RECEIVED_CANCELS) {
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
    let mut undo = UndoProgress::default();
    for index in cancelled_at + 1..row.journal_len {
        let Some(entry) = txn.get::<Journals>(&(id, index))? else { continue };
        let message = entry.message();
        if message.code.is_notification() {
            undo.add_result(&message);
        } else {
            undo.add_command(&message);
        }
    }
    Ok(undo.has_failed || undo.has_timed_out())
}

/// The operations after a cancellation, by their completion ids.
#[derive(Default)]
struct UndoProgress {
    begun: BTreeSet<u32>,
    /// Steps and calls without a result.
    unfinished: BTreeSet<u32>,
    /// Steps and calls that have outlasted a sleep, and have not succeeded since.
    overdue: BTreeSet<u32>,
    /// The first of the begun sleeps to end.
    first_wake: Option<u32>,
    /// Whether the last result is that of a sleep, which may have begun before the cancellation.
    ends_with_sleep: bool,
    has_failed: bool,
}

impl UndoProgress {
    fn add_command(&mut self, message: &RawMessage) {
        let completions = message.completion_ids().unwrap_or_default();
        if matches!(message.code, Code::RUN | Code::CALL) {
            self.unfinished.extend(completions.last());
        }
        self.begun.extend(completions);
    }

    fn add_result(&mut self, message: &RawMessage) {
        let is_sleep = message.code == Code::SLEEP_DONE;
        if is_sleep {
            self.overdue.append(&mut self.unfinished);
            self.ends_with_sleep = true;
        }

        let notification: Notification = message.decode().unwrap_or_default();
        let completion = match notification.id {
            Some(NotificationId::Completion(completion)) if self.begun.contains(&completion) => completion,
            _ => return,
        };
        self.unfinished.remove(&completion);
        self.ends_with_sleep = is_sleep;
        if is_sleep {
            self.first_wake.get_or_insert(completion);
        }
        if let Some(NotificationResult::Failure(failure)) = notification.result {
            // A call can enter the journal before the flow has seen the cancellation, which then spreads to the callee.
            self.has_failed |= !Outcome::failure(failure).is_bare_cancellation();
        } else {
            self.overdue.remove(&completion);
        }
    }

    /// The journal records a timeout as an ordinary sleep, so only the other entries show that it has dropped work.
    fn has_timed_out(&self) -> bool {
        // A native step enters the journal with its result, so a dropped one leaves only a gap in the ids.
        let has_dropped_step = self.first_wake.is_some_and(|sleep| {
            let later = self.begun.range(sleep..);
            later.clone().zip(later.skip(1)).any(|(id, next)| next - id > 1)
        });
        self.ends_with_sleep || has_dropped_step || !self.overdue.is_empty()
    }
}
