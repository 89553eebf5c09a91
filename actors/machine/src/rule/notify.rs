//! Notifications: answers and signals that become journal entries of the invocation that waits for them.

use abide_model::command::{Attach, Outcome, OutcomeKind, Response, Sink};
use abide_model::effect::Effect;
use abide_model::erasure::erased;
use abide_model::error::{NOT_FOUND, OVERLOADED};
use abide_model::id::{InvocationId, ScheduleId};
use abide_model::limits;
use abide_model::protocol::{Code, Failure, Notification, NotificationId, NotificationResult, RawMessage, Value, Void};
use abide_model::quota::journal_entry_bytes;
use abide_model::table::{Completions, InvocationRow, Invocations, JournalRow, Journals, Status};
use abide_model::view::ReadError;
use abide_model::wording::NOT_FOUND_MESSAGE;
use bytes::Bytes;

use super::{erasure, prepared, retries, schedule, start, trace};
use crate::txn::Txn;

/// Appends `message` to the journal; the caller writes the row.
pub(crate) fn append(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, message: RawMessage) -> u32 {
    append_entry(txn, id, row, &JournalRow::new(message, txn.now()))
}

/// As [`append`], with a complete row.
pub(crate) fn append_entry(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, entry: &JournalRow) -> u32 {
    let index = row.journal_len;
    row.journal_len += 1;
    // A size of 0 marks a journal that is not counted in bytes, and it must stay 0.
    if row.journal_bytes > 0 {
        row.journal_bytes += journal_entry_bytes(&entry.payload);
    }
    row.modified_at = txn.now().0;
    txn.insert::<Journals>(&(id, index), entry);
    trace::on_entry(txn, id, row, entry);
    index
}

/// Appends a notification and sends it to a running attempt. The caller writes the row.
pub(crate) fn append_and_notify(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    code: Code,
    notification: &Notification,
) {
    let message = RawMessage::new(code, notification);
    let entry = JournalRow::new(message.clone(), txn.now());
    let index = append(txn, id, row, message);
    txn.emit(Effect::Notify { invocation: id, attempt: row.attempt, index, entry });
}

/// Delivers `notification` to an invocation. A running attempt receives it, and a stopped invocation that awaits it
/// starts.
pub(crate) fn notify(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &mut InvocationRow,
    code: Code,
    notification: &Notification,
) {
    match &row.status {
        Some(Status::Running(_)) => append_and_notify(txn, id, row, code, notification),
        Some(Status::Suspended(awaiting)) => {
            let awaited = notification.id.as_ref().is_some_and(|id| awaiting.includes(id));
            append(txn, id, row, RawMessage::new(code, notification));
            if awaited {
                start::start(txn, id, row);
                return;
            }
        }
        Some(Status::Paused(_) | Status::BackingOff(_)) => {
            append(txn, id, row, RawMessage::new(code, notification));
            if row.retry_wake().zip(notification.id.as_ref()).is_some_and(|(wake, on)| wake.awaiting.includes(on)) {
                return retries::wake(txn, id, row);
            }
        }
        // A restarted invocation may have a copied sleep in its journal while it is queued.
        Some(Status::Queued(_)) if code == Code::SLEEP_DONE => {
            append(txn, id, row, RawMessage::new(code, notification));
        }
        Some(Status::Scheduled(_) | Status::Queued(_)) | None => return,
    }
    txn.put::<Invocations>(&id, row);
}

/// Sends `outcome` to the journal that waits for it.
pub(crate) fn respond(
    txn: &mut Txn<'_>,
    callee: InvocationId,
    sink: &Sink,
    outcome: Option<Outcome>,
) -> Result<(), ReadError> {
    let response = Response { sink: Some(sink.clone()), outcome, callee: Bytes::copy_from_slice(&callee.to_bytes()) };
    erasure::spread::respond(txn, callee, response)
}

