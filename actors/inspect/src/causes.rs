//! Finds the [causes of failures](abide_model::concealment) in stored data, which only the role `operate` may read.

use std::borrow::Cow;

use abide_model::concealment::{REPORTED_PREFIX, conceal, unmarked};
use abide_model::protocol::{
    AwakeableResult, Code, CompleteAwakeable, CompletePromise, Failure, Notification, NotificationResult, Output,
    OutputResult, PLACE_METADATA, PromiseResult, STACK_METADATA, SendSignal, SignalResult,
};
use bytes::Bytes;
use prost::Message;

/// Returns the message of `failure`. A deployment's error gets its mark, which 0.1.16 did not store.
#[must_use]
pub fn marked_message(failure: &Failure) -> Cow<'_, str> {
    let names_command = failure.fact(PLACE_METADATA).is_some_and(|place| place.starts_with("command "));
    if names_command || failure.fact(STACK_METADATA).is_some() {
        return Cow::Owned(format!("{REPORTED_PREFIX}{}", unmarked(&failure.message)));
    }
    Cow::Borrowed(&failure.message)
}

/// Returns the payload of a journal entry without the cause of its failure, or `None` if it has no cause.
#[must_use]
pub fn without_cause(code: u32, payload: &[u8]) -> Option<Bytes> {
    edit_failure(code, payload, |failure| {
        let stored = failure.clone();
        failure.conceal_cause();
        *failure != stored
    })
}

/// Returns whether a journal entry has a notice in place of a cause. A replay may then take another path than its flow.
#[must_use]
pub fn lacks_cause(code: u32, payload: &[u8]) -> bool {
    let has_notice =
        |failure: &mut Failure| matches!(conceal(&failure.message), Cow::Owned(it) if it == failure.message);
    edit_failure(code, payload, has_notice).is_some()
}

/// Applies `edit` to the failure in an entry. Returns the new payload if the entry has one and `edit` returns `true`.
fn edit_failure(code: u32, payload: &[u8], edit: impl FnOnce(&mut Failure) -> bool) -> Option<Bytes> {
    macro_rules! edit_in {
        ($message:ident, $result:ident) => {{
            let mut message = $message::decode(payload).ok()?;
            let Some($result::Failure(failure)) = &mut message.result else { return None };
            edit(failure).then(|| message.encode_to_vec().into())
        }};
    }
    match Code::from_stored(code) {
        Code::OUTPUT => edit_in!(Output, OutputResult),
        Code::SEND_SIGNAL => edit_in!(SendSignal, SignalResult),
        Code::COMPLETE_PROMISE => edit_in!(CompletePromise, PromiseResult),
        Code::COMPLETE_AWAKEABLE => edit_in!(CompleteAwakeable, AwakeableResult),
        code if code.is_notification() => edit_in!(Notification, NotificationResult),
        _ => None,
    }
}
