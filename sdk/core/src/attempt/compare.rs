//! Compares replayed commands with the journal.

pub(super) mod mismatch;
mod parts;

use abide_model::collection::{CollectionChange, CollectionHead, CollectionId, EntryChange, WriteEntries};
use abide_model::permit::PermitRequest;
use abide_model::protocol::step_mark::StepMark;
use abide_model::protocol::{
    AwakeableResult, Call, Code, CompleteAwakeable, CompletePromise, DecodedEntry, Failure, GetEagerState, OneWayCall,
    Output, OutputResult, PromiseResult, RawMessage, SendSignal, SetState, SignalId, SignalResult, Sleep,
    StateKeyCommand,
};
use bytes::Bytes;

use crate::collection::key;
use crate::json::{Difference, Sets, ValueTypes, equivalent};
pub(crate) use mismatch::other_type;

/// Returns a failure that describes how `issued` differs from journal entry `index`, or `None` if they match.
pub(super) fn typed_difference(
    index: u32,
    recorded: &RawMessage,
    issued: &RawMessage,
    types: &ValueTypes,
) -> Option<Failure> {
    if recorded == issued || recorded.code == issued.code && issued.payload == StepMark::unmarked(recorded) {
        return None;
    }
    if issued.code == Code::SET_STATE {
        return difference(index, recorded, issued, &types.sets);
    }
    if issued.code == Code::WRITE_ENTRIES {
        return entries_difference(index, recorded, issued, types, &|_| None);
    }
    let Some([old, new]) = values([recorded, issued]) else {
        return Some(mismatch::other_command(index, recorded, issued));
    };
    if let Some(issued) = parts::of(issued)
        && let Some(recorded) = parts::of(recorded)
    {
        return parts::difference(index, &recorded, &issued, types);
    }
    let (subject, difference) = match issued.code {
        // Results are encoded without a scan. The caller receives the recorded one.
        Code::OUTPUT => ("the result".to_owned(), Difference::untyped(&text(&old), &text(&new))?),
        code => {
            let difference = types.difference(&old, &new, &types.sets)?;
            let part = if matches!(code, Code::CALL | Code::ONE_WAY_CALL) { "argument of the" } else { "value of the" };
            (format!("the {part} {}", describe(issued)), difference)
        }
    };
    Some(mismatch::changed_value(index, &subject, &difference))
}

/// Like [`typed_difference`], for two writes of a state field whose values have the same type.
pub(super) fn difference(index: u32, recorded: &RawMessage, issued: &RawMessage, sets: &Sets) -> Option<Failure> {
    let written = |message: &RawMessage| match message.code {
        Code::SET_STATE => SetState::read(message).map(|set| (set.key, set.value.map(|value| value.content))),
        Code::CLEAR_STATE => StateKeyCommand::read(message).map(|clear| (clear.key, None)),
        _ => None,
    };
    let same_field = written(recorded).zip(written(issued)).filter(|(old, new)| old.0 == new.0);
    let Some(((field, old), (_, new))) = same_field else {
        return Some(mismatch::other_command(index, recorded, issued));
    };
    let is_same = match (&old, &new) {
        (Some(old), Some(new)) => equivalent(old, new, sets),
        _ => old == new,
    };
    (!is_same).then(|| mismatch::changed_field(index, &text(&field), old.as_deref(), new.as_deref(), sets))
}

/// Returns the JSON values of two commands that match in everything else. Commands without a value yield empty texts.
fn values(both: [&RawMessage; 2]) -> Option<[Bytes; 2]> {
    let [recorded, issued] = both;
    if recorded.code != issued.code {
        return None;
    }
    // Times and the answers to reads may differ between attempts.
    match recorded.code {
        Code::SLEEP => split::<Sleep>(both, |sleep| {
            sleep.wake_up_time = 0;
            None
        }),
        Code::GET_EAGER_STATE => split::<GetEagerState>(both, |read| {
            read.result = None;
            None
        }),
        Code::ONE_WAY_CALL => split::<OneWayCall>(both, |send| {
            send.invoke_time = 0;
            strip_raw_prefix(&mut send.handler_name);
            Some(&mut send.parameter)
        }),
        Code::CALL => split::<Call>(both, |call| {
            strip_raw_prefix(&mut call.handler_name);
            Some(&mut call.parameter)
        }),
        Code::SEND_SIGNAL => split::<SendSignal>(both, |signal| {
            // Earlier builds did not record it.
            signal.is_propagated = false;
            match &mut signal.result {
                Some(SignalResult::Value(value)) => Some(&mut value.content),
                _ => None,
            }
        }),
        Code::COMPLETE_AWAKEABLE => split::<CompleteAwakeable>(both, |complete| match &mut complete.result {
            Some(AwakeableResult::Value(value)) => Some(&mut value.content),
            _ => None,
        }),
        Code::COMPLETE_PROMISE => split::<CompletePromise>(both, |complete| match &mut complete.result {
            Some(PromiseResult::Value(value)) => Some(&mut value.content),
            _ => None,
        }),
        Code::ACQUIRE => split::<PermitRequest>(both, |request| {
            request.limit.max = 0;
            request.limit.per_ms = request.limit.per_ms.min(1);
            None
        }),
        Code::OUTPUT => split::<Output>(both, |output| match &mut output.result {
            Some(OutputResult::Value(value)) => Some(&mut value.content),
            _ => None,
        }),
        _ => None,
    }
}

