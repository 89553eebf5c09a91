//! The commands of flows.

use abide_model::collection::WriteEntries;
use abide_model::command::{Append, Control, Holder, Invoke, OutboxBody, Outcome, Signal, Sink, Target, Verb};
use abide_model::id::{AwakeableId, InvocationId, ObjectId};
use abide_model::key_wait::StillWaiting;
use abide_model::limits::CALL_CHAIN_MAX;
use abide_model::protocol::{
    AwakeableResult, Call, Code, CompleteAwakeable, EagerStateResult, Failure, GetEagerState, InvocationTarget,
    Metadata, Notification, NotificationId, NotificationResult, OneWayCall, Output, OutputResult, PlainCommand,
    ProposeRunCompletion, RawMessage, RunResult, SendSignal, SetState, SignalId, SignalResult, Sleep, StateKeyCommand,
    StateKeys, Suspension, Value, Void,
};
use bytes::Bytes;
use prost::Message as _;

use super::end::EndCause;
use super::initial::is_initial;
use super::key_wait::ReleaseMessage;
use super::timer::Timer;
use super::{InvocationModel, ModelStatus, PartitionModel, binary};
use crate::app::scripts::SCRIPTED;
use crate::violation::{Check, Invariant, Violation, check};

fn text(field: &Bytes) -> String {
    String::from_utf8_lossy(field).into_owned()
}

pub(super) fn note(completion: u32, result: NotificationResult) -> Notification {
    Notification { id: Some(NotificationId::Completion(completion)), result: Some(result) }
}

impl PartitionModel {
    pub(super) fn append(&mut self, append: Append) -> Check {
        let Some(id) = InvocationId::from_bytes(&append.id) else { return Ok(()) };
        let current = self.invocations.get(&id).is_some_and(|inv| {
            inv.attempt == append.attempt
                && inv.incarnation == append.incarnation
                && self.term == append.term
                && inv.status == ModelStatus::Running
        });
        if !current {
            self.counts.count("fenced records");
            return Ok(());
        }
        let Some(inv) = self.invocations.get_mut(&id) else { return Ok(()) };
        if append.ends_unstarted {
            let has_only_signals = inv.journal.iter().skip(1).all(|(code, _)| *code == Code::SIGNAL);
            check(has_only_signals, Invariant::I5JournalAppendOnly, || {
                format!("{id} has begun, but ends as unstarted")
            })?;
            self.complete(id, &Outcome::failure(Failure::new(409, "canceled")), EndCause::Order, true);
            return Ok(());
        }
        if inv.version.is_none() && !append.version.is_empty() {
            inv.version = Some(append.version);
        }
        let object = inv.target.object();
        let ttl = inv.terms.ttl;
        let mut changed = None;
        let mut release = None;
        let seen = append.seen as usize;
        for message in append.messages {
            let raw = message.raw();
            match raw.code {
                Code::END => {
                    self.published(changed, ttl);
                    return self.end(id);
                }
                Code::SUSPENSION => {
                    self.published(changed, ttl);
                    self.counts.count("suspensions");
                    self.suspend(id, &decode(&raw)?, seen);
                    if let Some(release) = release {
                        self.free_key(id, release);
                    }
                    return Ok(());
                }
                Code::KEY_RELEASE => {
                    self.invocations.entry(id).and_modify(|inv| inv.failures = 0);
                    release = Some(ReleaseMessage::NewWait((raw.code, raw.payload)));
                    continue;
                }
                Code::KEY_RETURN => {
                    release = Some(ReleaseMessage::SameWait);
                    continue;
                }
                Code::STILL_WAITING => {
                    self.published(changed.take(), ttl);
                    if let Some(obj) = object.as_ref().and_then(|object| self.objects.get_mut(object)) {
                        obj.note_false(&decode::<StillWaiting>(&raw)?.waits);
                    }
                    continue;
                }
                Code::PROPOSE_RUN_COMPLETION => {
                    let run: ProposeRunCompletion = decode(&raw)?;
                    self.check_open_step(id, run.result_completion_id)?;
                    self.counts.count("steps");
                    self.rescan_if_dropped(id, |claim| claim.request.completion == run.result_completion_id);
                    let result = match run.result {
                        Some(RunResult::Value(content)) => NotificationResult::Value(Value { content }),
                        Some(RunResult::Failure(failure)) => NotificationResult::Failure(failure),
                        None => NotificationResult::Void(Void {}),
                    };
                    self.write(id, Code::RUN_DONE, &note(run.result_completion_id, result));
                    self.forget_retry(id, run.result_completion_id);
                    continue;
                }
                Code::STEP_OUTPUT => {
                    changed = object.as_ref();
                    if let (Some(object), [change]) = (changed, &decode::<WriteEntries>(&raw)?.changes[..]) {
                        self.stream(id, object, change)?;
                    }
                    continue;
                }
                Code::STEP_FAILED => {
                    if let Some(inv) = self.invocations.get_mut(&id) {
                        inv.retries.insert(decode(&raw)?);
                    }
                    continue;
                }
                Code::STEP_PERMIT => {
                    self.claim(id, decode(&raw)?, true);
                    continue;
                }
                Code::STEP_RELEASE => {
                    self.release_step(id, decode(&raw)?);
                    self.change_acquire(id, decode(&raw)?);
                    continue;
                }
                _ => {}
            }
            let state = object.as_ref().and_then(|object| self.objects.get(object));
            let has_collections = state.is_some_and(|state| !state.collections.is_empty());
            if let Some(inv) = self.invocations.get_mut(&id) {
                inv.failures = 0;
                inv.journal.push((raw.code, raw.payload.clone()));
                inv.has_written_entries |= raw.code == Code::WRITE_ENTRIES;
                inv.has_written_entries |= has_collections && matches!(raw.code, Code::SET_STATE | Code::CLEAR_STATE);
            }
            if matches!(raw.code, Code::SET_STATE | Code::CLEAR_STATE | Code::CLEAR_ALL_STATE | Code::WRITE_ENTRIES) {
                changed = object.as_ref();
            }
            if matches!(raw.code, Code::GET_PROMISE | Code::PEEK_PROMISE | Code::COMPLETE_PROMISE) {
                self.promise(id, &raw, append.early_promise_ms)?;
            } else {
                self.entry(id, object.as_ref(), &raw, message.callee.map(|callee| *callee))?;
            }
        }
        self.published(changed, ttl);
        Ok(())
    }

