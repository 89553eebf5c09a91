//! Completes an invocation: sends the result to all waiters, retains or drops the record, and frees the key.

use abide_model::command::{Invoke, Outcome, Target};
use abide_model::effect::{Effect, Origin};
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::idempotency::RequestDigest;
use abide_model::journal::EncodedEntry;
use abide_model::protocol::credentials::{self, is_credential, is_secret};
use abide_model::protocol::{Code, Failure, Input, RawMessage, Value};
use abide_model::table::{
    CompletionRow, Expiry, ExpiryKey, Failures, InvocationRow, Invocations, JournalRow, Journals, Ready, Status,
    Table as _, TimerKey, Timers,
};
use abide_model::view::ReadError;

use super::journal_packing::{self, RetainedJournal};
use super::sleeps::OpenSleeps;
use super::{
    collection, dead_letter, edit, erasure, expiry, idempotency, key_wait, mailbox, named_timer, notify, permit,
    prepared, retained_result, start, trace, transaction_part,
};
use crate::history;
use crate::txn::Txn;

/// The cause of a completion, which determines the effects sent to the host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndCause {
    /// A turn's record, which the host already knows.
    Turn,
    /// A flow's End, or a turn that was prepared or exceeded a limit. The host reloads the mailbox and state.
    Flow,
    /// The retry policy gave up. Handled like an order.
    Exhaustion,
    /// An operator or a parent: a running attempt has to stop.
    Order,
    /// An applied edit, which invalidates the host's state.
    Edit,
}

/// Decides whether an invocation stays known after its end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Record {
    /// The result and the journal stay for their retention times.
    Retained,
    /// Like `Retained`, for an invocation that never started. A retry of its request then does not run it.
    Unstarted,
    /// The invocation never started. Nothing stays, so its id can be used again.
    Withdrawn,
}

/// Ends an invocation and frees its key.
pub(crate) fn complete(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    outcome: Outcome,
    cause: EndCause,
    record: Record,
) -> Result<(), ReadError> {
    end(txn, id, row, outcome, cause, record)?;
    if let (Some(object), Some(place)) = (row.target.as_ref().and_then(Target::exclusive_object), mailbox::place(row)) {
        mailbox::leave(txn, &object, place, cause == EndCause::Turn)?;
    }
    super::transaction_order::leave(txn, id, row)
}

/// Like [`complete`], but keeps the mailbox slot.
pub(crate) fn end(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    mut outcome: Outcome,
    cause: EndCause,
    record: Record,
) -> Result<(), ReadError> {
    if outcome.owner.is_none() {
        outcome.owner.clone_from(&row.owner);
    }
    let mut sinks = &row.sinks[..];
    if let Some(owner) = &mut outcome.owner {
        super::key_lifetime::bind_result(txn, id, row, owner)?;
        if row.standby.is_some() && super::id_reuse::resend(txn, row, &outcome)? {
            sinks = &[];
        }
    }
    if RequestDigest(row.digest).is_private() {
        idempotency::make_private(&mut outcome, &start::work(txn, id, row)?.headers);
    }
    transaction_part::name_in_failure(row, &mut outcome, cause);
    forget_timers(txn, id, row)?;
    if row.is_timer {
        named_timer::forget(txn, id, row)?;
    }
    if row.is_key_waiter {
        key_wait::forget(txn, id, row)?;
    }
    permit::release_all(txn, id, row);
    if row.moves_collections
        && let Some(object) = row.target.as_ref().and_then(Target::writable_object)
    {
        collection::remove_unbound(txn, &object)?;
    }
    trace::end(txn, id, row, (&outcome).into());
    let last_failure = super::last_failure::of(txn, row, &outcome);
    // A dead letter copies the input, so it must precede the removal of the journal.
    dead_letter::leave(txn, id, row, &outcome, last_failure.as_deref(), cause)?;
    transaction_part::forget(txn, id, row)?;
    prepared::forget(txn, id, row)?;
    let is_retained = record != Record::Withdrawn && !erasure::results::is_erased(txn, id, row.target.as_ref())?;
    let keeps_journal = is_retained && row.journal_retention_ms > 0;
    if !keeps_journal {
        expiry::drop_journal(txn, id, row.journal_len);
    } else if txn.drops_credentials() && !outcome.is_failure() {
        // After a failure they stay, because a restart runs the handler with the stored request.
        drop_credentials(txn, id)?;
    }
    txn.delete::<Ready>(&id);
    txn.delete::<Invocations>(&id);
    if row.has_failures {
        txn.delete::<Failures>(&id);
    }
    let target = row.target.clone().unwrap_or_default();
    if is_retained {
        let journal = if keeps_journal { journal_packing::pack(txn, id, row)? } else { RetainedJournal::default() };
        retain(txn, id, &target, row, &outcome, journal, last_failure.as_deref());
    }
    for sink in sinks {
        notify::respond(txn, id, sink, Some(outcome.clone()))?;
    }
    let withdrawn = record != Record::Retained;
    let origin = Box::new(Origin { withdrawn, last_failure, ..Origin::of(row, txn.now()) });
    txn.emit(Effect::Completed { invocation: id, target, outcome, expires_at: None, origin });
    if cause != EndCause::Turn {
        txn.emit(Effect::Abort { invocation: id, object: voided(row, cause) });
    }
    Ok(())
}

