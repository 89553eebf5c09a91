//! A virtual object on Restate that sends one command for the import. The [`super::stand_in`] serves it.
//!
//! Restate's ingress reaches no private handler, and has no route for a named signal. A handler can send both, so the
//! courier answers each invocation with the command in its argument. Restate's idempotency keys deliver each command
//! once, and the queue of the key keeps their order.

use abide_model::protocol::{Code, End, Failure, Input, Output, OutputResult, RawMessage, Value};
use bytes::Bytes;
use prost::Message;
use serde_json::json;

use super::frame;

pub(super) const SERVICE: &str = "AbideImport";
pub(super) const HANDLER: &str = "send";
/// Time for which Restate remembers a command, in ms. A later run repeats those of unfinished invocations.
const RETENTION_MS: u64 = 10 * 365 * 86_400_000;

/// The part of the first message of an attempt that the courier needs.
#[derive(Message)]
struct AttemptStart {
    #[prost(string, tag = "6")]
    key: String,
}

pub(super) fn manifest() -> serde_json::Value {
    json!({
        "protocolMode": "REQUEST_RESPONSE",
        "minProtocolVersion": 5,
        "maxProtocolVersion": 6,
        "services": [{
            "name": SERVICE,
            "ty": "VIRTUAL_OBJECT",
            "handlers": [{ "name": HANDLER, "ty": "EXCLUSIVE" }],
            "idempotencyRetention": RETENTION_MS,
            "journalRetention": 0,
            "retryPolicyMaxAttempts": 1,
            "retryPolicyOnMaxAttempts": "PAUSE",
        }],
    })
}

/// Returns the messages that complete an attempt. Every client of Restate can call the courier, so it obeys only keys
/// that begin with `secret`.
pub(super) fn respond(request: Bytes, secret: &str) -> Vec<RawMessage> {
    let journal = frame::split(request);
    let command = command(&journal, secret);
    let result = match command {
        Some(_) => OutputResult::Value(Value::default()),
        None => OutputResult::Failure(Failure::new(403, "only `abide import restate` may call this handler")),
    };
    let output = RawMessage::new(Code::OUTPUT, &Output { name: String::new(), result: Some(result) });
    // An interrupted attempt may have stored some of the commands.
    let is_new = |message: &RawMessage| journal.iter().all(|entry| entry.code != message.code);
    command.into_iter().chain([output]).filter(is_new).chain([RawMessage::new(Code::END, &End {})]).collect()
}

fn command(journal: &[RawMessage], secret: &str) -> Option<RawMessage> {
    let [start, input, ..] = journal else { return None };
    if !start.decode::<AttemptStart>().ok()?.key.starts_with(secret) {
        return None;
    }
    frame::split(input.decode::<Input>().ok()?.value?.content).pop()
}

#[cfg(test)]
mod tests {
    use abide_model::protocol::SendSignal;

    use super::*;

    fn response_codes(key: &str, stored: &[Code]) -> Vec<Code> {
        let command = RawMessage::new(Code::SEND_SIGNAL, &SendSignal::default());
        let input = Input { value: Some(Value { content: frame::join([command]).into() }), ..Input::default() };
        let start = RawMessage::new(Code(0), &AttemptStart { key: key.to_owned() });
        let stored = stored.iter().map(|code| RawMessage { code: *code, payload: Bytes::new() });
        let request = frame::join([start, RawMessage::new(Code::INPUT, &input)].into_iter().chain(stored));
        respond(request.into(), "secret").iter().map(|message| message.code).collect()
    }

    #[test]
    fn repeated_attempt_sends_its_command_once() {
        assert_eq!(response_codes("secret-a", &[]), [Code::SEND_SIGNAL, Code::OUTPUT, Code::END]);
        assert_eq!(response_codes("secret-a", &[Code::SEND_SIGNAL]), [Code::OUTPUT, Code::END]);
        assert_eq!(response_codes("secret-a", &[Code::SEND_SIGNAL, Code::OUTPUT]), [Code::END]);
    }

    #[test]
    fn key_without_the_secret_sends_nothing() {
        assert_eq!(response_codes("guess-a", &[]), [Code::OUTPUT, Code::END]);
    }
}
