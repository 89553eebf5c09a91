//! Workflow promises. Only the workflow's own handlers may use them.
//!
//! | message | open | completed |
//! |---|---|---|
//! | GetPromise | waits; too many waiters are a violation | returns the result at once |
//! | PeekPromise | returns nothing | returns the result |
//! | CompletePromise | completed, all waiters are notified | fails with 409 |

use abide_model::command::{Sink, Target};
use abide_model::id::ObjectId;
use abide_model::limits::SizeLimits;
use abide_model::protocol::{
    Code, CompletePromise, Failure, Notification, NotificationId, NotificationResult, PromiseCommand, PromiseResult,
    RawMessage, Void,
};
use abide_model::table::Promises;

use super::{AppendStep, AppendingAttempt, StepResult, Violation, describe};
use crate::rule::{notify, promise};
use crate::txn::Txn;

/// The failure of a second completion.
const ALREADY_COMPLETED: u32 = 409;

pub(super) fn get(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let (key, completion) = match read(attempt, &raw, txn.sizes()) {
        Ok(read) => read,
        Err(violation) => return Ok(Err(violation)),
    };
    let mut row = txn.get::<Promises>(&key)?.unwrap_or_default();
    if row.result.is_none() {
        let sink = Sink::new(attempt.id, attempt.row.incarnation, completion, Code::GET_PROMISE_DONE);
        if !promise::wait(txn, &key, &mut row, sink, attempt.early_promise_ms)? {
            let text = format!("{} invocations wait for promise `{}`, no more can", row.listeners.len(), key.1);
            return Ok(Err(Violation::new(text)));
        }
    }
    attempt.append(txn, raw);
    if let Some(result) = row.result {
        send_result(txn, attempt, Code::GET_PROMISE_DONE, completion, notification_of(result));
    }
    Ok(Ok(AppendStep::Continue))
}

pub(super) fn peek(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let (key, completion) = match read(attempt, &raw, txn.sizes()) {
        Ok(read) => read,
        Err(violation) => return Ok(Err(violation)),
    };
    let row = txn.get::<Promises>(&key)?.unwrap_or_default();
    attempt.append(txn, raw);
    let result = row.result.map_or(NotificationResult::Void(Void {}), notification_of);
    send_result(txn, attempt, Code::PEEK_PROMISE_DONE, completion, result);
    Ok(Ok(AppendStep::Continue))
}

pub(super) fn complete(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let Ok(command) = raw.decode::<CompletePromise>() else {
        return Ok(Err(Violation::new("a CompletePromise does not decode")));
    };
    let key = match key(attempt, &raw, command.key, txn.sizes()) {
        Ok(key) => key,
        Err(violation) => return Ok(Err(violation)),
    };
    let Some(result) = command.result else {
        return Ok(Err(Violation::new(format!("promise `{}` is completed with nothing", key.1))));
    };
    if matches!(&result, PromiseResult::Value(value) if value.content.len() > txn.sizes().state_value) {
        return Ok(Err(Violation::new(format!("the value of promise `{}` is longer than allowed", key.1))));
    }
    attempt.append(txn, raw);
    let result = if promise::complete(txn, &key, attempt.id, result, attempt.early_promise_ms)? {
        NotificationResult::Void(Void {})
    } else {
        NotificationResult::Failure(Failure::new(ALREADY_COMPLETED, "promise was already completed"))
    };
    send_result(txn, attempt, Code::COMPLETE_PROMISE_DONE, command.result_completion_id, result);
    Ok(Ok(AppendStep::Continue))
}

fn read(
    attempt: &AppendingAttempt,
    raw: &RawMessage,
    sizes: &SizeLimits,
) -> Result<((ObjectId, String), u32), Violation> {
    let command: PromiseCommand =
        raw.decode().map_err(|_| Violation::new(format!("a {} does not decode", raw.code)))?;
    Ok((key(attempt, raw, command.key, sizes)?, command.result_completion_id))
}

fn key(
    attempt: &AppendingAttempt,
    raw: &RawMessage,
    name: String,
    sizes: &SizeLimits,
) -> Result<(ObjectId, String), Violation> {
    let target = attempt.row.target.as_ref();
    let workflow = target.and_then(Target::workflow_object).ok_or_else(|| {
        Violation::new(format!("{} is no handler of a workflow: {} refused", describe(target), raw.code))
    })?;
    if name.len() > sizes.state_name {
        return Err(Violation::new("the name of a promise is longer than allowed"));
    }
    Ok((workflow, name))
}

fn notification_of(result: PromiseResult) -> NotificationResult {
    match result {
        PromiseResult::Value(value) => NotificationResult::Value(value),
        PromiseResult::Failure(failure) => NotificationResult::Failure(failure),
    }
}

fn send_result(
    txn: &mut Txn<'_>,
    attempt: &mut AppendingAttempt,
    code: Code,
    completion: u32,
    result: NotificationResult,
) {
    let notification = Notification { id: Some(NotificationId::Completion(completion)), result: Some(result) };
    notify::append_and_notify(txn, attempt.id, &mut attempt.row, code, &notification);
}

#[cfg(test)]
mod tests;
