//! Compares replayed commands with the journal and describes mismatches.

use abide_model::collection::{CollectionChange, EntryChange, WriteEntries};
use abide_model::error::JOURNAL_MISMATCH;
use abide_model::permit::PermitRequest;
use abide_model::protocol::{
    AwakeableResult, Call, Code, CompleteAwakeable, CompletePromise, Failure, GetEagerState, InvocationTarget,
    OneWayCall, Output, OutputResult, PlainCommand, PromiseCommand, PromiseResult, RawMessage, SendSignal, SetState,
    SignalId, SignalResult, Sleep, StateKeyCommand,
};
use bytes::Bytes;

use crate::json::{Sets, equivalent};

const ADVICE: &str = "the code of a flow must do the same on every execution: keep side effects, time and randomness in \
                      `cx.run`, `cx.now` and `cx.random`, give changed code another `version`, and keep the previous \
                      code beside it with `#[handlers(version = …)]`; deploy the previous code again to let this \
                      invocation finish";

/// Returns a failure that describes how `issued` differs from journal entry `index`, or `None` if they match.
pub(super) fn difference(index: u32, recorded: &RawMessage, issued: &RawMessage, sets: &Sets) -> Option<Failure> {
    if same(recorded, issued, sets) {
        return None;
    }
    let (journal, code) = (describe(recorded), describe(issued));
    let detail = if journal == code { " with other arguments" } else { "" };
    Some(mismatch(index, &journal, &format!("the code did {code}{detail}")))
}

pub(super) fn ended_early(index: u32, recorded: &RawMessage) -> Failure {
    mismatch(index, &describe(recorded), "the code ended")
}

pub(super) fn waits_instead(index: u32, recorded: &RawMessage) -> Failure {
    mismatch(index, &describe(recorded), "the code waits for something that the journal does not have")
}

pub(super) fn reads_instead(index: u32, recorded: &RawMessage) -> Failure {
    mismatch(index, &describe(recorded), "the code did another read of a collection")
}

pub(crate) fn other_type(what: &str, reason: &str) -> Failure {
    let text = format!("journal mismatch: the recorded result of {what} does not fit its type: {reason}; {ADVICE}");
    Failure::new(u32::from(JOURNAL_MISMATCH.0), text)
}

pub(super) fn unreadable(index: u32, reason: &str) -> Failure {
    Failure::new(u32::from(JOURNAL_MISMATCH.0), format!("journal entry {index} cannot be read: {reason}"))
}

fn mismatch(index: u32, journal: &str, code: &str) -> Failure {
    let text = format!("journal mismatch at entry {index}: the journal says {journal}, but {code}; {ADVICE}");
    Failure::new(u32::from(JOURNAL_MISMATCH.0), text)
}

fn same(recorded: &RawMessage, issued: &RawMessage, sets: &Sets) -> bool {
    if recorded.code != issued.code {
        return false;
    }
    let both = [recorded, issued];
    // Times and the answers to reads may differ between attempts.
    recorded.payload == issued.payload
        || match recorded.code {
            Code::SLEEP => equal::<Sleep>(both, sets, |sleep| {
                sleep.wake_up_time = 0;
                None
            }),
            Code::GET_EAGER_STATE => equal::<GetEagerState>(both, sets, |read| {
                read.result = None;
                None
            }),
            Code::ONE_WAY_CALL => equal::<OneWayCall>(both, sets, |send| {
                send.invoke_time = 0;
                strip_raw_prefix(&mut send.handler_name);
                Some(&mut send.parameter)
            }),
            Code::CALL => equal::<Call>(both, sets, |call| {
                strip_raw_prefix(&mut call.handler_name);
                Some(&mut call.parameter)
            }),
            Code::SET_STATE => equal::<SetState>(both, sets, |set| set.value.as_mut().map(|value| &mut value.content)),
            Code::SEND_SIGNAL => equal::<SendSignal>(both, sets, |signal| match &mut signal.result {
                Some(SignalResult::Value(value)) => Some(&mut value.content),
                _ => None,
            }),
            Code::COMPLETE_AWAKEABLE => equal::<CompleteAwakeable>(both, sets, |complete| match &mut complete.result {
                Some(AwakeableResult::Value(value)) => Some(&mut value.content),
                _ => None,
            }),
            Code::COMPLETE_PROMISE => equal::<CompletePromise>(both, sets, |complete| match &mut complete.result {
                Some(PromiseResult::Value(value)) => Some(&mut value.content),
                _ => None,
            }),
            Code::ACQUIRE => equal::<PermitRequest>(both, sets, |request| {
                (request.limit.max, request.limit.per_ms) = (0, request.limit.per_ms.min(1));
                None
            }),
            Code::WRITE_ENTRIES => same_entries(both),
            // Results are not scanned for sets. The caller receives the recorded one.
            Code::OUTPUT => equal::<Output>(both, &Sets::ALL, |output| match &mut output.result {
                Some(OutputResult::Value(value)) => Some(&mut value.content),
                _ => None,
            }),
            _ => false,
        }
}

