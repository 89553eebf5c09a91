//! Converts the commands of a deployment's handler into the changes, messages and result of a turn.

use std::borrow::Cow;
use std::fmt::Display;

use abide_model::command::{Access, Invoke, Next};
use abide_model::error::NOT_A_TURN;
use abide_model::id::InvocationId;
use abide_model::limits::{REPEATED_ARGUMENT_BYTES_MAX, TURN_BYTES_MAX};
use abide_model::protocol::{
    Code, Failure, Notification, NotificationId, NotificationResult, OneWayCall, Output, OutputResult, RawMessage,
    SIGNAL_CANCEL, SendSignal, SetState, SignalId, StateKeyCommand, StateKeys, TURN_METADATA, Value, Void,
};
use abide_sdk::host::RemoteFailure;
use bytes::Bytes;

use super::{DeployedTurn, TurnResult};
use crate::event::Fields;
use crate::outgoing;
use crate::port::Port;
use crate::turn::{self, Messages, TurnOutput, TurnRequest};

/// The error code of a protocol violation.
const VIOLATION: u32 = 571;

/// The effects of a turn so far.
pub(super) struct TurnDraft<'a, P> {
    turn: &'a DeployedTurn<P>,
    request: &'a TurnRequest<'a>,
    fields: Cow<'a, Fields>,
    messages: Messages,
    /// Notifications with the ids of sends and the values of lazy reads, which the deployment has not received.
    results: Vec<RawMessage>,
    /// The memory of all lazy reads, in bytes.
    read_bytes: usize,
    result: Option<OutputResult>,
}

impl<'a, P: Port> TurnDraft<'a, P> {
    pub(super) fn new(turn: &'a DeployedTurn<P>, request: &'a TurnRequest<'a>) -> Self {
        let fields = Cow::Borrowed(&turn.fields);
        Self { turn, request, fields, messages: Messages::default(), results: Vec::new(), read_bytes: 0, result: None }
    }

    pub(super) fn fields(&self) -> &Fields {
        &self.fields
    }

    pub(super) fn is_shared(&self) -> bool {
        self.turn.service.executable.descriptor().handlers[self.turn.handler].access == Access::Shared
    }

    pub(super) fn apply(&mut self, message: &RawMessage) -> Result<(), RemoteFailure> {
        let code = message.code;
        match code {
            Code::GET_EAGER_STATE | Code::GET_EAGER_STATE_KEYS => Ok(()),
            Code::GET_LAZY_STATE | Code::GET_LAZY_STATE_KEYS if self.turn.service.is_keyed() => self.read(message),
            Code::OUTPUT => {
                self.resolve(message)?;
                self.result = message.decode::<Output>().map_err(violation)?.result;
                Ok(())
            }
            Code::SET_STATE | Code::CLEAR_STATE | Code::CLEAR_ALL_STATE => self.write(message),
            // Nodes repeat a read freely, so it must have no effects.
            Code::ONE_WAY_CALL | Code::SEND_SIGNAL if self.is_shared() && self.turn.service.is_keyed() => {
                Err(self.refusal("send messages as a shared handler"))
            }
            Code::ONE_WAY_CALL => self.send(message),
            Code::SEND_SIGNAL => self.cancel(message),
            Code::RUN => Err(self.refusal("run a step")),
            Code::CALL => Err(self.refusal("call a handler")),
            Code::SLEEP => Err(self.refusal("sleep")),
            _ if code.is_command() => Err(self.refusal(format_args!("use {}", code.name()))),
            _ => Err(violation(format_args!("a handler may not send {code}"))),
        }
    }

    /// Returns the only results that a suspended turn can receive. Fails if there are none.
    pub(super) fn take_results(&mut self) -> Result<Vec<RawMessage>, RemoteFailure> {
        if self.results.is_empty() {
            return Err(self.refusal("await an awakeable or a signal"));
        }
        Ok(std::mem::take(&mut self.results))
    }

    pub(super) fn finish(self) -> TurnResult {
        let Self { turn: DeployedTurn { env, service, handler, fields: before }, request, mut messages, .. } = self;
        let value = match self.result {
            Some(OutputResult::Value(value)) => value.content,
            Some(OutputResult::Failure(failure)) => return Err(failure),
            None => return Err(Failure::new(500, "the handler ended without an output")),
        };
        turn::prepare_sends(env, service, *handler, request, &mut messages.sends);
        let changes = turn::changes(before, &self.fields);
        let output = TurnOutput { value, fields: self.fields.into_owned(), changes, collections: Vec::new(), messages };
        turn::check_whole(env, request, &output).map(|()| output)
    }

