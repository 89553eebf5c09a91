//! Runs one turn or read of user code and returns its outcome.

use std::time::Instant;

use abide_model::collection::{CollectionChange, CollectionId};
use abide_model::command::{Access, AwakeableCompletion, FieldChange, Invoke, Outcome, Target};
use abide_model::effect::Work;
use abide_model::erasure::Removal;
use abide_model::error::TOO_LARGE;
use abide_model::hold::CodePhase;
use abide_model::id::InvocationId;
use abide_model::index::{IndexDefinition, claim};
use abide_model::key_wait::WaitId;
use abide_model::limits::{RESULT_BYTES_MAX, SENDS_PER_TURN_MAX, STATE_VALUE_BYTES_MAX};
use abide_model::protocol::{Failure, Header};
use abide_model::trace::{Span, SpanId, SpanKind, SpanOutcome, TraceContext};
use abide_sdk::host::{Baseline, EntrySource, Instance, SavedState, TurnCancel, TurnStart, WaitCondition, false_waits};
use abide_sdk::service::Fields;
use abide_sdk::{Read, Turn};
use bytes::Bytes;
use prost::Message as _;

use crate::containment::marker;
use crate::env::{BoundService, Env};
use crate::fault::AttemptFault;
use crate::guard::{Guarded, catch};
use crate::outgoing;
use crate::port::Port;
use crate::request_log::RequestStage;
use crate::trace::{LogScope, Propagation, now_us};

/// A request as user code sees it.
pub(crate) struct TurnRequest<'a> {
    pub(crate) id: InvocationId,
    pub(crate) key: Option<&'a str>,
    pub(crate) target: Option<&'a Target>,
    pub(crate) input: &'a Bytes,
    pub(crate) headers: &'a [Header],
    /// Whether the result may outlive the response, so that other callers can request it.
    pub(crate) may_be_stored: bool,
    /// Whether this is a read without a record, such as the evaluation of a watch.
    may_be_watched: bool,
    pub(crate) random_secret: u64,
}

impl<'a> TurnRequest<'a> {
    pub(crate) fn of_work(work: &'a Work) -> Self {
        Self {
            id: work.id,
            key: work.target.key.as_deref(),
            target: Some(&work.target),
            input: &work.input,
            headers: &work.headers,
            may_be_stored: true,
            may_be_watched: false,
            random_secret: work.random_secret,
        }
    }

    pub(crate) fn of_invoke(id: InvocationId, invoke: &'a Invoke) -> Self {
        let key = invoke.target.as_ref().and_then(|target| target.key.as_deref());
        let may_be_stored =
            invoke.idempotency_key.is_some() || invoke.retention_ms > 0 || invoke.journal_retention_ms > 0;
        let is_read = |target: &Target| target.access() == Access::Shared && target.part.is_none();
        let may_be_watched = invoke.idempotency_key.is_none() && invoke.target.as_ref().is_some_and(is_read);
        Self {
            id,
            key,
            target: invoke.target.as_ref(),
            input: &invoke.input,
            headers: &invoke.headers,
            may_be_stored,
            may_be_watched,
            random_secret: invoke.random_secret,
        }
    }
}

/// The result and effects of a successful turn.
pub(crate) struct TurnOutput {
    pub(crate) value: Bytes,
    /// The state after the turn.
    pub(crate) fields: Fields,
    pub(crate) changes: Vec<FieldChange>,
    pub(crate) collections: Vec<CollectionChange>,
    pub(crate) messages: Messages,
}

/// The outgoing messages of a turn.
#[derive(Default)]
pub(crate) struct Messages {
    pub(crate) sends: Vec<Invoke>,
    /// Binary ids of the invocations to cancel.
    pub(crate) cancels: Vec<Bytes>,
    pub(crate) awakeables: Vec<AwakeableCompletion>,
    pub(crate) removal: Option<Box<Removal>>,
    /// The unique indexes in which the turn claims a value.
    pub(crate) unique: Vec<IndexDefinition>,
}

impl Messages {
    pub(crate) fn is_empty(&self) -> bool {
        self.sends.is_empty() && self.cancels.is_empty() && self.awakeables.is_empty() && self.removal.is_none()
    }
}

pub(crate) enum TurnError {
    /// The handler returned an error or exceeded a limit. The caller receives this failure.
    Failed(Failure),
    /// The attempt failed without a result.
    Broken(AttemptFault),
}

/// An object or service in memory.
pub(crate) struct LoadedInstance {
    code: Guarded<Box<dyn Instance>>,
    baseline: Baseline,
}