/// Compares the changes of collections. Their values are not scanned for sets, so the order within any array is ignored.
fn same_entries(both: [&RawMessage; 2]) -> bool {
    let [Some(recorded), Some(issued)] = both.map(WriteEntries::read) else { return false };
    let same_entry = |(a, b): (&EntryChange, &EntryChange)| match (&a.value, &b.value) {
        (Some(one), Some(other)) => a.key == b.key && equivalent(one, other, &Sets::ALL),
        _ => a == b,
    };
    let same_change = |(a, b): (&CollectionChange, &CollectionChange)| {
        (a.id, a.head, a.removed, a.entries.len()) == (b.id, b.head, b.removed, b.entries.len())
            && a.entries.iter().zip(&b.entries).all(same_entry)
    };
    recorded.changes.len() == issued.changes.len() && recorded.changes.iter().zip(&issued.changes).all(same_change)
}

/// Journals of earlier releases name the handler `fn r#type` with its prefix.
fn strip_raw_prefix(handler: &mut String) {
    if handler.starts_with("r#") {
        handler.drain(..2);
    }
}

/// Compares two messages. `normalize` clears the fields that may differ, and returns the JSON, which is compared by value.
fn equal<M: DecodedMessage>(both: [&RawMessage; 2], sets: &Sets, normalize: fn(&mut M) -> Option<&mut Bytes>) -> bool {
    let read = |message: &RawMessage| {
        let mut decoded = M::read(message)?;
        let json = normalize(&mut decoded).map(std::mem::take).unwrap_or_default();
        Some((decoded, json))
    };
    let [Some(recorded), Some(issued)] = both.map(read) else { return false };
    recorded.0 == issued.0 && equivalent(&recorded.1, &issued.1, sets)
}

/// Completion ids that a command uses.
pub(super) fn completion_ids(message: &RawMessage) -> Vec<u32> {
    message.completion_ids().unwrap_or_default()
}

