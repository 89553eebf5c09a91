//! State reads and writes of a flow. Writes are durable with their entry: they survive a later failure of the flow.

use abide_model::collection::WriteEntries;
use abide_model::command::{FieldChange, Outcome};
use abide_model::limits::SizeLimits;
use abide_model::protocol::{
    Code, Notification, NotificationId, NotificationResult, PlainCommand, RawMessage, SetState, StateKeyCommand,
    StateKeys, Value, Void,
};
use abide_model::table::Objects;
use abide_model::view::ReadError;
use bytes::Bytes;

use super::{AppendStep, AppendingAttempt, StepResult, Violation, describe, finish};
use crate::rule::complete::EndCause;
use crate::rule::{collection, notify, state};
use crate::txn::Txn;

pub(super) fn write(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let Some(object) = attempt.object.clone().filter(|_| attempt.exclusive) else {
        let target = describe(attempt.row.target.as_ref());
        return Ok(Err(Violation::new(format!("{target} has no state that it may change: {} refused", raw.code))));
    };
    match raw.code {
        Code::SET_STATE => {
            let Ok(set) = raw.decode::<SetState>() else {
                return Ok(Err(Violation::new("a SetState does not decode")));
            };
            let Some(field) = field(&set.key, txn.sizes()) else { return Ok(Err(bad_field())) };
            let value = set.value.unwrap_or_default().content;
            if state::is_too_wide(&field, Some(&value), txn.sizes()) {
                let text = format!("state field `{field}` has {} bytes, more than allowed", value.len());
                return Ok(Err(Violation::new(text)));
            }
            attempt.row.moves_collections |= state::write(txn, &object, &[FieldChange { field, value: Some(value) }])?;
        }
        Code::CLEAR_STATE => {
            let Some(field) = raw.decode::<StateKeyCommand>().ok().and_then(|clear| field(&clear.key, txn.sizes()))
            else {
                return Ok(Err(bad_field()));
            };
            attempt.row.moves_collections |= state::write(txn, &object, &[FieldChange { field, value: None }])?;
        }
        _ => {
            state::clear(txn, &object)?;
            collection::remove_unbound(txn, &object)?;
        }
    }
    attempt.state_changed = true;
    attempt.append(txn, raw);
    Ok(Ok(AppendStep::Continue))
}

/// Changes collections. The output of a running step stays out of the journal, because a replay does not run the step.
pub(super) fn write_entries(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let Some(object) = attempt.object.clone().filter(|_| attempt.exclusive) else {
        let target = describe(attempt.row.target.as_ref());
        return Ok(Err(Violation::new(format!("{target} has no state that it may change: {} refused", raw.code))));
    };
    let Ok(WriteEntries { changes }) = raw.decode() else {
        return Ok(Err(Violation::new(format!("a {} does not decode", raw.code))));
    };
    let mut row = txn.get::<Objects>(&object)?.unwrap_or_default();
    if let Some(failure) = collection::excess(&row, &changes) {
        finish(txn, attempt, Outcome::failure(failure), EndCause::Flow)?;
        return Ok(Ok(AppendStep::Over));
    }
    collection::write(txn, &object, &mut row, &changes)?;
    txn.put::<Objects>(&object, &row);
    attempt.state_changed = true;
    attempt.row.moves_collections = true;
    if raw.code == Code::WRITE_ENTRIES {
        attempt.append(txn, raw);
    }
    Ok(Ok(AppendStep::Continue))
}

pub(super) fn read(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let Some(object) = attempt.object.clone() else {
        let target = describe(attempt.row.target.as_ref());
        return Ok(Err(Violation::new(format!("{target} has no state: {} refused", raw.code))));
    };
    let (code, completion, result) = if raw.code == Code::GET_LAZY_STATE {
        let Ok(get) = raw.decode::<StateKeyCommand>() else { return Ok(Err(bad_field())) };
        let Some(field) = field(&get.key, txn.sizes()) else { return Ok(Err(bad_field())) };
        let result = match state::field(txn, &object, field)? {
            Some(content) => NotificationResult::Value(Value { content }),
            None => NotificationResult::Void(Void {}),
        };
        (Code::GET_LAZY_STATE_DONE, get.result_completion_id, result)
    } else {
        let Ok(get) = raw.decode::<PlainCommand>() else { return Ok(Err(bad_field())) };
        let keys = state::names(txn, &object)?.into_iter().map(Bytes::from).collect();
        (Code::GET_LAZY_STATE_KEYS_DONE, get.result_completion_id, NotificationResult::StateKeys(StateKeys { keys }))
    };
    attempt.append(txn, raw);
    let notification = Notification { id: Some(NotificationId::Completion(completion)), result: Some(result) };
    notify::append_and_notify(txn, attempt.id, &mut attempt.row, code, &notification);
    Ok(Ok(AppendStep::Continue))
}

/// Gives the object a new version when the append changed its state.
pub(super) fn publish(txn: &mut Txn<'_>, attempt: &AppendingAttempt) -> Result<(), ReadError> {
    if attempt.state_changed { bump(txn, attempt) } else { Ok(()) }
}

/// Like [`publish`], before the append has ended.
pub(super) fn publish_now(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt) -> Result<(), ReadError> {
    if std::mem::take(&mut attempt.state_changed) { bump(txn, attempt) } else { Ok(()) }
}

/// Gives the object a new version.
fn bump(txn: &mut Txn<'_>, attempt: &AppendingAttempt) -> Result<(), ReadError> {
    let Some(object) = &attempt.object else { return Ok(()) };
    state::publish(txn, object, attempt.row.state_ttl_ms, &attempt.row.caller)
}

fn field(key: &Bytes, sizes: &SizeLimits) -> Option<String> {
    let text = std::str::from_utf8(key).ok()?;
    (text.len() <= sizes.state_name).then(|| text.to_owned())
}

fn bad_field() -> Violation {
    Violation::new("a state command does not decode, or its field name is not UTF-8 or too long")
}

#[cfg(test)]
mod tests;
