//! Signals.
//!
//! | target | a signal | cancel (signal 1) |
//! |---|---|---|
//! | running | appended | appended; a turn ends, because it has no journal |
//! | due, but waits for a slot | appended | as if running; its leader then ends a flow that has run no code ([`end_unstarted`]) |
//! | backing off | appended; started if it awaits the signal ([`retries`]) | appended, and the next attempt begins; a turn ends |
//! | suspended | appended; resumed if it awaits the signal | appended; resumed if it awaits the signal |
//! | paused | likewise, unless an operator has paused it | appended and resumed; a turn ends |
//! | queued, scheduled | appended; before level 13, refused with 425 | ends with 409, which stays only if a client may retry the request ([`idempotency`]) |
//! | completed, unknown | dropped | dropped |
//! | journal nearly full | refused, unless a handler has committed it | refused once the journal is full; a kill still works |
//!
//! Completing an awakeable sends a numbered signal. If the sender lacks the awakeable's token, the invocation is
//! treated as unknown. So is a turn that has not started: it gets its token only if it starts as a flow.

use abide_model::command::{Form, Outcome, Signal, Verb};
use abide_model::effect::Answer;
use abide_model::error::{CANCELLED, OVERLOADED};
use abide_model::id::{AwakeableId, InvocationId, Millis};
use abide_model::limits;
use abide_model::protocol::{
    Code, Failure, Input, Notification, NotificationId, NotificationResult, RawMessage, SIGNAL_CANCEL, SignalId,
    SignalResult, Void,
};
use abide_model::quota::{JOURNAL_BYTES, journal_entry_bytes};
use abide_model::table::{Completions, InvocationRow, Invocations, Journals, Status, TimerKey, Timers};
use abide_model::view::ReadError;
use subtle::ConstantTimeEq as _;

use super::complete::{self, EndCause, Record};
use super::{accept, control, idempotency, import_source, named_timer, notify, prepared, refusal, retries, start};
use crate::history;
use crate::txn::Txn;

/// Journal length at which external signals are refused, so that they cannot starve the flow.
const SIGNALLED_ENTRIES_MAX: u32 = limits::JOURNAL_ENTRIES_MAX - limits::JOURNAL_ENTRIES_FOR_FLOW;

/// Delivers a signal from a client or operator.
pub(crate) fn deliver(txn: &mut Txn<'_>, signal: &Signal) -> Result<Answer, ReadError> {
    deliver_with(txn, signal, true)
}

/// Delivers a handler's signal even if the journal is full, because the sender would never receive a refusal.
pub(crate) fn deliver_committed(txn: &mut Txn<'_>, signal: &Signal) -> Result<(), ReadError> {
    let may_refuse = !txn.has_quotas();
    if deliver_with(txn, signal, may_refuse)? == Answer::NotFound
        && signal.signal == Some(SignalId::Index(SIGNAL_CANCEL))
        && let Some(alias) = InvocationId::from_bytes(&signal.target)
    {
        named_timer::cancel(txn, alias)?;
    }
    Ok(())
}

/// Returns whether the journal has room for a signal. The last tenth is reserved for the flow and its cancellation.
fn has_room(txn: &Txn<'_>, row: &InvocationRow, is_cancel: bool) -> bool {
    let limit = txn.quotas.journal_bytes;
    match (row.journal_bytes, is_cancel) {
        (0, true) => row.journal_len < limits::JOURNAL_ENTRIES_MAX,
        (0, false) => row.journal_len < SIGNALLED_ENTRIES_MAX,
        (bytes, true) => bytes < limit,
        (bytes, false) => bytes < limit - limit / 10,
    }
}

fn deliver_with(txn: &mut Txn<'_>, signal: &Signal, may_refuse: bool) -> Result<Answer, ReadError> {
    let Some(id) = InvocationId::from_bytes(&signal.target) else { return Ok(Answer::NotFound) };
    let Some(mut row) = txn.get::<Invocations>(&id)? else {
        return Ok(if txn.get::<Completions>(&id)?.is_some() { Answer::AlreadyCompleted } else { Answer::NotFound });
    };
    let on_source = import_source::refuse_order(txn, id, &row)?;
    if let Some(refusal) = on_source.clone().filter(|_| may_refuse) {
        return Ok(refusal);
    }
    // A wrong token looks like an unknown awakeable, so the answer does not confirm a guessed id.
    if matches!(signal.signal, Some(SignalId::Index(index)) if index >= AwakeableId::FIRST_SIGNAL)
        && let Some(given) = &signal.awakeable_token
        && (may_get_token_later(txn, &row) || !is_token(txn, id, given)?)
    {
        return Ok(Answer::NotFound);
    }
    let notification = Notification {
        id: Some(match &signal.signal {
            Some(SignalId::Index(index)) => NotificationId::SignalIndex(*index),
            Some(SignalId::Name(name)) => NotificationId::SignalName(name.clone()),
            None => return Ok(Answer::NotFound),
        }),
        result: Some(match signal.result.clone() {
            Some(SignalResult::Value(value)) => NotificationResult::Value(value),
            Some(SignalResult::Failure(failure)) => NotificationResult::Failure(failure),
            Some(SignalResult::Void(_)) | None => NotificationResult::Void(Void {}),
        }),
    };
    let is_cancel = signal.signal == Some(SignalId::Index(SIGNAL_CANCEL));
    let is_early = !control::has_started(&row);
    let is_edit = row.target.as_ref().is_some_and(|target| target.form() == Form::Edit);
    // A turn keeps early signals too, because its handler may be a flow by the time it starts.
    let keeps_early = is_early && !is_edit && txn.has_level(history::EARLY_SIGNALS);
    let needs_room = if keeps_early { !is_cancel } else { accept::can_listen(&row) };
    if may_refuse && needs_room && !has_room(txn, &row, is_cancel) {
        let size = match row.journal_bytes {
            0 => format!("{} entries", row.journal_len),
            bytes => format!("{bytes} of {} bytes (`{}`)", txn.quotas.journal_bytes, JOURNAL_BYTES.name),
        };
        let text = format!("the journal of {id} has {size}; it takes no further signals, and kill ends it");
        return Ok(Answer::Refused(Failure::new(u32::from(OVERLOADED.0), text)));
    }
    if is_cancel && on_source.is_none() {
        return cancel(txn, id, row, &notification);
    }
    if needs_room {
        super::key_lifetime::note_signal(txn, id, &mut row)?;
    }
    if keeps_early {
        store_early(txn, id, row, &notification)?;
    } else if is_early {
        return Ok(refusal::not_started(format!("invocation {id} has not started, and cannot store a signal yet")));
    } else {
        notify::notify(txn, id, &mut row, Code::SIGNAL, &notification);
    }
    Ok(Answer::Appended)
}