    fn entry(
        &mut self,
        id: InvocationId,
        object: Option<&ObjectId>,
        raw: &RawMessage,
        callee: Option<Invoke>,
    ) -> Check {
        if let (Code::WRITE_ENTRIES, Some(object)) = (raw.code, object) {
            self.change_entries(object, &decode::<WriteEntries>(raw)?.changes);
        }
        let fields = object.map(|object| &mut self.objects.entry(object.clone()).or_default().fields);
        match (raw.code, fields) {
            (Code::SET_STATE, Some(fields)) => {
                let set: SetState = decode(raw)?;
                fields.insert(text(&set.key), set.value.unwrap_or_default().content);
            }
            (Code::CLEAR_STATE, Some(fields)) => {
                fields.remove(&text(&decode::<StateKeyCommand>(raw)?.key));
            }
            (Code::CLEAR_ALL_STATE, Some(fields)) => fields.clear(),
            (Code::GET_LAZY_STATE, Some(fields)) => {
                let get: StateKeyCommand = decode(raw)?;
                let result = match fields.get(&text(&get.key)) {
                    Some(value) => NotificationResult::Value(Value { content: value.clone() }),
                    None => NotificationResult::Void(Void {}),
                };
                self.write(id, Code::GET_LAZY_STATE_DONE, &note(get.result_completion_id, result));
            }
            (Code::GET_LAZY_STATE_KEYS, Some(fields)) => {
                let get: PlainCommand = decode(raw)?;
                let keys = fields.keys().map(|key| Bytes::from(key.clone())).collect();
                let result = NotificationResult::StateKeys(StateKeys { keys });
                self.write(id, Code::GET_LAZY_STATE_KEYS_DONE, &note(get.result_completion_id, result));
            }
            (Code::GET_EAGER_STATE, Some(fields)) => {
                let get: GetEagerState = decode(raw)?;
                let read = match get.result {
                    Some(EagerStateResult::Value(value)) => Some(value.content),
                    Some(EagerStateResult::Void(_)) | None => None,
                };
                let truth = fields.get(&text(&get.key)).cloned();
                // A shared flow reads the state at the start of its attempt, which may have changed since.
                let held = self.invocations[&id].target.exclusive_object();
                let is_right = held.is_none_or(|it| is_initial(&it.service, &text(&get.key), read.as_ref(), fields));
                check(is_right, Invariant::I2Linearizable, || {
                    format!("{id} on {object:?} read field {:?} as {read:?}, it is {truth:?}", get.key)
                })?;
            }
            (Code::ACQUIRE, _) => self.claim(id, decode(raw)?, false),
            (Code::SLEEP, _) => {
                let sleep: Sleep = decode(raw)?;
                if sleep.wake_up_time > self.log_time {
                    self.timers.insert(Timer::wake(sleep.wake_up_time, id, sleep.result_completion_id));
                } else {
                    let note = note(sleep.result_completion_id, NotificationResult::Void(Void {}));
                    self.write(id, Code::SLEEP_DONE, &note);
                }
            }
            (Code::CALL | Code::ONE_WAY_CALL, _) => self.call(id, raw, callee)?,
            (Code::SEND_SIGNAL, _) => {
                let signal: SendSignal = decode(raw)?;
                let Ok(target) = signal.target_invocation_id.parse::<InvocationId>() else { return Ok(()) };
                if signal.is_propagated {
                    let creator = Some(id.to_bytes().to_vec());
                    self.send(OutboxBody::Control(Control { creator, ..Control::new(target, Verb::Cancel) }));
                    return Ok(());
                }
                let target = Bytes::copy_from_slice(&target.to_bytes());
                let result = signal.result;
                let signal = signal.signal_id;
                self.send(OutboxBody::Signal(Signal { target, signal, result, awakeable_token: Some(Bytes::new()) }));
            }
            (Code::COMPLETE_AWAKEABLE, _) => {
                let completion: CompleteAwakeable = decode(raw)?;
                let Ok(awakeable) = completion.awakeable_id.parse::<AwakeableId>() else { return Ok(()) };
                let result = completion.result.map(|result| match result {
                    AwakeableResult::Value(value) => SignalResult::Value(value),
                    AwakeableResult::Failure(failure) => SignalResult::Failure(failure),
                });
                let target = Bytes::copy_from_slice(&awakeable.invocation.to_bytes());
                let signal = Some(SignalId::Index(awakeable.signal));
                let awakeable_token = Some(completion.awakeable_token);
                self.send(OutboxBody::Signal(Signal { target, signal, result, awakeable_token }));
            }
            (Code::ATTACH_INVOCATION | Code::GET_INVOCATION_OUTPUT, _) => {
                let command: InvocationTarget = decode(raw)?;
                let Ok(target) = command.invocation_id.parse::<InvocationId>() else { return Ok(()) };
                let waits = raw.code == Code::ATTACH_INVOCATION;
                let code = if waits { Code::ATTACH_DONE } else { Code::OUTPUT_DONE };
                let sink = Some(Sink::new(id, self.incarnation(id), command.result_completion_id, code));
                let attach = abide_model::command::Attach { target: Bytes::copy_from_slice(&target.to_bytes()), sink };
                self.send(if waits { OutboxBody::Attach(attach) } else { OutboxBody::Peek(attach) });
            }
            _ => {}
        }
        Ok(())
    }

