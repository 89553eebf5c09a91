//! Replaces or refuses commands that are too large for the log.
//!
//! Replicas receive commands in messages of bounded size, so an oversized command would stop its partition permanently.
//! Code that creates a command checks its size and reports which part is too large. This module checks again just
//! before the command enters the log, the last point at which it can be refused.
//!
//! | oversized command | replacement in the log |
//! |---|---|
//! | a turn | the turn without its changes and messages, with the failure as its outcome |
//! | a flow's append | a failed attempt, which also fails the flow |
//! | a failed attempt | the failed attempt, with this failure in place of its own |
//! | messages of another partition | all of them, because their numbers allow no gap; the failure replaces oversized results and signals |
//! | anything else | nothing; the caller receives the failure |
//!
//! Only new commands are checked. Every replica applies logged commands unchanged, because an earlier build may have
//! written and acknowledged them.

use abide_model::command::{
    Append, AttemptFailed, Body, Command, Deliver, Next, OutboxBody, OutboxMessage, Outcome, Response, Signal, Turn,
};
use abide_model::error::TOO_LARGE;
use abide_model::limits::{COMMAND_BYTES_MAX, FAILURE_MESSAGE_BYTES_MAX, RESULT_BYTES_MAX, TURN_BYTES_MAX};
use abide_model::protocol::{Failure, SignalResult};
use prost::Message as _;

/// Shrinks the command, if necessary, so that it may enter the log. Returns its encoded length in bytes.
///
/// # Errors
/// A failure with code 413 when no part of the command may enter the log.
#[inline]
pub fn fit(command: &mut Command) -> Result<usize, Failure> {
    let bytes = command.encoded_len();
    if bytes <= COMMAND_BYTES_MAX { Ok(bytes) } else { shrink(command, bytes) }
}

#[cold]
fn shrink(command: &mut Command, bytes: usize) -> Result<usize, Failure> {
    let failure = too_large(bytes);
    let body = match command.body.take() {
        Some(Body::Turn(turn)) => Body::Turn(without_effects(turn, failure.clone())),
        Some(Body::Append(append)) => Body::AttemptFailed(failed(append, failure.clone())),
        Some(Body::AttemptFailed(attempt)) => {
            Body::AttemptFailed(AttemptFailed { failure: Some(failure.clone()), ..attempt })
        }
        Some(Body::Deliver(deliver)) => Body::Deliver(with_failures(deliver, &failure)),
        _ => return Err(failure),
    };
    command.body = Some(body);
    let bytes = command.encoded_len();
    if bytes <= COMMAND_BYTES_MAX { Ok(bytes) } else { Err(failure) }
}

/// Returns `failure`, shortened if a row with both it and `input` would be too large to send to another node. The
/// limits before format 9 kept the two below this size.
pub(crate) fn failure_beside(input: &[u8], failure: &Failure) -> Failure {
    if input.len() + failure.encoded_len() <= TURN_BYTES_MAX {
        return failure.clone();
    }
    let end = failure.message.floor_char_boundary(FAILURE_MESSAGE_BYTES_MAX);
    Failure::new(failure.code, &failure.message[..end])
}

/// Returns whether a row with `input` and `failure` also has room for `other`.
pub(crate) fn fits_beside(input: &[u8], failure: &Failure, other: &Failure) -> bool {
    input.len() + failure.encoded_len() + other.encoded_len() <= TURN_BYTES_MAX
}

fn too_large(bytes: usize) -> Failure {
    let text =
        format!("{bytes} bytes at once are more than the log takes, {COMMAND_BYTES_MAX}; do it in several steps");
    Failure::coded(413, TOO_LARGE, text)
}

fn without_effects(turn: Turn, failure: Failure) -> Turn {
    let (changes, sends, cancels, awakeables, collections, removal) = Default::default();
    Turn { changes, sends, cancels, awakeables, collections, removal, outcome: Some(Outcome::failure(failure)), ..turn }
}

fn failed(append: Append, failure: Failure) -> AttemptFailed {
    let Append { id, term, attempt, incarnation, .. } = append;
    let failure = Some(failure);
    let next = Some(Next::Fail(true));
    AttemptFailed { id, term, attempt, failure, next, incarnation, ..AttemptFailed::default() }
}