/// Appends a signal to the journal of an invocation that has not started. Its first attempt finds it there.
fn store_early(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    signal: &Notification,
) -> Result<(), ReadError> {
    if row.journal_bytes == 0 && row.journal_len == 1 {
        // Acceptance does not count the journal of a turn.
        row.journal_bytes = txn.get::<Journals>(&(id, 0))?.map_or(0, |input| journal_entry_bytes(&input.payload));
    }
    notify::append(txn, id, &mut row, RawMessage::new(Code::SIGNAL, signal));
    txn.put::<Invocations>(&id, &row);
    Ok(())
}

/// Returns the signal that cancels an invocation.
pub(crate) fn cancellation() -> Notification {
    Notification {
        id: Some(NotificationId::SignalIndex(SIGNAL_CANCEL)),
        result: Some(NotificationResult::Void(Void {})),
    }
}

/// Returns the outcome of an invocation that ends at its cancellation, because it has no code to handle it.
pub(crate) fn cancelled() -> Outcome {
    Outcome::failure(Failure::new(u32::from(CANCELLED.0), "canceled"))
}

/// Ends a cancelled flow whose leader has taken its due attempt out of the queue for a slot.
///
/// The result stays, as it would if the flow had got its slot just before.
pub(crate) fn end_unstarted(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    if !row.has_no_earlier_run() {
        return Ok(());
    }
    complete::complete(txn, id, row, cancelled(), EndCause::Order, Record::Retained)
}

/// Returns whether the invocation is a turn that would keep the result of an awakeable until it starts as a flow.
fn may_get_token_later(txn: &Txn<'_>, row: &InvocationRow) -> bool {
    let is_turn = row.target.as_ref().is_some_and(|target| target.form() == Form::Turn);
    is_turn && !control::has_started(row) && txn.has_level(history::EARLY_SIGNALS)
}

/// Returns whether `given` is the invocation's awakeable token. An invocation without a token accepts any.
fn is_token(txn: &Txn<'_>, id: InvocationId, given: &[u8]) -> Result<bool, ReadError> {
    let entry =
        txn.get::<Journals>(&(id, 0))?.ok_or_else(|| ReadError(format!("the journal of {id} has no entry 0")))?;
    let token = entry.message().decode::<Input>()?.awakeable_token;
    Ok(token.is_empty() || bool::from(token.ct_eq(given)))
}

fn cancel(
    txn: &mut Txn<'_>,
    id: InvocationId,
    mut row: InvocationRow,
    notification: &Notification,
) -> Result<Answer, ReadError> {
    if prepared::forward(txn, id, &row, Verb::Cancel)? {
        return Ok(Answer::Appended);
    }
    let not_started = matches!(row.status, Some(Status::Scheduled(_) | Status::Queued(_)));
    if not_started || !accept::can_listen(&row) {
        let record = if not_started { idempotency::record_of_unstarted(txn, &row) } else { Record::Retained };
        complete::complete(txn, id, &row, cancelled(), EndCause::Order, record)?;
        return Ok(Answer::Done);
    }
    // A flow handles its cancellation in code, so it needs an attempt now.
    retries::take_wake(&mut row);
    row.is_cancelled_at_rest =
        txn.has_level(abide_model::level::SETTLED_CANCELS) && !matches!(row.status, Some(Status::Running(_)));
    let needs_attempt = match row.status {
        Some(Status::Paused(_)) => true,
        Some(Status::BackingOff(due)) if txn.has_level(history::PROMPT_CANCELLATION) => {
            txn.delete::<Timers>(&TimerKey::retry(Millis(due), id));
            true
        }
        _ => false,
    };
    notify::notify(txn, id, &mut row, Code::SIGNAL, notification);
    if needs_attempt {
        start::start(txn, id, &mut row);
    }
    Ok(Answer::Appended)
}