fn drop_credentials(txn: &mut Txn<'_>, id: InvocationId) -> Result<(), ReadError> {
    let Some(stored) = txn.get_raw(&Journals::encode_key(&(id, 0)))? else { return Ok(()) };
    if !credentials::may_be_in_input(EncodedEntry::parse(&stored)?.payload)? {
        return Ok(());
    }

    let mut entry = Journals::decode_value(&stored)?;
    let mut input: Input = entry.message().decode()?;
    if remove_credentials(txn, &mut input) {
        entry.payload = RawMessage::new(Code::INPUT, &input).payload;
        txn.put::<Journals>(&(id, 0), &entry);
    }
    Ok(())
}

/// Removes the secret headers, and masks the tokens in URLs. Returns whether `input` had any.
fn remove_credentials(txn: &Txn<'_>, input: &mut Input) -> bool {
    let before = input.headers.len();
    let covers_proxies = txn.has_level(history::PROXY_TOKEN_REMOVAL);
    if !covers_proxies {
        input.headers.retain(|header| !is_credential(&header.key));
        return input.headers.len() < before;
    }

    let covers_records = txn.has_level(history::RECORD_CREDENTIAL_REMOVAL);
    let is_covered = |name: &str| covers_records || !name.starts_with(credentials::RECORD_PREFIX);
    input.headers.retain(|header| !(is_covered(&header.key) && is_secret(&header.key)));

    let mut has_masked_query = false;
    for header in input.headers.iter_mut().filter(|header| is_covered(&header.key)) {
        has_masked_query |= credentials::mask(std::slice::from_mut(header));
    }
    input.headers.len() < before || has_masked_query
}

/// Returns the object whose cached state this completion invalidates, because no turn's record reports the change.
fn voided(row: &InvocationRow, cause: EndCause) -> Option<ObjectId> {
    let target = row.target.as_ref()?;
    if cause == EndCause::Edit {
        return edit::object(target);
    }
    target.exclusive_object().filter(|_| row.mailbox_seq.is_some()).or_else(|| target.run_object())
}

