//! Dead letters: failed invocations whose failure has no recipient. They are kept so that they can be invoked again.
//!
//! | failure | dead letter |
//! |---|---|
//! | [cancelled](super::cancel_outcome) or killed; an operator's edit of a state | no |
//! | an error of a workflow's `run`, whose result is retained | only for a Kafka record, which has no sender to read it |
//! | a restart that cannot continue after its kept entries | only if it has removed a letter |
//! | one-way, and an operator waited for the result | only if it fails after that wait |
//! | one-way | yes |
//! | one-way and not accepted by its target, because it is malformed or too large | yes |
//! | its attempts are exhausted, and no invocation or schedule waits for it | yes |
//! | otherwise | no: the caller is notified |
//!
//! | command | the letter exists | it does not |
//! |---|---|---|
//! | drop | removed | not found |
//! | redrive | invoked again one-way under the new id, letter removed, [`repeat`] recorded | not found |
//! | redrive of a workflow's run, a cancelled flow or a rejected Kafka record | 422, the letter stays | not found |
//! | redrive under an unusable id | 400 if it is malformed or of another partition, 409 if it is known; the letter stays | not found |
//! | redrive into a full mailbox | refused, the letter stays | not found |
//!
//! A service keeps its newest [`LETTERS_MAX`] letters. Older letters of clients are dropped and counted after
//! [`LETTER_RETENTION_MS`]. Those of handlers stay, because the sender has committed and no other copy exists.

use abide_model::command::{Access, Form, Invoke, LetterCommand, Outcome, OutcomeKind, Target};
use abide_model::effect::{Answer, Effect};
use abide_model::error::{CANCELLED, CONFLICT};
use abide_model::id::{InvocationId, Millis};
use abide_model::level;
use abide_model::limits::{LETTER_RETENTION_MS, LETTERS_MAX};
use abide_model::protocol::{Failure, Header, Input};
use abide_model::subscription;
use abide_model::table::key::KeyWriter;
use abide_model::table::{InvocationRow, Journals, LetterBounds, LetterBoundsRow, LetterRow, Letters, Table};
use abide_model::view::{ReadError, View as _};
use bytes::Bytes;

use super::accept::{self, First};
use super::complete::EndCause;
use super::{cancel_outcome, erasure, new_id, refusal, repeat, transaction_part};
use crate::history;
use crate::txn::Txn;

/// Old letters that one new letter drops or skips at most. A flood expires all at once.
const EXPIRED_PER_LETTER_MAX: u64 = 16;

/// Stores a dead letter if the outcome requires one. The journal must still exist.
pub(crate) fn leave(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    outcome: &Outcome,
    last_failure: Option<&Failure>,
    cause: EndCause,
) -> Result<(), ReadError> {
    let Some(OutcomeKind::Failure(failure)) = &outcome.kind else { return Ok(()) };
    // An operator who has sent the request sees its outcome only during the wait.
    let is_late = txn.now() >= Millis(row.created_at).plus(row.awaited_ms);
    let is_abandoned = row.one_way || (cause == EndCause::Exhaustion && row.sinks.is_empty());
    let has_no_recipient = is_unobserved(row) || (is_late && is_abandoned);
    // A restart that cannot continue ends like a killed invocation, but no operator has given up its work.
    let is_ordered = cause == EndCause::Order && !(row.replaces_letter && failure.has_code(CONFLICT));
    let is_edit = row.target.as_ref().is_some_and(|target| target.form() == Form::Edit);
    let is_kept = cause == EndCause::Flow
        && txn.has_level(history::FAILED_RUNS_KEPT)
        && subscription::as_id(&row.invoked_by).is_none()
        && row.target.as_ref().is_some_and(|it| it.run_object().is_some());
    if !has_no_recipient || is_edit || is_kept || is_ordered {
        return Ok(());
    }
    let reads_journal = txn.has_level(history::RECEIVED_CANCELS);
    let was_cancelled = reads_journal && cancel_outcome::requested_at(txn, id, row)?.is_some();
    let ends_as_cancelled = if reads_journal {
        was_cancelled && outcome.is_cancellation()
    } else {
        has_cancel_code(txn, id, row, failure)?
    };
    if ends_as_cancelled {
        return Ok(());
    }
    let Some(entry) = txn.get::<Journals>(&(id, 0))? else { return Ok(()) };
    let input: Input = entry.message().decode()?;
    let argument = input.value.map(|value| value.content).unwrap_or_default();
    let target = row.target.clone().unwrap_or_default();
    let parts = transaction_part::later(txn, id, row)?;
    let last_failure =
        last_failure.filter(|last| crate::size::fits_beside(&argument, failure, last)).cloned().map(Box::new);
    let letter = letter(txn, id, row, target, (argument, input.headers), failure);
    let was_awaited = txn.has_level(level::AWAITED_SENDS) && !is_unobserved(row) && row.invoked_by.is_empty();
    add(txn, LetterRow { parts, last_failure, was_cancelled, was_awaited, ..letter })
}