/// Like [`typed_difference`], for issued changes of collections. `field_of` returns the name of a collection.
pub(super) fn entries_difference(
    index: u32,
    recorded: &RawMessage,
    issued: &RawMessage,
    types: &ValueTypes,
    field_of: &dyn Fn(CollectionId) -> Option<String>,
) -> Option<Failure> {
    let other_command = || Some(mismatch::other_command(index, recorded, issued));
    if recorded.code != issued.code {
        return other_command();
    }
    let [Some(mut old), Some(mut new)] = [recorded, issued].map(WriteEntries::read) else { return other_command() };
    // Changes are in the order of the struct's fields, which may have moved.
    old.changes.sort_by_key(|change| change.id);
    new.changes.sort_by_key(|change| change.id);
    let target = |change: &CollectionChange| (change.id, change.removed);
    if !old.changes.iter().map(target).eq(new.changes.iter().map(target)) {
        return Some(mismatch::mismatch(index, "the code changed other collections than the journal"));
    }
    old.changes.iter().zip(&new.changes).find_map(|(old, new)| {
        let name = || field_of(new.id).map_or("a collection".to_owned(), |field| format!("`{field}`"));
        if let Some((changed, difference)) = changed_entry(&old.entries, &new.entries, types) {
            let changed = key::decode(changed).unwrap_or_default().to_string();
            return Some(mismatch::changed_entry(index, &name(), &changed, &difference));
        }
        // `bytes_added` is not compared, because it follows the encoding of the values.
        let counters = |change: &CollectionChange| {
            let closed = if change.head.closed { " and is closed" } else { "" };
            format!("{} entries from index {}{closed}", change.head.len, change.head.first)
        };
        // Older builds drop the tag.
        (CollectionHead { stream_tag: new.head.stream_tag, ..old.head } != new.head).then(|| {
            let finding =
                format!("{} has {} in the journal, but {} in this code", name(), counters(old), counters(new));
            mismatch::mismatch(index, &finding)
        })
    })
}

/// Returns the first key that two lists of changes treat differently. Both are sorted by key.
fn changed_entry<'a>(
    recorded: &'a [EntryChange],
    issued: &'a [EntryChange],
    types: &ValueTypes,
) -> Option<(&'a Bytes, Difference)> {
    let shown = |entry: &EntryChange| entry.value.as_deref().map_or("removed".to_owned(), text);
    (0..recorded.len().max(issued.len())).find_map(|place| match (recorded.get(place), issued.get(place)) {
        (Some(old), Some(new)) if old.key == new.key => {
            let difference = match (&old.value, &new.value) {
                // Entries are not scanned for sets, so the order within any array is ignored.
                (Some(old), Some(new)) => types.difference(old, new, &Sets::ALL)?,
                (None, None) => return None,
                _ => Difference::whole(Some(&shown(old)), Some(&shown(new))),
            };
            Some((&new.key, difference))
        }
        (Some(old), new) if new.is_none_or(|new| old.key < new.key) => {
            Some((&old.key, Difference::whole(Some(&shown(old)), None)))
        }
        (_, new) => new.map(|new| (&new.key, Difference::whole(None, Some(&shown(new))))),
    })
}

/// Journals of earlier releases name the handler `fn r#type` with its prefix.
fn strip_raw_prefix(handler: &mut String) {
    if handler.starts_with("r#") {
        handler.drain(..2);
    }
}

/// Returns the JSON of two messages if they match otherwise. `normalize` clears the fields that may differ, and returns
/// the JSON.
fn split<M: DecodedMessage>(both: [&RawMessage; 2], normalize: fn(&mut M) -> Option<&mut Bytes>) -> Option<[Bytes; 2]> {
    let read = |message: &RawMessage| {
        let mut decoded = M::read(message)?;
        let json = normalize(&mut decoded).map(std::mem::take).unwrap_or_default();
        Some((decoded, json))
    };
    let [Some(recorded), Some(issued)] = both.map(read) else { return None };
    (recorded.0 == issued.0).then_some([recorded.1, issued.1])
}

