//! The messages of a flow that frees its key, or that has evaluated the conditions of other flows.

use abide_model::command::Target;
use abide_model::key_wait::{KeyRelease, StillWaiting};
use abide_model::protocol::{Code, RawMessage};
use abide_model::table::Objects;

use super::{AppendStep, AppendingAttempt, StepResult, Violation, describe, state};
use crate::rule::key_wait::{self, Release};
use crate::txn::Txn;

/// Keeps a release for the Suspension that follows. If a result has overtaken that one, the flow keeps its key.
#[expect(clippy::unnecessary_wraps, reason = "all messages have one type of result")]
pub(super) fn release(attempt: &mut AppendingAttempt, raw: RawMessage) -> StepResult {
    let target = attempt.row.target.as_ref();
    if target.and_then(Target::exclusive_object).is_none() {
        return Ok(Err(Violation::new(format!("{} holds no key: {} refused", describe(target), raw.code))));
    }
    let release = match raw.code {
        Code::KEY_RETURN if attempt.row.is_key_waiter => Release::Again,
        Code::KEY_RETURN => return Ok(Err(Violation::new("a KeyReturn follows no KeyRelease"))),
        _ => match raw.decode::<KeyRelease>() {
            Ok(KeyRelease { completion, .. }) => Release::New { entry: raw, completion },
            Err(_) => return Ok(Err(Violation::new("a KeyRelease does not decode"))),
        },
    };
    attempt.release = Some(release);
    Ok(Ok(AppendStep::Continue))
}

/// Records false conditions for the state that the flow has written so far.
pub(super) fn still_waiting(txn: &mut Txn<'_>, attempt: &mut AppendingAttempt, raw: &RawMessage) -> StepResult {
    let object = attempt.row.target.as_ref().and_then(Target::exclusive_object);
    let (Some(object), Ok(StillWaiting { waits })) = (object, raw.decode()) else {
        return Ok(Err(Violation::new("a StillWaiting does not decode, or its flow holds no key")));
    };
    state::publish_now(txn, attempt)?;
    if let Some(mut row) = txn.get::<Objects>(&object)?.filter(|row| row.due_waiter().is_some()) {
        let version = row.version();
        key_wait::note_false(&mut row, &waits, version);
        txn.put::<Objects>(&object, &row);
    }
    Ok(Ok(AppendStep::Continue))
}