/// Ends a turn that was accepted and executed by one record, so that no row of it exists.
pub(crate) fn complete_at_once(
    txn: &mut Txn<'_>,
    id: InvocationId,
    invoke: Invoke,
    mut outcome: Outcome,
) -> Result<(), ReadError> {
    let target = invoke.target.as_ref().expect("the request was validated");
    if let Some(owner) = &mut outcome.owner {
        super::key_lifetime::bind(txn, id, Some(target), owner)?;
    }
    let mut row = InvocationRow::accepted(&invoke, txn.now());
    if row.retention_ms > 0 || row.journal_retention_ms > 0 {
        super::caller::of(txn, &invoke).clone_into(&mut row.caller);
        row.input_checksum = idempotency::input_checksum(txn, &invoke);
    }
    row.digest = idempotency::digest(txn, &invoke);
    if RequestDigest(row.digest).is_private() {
        idempotency::make_private(&mut outcome, &invoke.headers);
    }
    row.trace = trace::begin(txn, &invoke);
    if row.trace.is_some() {
        trace::end_at_once(txn, &invoke, (&outcome).into());
    }
    dead_letter::leave_at_once(txn, id, &row, &invoke, &outcome)?;
    let journal = if row.journal_retention_ms > 0 && txn.has_level(history::DIRECT_TURN_JOURNALS) {
        let value = Some(Value { content: invoke.input.clone() });
        let mut input = Input { headers: invoke.headers.clone(), value, ..Input::default() };
        if !outcome.is_failure() {
            remove_credentials(txn, &mut input);
        }
        let entry = JournalRow::new(RawMessage::new(Code::INPUT, &input), txn.now());
        journal_packing::retain_input(txn, id, entry)
    } else {
        RetainedJournal::default()
    };
    retain(txn, id, target, &row, &outcome, journal, None);
    if let Some(sink) = &invoke.sink {
        notify::respond(txn, id, sink, Some(outcome.clone()))?;
    }
    let origin = Box::new(Origin { input: Some(invoke.input), headers: invoke.headers, ..Origin::of(&row, txn.now()) });
    let target = invoke.target.unwrap_or_default();
    txn.emit(Effect::Completed { invocation: id, target, outcome, expires_at: None, origin });
    Ok(())
}

/// Stores the completion record for the retention of the result or the journal.
fn retain(
    txn: &mut Txn<'_>,
    id: InvocationId,
    target: &Target,
    row: &InvocationRow,
    outcome: &Outcome,
    journal: RetainedJournal,
    last_failure: Option<&Failure>,
) {
    let mut kept_ms = row.retention_ms.max(row.journal_retention_ms);
    if target.run_object().is_some() {
        // A workflow's state and promises expire with its completion record, so the record must exist.
        kept_ms = kept_ms.max(1);
    }
    if kept_ms == 0 {
        return;
    }
    let expires_at = txn.now().plus(kept_ms);
    let journal_expires_at = txn.now().plus(row.journal_retention_ms);
    let journal_goes_first = journal.len > 0 && journal_expires_at < expires_at;
    let record = CompletionRow {
        expires_at: expires_at.0,
        journal_len: journal.len,
        packed_journal: journal.packed,
        journal_expires_at: if journal_goes_first { journal_expires_at.0 } else { 0 },
        last_failure: last_failure.cloned().map(Box::new),
        ..row.completion(Some(target.clone()), outcome.clone(), txn.now())
    };
    retained_result::insert(txn, id, &record);
    erasure::results::on_retained(txn, id, target);
    if journal_goes_first {
        expiry::set(txn, ExpiryKey { due: journal_expires_at, what: Expiry::Journal(id) });
    }
}

/// Removes the pending timers of an invocation that ends.
fn forget_timers(txn: &mut Txn<'_>, id: InvocationId, row: &InvocationRow) -> Result<(), ReadError> {
    match row.status {
        Some(Status::Scheduled(due)) => txn.delete::<Timers>(&TimerKey::start(Millis(due), id)),
        Some(Status::BackingOff(due)) => txn.delete::<Timers>(&TimerKey::retry(Millis(due), id)),
        Some(Status::Queued(_) | Status::Running(_) | Status::Suspended(_) | Status::Paused(_)) | None => {}
    }
    if row.open_sleeps == 0 {
        return Ok(());
    }
    // Timers are ordered by time and not by invocation, so only the journal has the keys of the open sleeps.
    let mut sleeps = OpenSleeps::default();
    for index in 1..row.journal_len {
        if let Some(entry) = txn.get::<Journals>(&(id, index))? {
            sleeps.read(&entry.message())?;
        }
    }
    for (completion, due) in sleeps.into_due() {
        txn.delete::<Timers>(&TimerKey::wake(due, id, completion));
    }
    Ok(())
}
