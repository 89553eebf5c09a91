//! Builds the commands of turns and flows, as the host proposes them.

use abide_model::command::{
    Access, Append, Body, Command, FieldChange, FlowMessage, Form, Invoke, Outcome, StateVersion, Target, Turn,
};
use abide_model::id::{InvocationId, Millis, PartitionKey};
use abide_model::protocol::{
    Code, End, Header, Output, OutputResult, PlainCommand, ProposeRunCompletion, RawMessage, RunResult, Value,
};
use bytes::Bytes;

const TERM: u64 = 1;
const ACTIVATION: u64 = (TERM << 40) | 1;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const HEADERS: [(&str, &str); 3] =
    [("content-type", "application/json"), ("user-agent", "bench"), ("x-restate-ingress-path", "/Flow/three")];

/// Returns a pseudo-random invocation id with the partition key `key`.
pub(crate) fn id(key: PartitionKey, number: u64) -> InvocationId {
    let random = u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    InvocationId::fresh(key, Millis(1_700_000_000_000 + number / 50), random)
}

fn bytes(id: InvocationId) -> Bytes {
    Bytes::copy_from_slice(&id.to_bytes())
}

fn key(number: u64) -> String {
    format!("k{number}")
}

/// Builds a turn that adds to counter `object`, which has had `before` earlier turns.
pub(crate) fn turn(object: u64, before: u64, number: u64) -> Command {
    let key = key(object);
    let id = bytes(id(PartitionKey::of(&key), number));
    let target = Target {
        service: "Counter".into(),
        handler: "add".into(),
        key: Some(key),
        access: Access::Exclusive as i32,
        form: Form::Turn as i32,
        ..Target::default()
    };
    let value = Bytes::from((before + 1).to_string());
    let writer = if before == 0 { 0 } else { ACTIVATION };
    let accept = Invoke { id: id.clone(), target: Some(target), input: Bytes::from_static(b"1"), ..Invoke::default() };
    let turn = Turn {
        id,
        accept: Some(Box::new(accept)),
        activation: ACTIVATION,
        base: Some(StateVersion { version: before, writer }),
        changes: vec![FieldChange { field: "value".into(), value: Some(value.clone()) }],
        sends: Vec::new(),
        outcome: Some(Outcome::success(value)),
        incarnation: 0,
        cancels: Vec::new(),
        awakeables: Vec::new(),
        removal: None,
        unique: Vec::new(),
        still_waiting: Vec::new(),
        collections: Vec::new(),
    };
    Command { request: number, body: Some(Body::Turn(turn)) }
}

/// The place where a flow's code runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Runner {
    Native,
    /// A deployment receives the headers of a request, and its flows keep their journals for a day.
    Deployment,
}

fn invoke(id: InvocationId, runner: Runner) -> Command {
    let target = Target {
        service: "Flow".into(),
        handler: "three".into(),
        key: None,
        access: Access::Shared as i32,
        form: Form::Flow as i32,
        ..Target::default()
    };
    let input = Bytes::from_static(b"1");
    let mut invoke = Invoke { id: bytes(id), target: Some(target), input, ..Invoke::default() };
    if runner == Runner::Deployment {
        invoke.headers = HEADERS.map(|(key, value)| Header { key: key.into(), value: value.into() }).into();
        invoke.journal_retention_ms = DAY_MS;
    }
    Command { request: 1, body: Some(Body::Invoke(Box::new(invoke))) }
}

/// Builds a journal append from the first attempt of a flow.
fn append(id: InvocationId, incarnation: u64, seen: u32, messages: Vec<FlowMessage>) -> Command {
    Command::new(Body::Append(Append {
        id: bytes(id),
        term: TERM,
        attempt: 1,
        messages,
        seen,
        incarnation,
        ..Append::default()
    }))
}

fn run(completion: u32) -> FlowMessage {
    RawMessage::new(Code::RUN, &PlainCommand { result_completion_id: completion, name: "step".into() }).into()
}

fn ran(completion: u32) -> FlowMessage {
    let result = Some(RunResult::Value(Bytes::from_static(b"2")));
    let proposal = ProposeRunCompletion { result_completion_id: completion, result, took_ms: 0, notify: false };
    RawMessage::new(Code::PROPOSE_RUN_COMPLETION, &proposal).into()
}

fn end() -> [FlowMessage; 2] {
    let result = OutputResult::Value(Value { content: Bytes::from_static(b"4") });
    let output = Output { name: String::new(), result: Some(result) };
    [RawMessage::new(Code::OUTPUT, &output).into(), RawMessage::new(Code::END, &End {}).into()]
}

/// Builds the four rounds of a three-step flow, as the host records them. Each step result is recorded together with
/// the start of the next step.
pub(crate) fn three_steps(id: InvocationId, incarnation: u64, runner: Runner) -> Vec<Command> {
    let [output, end] = end();
    vec![
        invoke(id, runner),
        append(id, incarnation, 1, vec![run(1), ran(1), run(2)]),
        append(id, incarnation, 4, vec![ran(2), run(3)]),
        append(id, incarnation, 6, vec![ran(3), output, end]),
    ]
}