fn is_unobserved(row: &InvocationRow) -> bool {
    row.one_way && row.awaited_ms == 0
}

/// As [`leave`], for a turn that was accepted and executed by one record.
pub(crate) fn leave_at_once(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    invoke: &Invoke,
    outcome: &Outcome,
) -> Result<(), ReadError> {
    match &outcome.kind {
        Some(OutcomeKind::Failure(failure)) if is_unobserved(row) => {
            let target = invoke.target.clone().unwrap_or_default();
            let content = (invoke.input.clone(), invoke.headers.clone());
            add(txn, letter(txn, id, row, target, content, failure))
        }
        _ => Ok(()),
    }
}

/// As [`leave`], for a message that its target did not accept.
pub(crate) fn leave_refused(txn: &mut Txn<'_>, invoke: &Invoke, failure: &Failure) -> Result<(), ReadError> {
    let (Some(id), Some(target)) = (invoke.id(), invoke.target.clone()) else { return Ok(()) };
    if !invoke.one_way || target.form() == Form::Edit {
        return Ok(());
    }
    let row = InvocationRow {
        created_at: txn.now().0,
        invoked_by: invoke.invoked_by.clone(),
        retention_ms: invoke.retention_ms,
        journal_retention_ms: invoke.journal_retention_ms,
        state_ttl_ms: invoke.state_ttl_ms,
        ..InvocationRow::default()
    };
    let content = (invoke.input.clone(), invoke.headers.clone());
    add(txn, LetterRow { parts: invoke.parts.clone(), ..letter(txn, id, &row, target, content, failure) })
}

