//! Restarts a completed invocation as a new one, from the beginning or after a prefix of its journal.
//!
//! | case | result |
//! |---|---|
//! | the run of a workflow, or a state edit | 422: a key has one run, and an edit can be submitted again |
//! | it was repeated before, and the order does not confirm that | 409; see [`repeat`] |
//! | the journal was not retained | 410 |
//! | the new id is malformed or belongs to another partition | 400 |
//! | the new id is known | 409 |
//! | the order keeps more entries than the journal has | 400 |
//! | a kept command has no result in the journal | 400, naming the command |
//! | a kept command took a permit or used a collection | 400, naming the command |
//! | the kept entries depend on outdated state | 409; see [`kept`] |
//! | the mailbox is full | refused like a new request |
//! | otherwise | the new invocation is accepted with the kept entries and their results as its journal |
//!
//! Kept commands do not run again: state keeps its current value, and calls and messages are not repeated. A kept sleep
//! that had not ended keeps its wake-up time. The awakeable token is kept too. Awakeable ids still differ, because they
//! contain the new invocation id.

use std::collections::BTreeMap;

use abide_model::codec::CodecError;
use abide_model::command::{Access, Control, Form, Target};
use abide_model::effect::{Answer, Effect};
use abide_model::id::InvocationId;
use abide_model::journal::JournalReader;
use abide_model::protocol::{Code, Notification, NotificationId, RawMessage};
use abide_model::quota::journal_entry_bytes;
use abide_model::table::{CompletionRow, InvocationRow, Invocations, JournalRow, Journals, TimerKey};
use abide_model::view::ReadError;
use bytes::Bytes;

use super::{kept, resume};
use crate::rule::sleeps::{self, OpenSleeps};
use crate::rule::{accept, erasure, new_id, refusal, repeat, start};
use crate::txn::Txn;

pub(super) fn restart(
    txn: &mut Txn<'_>,
    id: InvocationId,
    row: &CompletionRow,
    control: &Control,
) -> Result<Answer, ReadError> {
    let target = row.target.clone().unwrap_or_default();
    if target.access() == Access::Workflow {
        let text = format!("{id} is the run of a workflow, which happens once per key: purge it, or start another key");
        return Ok(refusal::unsupported(text));
    }
    if target.part.is_some() {
        let text = format!("{id} is a part of a transaction, and must not run alone: submit the transaction again");
        return Ok(refusal::conflict(text));
    }
    if target.form() == Form::Edit {
        return Ok(refusal::unsupported(format!("{id} is an edit of a state: make it anew")));
    }
    if let Some(planned) = &control.repeat
        && let Some(failure) = repeat::refusal_of_restart(txn, planned, row)?
    {
        return Ok(Answer::Refused(failure));
    }
    if row.journal_len == 0 {
        let remedy = "redrive its dead letter if it has one, or else invoke the handler anew";
        let text = format!("the journal of invocation {id} is not kept any more: {remedy}");
        return Ok(refusal::journal_gone(text));
    }
    if let Some(refusal) = erasure::refuse_copy(txn, &target) {
        return Ok(refusal);
    }
    let new = match new_id::parse(txn, &control.new_id)? {
        Ok(new) => new,
        Err(answer) => return Ok(answer),
    };
    let keep = control.keep.max(1);
    if keep > row.journal_len {
        let text = format!("{keep} entries of {id} are to be kept, and its journal has {}", row.journal_len);
        return Ok(refusal::invalid(text));
    }
    if let Some(failure) = accept::mailbox_full(txn, &target)? {
        return Ok(Answer::Refused(failure));
    }
    let copy = match copy(txn, id, row, keep)? {
        Ok(copy) => copy,
        Err(text) => return Ok(refusal::invalid(text)),
    };
    if let Some(failure) = kept::refusal(txn, &target, &copy.entries)? {
        return Ok(Answer::Refused(failure));
    }
    let mut again = again(txn, id, row, target, control);
    if let Some(planned) = &control.repeat
        && repeat::record(txn, planned, new)?
    {
        // The work must not vanish from the dead letters if it fails again.
        again.one_way = true;
        again.awaited_ms = 0;
        again.replaces_letter = true;
    }
    begin(txn, new, copy, again)?;
    Ok(Answer::Created(new))
}

/// Returns the new invocation's row, without a journal or a status.
fn again(txn: &mut Txn<'_>, id: InvocationId, row: &CompletionRow, target: Target, control: &Control) -> InvocationRow {
    let pinned = (!row.version.is_empty()).then(|| row.version.clone());
    InvocationRow {
        target: Some(target),
        created_at: txn.now().0,
        modified_at: txn.now().0,
        retention_ms: row.retention_ms,
        journal_retention_ms: row.journal_retention_ms,
        state_ttl_ms: row.state_ttl_ms,
        one_way: row.one_way,
        awaited_ms: row.awaited_ms,
        caller: row.caller.clone(),
        // A copied step may have read the caller.
        owner: row.outcome.as_ref().and_then(|outcome| outcome.owner.clone()),
        version: resume::version(pinned, control.version.as_deref()),
        restarted_from: Bytes::copy_from_slice(&id.to_bytes()),
        incarnation: txn.next_incarnation(),
        trace: row.trace.clone(),
        ..InvocationRow::default()
    }
}