impl LoadedInstance {
    /// Returns the memory that it needs besides the struct, in bytes.
    pub(crate) fn baseline_bytes(&self) -> usize {
        self.baseline.bytes()
    }

    /// See [`Baseline::needs_reload`].
    pub(crate) fn needs_reload(&self) -> bool {
        self.baseline.needs_reload()
    }

    /// Returns the waits whose conditions are false on this state.
    pub(crate) fn false_waits(&self, conditions: &[(WaitId, WaitCondition)]) -> Vec<WaitId> {
        let mut waits = Vec::new();
        self.code.visit(&mut |object| waits = false_waits(conditions, object));
        waits
    }

    pub(crate) fn authorize(&self, handler: Option<usize>, request: &abide_sdk::AccessRequest<'_>) -> bool {
        self.code.authorize(handler, request)
    }
}

pub(crate) fn instantiate(
    service: &BoundService,
    fields: &Fields,
    entries: Option<&EntrySource>,
) -> Result<LoadedInstance, AttemptFault> {
    let load = || EntrySource::attach(entries, || service.executable.instantiate(fields));
    match marker::in_phase(CodePhase::Load, || catch(load)) {
        Ok(Ok(instance)) => Ok(LoadedInstance { code: Guarded::new(instance), baseline: Baseline::default() }),
        Ok(Err(error)) => Err(AttemptFault::state(&error)),
        Err(panic) => Err(AttemptFault::panic(panic)),
    }
}

/// Runs an exclusive turn or a service's turn. After an error, the instance must be dropped.
pub(crate) fn run<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    instance: &mut LoadedInstance,
    before: (&Fields, &mut Option<EntrySource>),
    handler: usize,
    request: &TurnRequest<'_>,
) -> Result<TurnOutput, TurnError> {
    observed(env, request, || run_turn(env, service, instance, before, handler, request))
}

fn run_turn<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    instance: &mut LoadedInstance,
    (before, entries): (&Fields, &mut Option<EntrySource>),
    handler: usize,
    request: &TurnRequest<'_>,
) -> Result<TurnOutput, TurnError> {
    let begun = Instant::now();
    let LoadedInstance { code: instance, baseline } = instance;
    let executable = service.executable.as_ref();
    let ran = catch(|| {
        let broken = |error| TurnError::Broken(AttemptFault::state(&error));
        baseline.take(executable, instance.as_ref(), before).map_err(broken)?;
        let mut cx = Turn::new(start(env, request));
        let result = instance.turn(handler, &mut cx, request.input.clone());
        let cancels = cx.take_cancels();
        let awakeables = cx.take_awakeables();
        let removal = cx.take_removal();
        let failed = |failure| TurnError::Failed(bounded(failure));
        let value = result.map_err(failed)?;
        let create = || CollectionId { created_at: env.now().0, nonce: env.random.u64() };
        let state = baseline.save(executable, instance.as_ref(), before, entries, create);
        let state = state.map_err(broken)?.map_err(failed)?;
        Ok((value, state, cx.into_sends(), cancels, awakeables, removal))
    });
    env.count_turn(service, handler, begun.elapsed());
    let (value, SavedState { mut fields, mut collections }, sends, cancels, awakeables, removal) = match ran {
        Ok(done) => done?,
        Err(panic) => return Err(TurnError::Broken(AttemptFault::panic(panic))),
    };
    if let Some(removal) = &removal {
        if let Some(failure) = request.target.and_then(|target| removal.fault(target)) {
            return Err(TurnError::Failed(failure));
        }
        if removal.deletes_object || removal.erases_own_key {
            // The same commit removes the state, so its changes stay out of the log.
            fields.clone_from(before);
            collections.clear();
        }
    }
    if !collections.is_empty() {
        env.metrics.count_entries(&collections);
    }
    check_count(sends.len() + cancels.len() + awakeables.len()).map_err(TurnError::Failed)?;
    if !awakeables.is_empty() && !env.settings.cluster_rules.has_turn_awakeables() {
        let text = "a turn that completes an awakeable waits for the newest feature level: upgrade all nodes, and remove \
                    `upgrade.hold_level`";
        return Err(TurnError::Broken(AttemptFault::missing(Failure::new(503, text))));
    }
    let changes = changes(before, &fields);
    if let Some(large) = changes.iter().find(|change| size(change) > STATE_VALUE_BYTES_MAX) {
        let field = &large.field;
        let size = size(large);
        return Err(too_large(format!("field `{field}` has {size} bytes, more than {STATE_VALUE_BYTES_MAX}")));
    }
    let unique: Vec<_> = service.unique.iter().filter(|index| sets_value(&changes, baseline, index)).cloned().collect();
    let sends = sends.into_iter().map(|send| outgoing::send(env, request.id, send));
    let mut sends = sends.collect::<Result<Vec<_>, _>>().map_err(|failure| match failure.code {
        outgoing::timer::UNAVAILABLE => TurnError::Broken(AttemptFault::missing(failure)),
        _ => TurnError::Failed(failure),
    })?;
    prepare_sends(env, service, handler, request, &mut sends);
    if !cancels.is_empty() {
        record_order(&mut sends, &cancels);
    }
    let cancels = cancels.iter().map(|cancel| Bytes::copy_from_slice(&cancel.target.to_bytes())).collect();
    let messages = Messages { sends, cancels, awakeables, removal, unique };
    let done = TurnOutput { value, fields, changes, collections, messages };
    check_whole(env, request, &done).map_err(TurnError::Failed)?;
    Ok(done)
}