/// Returns whether a cancelled flow failed with the code of a cancellation. This decides below
/// [`history::RECEIVED_CANCELS`].
fn has_cancel_code(txn: &Txn<'_>, id: InvocationId, row: &InvocationRow, failure: &Failure) -> Result<bool, ReadError> {
    if failure.code != u32::from(CANCELLED.0) {
        return Ok(false);
    }
    for index in (1..row.journal_len).rev() {
        if txn.get::<Journals>(&(id, index))?.is_some_and(|entry| cancel_outcome::is_cancel(&entry.message())) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn letter(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &InvocationRow,
    target: Target,
    (input, headers): (Bytes, Vec<Header>),
    failure: &Failure,
) -> LetterRow {
    let failure = crate::size::failure_beside(&input, failure);
    LetterRow {
        invocation: Bytes::copy_from_slice(&id.to_bytes()),
        target: Some(target),
        input,
        headers,
        failure: Some(failure),
        created_at: row.created_at,
        failed_at: txn.now().0,
        attempt: row.attempt,
        invoked_by: row.invoked_by.clone(),
        retention_ms: row.retention_ms,
        journal_retention_ms: row.journal_retention_ms,
        state_ttl_ms: row.state_ttl_ms,
        parts: Vec::new(),
        last_failure: None,
        was_cancelled: false,
        was_awaited: false,
    }
}

fn add(txn: &mut Txn<'_>, letter: LetterRow) -> Result<(), ReadError> {
    let service = letter.target.as_ref().map(|target| target.service.clone()).unwrap_or_default();
    let mut bounds = txn.get::<LetterBounds>(&service)?.unwrap_or_default();
    // A leader that has not learned of the upgrade yet still writes older entries. These must not drop kept letters.
    if txn.has_quotas() || bounds.oldest > 0 {
        make_room(txn, &service, &mut bounds)?;
    } else if bounds.count >= LETTERS_MAX
        && let Some(seq) = oldest(txn, &service)?
    {
        txn.delete::<Letters>(&(service.clone(), seq));
        bounds.count -= 1;
        bounds.dropped += 1;
    }
    // An operator may still hold the address of a letter that a restore has lost.
    if txn.has_level(history::RESTORED_LETTER_NUMBERS) {
        bounds.next = bounds.next.max(txn.restore_floor());
    }
    txn.insert::<Letters>(&(service.clone(), bounds.next), &letter);
    erasure::results::list_letter(txn, &letter);
    bounds.next += 1;
    bounds.count += 1;
    txn.put::<LetterBounds>(&service, &bounds);

    if let Some(invocation) = InvocationId::from_bytes(&letter.invocation) {
        let target = Box::new(letter.target.unwrap_or_default());
        let code = letter.failure.map_or(0, |failure| failure.code);
        txn.emit(Effect::DeadLetter { invocation, target, code });
    }
    Ok(())
}

/// Drops expired letters before the newest [`LETTERS_MAX`], and skips those of handlers for good.
fn make_room(txn: &mut Txn<'_>, service: &str, bounds: &mut LetterBoundsRow) -> Result<(), ReadError> {
    let key = |seq| Letters::encode_key(&(service.to_owned(), seq));
    let retains = txn.has_level(history::RETAINED_LETTERS);
    let floor = if retains { bounds.count.saturating_sub(bounds.kept + EXPIRED_PER_LETTER_MAX) } else { 0 };
    while bounds.count.saturating_sub(bounds.kept) >= LETTERS_MAX.max(floor + 1) {
        let Some(letter) = txn.get_at::<Letters>(&key(bounds.oldest))? else {
            // An operator or an older build removed it.
            let Some((_, next)) = txn.first_keys::<Letters>(&key(bounds.oldest), &key(bounds.next), 1)?.pop() else {
                break;
            };
            bounds.oldest = next;
            continue;
        };
        if letter.invoked_by.is_empty() {
            if retains && txn.now() < Millis(letter.failed_at).plus(LETTER_RETENTION_MS) {
                break;
            }
            erasure::results::on_letter_removed(txn, &letter)?;
            txn.delete_at::<Letters>(key(bounds.oldest));
            bounds.count -= 1;
            bounds.dropped += 1;
        } else {
            bounds.kept += 1;
        }
        bounds.oldest += 1;
    }
    Ok(())
}

/// Returns the number of the oldest letter that existed before this command. Only entries of older builds need this
/// scan.
fn oldest(txn: &Txn<'_>, service: &str) -> Result<Option<u64>, ReadError> {
    let mut prefix = KeyWriter::new(Letters::TAG);
    prefix.text(service);
    let (mut from, to) = prefix.prefix_bounds();
    while let Some(key) = txn.view_before().key_page::<Letters>(&from, &to, 1)?.pop() {
        if txn.get::<Letters>(&key)?.is_some() {
            return Ok(Some(key.1));
        }
        from = Letters::encode_key(&(key.0, key.1 + 1));
    }
    Ok(None)
}

/// Drops a letter or invokes it again.
pub(crate) fn carry_out(txn: &mut Txn<'_>, command: &LetterCommand) -> Result<Answer, ReadError> {
    let key = (command.service.clone(), command.seq);
    let Some(letter) = txn.get::<Letters>(&key)? else { return Ok(Answer::NotFound) };
    let answer = if command.redrive_as.is_empty() { Answer::Done } else { redrive(txn, letter, command)? };
    if matches!(answer, Answer::Refused(_)) {
        return Ok(answer);
    }
    remove(txn, &key)?;
    Ok(answer)
}

/// Removes an existing letter.
pub(crate) fn remove(txn: &mut Txn<'_>, key: &(String, u64)) -> Result<(), ReadError> {
    if let Some(letter) = txn.get::<Letters>(key)? {
        erasure::results::on_letter_removed(txn, &letter)?;
    }
    txn.delete::<Letters>(key);
    let mut bounds = txn.get::<LetterBounds>(&key.0)?.unwrap_or_default();
    bounds.count = bounds.count.saturating_sub(1);
    bounds.kept = bounds.kept.saturating_sub(u64::from(key.1 < bounds.oldest));
    txn.put::<LetterBounds>(&key.0, &bounds);
    Ok(())
}

fn redrive(txn: &mut Txn<'_>, letter: LetterRow, command: &LetterCommand) -> Result<Answer, ReadError> {
    let target = letter.target.clone().unwrap_or_default();
    if target.access() == Access::Workflow {
        let text = format!("{target} is the run of a workflow, which happens once per key: start another key");
        return Ok(refusal::unsupported(text));
    }
    if letter.was_cancelled {
        let text = format!(
            "{target} was cancelled and then failed to undo its work, so a redrive would run a cancelled request: \
             finish the undo yourself, and drop the letter"
        );
        return Ok(refusal::unsupported(text));
    }
    if target.access() == Access::Exclusive && target.key.is_none() && txn.has_level(history::SUBSCRIPTIONS) {
        return Ok(refusal::unsupported("this Kafka record cannot become an invocation: publish a corrected one"));
    }
    if let Some(refusal) = erasure::refuse_copy(txn, &target) {
        return Ok(refusal);
    }
    let id = match new_id::parse(txn, &command.redrive_as)? {
        Ok(id) => id,
        Err(answer) => return Ok(answer),
    };
    if let Some(failure) = accept::mailbox_full(txn, &target)? {
        return Ok(Answer::Refused(failure));
    }
    let invoke = Invoke {
        id: command.redrive_as.clone(),
        target: Some(target),
        input: letter.input,
        headers: letter.headers,
        parts: letter.parts,
        retention_ms: letter.retention_ms,
        journal_retention_ms: letter.journal_retention_ms,
        state_ttl_ms: letter.state_ttl_ms,
        one_way: true,
        // The sender decides whether the letter of a second failure may be dropped.
        invoked_by: if txn.has_quotas() { letter.invoked_by } else { Bytes::new() },
        restarted_from: letter.invocation.clone(),
        awakeable_token: command.awakeable_token.clone(),
        ..Invoke::default()
    };
    if let Err(failure) = accept::validate(&invoke, txn.sizes()) {
        return Ok(refusal::invalid(failure.message));
    }
    if command.records_repeat
        && let Some(failed) = InvocationId::from_bytes(&letter.invocation)
    {
        repeat::mark(txn, failed, letter.failed_at, id)?;
    }
    accept::accept(txn, 0, invoke, First::Due)?;
    Ok(Answer::Created(id))
}

#[cfg(test)]
mod tests;