fn describe(message: &RawMessage) -> String {
    let known = match message.code {
        Code::RUN => PlainCommand::read(message).map(|run| match run.name.as_str() {
            "" => "a step".to_owned(),
            name => format!("step `{name}`"),
        }),
        Code::PROPOSE_RUN_COMPLETION => Some("the result of a new step".to_owned()),
        Code::SLEEP => Sleep::read(message).map(|sleep| format!("sleep (completion {})", sleep.result_completion_id)),
        Code::CALL => Call::read(message).map(|call| {
            format!(
                "call of {} (completion {})",
                target(&call.service_name, &call.key, &call.handler_name),
                call.result_completion_id
            )
        }),
        Code::ONE_WAY_CALL => OneWayCall::read(message)
            .map(|send| format!("send to {}", target(&send.service_name, &send.key, &send.handler_name))),
        Code::SET_STATE => SetState::read(message).map(|set| {
            let value = set.value.map(|value| value.content).unwrap_or_default();
            format!("field `{}` set to {}", text(&set.key), shortened(&text(&value)))
        }),
        Code::CLEAR_STATE => {
            StateKeyCommand::read(message).map(|clear| format!("field `{}` cleared", text(&clear.key)))
        }
        Code::GET_EAGER_STATE => {
            GetEagerState::read(message).map(|read| format!("field `{}` about to be changed", text(&read.key)))
        }
        Code::SEND_SIGNAL => SendSignal::read(message).map(|signal| match signal.signal_id {
            Some(SignalId::Name(name)) => format!("signal `{name}` to {}", signal.target_invocation_id),
            Some(SignalId::Index(index)) => format!("signal {index} to {}", signal.target_invocation_id),
            None => format!("a signal to {}", signal.target_invocation_id),
        }),
        Code::COMPLETE_AWAKEABLE => CompleteAwakeable::read(message)
            .map(|complete| format!("completion of awakeable {}", complete.awakeable_id)),
        Code::GET_PROMISE => PromiseCommand::read(message).map(|get| format!("wait for promise `{}`", get.key)),
        Code::PEEK_PROMISE => PromiseCommand::read(message).map(|peek| format!("look at promise `{}`", peek.key)),
        Code::COMPLETE_PROMISE => CompletePromise::read(message).map(|complete| {
            let how = if matches!(complete.result, Some(PromiseResult::Failure(_))) { "rejected" } else { "resolved" };
            format!("promise `{}` {how}", complete.key)
        }),
        Code::ATTACH_INVOCATION => {
            InvocationTarget::read(message).map(|target| format!("attach to {}", target.invocation_id))
        }
        Code::GET_INVOCATION_OUTPUT => {
            InvocationTarget::read(message).map(|target| format!("look at the output of {}", target.invocation_id))
        }
        Code::READ_ENTRIES => Some("a read of a collection".to_owned()),
        Code::WRITE_ENTRIES => Some("a change of a collection".to_owned()),
        Code::ACQUIRE => PermitRequest::read(message).map(|request| format!("wait for limit `{}`", request.limit.name)),
        Code::OUTPUT => Output::read(message).map(|output| match output.result {
            Some(OutputResult::Failure(failure)) => format!("the failure {}", shortened(&failure.message)),
            Some(OutputResult::Value(value)) => format!("the result {}", shortened(&text(&value.content))),
            None => "an empty result".to_owned(),
        }),
        _ => None,
    };
    known.unwrap_or_else(|| message.code.to_string())
}

fn target(service: &str, key: &str, handler: &str) -> String {
    if key.is_empty() { format!("{service}/{handler}") } else { format!("{service}/{key}/{handler}") }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn shortened(text: &str) -> String {
    const SHOWN: usize = 60;
    let mut shown: String = text.chars().take(SHOWN).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    format!("`{shown}`")
}

trait DecodedMessage: PartialEq + Sized {
    fn read(message: &RawMessage) -> Option<Self>;
}

macro_rules! decoded {
    ($($message:ty),*) => {
        $(impl DecodedMessage for $message {
            fn read(message: &RawMessage) -> Option<Self> {
                message.decode().ok()
            }
        })*
    };
}

decoded!(
    Call,
    CompleteAwakeable,
    CompletePromise,
    GetEagerState,
    InvocationTarget,
    OneWayCall,
    Output,
    PermitRequest,
    PlainCommand,
    PromiseCommand,
    SendSignal,
    SetState,
    Sleep,
    StateKeyCommand,
    WriteEntries
);

#[cfg(test)]
mod tests {
    use super::*;

    fn sleep(wake_up_time: u64, result_completion_id: u32) -> RawMessage {
        RawMessage::new(Code::SLEEP, &Sleep { wake_up_time, result_completion_id, name: String::new() })
    }

    #[test]
    fn sleep_matches_by_completion_but_not_time() {
        assert_eq!(difference(1, &sleep(5, 1), &sleep(9, 1), &Sets::default()), None);
        let failure = difference(1, &sleep(5, 1), &sleep(5, 2), &Sets::default()).unwrap();
        assert_eq!(failure.code, 570);
        assert!(failure.message.contains("entry 1") && failure.message.contains("sleep (completion 2)"), "{failure:?}");
    }
}