    fn call(&mut self, id: InvocationId, raw: &RawMessage, callee: Option<Invoke>) -> Check {
        let Some((callee, callee_id)) = callee.and_then(|callee| callee.id().map(|id| (callee, id))) else {
            return Ok(());
        };
        let (id_completion, result_completion) = if raw.code == Code::CALL {
            let call: Call = decode(raw)?;
            (call.invocation_id_notification_idx, Some(call.result_completion_id))
        } else {
            (decode::<OneWayCall>(raw)?.invocation_id_notification_idx, None)
        };
        let result = NotificationResult::InvocationId(callee_id.to_string());
        self.write(id, Code::CALL_INVOCATION_ID, &note(id_completion, result));
        let Some(inv) = self.invocations.get(&id) else { return Ok(()) };
        let incarnation = inv.incarnation;
        let invoked_by = binary(id);
        let Some(completion) = result_completion else {
            self.send(OutboxBody::Invoke(Box::new(Invoke {
                invoked_by,
                one_way: true,
                chain: Vec::new(),
                sink: None,
                ..callee
            })));
            return Ok(());
        };
        let chain = waiting(id, inv);
        if let Some(failure) = own_cycle(&chain, &invoked_by, &callee) {
            self.counts.count("deadlocks");
            self.write(id, Code::CALL_DONE, &note(completion, NotificationResult::Failure(failure)));
            return Ok(());
        }
        let sink = Some(Sink::new(id, incarnation, completion, Code::CALL_DONE));
        let mut callee = callee;
        for (target, part) in targets(&callee).iter().skip(1).zip(&mut callee.parts) {
            part.chain = called_holder(&chain, target).map_or_else(Vec::new, |place| chain[place..].to_vec());
        }
        self.send(OutboxBody::Invoke(Box::new(Invoke { sink, invoked_by, chain, one_way: false, ..callee })));
        Ok(())
    }

