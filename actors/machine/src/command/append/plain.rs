//! Steps and sleeps.

use abide_model::effect::Effect;
use abide_model::id::Millis;
use abide_model::protocol::{
    Code, Notification, NotificationId, NotificationResult, ProposeRunCompletion, RawMessage, RunResult, Sleep, Value,
    Void,
};
use abide_model::table::{JournalRow, Journals, TimerKey, Timers};
use abide_model::view::ReadError;

use super::{AppendStep, AppendingAttempt, StepResult, Violation};
use crate::history;
use crate::rule::sleeps::slept;
use crate::rule::{deploy_wakeup, notify, retries, start};
use crate::txn::Txn;

/// Number of recent entries to search before the cached progress is used.
const LAST_ENTRIES: u32 = 16;
/// A step may be silent for three times this, in ms, whatever its handler's history.
const LONG_STEP_MS: u32 = 20_000;

/// Stores a step's result as its notification. The attempt already has the result, so it is notified only on request.
pub(super) fn run_completion(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: &RawMessage) -> StepResult {
    let Ok(proposal) = raw.decode::<ProposeRunCompletion>() else {
        return Ok(Err(Violation::new("a ProposeRunCompletion does not decode")));
    };
    if !is_open_run(txn, attempt, proposal.result_completion_id)? {
        let text = format!("completion {} belongs to no step that is open", proposal.result_completion_id);
        return Ok(Err(Violation::new(text)));
    }
    // A step that ends without its permit no longer has that limit.
    let step = proposal.result_completion_id;
    deploy_wakeup::rescan_if_dropped(txn, &attempt.row, |claim| claim.request.completion == step)?;
    retries::end_step(&mut attempt.row, proposal.result_completion_id);
    let result = match proposal.result {
        Some(RunResult::Value(content)) => NotificationResult::Value(Value { content }),
        Some(RunResult::Failure(failure)) => NotificationResult::Failure(failure),
        None => NotificationResult::Void(Void {}),
    };
    let notification =
        Notification { id: Some(NotificationId::Completion(proposal.result_completion_id)), result: Some(result) };
    let took_ms = if txn.has_level(history::STEP_DURATIONS) { proposal.took_ms } else { 0 };
    if let Some(target) = attempt.row.target.as_ref().filter(|_| took_ms >= LONG_STEP_MS) {
        txn.emit(Effect::LongStep { service: target.service.clone(), handler: target.handler.clone(), took_ms });
    }
    let entry = JournalRow { took_ms, ..JournalRow::new(RawMessage::new(Code::RUN_DONE, &notification), txn.now()) };
    let index = notify::append_entry(txn, attempt.id, &mut attempt.row, &entry);
    if proposal.notify {
        txn.emit(Effect::Notify { invocation: attempt.id, attempt: attempt.row.attempt, index, entry });
    }
    Ok(Ok(AppendStep::Continue))
}

/// Returns whether a Run command with this completion is in the journal and has no result. Searched from the end:
/// nearly always the step is among the last entries.
fn is_open_run(txn: &mut Txn<'_>, attempt: &AppendingAttempt, completion: u32) -> Result<bool, ReadError> {
    if attempt.last_step.is_some_and(|step| step.completion == completion && step.index + 1 == attempt.row.journal_len)
    {
        return Ok(true);
    }
    let last = attempt.row.journal_len.saturating_sub(LAST_ENTRIES).max(1);
    for index in (last..attempt.row.journal_len).rev() {
        let Some(entry) = txn.get::<Journals>(&(attempt.id, index))? else { continue };
        let message = entry.message();
        if message.code == Code::RUN_DONE {
            let done: Notification = message.decode()?;
            if done.id == Some(NotificationId::Completion(completion)) {
                return Ok(false);
            }
        } else if message.code == Code::RUN {
            let run: abide_model::protocol::PlainCommand = message.decode()?;
            if run.result_completion_id == completion {
                return Ok(true);
            }
        }
    }
    if last == 1 {
        return Ok(false);
    }
    txn.progress(attempt.id, &attempt.row, |progress| progress.is_open_step(completion))
}

/// A sleep ends by a durable timer, or at once when its time has passed.
pub(super) fn sleep(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let Ok(sleep) = raw.decode::<Sleep>() else { return Ok(Err(Violation::new("a Sleep does not decode"))) };
    let due = Millis(sleep.wake_up_time);
    let completion = sleep.result_completion_id;
    let timer = TimerKey::wake(due, attempt.id, completion);
    if txn.get::<Timers>(&timer)?.is_some() {
        return Ok(Err(Violation::new(format!("two sleeps have the completion {completion}"))));
    }
    attempt.append(txn, raw);
    if due > txn.now() {
        attempt.row.open_sleeps += 1;
        start::set_timer(txn, timer);
    } else {
        let notification = slept(completion);
        notify::append_and_notify(txn, attempt.id, &mut attempt.row, Code::SLEEP_DONE, &notification);
    }
    Ok(Ok(AppendStep::Continue))
}

#[cfg(test)]
mod tests;