/// Completion ids that a command uses.
pub(super) fn completion_ids(message: &RawMessage) -> Vec<u32> {
    message.completion_ids().unwrap_or_default()
}

/// Names a command without its values.
fn describe(message: &RawMessage) -> String {
    let known = match message.code {
        Code::PROPOSE_RUN_COMPLETION => Some("the result of a new step".to_owned()),
        Code::WRITE_ENTRIES => Some("a change of a collection".to_owned()),
        _ => DecodedEntry::decode(message).ok().and_then(describe_command),
    };
    known.unwrap_or_else(|| message.code.to_string())
}

fn describe_command(command: DecodedEntry) -> Option<String> {
    Some(match command {
        DecodedEntry::Run(run) if run.name.is_empty() => "a step".to_owned(),
        DecodedEntry::Run(run) => format!("step `{}`", run.name),
        DecodedEntry::Sleep(sleep) => format!("sleep (completion {})", sleep.result_completion_id),
        DecodedEntry::Call(call) => {
            let callee = target(&call.service_name, &call.key, &call.handler_name);
            format!("call of {callee} (completion {})", call.result_completion_id)
        }
        DecodedEntry::OneWayCall(send) => {
            format!("send to {}", target(&send.service_name, &send.key, &send.handler_name))
        }
        DecodedEntry::SetState(set) => format!("field `{}` set", text(&set.key)),
        DecodedEntry::ClearState(clear) => format!("field `{}` cleared", text(&clear.key)),
        DecodedEntry::GetEagerState(read) => format!("field `{}` about to be changed", text(&read.key)),
        DecodedEntry::SendSignal(signal) => match signal.signal_id {
            Some(SignalId::Name(name)) => format!("signal `{name}` to {}", signal.target_invocation_id),
            Some(SignalId::Index(index)) => format!("signal {index} to {}", signal.target_invocation_id),
            None => format!("a signal to {}", signal.target_invocation_id),
        },
        DecodedEntry::CompleteAwakeable(_) => "completion of an awakeable".to_owned(),
        DecodedEntry::GetPromise(get) => format!("wait for promise `{}`", get.key),
        DecodedEntry::PeekPromise(peek) => format!("look at promise `{}`", peek.key),
        DecodedEntry::CompletePromise(complete) => {
            let how = if matches!(complete.result, Some(PromiseResult::Failure(_))) { "rejected" } else { "resolved" };
            format!("promise `{}` {how}", complete.key)
        }
        DecodedEntry::AttachInvocation(target) => format!("attach to {}", target.invocation_id),
        DecodedEntry::GetInvocationOutput(target) => format!("look at the output of {}", target.invocation_id),
        DecodedEntry::Acquire(request) => format!("wait for limit `{}`", request.limit.name),
        DecodedEntry::KeyRelease(release) => format!("wait for the condition at {}", release.place),
        DecodedEntry::Output(output) => match output.result {
            Some(OutputResult::Failure(_)) => "a failure".to_owned(),
            Some(OutputResult::Value(_)) => "a result".to_owned(),
            None => "an empty result".to_owned(),
        },
        _ => return None,
    })
}

fn target(service: &str, key: &str, handler: &str) -> String {
    if key.is_empty() { format!("{service}/{handler}") } else { format!("{service}/{key}/{handler}") }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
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
    OneWayCall,
    Output,
    PermitRequest,
    SendSignal,
    SetState,
    Sleep,
    StateKeyCommand,
    WriteEntries
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn propagated_cancellation_matches_the_entry_of_an_earlier_build() {
        let cancel =
            |is_propagated| RawMessage::new(Code::SEND_SIGNAL, &SendSignal { is_propagated, ..SendSignal::default() });
        assert_eq!(typed_difference(1, &cancel(false), &cancel(true), &ValueTypes::default()), None);
    }

    fn sleep(wake_up_time: u64, result_completion_id: u32) -> RawMessage {
        RawMessage::new(Code::SLEEP, &Sleep { wake_up_time, result_completion_id, name: String::new() })
    }

    #[test]
    fn sleep_matches_by_completion_but_not_time() {
        assert_eq!(typed_difference(1, &sleep(5, 1), &sleep(9, 1), &ValueTypes::default()), None);
        let failure = typed_difference(1, &sleep(5, 1), &sleep(5, 2), &ValueTypes::default()).unwrap();
        assert_eq!(failure.code, 570);
        assert!(failure.message.contains("entry 1") && failure.message.contains("sleep (completion 2)"), "{failure:?}");
    }
}
