//! Recognizes a completed invocation that was cancelled.

use abide_model::id::InvocationId;
use abide_model::journal::JournalReader;
use abide_model::protocol::{Code, Notification, NotificationId, SIGNAL_CANCEL};
use abide_model::table::Completions;
use abide_model::view::{RawView, ReadError, View};

use crate::Budget;

/// Returns whether the invocation failed after a cancellation. It reads the whole journal, even beyond `budget`.
pub(crate) fn has_failed_after_cancel(
    view: &dyn RawView,
    id: InvocationId,
    budget: &mut Budget,
) -> Result<bool, ReadError> {
    let Some(row) = view.get::<Completions>(&id)? else { return Ok(false) };
    let Some(outcome) = row.outcome.as_ref().filter(|outcome| outcome.is_failure()) else { return Ok(false) };
    if outcome.is_cancellation() {
        return Ok(true);
    }

    // Only the journal shows the cancellation of a flow whose undo failed, or that ended below level 16.
    let cancel = Some(NotificationId::SignalIndex(SIGNAL_CANCEL));
    let journal = JournalReader::of_completed(id, &row.packed_journal)?;
    for index in (1..row.journal_len).rev() {
        let Some(entry) = journal.get(view, index)? else { continue };
        budget.take(entry.payload.len());
        let message = entry.message();
        if message.code == Code::SIGNAL && message.decode::<Notification>().is_ok_and(|signal| signal.id == cancel) {
            return Ok(true);
        }
    }
    Ok(false)
}