fn record_order(sends: &mut [Invoke], cancels: &[TurnCancel]) {
    for (index, send) in sends.iter_mut().enumerate() {
        let earlier = cancels.partition_point(|cancel| cancel.earlier_sends <= index);
        send.earlier_cancels = u32::try_from(earlier).unwrap_or(u32::MAX);
    }
}

/// Checks the number of a turn's sends, cancellations and completions of awakeables.
pub(crate) fn check_count(count: usize) -> Result<(), Failure> {
    if count <= SENDS_PER_TURN_MAX {
        return Ok(());
    }
    let text = format!("a turn may send and cancel at most {SENDS_PER_TURN_MAX} messages, not {count}");
    Err(Failure::coded(413, TOO_LARGE, text))
}

/// Charges the sends of a turn to the node's allowance, and passes its trace on to them.
pub(crate) fn prepare_sends<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    handler: usize,
    request: &TurnRequest<'_>,
    sends: &mut [Invoke],
) {
    if sends.is_empty() {
        return;
    }
    service.note_sender(handler);
    env.settings.sends.spend(sends.iter(), 0);
    if let Some(trace) = Propagation::new(env.settings.tracer.as_ref(), request.id, request.headers) {
        for send in sends {
            trace.apply(send, None, || env.random.u128());
        }
    }
}

/// A migrated value is recorded without a check, because the handler cannot choose another one.
fn sets_value(changes: &[FieldChange], baseline: &Baseline, index: &IndexDefinition) -> bool {
    let change = changes.iter().find(|change| Some(change.field.as_str()) == index.unique_field());
    change.is_some_and(|change| claim::is_value(change.value.as_ref()) && !baseline.is_converted(&change.field))
}

/// Checks the total size, because a turn is one log command.
pub(crate) fn check_whole<P: Port>(env: &Env<P>, request: &TurnRequest<'_>, done: &TurnOutput) -> Result<(), Failure> {
    let most = env.settings.turn_bytes;
    let input = request.input.len();
    let result = done.value.len();
    let entries: usize = done.collections.iter().map(CollectionChange::encoded_len).sum();
    let changes = entries + done.changes.iter().map(FieldChange::encoded_len).sum::<usize>();
    let awakeables: usize = done.messages.awakeables.iter().map(AwakeableCompletion::encoded_len).sum();
    let messages = awakeables + done.messages.sends.iter().map(Invoke::encoded_len).sum::<usize>();
    let bytes = input + changes + messages + result;
    if bytes <= most {
        return Ok(());
    }
    let text = format!(
        "the turn has {bytes} bytes, more than the limit of {most}: input {input}, changed fields \
         {changes}, messages {messages}, result {result}"
    );
    Err(Failure::coded(413, TOO_LARGE, text))
}

fn too_large(text: String) -> TurnError {
    TurnError::Failed(Failure::coded(413, TOO_LARGE, text))
}

pub(crate) fn read<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    instance: &LoadedInstance,
    handler: usize,
    request: &TurnRequest<'_>,
) -> Result<Outcome, AttemptFault> {
    let cx = Read::new(start(env, request));
    let outcome = match observed(env, request, || run_read(env, service, instance, handler, request, &cx)) {
        Ok(value) => Outcome::success(value),
        Err(TurnError::Failed(failure)) => Outcome::failure(failure),
        Err(TurnError::Broken(fault)) => return Err(fault),
    };
    Ok(Outcome { depends_on_time: request.may_be_watched && cx.has_read_time(), ..outcome })
}