/// Delivers a response to its caller, which belongs to this partition.
pub(crate) fn respond_here(txn: &mut Txn<'_>, response: Response) -> Result<(), ReadError> {
    let Some(sink) = response.sink else { return Ok(()) };
    let Some(id) = InvocationId::from_bytes(&sink.caller) else { return Ok(()) };
    if sink.code == u32::from(Code::SCHEDULED_RUN_DONE.0) {
        let outcome = response.outcome.unwrap_or_default();
        return schedule::run_ended(txn, ScheduleId::from_invocation(id), sink.incarnation, &response.callee, &outcome);
    }
    let Some(mut row) = txn.get::<Invocations>(&id)? else { return Ok(()) };
    // The response belongs to an earlier incarnation.
    if !row.is_incarnation(sink.incarnation) {
        return Ok(());
    }
    if sink.code == u32::from(Code::PREPARED_DONE.0) {
        return prepared::on_response(txn, id, &row, sink.completion, response.outcome.unwrap_or_default());
    }
    let code = u16::try_from(sink.code).map(Code).ok().filter(|code| code.is_notification()).unwrap_or(Code::CALL_DONE);
    let result = match response.outcome.and_then(|outcome| outcome.kind) {
        Some(OutcomeKind::Success(content)) => NotificationResult::Value(Value { content }),
        Some(OutcomeKind::Failure(failure)) => NotificationResult::Failure(failure),
        None => NotificationResult::Void(Void {}),
    };
    let notification = Notification { id: Some(NotificationId::Completion(sink.completion)), result: Some(result) };
    notify(txn, id, &mut row, code, &notification);
    Ok(())
}

/// Sends a local invocation's result to the sink, now or when it completes.
pub(crate) fn attach(txn: &mut Txn<'_>, attach: Attach) -> Result<(), ReadError> {
    let (Some(target), Some(sink)) = (InvocationId::from_bytes(&attach.target), attach.sink) else { return Ok(()) };
    if let Some(mut row) = txn.get::<Invocations>(&target)? {
        if erasure::results::is_erased(txn, target, row.target.as_ref())? {
            return respond(txn, target, &sink, Some(Outcome::failure(erased())));
        }
        return wait(txn, target, &mut row, sink);
    }
    let outcome = stored(txn, target)?;
    respond(txn, target, &sink, Some(outcome))
}

/// Registers `sink` for the result of `id`, or fails it if there are too many waiters.
pub(crate) fn wait(txn: &mut Txn<'_>, id: InvocationId, row: &mut InvocationRow, sink: Sink) -> Result<(), ReadError> {
    if row.sinks.len() >= limits::SINKS_MAX {
        let text = format!("{} invocations wait for the result of {id}, no more can; retry later", row.sinks.len());
        let failure = Failure::new(u32::from(OVERLOADED.0), text);
        return respond(txn, id, &sink, Some(Outcome::failure(failure)));
    }
    row.sinks.push(sink);
    txn.put::<Invocations>(&id, row);
    Ok(())
}

/// Sends a local invocation's result to the sink, or reports that it has none yet.
pub(crate) fn peek(txn: &mut Txn<'_>, attach: Attach) -> Result<(), ReadError> {
    let (Some(target), Some(sink)) = (InvocationId::from_bytes(&attach.target), attach.sink) else { return Ok(()) };
    let outcome = match txn.get::<Invocations>(&target)? {
        Some(_) => None,
        None => Some(stored(txn, target)?),
    };
    respond(txn, target, &sink, outcome)
}

fn stored(txn: &Txn<'_>, target: InvocationId) -> Result<Outcome, ReadError> {
    Ok(match txn.get::<Completions>(&target)?.filter(|row| !erasure::hides_result(txn, row)) {
        Some(row) => row.outcome.unwrap_or_default(),
        None => Outcome::failure(Failure::new(u32::from(NOT_FOUND.0), NOT_FOUND_MESSAGE)),
    })
}
