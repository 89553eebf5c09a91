//! Runs one turn or read of user code and returns its outcome.

use std::time::Instant;

use abide_model::command::{FieldChange, Invoke};
use abide_model::effect::Work;
use abide_model::error::{HANDLER_PANIC, NO_CODE, STATE_MISMATCH, TOO_LARGE};
use abide_model::id::InvocationId;
use abide_model::limits;
use abide_model::protocol::{Failure, Header};
use abide_sdk::__private::fields_after_turn;
use abide_sdk::service::{Fields, Instance, StateError};
use abide_sdk::turn::{Read, Turn, TurnStart};
use bytes::Bytes;
use prost::Message as _;

use crate::env::{Env, Service};
use crate::guard::{Guarded, catch};
use crate::metrics::FailureKind;
use crate::outgoing;
use crate::port::Port;

/// A request as user code sees it.
pub(crate) struct Request<'a> {
    pub(crate) id: InvocationId,
    pub(crate) key: Option<&'a str>,
    pub(crate) input: &'a Bytes,
    pub(crate) headers: &'a [Header],
}

impl<'a> Request<'a> {
    pub(crate) fn of_work(work: &'a Work) -> Self {
        Self { id: work.id, key: work.target.key.as_deref(), input: &work.input, headers: &work.headers }
    }

    pub(crate) fn of_invoke(id: InvocationId, invoke: &'a Invoke) -> Self {
        let key = invoke.target.as_ref().and_then(|target| target.key.as_deref());
        Self { id, key, input: &invoke.input, headers: &invoke.headers }
    }
}

/// The result and effects of a successful turn.
pub(crate) struct Done {
    pub(crate) value: Bytes,
    /// The state after it.
    pub(crate) fields: Fields,
    /// How that differs from the state before it.
    pub(crate) changes: Vec<FieldChange>,
    pub(crate) messages: Messages,
}

/// The outgoing messages of a turn.
#[derive(Default)]
pub(crate) struct Messages {
    pub(crate) sends: Vec<Invoke>,
    /// Binary ids of invocations that it takes back.
    pub(crate) cancels: Vec<Bytes>,
}

impl Messages {
    pub(crate) fn is_empty(&self) -> bool {
        self.sends.is_empty() && self.cancels.is_empty()
    }
}

/// Why a turn has no value.
pub(crate) enum Stop {
    /// Its own failure, or a broken rule: the caller's answer.
    Failed(Failure),
    /// It did not end: the attempt failed.
    Broken(Fault),
}

/// Why an attempt did not end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) kind: FailureKind,
    pub(crate) failure: Failure,
}

impl Fault {
    pub(crate) fn panic(message: &str) -> Self {
        let failure = coded(HANDLER_PANIC, format!("handler panicked: {message}"));
        Self { kind: FailureKind::Panic, failure }
    }

    pub(crate) fn state(error: &StateError) -> Self {
        Self { kind: FailureKind::Mismatch, failure: coded(STATE_MISMATCH, format!("{STATE_MISMATCH}: {error}")) }
    }

    /// The code that an invocation is pinned to is not in this build.
    pub(crate) fn no_code(service: &str, version: &str, current: Option<&str>) -> Self {
        let there = current.map_or_else(
            || format!("{service} is not registered"),
            |current| format!("the current one is `{current}`"),
        );
        let text = format!(
            "{NO_CODE}: no code of version `{version}` of {service} in this build, {there}: keep the old handlers \
             beside the new ones, or move the invocation with `resume` to another version"
        );
        Self { kind: FailureKind::NoCode, failure: coded(NO_CODE, text) }
    }

    /// Creates the fault for a handler that this build does not bind, or whose kind changed since the invocation was accepted.
    pub(crate) fn missing(failure: Failure) -> Self {
        Self { kind: FailureKind::NoCode, failure }
    }

    /// Returns whether no code ran, in which case the attempt does not count as a failure of the handler.
    pub(crate) fn is_uncounted(&self) -> bool {
        self.kind == FailureKind::NoCode
    }