fn run_read<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    instance: &LoadedInstance,
    handler: usize,
    request: &TurnRequest<'_>,
    cx: &Read,
) -> Result<Bytes, TurnError> {
    let begun = Instant::now();
    let ran = catch(|| instance.code.read(handler, cx, request.input.clone()));
    env.count_turn(service, handler, begun.elapsed());
    // This comes before a panic too, whose message may quote the header of another subscriber.
    if let Some(read) = cx.uncompared_read() {
        return Err(TurnError::Failed(read.report()));
    }
    match ran {
        Ok(Ok(value)) if value.len() > RESULT_BYTES_MAX => {
            Err(too_large(format!("the result has {} bytes, more than {RESULT_BYTES_MAX}", value.len())))
        }
        Ok(result) => result.map_err(|failure| TurnError::Failed(bounded(failure))),
        Err(panic) => Err(TurnError::Broken(AttemptFault::panic(panic))),
    }
}

/// Runs an attempt with its ids in the log, and reports its span.
fn observed<P: Port, T>(
    env: &Env<P>,
    request: &TurnRequest<'_>,
    attempt: impl FnOnce() -> Result<T, TurnError>,
) -> Result<T, TurnError> {
    let tracer = env.settings.tracer.as_ref();
    let sampled = tracer.and_then(|tracer| Some((tracer, TraceContext::of(request.headers)?, now_us())));
    // A handler that panicked may have left the mark set.
    let _ = abide_sdk::host::take_caller_read();
    RequestStage::AttemptStarted { attempt: None }.log(request.id, request.target);
    let result = LogScope::new(request.id, request.headers).run(attempt);
    if let Err(TurnError::Broken(fault)) = &result {
        RequestStage::AttemptFailed { attempt: None, code: fault.failure.code }.log(request.id, request.target);
    }
    if let Some((tracer, context, start_us)) = sampled {
        let outcome = match &result {
            Ok(_) => SpanOutcome::Success,
            Err(TurnError::Failed(failure)) => SpanOutcome::Failure(failure.code),
            Err(TurnError::Broken(fault)) => SpanOutcome::Failure(fault.failure.code),
        };
        let parent = Span::invocation(context, request.id, request.target, outcome);
        tracer.end(parent.into_child(SpanId(env.random.u64().max(1)), SpanKind::Attempt { number: None }, start_us));
    }
    result
}

/// Returns the handler's failure, or a 413 if that is too large.
pub(crate) fn bounded(failure: Failure) -> Failure {
    match failure.encoded_len() {
        bytes if bytes > RESULT_BYTES_MAX => {
            Failure::coded(413, TOO_LARGE, format!("the error has {bytes} bytes, more than {RESULT_BYTES_MAX}"))
        }
        _ => failure,
    }
}

fn start<P: Port>(env: &Env<P>, request: &TurnRequest<'_>) -> TurnStart {
    TurnStart {
        id: request.id,
        key: request.key.map(str::to_owned),
        headers: request.headers.to_vec(),
        now: env.now(),
        seed: request.id.random_seed(request.random_secret),
    }
}

fn size(change: &FieldChange) -> usize {
    change.value.as_ref().map_or(0, Bytes::len)
}

/// Returns the changes from `before` to `after`, sorted by field name.
pub(crate) fn changes(before: &Fields, after: &Fields) -> Vec<FieldChange> {
    let removal = |(field, _): (&String, _)| FieldChange { field: field.clone(), value: None };
    let mut changes = Vec::new();
    let mut before = before.iter().peekable();
    for (field, value) in after {
        let stored = loop {
            match before.next_if(|(stored, _)| *stored <= field) {
                Some(earlier) if earlier.0 != field => changes.push(removal(earlier)),
                same => break same.map(|(_, value)| value),
            }
        };
        if stored != Some(value) {
            changes.push(FieldChange { field: field.clone(), value: Some(value.clone()) });
        }
    }
    for later in before {
        changes.push(removal(later));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(pairs: &[(&str, &'static str)]) -> Fields {
        pairs.iter().map(|(field, value)| ((*field).to_owned(), Bytes::from_static(value.as_bytes()))).collect()
    }

    #[test]
    fn changes_list_only_differing_fields() {
        let before = fields(&[("a", "1"), ("b", "2"), ("c", "3"), ("e", "5")]);
        let after = fields(&[("a", "1"), ("b", "9"), ("d", "4")]);
        let named: Vec<_> = changes(&before, &after).into_iter().map(|change| (change.field, change.value)).collect();
        let text = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
        assert_eq!(named, [("b".into(), text("9")), ("c".into(), None), ("d".into(), text("4")), ("e".into(), None)]);
        assert!(changes(&before, &before).is_empty());
    }
}