    pub(super) fn accept_unless_cyclic(&mut self, mut invoke: Invoke) {
        if let Some(target) = &invoke.target
            && let Some(place) = called_holder(&invoke.chain, target)
        {
            let holder = InvocationId::from_bytes(&invoke.chain[place].invocation);
            if holder.is_some_and(|holder| self.invocations.contains_key(&holder))
                && let (Some(id), Some(sink)) = (invoke.id(), &invoke.sink)
            {
                self.counts.count("deadlocks");
                let mut failure = cycle(&invoke.chain[place..], target);
                if target.part.as_ref().is_some_and(|link| !link.is_first()) {
                    failure = abide_model::transaction::Obstacle::BusyKey.mark(failure);
                }
                return self.respond(id, sink, Some(Outcome::failure(failure)));
            }
            invoke.chain.drain(..=place);
        }
        self.accept(&invoke);
    }

    fn published(&mut self, changed: Option<&ObjectId>, ttl: u64) {
        if let Some(object) = changed {
            self.publish(object, ttl);
        }
    }

    pub(super) fn incarnation(&self, id: InvocationId) -> u64 {
        self.invocations.get(&id).map_or(0, |inv| inv.incarnation)
    }

    pub(super) fn write(&mut self, id: InvocationId, code: Code, note: &Notification) {
        if let Some(inv) = self.invocations.get_mut(&id) {
            inv.journal.push((code, note.encode_to_vec().into()));
        }
    }

    fn suspend(&mut self, id: InvocationId, suspension: &Suspension, seen: usize) {
        let mut ids: Vec<NotificationId> = Vec::new();
        ids.extend(suspension.waiting_completions.iter().map(|id| NotificationId::Completion(*id)));
        ids.extend(suspension.waiting_signals.iter().map(|id| NotificationId::SignalIndex(*id)));
        ids.extend(suspension.waiting_named_signals.iter().map(|name| NotificationId::SignalName(name.clone())));
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        let satisfied = inv.journal.iter().enumerate().any(|(index, (code, payload))| {
            let note = Notification::decode(payload.clone()).unwrap_or_default();
            let awaited = note.id.as_ref().is_some_and(|id| ids.contains(id));
            code.is_notification() && awaited && (*code != Code::SIGNAL || index >= seen)
        });
        let is_permitted = |step: &u32| {
            let claims: Vec<_> = inv.claims.iter().filter(|it| it.for_step && it.request.completion == *step).collect();
            !claims.is_empty() && claims.iter().all(|claim| claim.granted)
        };
        if satisfied || suspension.waiting_completions.iter().any(is_permitted) {
            self.start(id);
        } else {
            let awaited = &suspension.waiting_completions;
            if !inv.claims.iter().any(|claim| claim.for_step && awaited.contains(&claim.request.completion)) {
                inv.failures = 0;
            }
            if inv.claims.iter().any(|claim| !claim.granted) {
                inv.waiting_build = self.started_build.mark();
            }
            inv.status = ModelStatus::Suspended(ids);
            self.release_stopped(id);
        }
    }