    pub(crate) fn mismatch(failure: Failure) -> Self {
        Self { kind: FailureKind::Mismatch, failure: kept(failure) }
    }

    pub(crate) fn error(failure: Failure) -> Self {
        Self { kind: FailureKind::Error, failure: kept(failure) }
    }
}

fn coded(code: abide_model::error::ErrorCode, message: String) -> Failure {
    Failure::coded(500, code, truncated(message))
}

/// The failure as it is kept for display.
fn kept(failure: Failure) -> Failure {
    Failure { message: truncated(failure.message), ..failure }
}

fn truncated(mut text: String) -> String {
    let mut end = limits::FAILURE_MESSAGE_BYTES_MAX.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
    text
}

/// An object or service in memory.
pub(crate) type Loaded = Guarded<Box<dyn Instance>>;

/// Brings `fields` into memory.
///
/// # Errors
/// A fault when they do not fit the type, or its code panics.
pub(crate) fn instantiate(service: &Service, fields: &Fields) -> Result<Loaded, Fault> {
    match catch(|| service.executable.instantiate(fields)) {
        Ok(Ok(instance)) => Ok(Guarded::new(instance)),
        Ok(Err(error)) => Err(Fault::state(&error)),
        Err(panic) => Err(Fault::panic(&panic)),
    }
}

/// Runs an exclusive turn, or a turn of a service. Unless it is done, the instance must not be used again.
pub(crate) fn run<P: Port>(
    env: &Env<P>,
    service: &Service,
    instance: &mut Loaded,
    before: &Fields,
    handler: usize,
    request: &Request<'_>,
) -> Result<Done, Stop> {
    let begun = Instant::now();
    let ran = catch(|| {
        let mut cx = Turn::new(start(env, request));
        let result = instance.turn(handler, &mut cx, request.input.clone());
        let cancels = cx.cancelled();
        let failed = |failure| failed(failure, env.settings.format.sizes().result);
        let value = result.map_err(failed)?;
        let fields = fields_after_turn(service.executable.as_ref(), instance.as_ref(), before);
        let fields = fields.map_err(|error| Stop::Broken(Fault::state(&error)))?.map_err(failed)?;
        Ok((value, fields, cx.into_sends(), cancels))
    });
    service.metrics.turn(handler, begun.elapsed());
    let (value, fields, sends, cancels) = match ran {
        Ok(done) => done?,
        Err(panic) => return Err(Stop::Broken(Fault::panic(&panic))),
    };
    let count = sends.len() + cancels.len();
    if count > limits::SENDS_PER_TURN_MAX {
        let text =
            format!("a turn may send and take back at most {} messages, not {count}", limits::SENDS_PER_TURN_MAX);
        return Err(too_large(text));
    }
    let changes = changes(before, &fields);
    let sizes = env.settings.format.sizes();
    if let Some(large) = changes.iter().find(|change| size(change) > sizes.state_value) {
        let (field, size) = (&large.field, size(large));
        return Err(too_large(format!("field `{field}` has {size} bytes, more than {}", sizes.state_value)));
    }
    let sends = sends.into_iter().map(|send| outgoing::send(env, request.id, send));
    let sends = sends.collect::<Result<_, _>>().map_err(Stop::Failed)?;
    let cancels = cancels.iter().map(|id| Bytes::copy_from_slice(&id.to_bytes())).collect();
    let done = Done { value, fields, changes, messages: Messages { sends, cancels } };
    check_whole(request, &done, env.settings.turn_bytes.min(sizes.turn))?;
    Ok(done)
}