fn with_failures(deliver: Deliver, failure: &Failure) -> Deliver {
    let fitted = |message: OutboxMessage| match message.body {
        Some(OutboxBody::Response(response)) if response.encoded_len() > RESULT_BYTES_MAX => {
            let outcome = Some(Outcome::failure(failure.clone()));
            OutboxMessage::new(OutboxBody::Response(Response { outcome, ..response }))
        }
        Some(OutboxBody::Signal(signal)) if signal.encoded_len() > RESULT_BYTES_MAX => {
            let result = Some(SignalResult::Failure(failure.clone()));
            OutboxMessage::new(OutboxBody::Signal(Signal { result, ..signal }))
        }
        _ => message,
    };
    Deliver { messages: deliver.messages.into_iter().map(fitted).collect(), ..deliver }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_model::command::{FieldChange, Invoke};
    use abide_model::protocol::Value;
    use bytes::Bytes;

    fn large() -> Bytes {
        vec![0; COMMAND_BYTES_MAX].into()
    }

    fn fitted(body: Body) -> Result<Body, u32> {
        let mut command = Command { request: 7, body: Some(body) };
        let bytes = fit(&mut command).map_err(|failure| failure.code)?;
        assert_eq!((command.request, bytes), (7, command.encoded_len()));
        Ok(command.body.unwrap())
    }

    #[test]
    fn small_command_is_unchanged() {
        let rest = 16;
        let input = large().slice(rest..);
        let body = Body::Invoke(Box::new(Invoke { input, ..Invoke::default() }));
        assert_eq!(fitted(body.clone()), Ok(body));
        assert_eq!(fitted(Body::Invoke(Box::new(Invoke { input: large(), ..Invoke::default() }))), Err(413));
    }

    #[test]
    fn oversized_turn_fails_without_changes() {
        let change = FieldChange { field: "a".into(), value: Some(large()) };
        let turn = Turn { id: "id".into(), activation: 3, changes: vec![change], incarnation: 4, ..Turn::default() };
        let Ok(Body::Turn(turn)) = fitted(Body::Turn(turn)) else { panic!("a turn") };
        assert_eq!((turn.id.as_ref(), turn.activation, turn.incarnation), (&b"id"[..], 3, 4));
        assert!(turn.changes.is_empty() && turn.outcome.unwrap().is_failure());
    }

    #[test]
    fn oversized_append_fails_the_flow() {
        let message = abide_model::command::FlowMessage { code: 1, payload: large(), callee: None };
        let append = Append {
            id: "id".into(),
            term: 1,
            attempt: 2,
            incarnation: 3,
            messages: vec![message],
            ..Append::default()
        };
        let Ok(Body::AttemptFailed(failed)) = fitted(Body::Append(append)) else { panic!("a failure") };
        assert_eq!((failed.term, failed.attempt, failed.incarnation, failed.next), (1, 2, 3, Some(Next::Fail(true))));
        assert_eq!(failed.failure.unwrap().code, 413);
    }

    /// No caller waits for this command, and dropping it would leave the flow running forever.
    #[test]
    fn oversized_failure_is_still_reported() {
        let long = Failure::new(500, "x".repeat(COMMAND_BYTES_MAX));
        let failed = AttemptFailed {
            attempt: 2,
            failure: Some(long),
            next: Some(Next::RetryAfter(5)),
            ..AttemptFailed::default()
        };
        let Ok(Body::AttemptFailed(failed)) = fitted(Body::AttemptFailed(failed)) else { panic!("a failure") };
        assert_eq!((failed.attempt, failed.next, failed.failure.unwrap().code), (2, Some(Next::RetryAfter(5)), 413));
    }

    #[test]
    fn messages_between_partitions_keep_their_numbers() {
        let response = |bytes| {
            let outcome = Some(Outcome::success(bytes));
            OutboxMessage::new(OutboxBody::Response(Response { outcome, ..Response::default() }))
        };
        let signal = Signal { result: Some(SignalResult::Value(Value { content: large() })), ..Signal::default() };
        let signal = OutboxMessage::new(OutboxBody::Signal(signal));
        let messages = vec![response("a".into()), response(large()), response("b".into()), signal];
        let deliver = Deliver { from: 1, first: 5, messages: messages.clone(), cut: 0 };
        let Ok(Body::Deliver(fitted)) = fitted(Body::Deliver(deliver)) else { panic!("a delivery") };
        assert_eq!((fitted.first, fitted.messages.len()), (5, 4));
        let Some(OutboxBody::Signal(signal)) = &fitted.messages[3].body else { panic!("a signal") };
        assert!(matches!(signal.result, Some(SignalResult::Failure(_))));
        assert_eq!((&fitted.messages[0], &fitted.messages[2]), (&messages[0], &messages[2]));
        let Some(OutboxBody::Response(large)) = &fitted.messages[1].body else { panic!("a response") };
        assert!(large.outcome.as_ref().unwrap().is_failure());
    }
}