/// Writes the new invocation's journal, then queues or starts it.
fn begin(txn: &mut Txn<'_>, new: InvocationId, copy: CopiedJournal, mut row: InvocationRow) -> Result<(), ReadError> {
    let mut entries = copy.entries;
    for (completion, due) in copy.sleeps.into_due() {
        if due > txn.now() {
            row.open_sleeps += 1;
            start::set_timer(txn, TimerKey::wake(due, new, completion));
        } else {
            entries.push(JournalRow::new(RawMessage::new(Code::SLEEP_DONE, &sleeps::slept(completion)), txn.now()));
        }
    }
    row.journal_len = u32::try_from(entries.len()).unwrap_or(u32::MAX);
    kept::note_origin(txn, &row, &mut entries[0], row.journal_len)?;
    for (index, entry) in (0..).zip(&entries) {
        txn.insert::<Journals>(&(new, index), entry);
    }
    if txn.has_quotas() && accept::can_listen(&row) {
        row.journal_bytes = entries.iter().map(|entry| journal_entry_bytes(&entry.payload)).sum();
    }
    txn.emit(Effect::Accepted { request: 0, invocation: new, known: false, execute_at: None });
    txn.insert::<Invocations>(&new, &row);
    let work = start::work(txn, new, &row)?;
    accept::admit(txn, new, &mut row, work)
}

/// The part of a journal that a restart copies.
struct CopiedJournal {
    entries: Vec<JournalRow>,
    /// Sleeps among the entries that have not ended.
    sleeps: OpenSleeps,
}

/// Returns the first `keep` entries followed by their results, or a refusal.
fn copy(
    txn: &Txn<'_>,
    id: InvocationId,
    row: &CompletionRow,
    keep: u32,
) -> Result<Result<CopiedJournal, String>, ReadError> {
    let mut copied = CopiedJournal { entries: Vec::new(), sleeps: OpenSleeps::default() };
    // Completions that kept commands wait for, with the index and kind of the command.
    let mut missing: BTreeMap<u32, (u32, Code)> = BTreeMap::new();
    let journal = JournalReader::of_completed(id, &row.packed_journal)?;
    for index in 0..row.journal_len {
        let entry = journal
            .get_with(index, |key| txn.get::<Journals>(key))?
            .ok_or_else(|| ReadError(format!("the journal of {id} has no entry {index}")))?;
        let message = entry.message();
        if index < keep && message.code == Code::ACQUIRE {
            return Ok(Err(format!(
                "entry {index} of {id} took a permit, which has returned: keep at most {index} entries"
            )));
        }
        if index < keep && message.code == Code::KEY_RELEASE {
            return Ok(Err(format!(
                "entry {index} of {id} freed the key, and other handlers have run since: keep at most {index} entries"
            )));
        }
        // A replay would write with the counters of that time.
        if index < keep && matches!(message.code, Code::READ_ENTRIES | Code::WRITE_ENTRIES) {
            return Ok(Err(format!(
                "entry {index} of {id} used a collection, which may have changed: keep at most {index} entries"
            )));
        }
        if index < keep {
            let Ok(completions) = completions(&message) else {
                return Ok(Err(format!("entry {index} ({}) of {id} cannot be read: keep fewer entries", message.code)));
            };
            missing.extend(completions.into_iter().map(|completion| (completion, (index, message.code))));
            copied.sleeps.read(&message)?;
        }
        let answers = answers(&message, &mut missing, &mut copied.sleeps, index >= keep)?;
        if index < keep || answers {
            copied.entries.push(entry);
        }
    }
    Ok(match missing.into_values().min() {
        None => Ok(copied),
        Some((index, code)) => {
            let text =
                format!("entry {index} ({code}) of {id} has no answer in the journal: keep at most {index} entries");
            Err(text)
        }
    })
}

/// Returns whether the entry completes a retained command. Signals never do.
fn answers(
    message: &RawMessage,
    missing: &mut BTreeMap<u32, (u32, Code)>,
    sleeps: &mut OpenSleeps,
    behind: bool,
) -> Result<bool, CodecError> {
    if !message.code.is_notification() || message.code == Code::SIGNAL {
        return Ok(false);
    }
    let notification: Notification = message.decode()?;
    if message.code == Code::SLEEP_DONE {
        return Ok(behind && sleeps.end(&notification));
    }
    let Some(NotificationId::Completion(completion)) = notification.id else { return Ok(false) };
    Ok(missing.remove(&completion).is_some())
}

/// Returns the completion ids that a command awaits. [`OpenSleeps`] tracks those of sleeps.
fn completions(message: &RawMessage) -> Result<Vec<u32>, CodecError> {
    if message.code == Code::SLEEP { Ok(Vec::new()) } else { message.completion_ids() }
}
