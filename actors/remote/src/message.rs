//! Protocol messages that are not journal entries (service protocol §2.4).

use abide_model::id::InvocationId;
use abide_model::protocol::scope::Scope;
use abide_model::protocol::{Code, InvocationTarget, Notification, NotificationResult, RawMessage};
use abide_model::table::Awaiting;
use bytes::Bytes;
use prost::Message;

/// Type code of [`StartMessage`].
pub(crate) const START: Code = Code(0x0000);
/// Type code of the [`Ack`] of a command.
pub(crate) const COMMAND_ACK: Code = Code(0x0004);
/// Type code of [`AwaitingOn`].
pub(crate) const AWAITING_ON: Code = Code(0x0006);
/// Type code of the [`Ack`] of a step.
pub(crate) const RUN_ACK: Code = Code(0x0007);

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StartMessage {
    /// The invocation id, plus the token for its awakeable ids.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) id: Bytes,
    /// The id as text. It shares its bytes with a header of the request.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) debug_id: Bytes,
    /// The number of journal entries that follow.
    #[prost(uint32, tag = "3")]
    pub(crate) known_entries: u32,
    #[prost(message, repeated, tag = "4")]
    pub(crate) state_map: Vec<StateEntry>,
    /// Whether there may be state that is not in `state_map`.
    #[prost(bool, tag = "5")]
    pub(crate) partial_state: bool,
    #[prost(string, tag = "6")]
    pub(crate) key: String,
    #[prost(uint32, tag = "7")]
    pub(crate) retry_count_since_last_stored_entry: u32,
    /// In ms.
    #[prost(uint64, tag = "8")]
    pub(crate) duration_since_last_stored_entry: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) random_seed: u64,
    /// Since version 7.
    #[prost(string, optional, tag = "10")]
    pub(crate) scope: Option<String>,
    /// Since version 7.
    #[prost(string, optional, tag = "11")]
    pub(crate) limit_key: Option<String>,
    /// Since version 7.
    #[prost(string, optional, tag = "12")]
    pub(crate) idempotency_key: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StateEntry {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct ErrorMessage {
    #[prost(uint32, tag = "1")]
    pub(crate) code: u32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
    #[prost(string, tag = "3")]
    pub(crate) stacktrace: String,
    #[prost(uint32, optional, tag = "4")]
    pub(crate) related_command_index: Option<u32>,
    #[prost(string, optional, tag = "5")]
    pub(crate) related_command_name: Option<String>,
    #[prost(uint32, optional, tag = "6")]
    pub(crate) related_command_type: Option<u32>,
    /// In ms.
    #[prost(uint64, optional, tag = "8")]
    pub(crate) next_retry_delay: Option<u64>,
    /// 1 pauses the invocation, and 2 makes the error its result. Some SDKs send this field in protocol versions that
    /// lack it.
    #[prost(uint32, tag = "9")]
    pub(crate) behavior: u32,
}

/// The tree of results that a deployment awaits, in protocol version 7.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct FutureTree {
    #[prost(uint32, repeated, tag = "1")]
    pub(crate) waiting_completions: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    pub(crate) waiting_signals: Vec<u32>,
    #[prost(string, repeated, tag = "3")]
    pub(crate) waiting_named_signals: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) nested_futures: Vec<FutureTree>,
    #[prost(enumeration = "Combinator", tag = "5")]
    pub(crate) combinator_type: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Combinator {
    Unknown = 0,
    FirstCompleted = 1,
    AllCompleted = 2,
    FirstSucceededOrAllFailed = 3,
    AllSucceededOrFirstFailed = 4,
}

impl FutureTree {
    /// Returns the leaves. Any one ends the wait, which is safe because code that wakes too early waits again for the
    /// rest.
    pub(crate) fn leaves(self) -> Awaiting {
        let mut found = Awaiting::default();
        self.gather(&mut found);
        found
    }

    /// Returns the leaves that can complete the tree. For a delivered completion, `delivered` returns whether it
    /// succeeded. Delivered completions cannot wake the code, so they are omitted unless they already complete the
    /// whole tree.
    pub(crate) fn left(self, delivered: impl Fn(u32) -> Option<bool>) -> Awaiting {
        let is_over = self.outcome(&delivered).is_some();
        let mut found = self.leaves();
        found.completions.retain(|id| is_over || delivered(*id).is_none());
        found
    }