    /// Completes a flow. A script must return the step results that its journal holds.
    fn end(&mut self, id: InvocationId) -> Check {
        let Some(inv) = self.invocations.get(&id) else { return Ok(()) };
        let output = inv.journal.iter().rev().find(|(code, _)| *code == Code::OUTPUT);
        let output = output.and_then(|(_, payload)| Output::decode(payload.clone()).ok()).and_then(|it| it.result);
        let mut outcome = match output.clone() {
            Some(OutputResult::Value(value)) => Outcome::success(value.content),
            Some(OutputResult::Failure(failure)) => Outcome::failure(failure),
            None => Outcome::failure(Failure::new(500, "the handler ended without an output")),
        };
        outcome.is_reworded_cancellation = outcome.is_failure()
            && !outcome.is_bare_cancellation()
            && super::letter::is_cleanly_cancelled(&inv.journal);
        if let Some(OutputResult::Value(value)) = &output
            && SCRIPTED.contains(&inv.target.service.as_str())
            && let Ok(returned) = serde_json::from_slice::<Vec<u64>>(&value.content)
        {
            let recorded: Vec<u64> = inv
                .step_results()
                .filter_map(|note| match note.result? {
                    NotificationResult::Value(value) => serde_json::from_slice(&value.content).ok(),
                    _ => None,
                })
                .collect();
            check(returned == recorded, Invariant::I5JournalAppendOnly, || {
                format!("{id} returned the step results {returned:?}, but its journal has {recorded:?}")
            })?;
        }
        self.complete(id, &outcome, EndCause::Itself, true);
        Ok(())
    }

    /// Checks that the journal has the step `completion` and no result for it.
    fn check_open_step(&self, id: InvocationId, completion: u32) -> Check {
        let inv = &self.invocations[&id];
        let mut steps = inv.journal.iter().filter(|(code, _)| *code == Code::RUN);
        let is_open = steps
            .any(|(_, step)| PlainCommand::decode(step.clone()).is_ok_and(|it| it.result_completion_id == completion))
            && inv.step_results().all(|note| note.id != Some(NotificationId::Completion(completion)));
        check(is_open, Invariant::I4EffectOnce, || {
            format!("{id} recorded a result for step {completion}, which is not open")
        })
    }
}

impl InvocationModel {
    pub(super) fn step_results(&self) -> impl Iterator<Item = Notification> {
        let results = self.journal.iter().filter(|(code, _)| *code == Code::RUN_DONE);
        results.filter_map(|(_, payload)| Notification::decode(payload.clone()).ok())
    }
}

pub(super) fn decode<M: prost::Message + Default>(raw: &RawMessage) -> Check<M> {
    raw.decode().map_err(|error| Violation { invariant: Invariant::I5JournalAppendOnly, text: error.to_string() })
}

/// Returns the invocations that hold a key and wait for the callees of `inv`, outermost first.
fn waiting(id: InvocationId, inv: &InvocationModel) -> Vec<Holder> {
    let mut chain = inv.chain.clone();
    if let Some(object) = inv.target.exclusive_object() {
        chain.push(Holder { service: object.service, key: object.key, invocation: binary(id) });
    }
    chain
}

/// Returns the position in `chain` of the key that `target` needs.
fn called_holder(chain: &[Holder], target: &Target) -> Option<usize> {
    let wanted = target.exclusive_object()?;
    chain.iter().position(|holder| holder.service == wanted.service && holder.key == wanted.key)
}

/// Returns the target of a call, or those of all parts of a transaction.
fn targets(callee: &Invoke) -> Vec<Target> {
    let later = callee.target.iter().flat_map(|first| first.later_parts()).map(|part| part.target());
    callee.target.iter().cloned().chain(later).collect()
}

/// Returns the failure for a call whose chain is too long, or that needs the key of its direct caller.
fn own_cycle(chain: &[Holder], caller: &[u8], callee: &Invoke) -> Option<Failure> {
    if chain.len() > CALL_CHAIN_MAX {
        return Some(deadlock(format!("{} calls wait for one another, more than {CALL_CHAIN_MAX}", chain.len())));
    }
    targets(callee).iter().find_map(|target| {
        let place = called_holder(chain, target).filter(|place| chain[*place].invocation == caller)?;
        Some(cycle(&chain[place..], target))
    })
}

/// Returns the failure for a call to the key of the first holder.
fn cycle(holders: &[Holder], target: &Target) -> Failure {
    let keys: Vec<_> = holders.iter().map(|holder| format!("{}/{}", holder.service, holder.key)).collect();
    deadlock(format!("the call would wait for itself: {} → {}", keys.join(" → "), keys[0])).in_part_of(target)
}

fn deadlock(text: String) -> Failure {
    let metadata = vec![Metadata { key: "abide-code".into(), value: "AB0508".into() }];
    Failure { metadata, ..Failure::new(508, text) }
}