/// All that a turn does enters the log at once.
fn check_whole(request: &Request<'_>, done: &Done, most: usize) -> Result<(), Stop> {
    let (input, result) = (request.input.len(), done.value.len());
    let changes: usize = done.changes.iter().map(FieldChange::encoded_len).sum();
    let messages: usize = done.messages.sends.iter().map(Invoke::encoded_len).sum();
    let bytes = input + changes + messages + result;
    if bytes <= most {
        return Ok(());
    }
    Err(too_large(format!(
        "a turn may take, change, send and answer at most {most} bytes together, not {bytes}: input {input}, changed fields \
         {changes}, messages {messages}, result {result}"
    )))
}

fn too_large(text: String) -> Stop {
    Stop::Failed(Failure::coded(413, TOO_LARGE, text))
}

/// Runs a read.
pub(crate) fn read<P: Port>(
    env: &Env<P>,
    service: &Service,
    instance: &Loaded,
    handler: usize,
    request: &Request<'_>,
) -> Result<Bytes, Stop> {
    let begun = Instant::now();
    let ran = catch(|| instance.read(handler, &Read::new(start(env, request)), request.input.clone()));
    service.metrics.turn(handler, begun.elapsed());
    let max = env.settings.format.sizes().result;
    match ran {
        Ok(Ok(value)) if value.len() > max => {
            Err(too_large(format!("the result has {} bytes, more than {max}", value.len())))
        }
        Ok(result) => result.map_err(|failure| failed(failure, max)),
        Err(panic) => Err(Stop::Broken(Fault::panic(&panic))),
    }
}

/// The handler's own failure, unless that is too large itself.
fn failed(failure: Failure, max: usize) -> Stop {
    match failure.encoded_len() {
        bytes if bytes > max => too_large(format!("the error has {bytes} bytes, more than {max}")),
        _ => Stop::Failed(failure),
    }
}

fn start<P: Port>(env: &Env<P>, request: &Request<'_>) -> TurnStart {
    TurnStart {
        id: request.id,
        key: request.key.map(str::to_owned),
        headers: request.headers.to_vec(),
        now: env.now(),
        seed: request.id.seed(),
    }
}

fn size(change: &FieldChange) -> usize {
    change.value.as_ref().map_or(0, Bytes::len)
}

/// Returns the changes from `before` to `after`, sorted by field name.
fn changes(before: &Fields, after: &Fields) -> Vec<FieldChange> {
    let set = after.iter().filter(|(field, value)| before.get(*field) != Some(value));
    let removed = before.keys().filter(|field| !after.contains_key(*field));
    let mut changes: Vec<_> = set
        .map(|(field, value)| FieldChange { field: field.clone(), value: Some(value.clone()) })
        .chain(removed.map(|field| FieldChange { field: field.clone(), value: None }))
        .collect();
    changes.sort_unstable_by(|a, b| a.field.cmp(&b.field));
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(pairs: &[(&str, &'static str)]) -> Fields {
        pairs.iter().map(|(field, value)| ((*field).to_owned(), Bytes::from_static(value.as_bytes()))).collect()
    }

    #[test]
    fn changes_name_what_differs() {
        let before = fields(&[("a", "1"), ("b", "2"), ("c", "3")]);
        let after = fields(&[("a", "1"), ("b", "9"), ("d", "4")]);
        let named: Vec<_> = changes(&before, &after).into_iter().map(|change| (change.field, change.value)).collect();
        let text = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
        assert_eq!(named, [("b".into(), text("9")), ("c".into(), None), ("d".into(), text("4"))]);
        assert!(changes(&before, &before).is_empty());
    }

    #[test]
    fn long_panics_are_cut_between_characters() {
        let fault = Fault::panic(&"ä".repeat(limits::FAILURE_MESSAGE_BYTES_MAX));
        assert!(fault.failure.message.len() <= limits::FAILURE_MESSAGE_BYTES_MAX);
        let long = Failure::new(500, "x".repeat(limits::FAILURE_MESSAGE_BYTES_MAX + 1));
        assert_eq!(Fault::error(long).failure.message.len(), limits::FAILURE_MESSAGE_BYTES_MAX);
        assert_eq!(fault.failure.metadata[0].value, "AB0501");
    }
}