    /// Returns whether the tree succeeded, once that is certain. Signals count as pending.
    fn outcome(&self, delivered: &impl Fn(u32) -> Option<bool>) -> Option<bool> {
        let completions = self.waiting_completions.iter().map(|id| delivered(*id));
        let signals = self.waiting_signals.len() + self.waiting_named_signals.len();
        let nested = self.nested_futures.iter().map(|nested| nested.outcome(delivered));
        let all: Vec<_> = completions.chain(std::iter::repeat_n(None, signals)).chain(nested).collect();
        let any = |wanted| all.contains(&Some(wanted)).then_some(wanted);
        let every = |wanted| all.iter().all(|found| *found == Some(wanted)).then_some(wanted);
        match self.combinator_type() {
            Combinator::Unknown | Combinator::FirstCompleted => any(true).or_else(|| any(false)),
            Combinator::AllCompleted => all.iter().all(Option::is_some).then_some(true),
            Combinator::FirstSucceededOrAllFailed => any(true).or_else(|| every(false)),
            Combinator::AllSucceededOrFirstFailed => any(false).or_else(|| every(true)),
        }
    }

    fn gather(self, found: &mut Awaiting) {
        found.completions.extend(self.waiting_completions);
        found.signals.extend(self.waiting_signals);
        found.names.extend(self.waiting_named_signals);
        self.nested_futures.into_iter().for_each(|nested| nested.gather(found));
    }
}

/// Ends an attempt that waits, in version 7 of the protocol.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SuspensionOnFuture {
    #[prost(message, optional, tag = "4")]
    pub(crate) awaiting_on: Option<FutureTree>,
}

/// Reports the awaited results while the request is open. Added in protocol version 7.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct AwaitingOn {
    #[prost(message, optional, tag = "1")]
    pub(crate) awaiting_on: Option<FutureTree>,
    #[prost(bool, tag = "2")]
    pub(crate) executing_side_effects: bool,
}

/// Confirms that a command or step result is in the journal. Sent only on request.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Ack {
    /// The number of the command, or the completion id of the step.
    #[prost(uint32, tag = "1")]
    pub(crate) of: u32,
}

/// The first protocol version in which failures have metadata.
const FAILURE_METADATA: u32 = 6;

/// Returns a journal entry as a deployment of version `protocol` can use it. An SDK fails the attempt when a handler
/// rethrows a failure with metadata that the version cannot carry.
pub(crate) fn for_protocol(mut entry: RawMessage, protocol: u32) -> RawMessage {
    crate::pin::ProtocolPin::remove(&mut entry);
    if protocol < FAILURE_METADATA
        && entry.code.is_notification()
        && let Ok(Notification { id, result: Some(NotificationResult::Failure(mut failure)) }) = entry.decode()
    {
        failure.metadata.clear();
        return RawMessage::new(entry.code, &Notification { id, result: Some(NotificationResult::Failure(failure)) });
    }
    entry
}