    /// Answers a lazy read, which follows a request that was too large for its state.
    fn read(&mut self, message: &RawMessage) -> Result<(), RemoteFailure> {
        let StateKeyCommand { key, result_completion_id, .. } = message.decode().map_err(violation)?;
        let (code, result) = if message.code == Code::GET_LAZY_STATE {
            let value = self.fields.get(str::from_utf8(&key).map_err(violation)?).cloned();
            let found = value.map(|content| NotificationResult::Value(Value { content }));
            (Code::GET_LAZY_STATE_DONE, found.unwrap_or(NotificationResult::Void(Void {})))
        } else {
            let keys = self.fields.keys().cloned().map(Bytes::from).collect();
            (Code::GET_LAZY_STATE_KEYS_DONE, NotificationResult::StateKeys(StateKeys { keys }))
        };
        let id = Some(NotificationId::Completion(result_completion_id));
        let notification = RawMessage::new(code, &Notification { id, result: Some(result) });
        self.read_bytes += size_of::<RawMessage>() + message.payload.len() + notification.payload.len();
        if self.read_bytes > TURN_BYTES_MAX {
            return Err(self.refusal(format_args!("read more than {TURN_BYTES_MAX} bytes lazily")));
        }
        self.results.push(notification);
        Ok(())
    }

    fn write(&mut self, message: &RawMessage) -> Result<(), RemoteFailure> {
        if self.is_shared() {
            return Err(violation(format_args!("the handler sent {}, but may not change state", message.code)));
        }
        self.resolve(message)?;
        let fields = self.fields.to_mut();
        match message.code {
            Code::SET_STATE => {
                let SetState { key, value, .. } = message.decode().map_err(violation)?;
                // A slice would keep the whole response in memory for as long as the object stays there.
                let value = Bytes::copy_from_slice(&value.unwrap_or_default().content);
                fields.insert(str::from_utf8(&key).map_err(violation)?.to_owned(), value);
            }
            Code::CLEAR_STATE => {
                let StateKeyCommand { key, .. } = message.decode().map_err(violation)?;
                fields.remove(str::from_utf8(&key).map_err(violation)?);
            }
            _ => fields.clear(),
        }
        Ok(())
    }

    fn send(&mut self, message: &RawMessage) -> Result<(), RemoteFailure> {
        let call: OneWayCall = message.decode().map_err(violation)?;
        let mut callee = self.resolve(message)?.ok_or_else(|| violation("a send names no handler"))?;
        // The callee of a flow leaves a large argument to the journal entry, which a turn lacks.
        if call.parameter.len() > REPEATED_ARGUMENT_BYTES_MAX && callee.parts.is_empty() {
            callee.input = call.parameter;
        }
        let notification = Notification {
            id: Some(NotificationId::Completion(call.invocation_id_notification_idx)),
            result: callee.id().map(|id| NotificationResult::InvocationId(id.to_string())),
        };
        self.results.push(RawMessage::new(Code::CALL_INVOCATION_ID, &notification));
        callee.earlier_cancels = u32::try_from(self.messages.cancels.len()).unwrap_or(u32::MAX);
        self.messages.sends.push(*callee);
        self.check_count()
    }

    fn cancel(&mut self, message: &RawMessage) -> Result<(), RemoteFailure> {
        let signal: SendSignal = message.decode().map_err(violation)?;
        if signal.signal_id != Some(SignalId::Index(SIGNAL_CANCEL)) {
            return Err(self.refusal("send a signal"));
        }
        let target: InvocationId = signal.target_invocation_id.parse().map_err(violation)?;
        self.messages.cancels.push(Bytes::copy_from_slice(&target.to_bytes()));
        self.check_count()
    }

    fn check_count(&self) -> Result<(), RemoteFailure> {
        turn::check_count(self.messages.sends.len() + self.messages.cancels.len()).map_err(terminal)
    }

    /// Checks the sizes in a command, and returns its callee if it has one.
    fn resolve(&self, message: &RawMessage) -> Result<Option<Box<Invoke>>, RemoteFailure> {
        match outgoing::message(&self.turn.env, self.request.id, message.clone()) {
            Ok(resolved) => Ok(resolved.callee),
            // A retry would be too large again, but a missing callee can be registered.
            Err(failure) if failure.code == 413 => Err(terminal(failure)),
            Err(failure) => Err(failure.into()),
        }
    }

    fn refusal(&self, operation: impl Display) -> RemoteFailure {
        let service = self.turn.service.executable.descriptor();
        let text = format!(
            "{}/{} is declared as a turn, so it cannot {operation}: remove the metadata `{TURN_METADATA}`, or remove the \
             handler from the service's setting `turns`",
            service.name, service.handlers[self.turn.handler].name
        );
        terminal(Failure::coded(500, NOT_A_TURN, text))
    }
}

fn terminal(failure: Failure) -> RemoteFailure {
    RemoteFailure { failure, next: Some(Next::Fail(true)) }
}

/// Fails only the attempt, because the service may be fixed before the next one.
fn violation(reason: impl Display) -> RemoteFailure {
    Failure::new(VIOLATION, reason.to_string()).into()
}
