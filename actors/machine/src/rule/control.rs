//! Orders of an operator, or of a parent that is cancelled or killed.
//!
//! *pending* means queued after other invocations in the mailbox. *first* means a turn at the front that the log has
//! not started. A flow at the front is running.
//!
//! | state | cancel | kill | pause | resume | restart | reschedule | purge, purge-journal |
//! |---|---|---|---|---|---|---|---|
//! | scheduled | ends unstarted | ends unstarted | 409 | 425 | 425 | moved, or started | 409 |
//! | pending, never started | ends unstarted | ends unstarted | 409 | 425 | 425 | 409 | 409 |
//! | running | signal appended; a turn ends | ends | paused, the attempt is stopped | nothing to do | 409 | 409 | 409 |
//! | backing off | signal appended, started; a turn ends | ends | paused | started | 409 | 409 | 409 |
//! | suspended | signal appended; started if it awaits the signal | ends | paused | started | 409 | 409 | 409 |
//! | paused | signal appended, started; a turn ends | ends | its operations no longer start it | started | 409 | 409 | 409 |
//! | completed | already completed | already completed | already completed | already completed | a new invocation | already completed | removed |
//! | unknown | not found | not found | not found | not found | not found | not found | not found |
//!
//! *ends* means that the invocation and all its callees fail with 409. Ending frees the key. In every state, cancel or
//! kill ends a turn, and kill ends a flow. A [`prepared`] turn is the exception. An invocation that *ends unstarted*
//! leaves a record only if a client may [retry](super::idempotency) its request.

pub(crate) mod kept;
mod kill;
mod pause;
mod purge;
mod reschedule;
mod restart;
mod resume;

use abide_model::command::{Control, Signal, Verb};
use abide_model::effect::Answer;
use abide_model::id::InvocationId;
use abide_model::protocol::{SIGNAL_CANCEL, SignalId, SignalResult, Void};
use abide_model::table::{CompletionRow, Completions, InvocationRow, Invocations, Status};
use abide_model::view::ReadError;

use super::{erasure, prepared, refusal, signal};
use crate::txn::Txn;

pub(crate) fn carry_out(txn: &mut Txn<'_>, control: &Control) -> Result<Answer, ReadError> {
    let verb = Verb::try_from(control.verb).map_err(|_| {
        ReadError("an order in the log is of a kind this build does not know: start the newer build".into())
    })?;
    let Some(id) = InvocationId::from_bytes(&control.target) else { return Ok(Answer::NotFound) };
    if let Some(creator) = &control.creator
        && txn.get::<Invocations>(&id)?.is_none_or(|row| row.invoked_by != *creator || row.repeating_rule().is_some())
    {
        return Ok(Answer::NotFound);
    }
    match verb {
        Verb::Cancel => cancel(txn, control),
        Verb::Kill => unfinished(txn, id, kill::kill),
        Verb::Commit | Verb::Abort => unfinished(txn, id, |txn, id, row| prepared::resolve(txn, id, &row, verb)),
        Verb::Pause | Verb::Resume if txn.get::<Invocations>(&id)?.is_some_and(|row| row.is_prepared()) => {
            Ok(prepared::refuse_order(id))
        }
        Verb::Pause => unfinished(txn, id, pause::pause),
        Verb::Resume => unfinished(txn, id, |txn, id, row| resume::resume(txn, id, row, control.version.as_deref())),
        Verb::Reschedule => {
            unfinished(txn, id, |txn, id, row| reschedule::reschedule(txn, id, row, control.execute_at))
        }
        Verb::Purge if erasure::remains::forget(txn, id)? => Ok(Answer::Done),
        Verb::Purge => completed(txn, id, "purged", purge::purge),
        Verb::PurgeJournal => completed(txn, id, "purged", purge::purge_journal),
        Verb::Restart => match txn.get::<Invocations>(&id)? {
            Some(row) if !has_started(&row) => Ok(refusal::not_started(format!(
                "invocation {id} is {} and has not started: there is nothing to restart yet",
                word(&row)
            ))),
            _ => completed(txn, id, "restarted", |txn, id, row| restart::restart(txn, id, &row, control)),
        },
    }
}

fn cancel(txn: &mut Txn<'_>, control: &Control) -> Result<Answer, ReadError> {
    let signal = Signal {
        target: control.target.clone(),
        signal: Some(SignalId::Index(SIGNAL_CANCEL)),
        result: Some(SignalResult::Void(Void {})),
        ..Signal::default()
    };
    if control.creator.is_some() {
        return signal::deliver_committed(txn, &signal).map(|()| Answer::Appended);
    }
    signal::deliver(txn, &signal)
}

fn unfinished(
    txn: &mut Txn<'_>,
    id: InvocationId,
    rule: impl FnOnce(&mut Txn<'_>, InvocationId, InvocationRow) -> Result<Answer, ReadError>,
) -> Result<Answer, ReadError> {
    match txn.get::<Invocations>(&id)? {
        Some(row) => rule(txn, id, row),
        None if txn.get::<Completions>(&id)?.is_some() => Ok(Answer::AlreadyCompleted),
        None => Ok(Answer::NotFound),
    }
}

fn completed(
    txn: &mut Txn<'_>,
    id: InvocationId,
    done: &str,
    rule: impl FnOnce(&mut Txn<'_>, InvocationId, CompletionRow) -> Result<Answer, ReadError>,
) -> Result<Answer, ReadError> {
    if let Some(row) = txn.get::<Completions>(&id)? {
        return rule(txn, id, row);
    }
    Ok(match txn.get::<Invocations>(&id)? {
        Some(row) => refusal::conflict(format!(
            "invocation {id} is {}, and only completed ones can be {done}: wait for its end, or cancel or kill it first",
            word(&row)
        )),
        None => Answer::NotFound,
    })
}

pub(crate) fn has_started(row: &InvocationRow) -> bool {
    !matches!(row.status, Some(Status::Scheduled(_) | Status::Queued(_)) | None)
}

fn word(row: &InvocationRow) -> &'static str {
    row.status.as_ref().map_or("unknown", Status::word)
}

#[cfg(test)]
mod tests;