/// The targets of AttachInvocation and GetInvocationOutput that are not given by id.
#[derive(Clone, PartialEq, Eq, Message)]
struct NamedTarget {
    #[prost(message, optional, tag = "3")]
    idempotent: Option<IdempotentTarget>,
    #[prost(message, optional, tag = "4")]
    workflow: Option<WorkflowTarget>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct IdempotentTarget {
    #[prost(string, tag = "1")]
    service: String,
    #[prost(string, optional, tag = "2")]
    key: Option<String>,
    #[prost(string, tag = "3")]
    handler: String,
    #[prost(string, tag = "4")]
    idempotency_key: String,
    #[prost(string, tag = "5")]
    scope: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct WorkflowTarget {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    key: String,
    #[prost(string, tag = "3")]
    scope: String,
}

/// Adds the invocation id to a command that names its target in another way, because journals need the id.
///
/// The id is prepended to the original fields. Both belong to one `oneof`, where the last member wins, so on replay the
/// deployment decodes its original target.
pub(crate) fn with_target_id(command: RawMessage) -> RawMessage {
    if ![Code::ATTACH_INVOCATION, Code::GET_INVOCATION_OUTPUT].contains(&command.code) {
        return command;
    }
    let id = match command.decode::<NamedTarget>() {
        Ok(NamedTarget { workflow: Some(mut target), .. }) => {
            if !target.scope.is_empty() {
                let Ok(scope) = Scope::new(&target.scope) else { return command };
                target.key = scope.qualify(&target.key);
            }
            InvocationId::workflow(&target.name, &target.key)
        }
        Ok(NamedTarget { idempotent: Some(mut target), .. }) => {
            // As in a call, a service without keys can have an empty one here.
            target.key.take_if(|key| key.is_empty());
            if !target.scope.is_empty() {
                let Ok(scope) = Scope::new(&target.scope) else { return command };
                scope.qualify_request(target.key.as_mut(), Some(&mut target.idempotency_key));
            }
            let key = target.key.as_deref();
            InvocationId::idempotent(&target.service, key, &target.handler, &target.idempotency_key)
        }
        _ => return command,
    };
    let mut payload = InvocationTarget { invocation_id: id.to_string(), ..InvocationTarget::default() }.encode_to_vec();
    payload.extend_from_slice(&command.payload);
    RawMessage { payload: payload.into(), ..command }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_target_gains_id_and_still_decodes() {
        let workflow = WorkflowTarget { name: "Signup".into(), key: "ann".into(), scope: String::new() };
        let named = NamedTarget { idempotent: None, workflow: Some(workflow) };
        // The protocol declares the target as a `oneof`.
        #[derive(Clone, PartialEq, Eq, prost::Oneof)]
        enum Target {
            #[prost(string, tag = "1")]
            Id(String),
            #[prost(message, tag = "4")]
            Workflow(WorkflowTarget),
        }
        #[derive(Clone, PartialEq, Eq, Message)]
        struct Command {
            #[prost(oneof = "Target", tags = "1, 4")]
            target: Option<Target>,
        }
        let found = with_target_id(RawMessage::new(Code::ATTACH_INVOCATION, &named));
        let id = found.decode::<InvocationTarget>().unwrap().invocation_id;
        assert_eq!(id, InvocationId::workflow("Signup", "ann").to_string());
        assert_eq!(found.decode::<Command>().unwrap().target, named.workflow.map(Target::Workflow));
        let by_id = InvocationTarget { invocation_id: id, ..InvocationTarget::default() };
        let by_id = RawMessage::new(Code::GET_INVOCATION_OUTPUT, &by_id);
        assert_eq!(with_target_id(by_id.clone()), by_id);
    }

    #[test]
    fn named_target_with_empty_key_is_a_service_without_keys() {
        let target = IdempotentTarget {
            service: "Mail".into(),
            key: Some(String::new()),
            handler: "send".into(),
            idempotency_key: "i".into(),
            scope: "eu".into(),
        };
        let named = NamedTarget { idempotent: Some(target), workflow: None };
        let found = with_target_id(RawMessage::new(Code::ATTACH_INVOCATION, &named));
        let id = found.decode::<InvocationTarget>().unwrap().invocation_id;
        assert_eq!(id, InvocationId::idempotent("Mail", None, "send", "⟦eu⟧i").to_string());
    }

    /// Completion 1 succeeded, 2 failed, and the others are pending.
    #[test]
    fn delivered_completions_are_not_awaited() {
        let delivered = |id| [None, Some(true), Some(false)].get(id as usize).copied().flatten();
        let of = |kind: Combinator, ids: &[u32]| FutureTree {
            waiting_completions: ids.to_vec(),
            combinator_type: kind as i32,
            ..FutureTree::default()
        };
        let first = Combinator::FirstCompleted;
        for (kind, ids, left) in [
            (first, &[3, 4][..], &[3, 4][..]),
            (first, &[1, 3], &[1, 3]),
            (Combinator::Unknown, &[2, 3], &[2, 3]),
            (Combinator::AllCompleted, &[1, 2, 3], &[3]),
            (Combinator::AllCompleted, &[1, 2], &[1, 2]),
            (Combinator::FirstSucceededOrAllFailed, &[2, 3], &[3]),
            (Combinator::FirstSucceededOrAllFailed, &[1, 3], &[1, 3]),
            (Combinator::AllSucceededOrFirstFailed, &[1, 3], &[3]),
            (Combinator::AllSucceededOrFirstFailed, &[2, 3], &[2, 3]),
        ] {
            assert_eq!(of(kind, ids).left(delivered).completions, left, "{kind:?} {ids:?}");
        }
        // The shape that SDKs send: a cancellation, or all of these completions.
        let nested = vec![of(Combinator::AllCompleted, &[1, 3])];
        let tree = FutureTree { waiting_signals: vec![1], nested_futures: nested, ..of(first, &[]) };
        assert_eq!(tree.left(delivered), Awaiting { completions: vec![3], signals: vec![1], names: Vec::new() });
    }
}
