//! The limits that a flow can reach: the size of its journal, and the size of its object's state.

use abide_model::collection::CollectionId;
use abide_model::command::{FieldChange, FlowMessage, Outcome, OutcomeKind, StateEdit};
use abide_model::error::{CANCELLED, TOO_LARGE};
use abide_model::limits::{JOURNAL_ENTRIES_MAX, JOURNAL_ENTRIES_TO_END};
use abide_model::protocol::{Code, Failure, SetState, StateKeyCommand};
use abide_model::quota::{JOURNAL_BYTES, JOURNAL_ENTRY_OVERHEAD_BYTES};
use abide_model::table::{InvocationRow, Objects};
use abide_model::view::ReadError;

use super::AppendingAttempt;
use crate::history;
use crate::rule::{accept, state_size};
use crate::txn::Txn;

/// Returns whether the flow pauses at a limit. Code for Restate does not expect these limits, so its end would leave the
/// object half changed. A flow that is already cancelled, or whose limit is fixed, must still end.
pub(super) fn pauses(txn: &Txn<'_>, attempt: &AppendingAttempt) -> bool {
    let can_continue = !attempt.row.full && attempt.row.journal_bytes != 0;
    txn.has_level(history::PAUSES_AT_LIMITS)
        && attempt.exclusive
        && accept::runs_on_deployment(&attempt.row)
        && can_continue
}

/// Returns the failure of a flow that pauses because its journal is full.
pub(super) fn journal_pause(txn: &Txn<'_>) -> Failure {
    let text = format!(
        "the journal has reached the limit of {} bytes: raise the cluster setting `{}` and resume the flow, or kill it",
        txn.quotas.journal_bytes, JOURNAL_BYTES.name
    );
    Failure::coded(413, TOO_LARGE, text)
}

/// Returns whether the flow has to be cancelled, or was, because its journal is full.
pub(super) fn is_full(txn: &Txn<'_>, row: &InvocationRow) -> bool {
    match row.journal_bytes {
        0 => row.journal_len >= JOURNAL_ENTRIES_MAX,
        bytes => row.full || bytes >= txn.quotas.journal_bytes,
    }
}

/// Returns whether a cancelled flow has also used up its room for compensation, which is a quarter of the limit.
pub(super) fn is_exhausted(txn: &Txn<'_>, row: &InvocationRow) -> bool {
    match row.journal_bytes {
        0 => row.journal_len >= JOURNAL_ENTRIES_MAX + JOURNAL_ENTRIES_TO_END,
        bytes => row.full && bytes >= row.full_at_bytes + txn.quotas.journal_bytes / 4,
    }
}

/// Returns the failure that names the limit of a full journal.
pub(super) fn journal_failure(txn: &Txn<'_>, row: &InvocationRow) -> Failure {
    if row.journal_bytes == 0 {
        let text = format!("the journal has reached its limit of {JOURNAL_ENTRIES_MAX} entries");
        return Failure::new(u32::from(TOO_LARGE.0), text);
    }
    let text = format!(
        "the flow was cancelled because its journal reached the limit of {} bytes ({} entries, each counted as its payload plus \
         {JOURNAL_ENTRY_OVERHEAD_BYTES} bytes): split the work over several invocations, or raise the cluster setting `{}`",
        txn.quotas.journal_bytes, row.journal_len, JOURNAL_BYTES.name
    );
    Failure::coded(413, TOO_LARGE, text)
}

/// Replaces the bare "cancelled" of a flow whose journal is full with the reason.
pub(super) fn with_reason(txn: &Txn<'_>, row: &InvocationRow, outcome: Outcome) -> Outcome {
    match &outcome.kind {
        Some(OutcomeKind::Failure(failure))
            if row.full && txn.has_quotas() && failure.code == u32::from(CANCELLED.0) =>
        {
            Outcome::failure(journal_failure(txn, row))
        }
        _ => outcome,
    }
}

/// Returns the number of leading messages that form one change of state. Flows journal the old value of a field between
/// writes.
pub(super) fn state_change_len(messages: &[FlowMessage]) -> usize {
    const CODES: [Code; 5] =
        [Code::WRITE_ENTRIES, Code::SET_STATE, Code::CLEAR_STATE, Code::CLEAR_ALL_STATE, Code::GET_EAGER_STATE];
    messages.iter().take_while(|message| CODES.contains(&message.code())).count()
}

/// Returns the failure of consecutive writes that together grow the state past its limit.
///
/// They are judged as one, so a flow can move data between fields and a refusal leaves no partial change.
pub(super) fn state_excess(
    txn: &Txn<'_>,
    attempt: &AppendingAttempt,
    messages: &[FlowMessage],
) -> Result<Option<Failure>, ReadError> {
    let Some(object) = attempt.object.as_ref().filter(|_| attempt.exclusive && !messages.is_empty()) else {
        return Ok(None);
    };
    // Flows that were accepted before the limits existed must be able to finish.
    if attempt.row.journal_bytes == 0 {
        return Ok(None);
    }
    let row = txn.get::<Objects>(object)?.unwrap_or_default();
    if state_size::has_room(txn, &row, messages.iter().map(|message| message.payload.len() as u64).sum()) {
        return Ok(None);
    }
    let mut edit = as_edit(messages);
    let failure = state_size::excess(txn, object, &row, &edit.changes, edit.replace)?;
    let has_free_references = txn.has_level(history::FREE_REFERENCES)
        && !accept::runs_on_deployment(&attempt.row)
        && messages.iter().any(|message| message.code() == Code::WRITE_ENTRIES);
    if failure.is_none() || !has_free_references {
        return Ok(failure);
    }
    // A flow cannot take back the first entry of a log, so it could not recover. Its struct bounds the excess.
    edit.changes.retain(|change| change.value.as_deref().and_then(CollectionId::referred_without_rest_by).is_none());
    Ok(state_size::excess(txn, object, &row, &edit.changes, edit.replace)?.and(failure))
}

/// Returns the net effect of consecutive writes on the fields.
pub(super) fn as_edit(messages: &[FlowMessage]) -> StateEdit {
    let mut changes = Vec::new();
    let mut replace = false;
    for raw in messages.iter().map(FlowMessage::raw) {
        let decoded = match raw.code {
            Code::SET_STATE => {
                raw.decode::<SetState>().map(|set| (set.key, Some(set.value.unwrap_or_default().content)))
            }
            Code::CLEAR_STATE => raw.decode::<StateKeyCommand>().map(|clear| (clear.key, None)),
            Code::CLEAR_ALL_STATE => {
                changes = Vec::new();
                replace = true;
                continue;
            }
            _ => continue,
        };
        // The attempt stops at a malformed message.
        let Ok((key, value)) = decoded else { break };
        changes.push(FieldChange { field: String::from_utf8_lossy(&key).into_owned(), value });
    }
    StateEdit { expected: None, replace, changes }
}
