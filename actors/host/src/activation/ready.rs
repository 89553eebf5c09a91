//! An activation whose state is loaded.

use std::rc::Rc;

use abide_model::collection::CollectionChange;
use abide_model::command::{
    Access, AttemptFailed, Body, FieldChange, Form, Invoke, Next, Outcome, StateVersion, Target, Turn,
};
use abide_model::effect::Work;
use abide_model::hold::{CodePhase, CodeSite};
use abide_model::id::{ActivationId, InvocationId, ObjectId};
use abide_model::key_wait::WaitId;
use abide_model::protocol::Failure;
use abide_sdk::host::EntrySource;
use bytes::Bytes;
use tokio::time::Instant;

use super::queue::{Hold, MailboxMirror, MirrorEntry};
use super::{Activation, ActivationPhase, DueAttempt, Interruption, LoadedObject};
use crate::argument;
use crate::authorize::{self, CheckedState, Screened};
use crate::containment::{LaneKey, marker};
use crate::deployed::TurnResult;
use crate::env::{BoundService, Env};
use crate::event::Fields;
use crate::fault::{AttemptFault, FailedTurn};
use crate::metrics::FailureKind;
use crate::port::{DirectCall, Job, OwnedCall, Port, Refusal, Refused, Waiter};
use crate::service;
use crate::turn::{self, LoadedInstance, Messages, TurnError, TurnOutput, TurnRequest};

/// Memory of changed entries at which an activation loads again, in bytes. The load waits until the store has them.
const WRITTEN_BYTES_SOFT_MAX: usize = 2 << 20;

/// The speculative state of an object.
pub(super) struct Ready {
    object: Rc<ObjectId>,
    pub(super) activation: ActivationId,
    /// The version after all proposed turns.
    version: StateVersion,
    /// The version at the load.
    loaded: StateVersion,
    pub(super) fields: Fields,
    /// The entries of its collections after all proposed turns.
    entries: Option<EntrySource>,
    /// Whether `entries` holds a view of the store.
    pub(super) pins_rows: bool,
    /// The decoded `fields`. Created on demand, and dropped after a failed or refused turn.
    instance: Option<LoadedInstance>,
    pub(super) queue: MailboxMirror,
    /// Whether the state must be loaded again before its next use, for example because a flow changed it.
    pub(super) stale: bool,
    /// Whether a prepared part had changes for the object at the load. Its end causes another load.
    pub(super) holds_reads: bool,
    /// The waits of the flows that have freed the key. A new one causes another load.
    waits: Vec<WaitId>,
}

/// The outcome and effects of a turn, to be recorded in the log.
pub(super) struct TurnEnd {
    outcome: Outcome,
    changes: Vec<FieldChange>,
    collections: Vec<CollectionChange>,
    messages: Messages,
    /// The state after the turn. Used only if there are changes.
    fields: Fields,
}

impl From<TurnResult> for TurnEnd {
    fn from(result: TurnResult) -> Self {
        result.map_or_else(|failure| Self::without_effects(Outcome::failure(failure)), Self::done)
    }
}

impl TurnEnd {
    fn done(done: TurnOutput) -> Self {
        let TurnOutput { value, fields, changes, collections, messages } = done;
        Self { outcome: Outcome::success(value), changes, collections, messages, fields }
    }

    fn without_effects(outcome: Outcome) -> Self {
        let changes = Vec::new();
        let messages = Messages::default();
        let fields = Fields::new();
        Self { outcome, changes, collections: Vec::new(), messages, fields }
    }

    fn changes_state(&self) -> bool {
        !self.changes.is_empty() || !self.collections.is_empty()
    }

    fn has_effects(&self) -> bool {
        self.changes_state() || !self.messages.is_empty()
    }
}

impl Drop for Ready {
    fn drop(&mut self) {
        self.drop_instance();
    }
}

impl Ready {
    fn drop_instance(&mut self) {
        if self.instance.is_some() {
            let _entered = marker::enter(CodeSite::of_object(&self.object), CodePhase::Drop);
            self.instance = None;
        }
    }

    /// Bytes of the fields' names and values, and of the changed entries.
    pub(super) fn bytes(&self) -> usize {
        let entries = self.entries.as_ref().map_or(0, EntrySource::written_bytes);
        let baseline = self.instance.as_ref().map_or(0, LoadedInstance::baseline_bytes);
        entries + baseline + self.fields.iter().map(|(field, value)| field.len() + value.len()).sum::<usize>()
    }

    /// Drops the entries. The next use loads the object again.
    pub(super) fn release_entries(&mut self) {
        self.entries = None;
        self.drop_instance();
        self.pins_rows = false;
        self.stale = true;
    }

    /// Continues from the entries of a turn that is being proposed.
    fn keep_entries(&mut self, changes: &[CollectionChange]) {
        let entries = self.entries.get_or_insert_default();
        entries.apply(changes);
        if entries.written_bytes() > WRITTEN_BYTES_SOFT_MAX {
            self.release_entries();
        }
    }

    /// Returns the waits whose conditions are false after a turn that is being proposed. Runs user code.
    fn ask_waiters<P: Port>(&mut self, env: &Env<P>) -> Vec<WaitId> {
        let mut conditions = env.settings.conditions.of(&self.object);
        conditions.retain(|(wait, _)| self.waits.contains(wait));
        let still_waiting =
            self.instance.as_ref().map(|instance| instance.false_waits(&conditions)).unwrap_or_default();
        // Any other waiter gets the key next, so no further call may run on this state.
        self.stale |= still_waiting.len() < self.waits.len();
        still_waiting
    }

    pub(super) fn new(object: Rc<ObjectId>, snapshot: LoadedObject, mirror: usize) -> Self {
        Self {
            object,
            activation: snapshot.activation,
            version: snapshot.version,
            loaded: snapshot.version,
            fields: snapshot.fields,
            pins_rows: snapshot.collections.is_some(),
            entries: snapshot.collections.map(EntrySource::new),
            instance: None,
            queue: MailboxMirror::new(snapshot.queue, snapshot.more, mirror),
            stale: false,
            holds_reads: snapshot.holds_reads,
            waits: snapshot.waits,
        }
    }

    /// Runs a turn that holds the key.
    fn run<P: Port>(
        &mut self,
        env: &Env<P>,
        service: &BoundService,
        handler: usize,
        request: &TurnRequest<'_>,
    ) -> Result<TurnEnd, AttemptFault> {
        let Some(part) = request.target.and_then(|target| target.part.as_ref()) else {
            return self.write(env, service, handler, request);
        };
        let end = match service.executable.descriptor().handlers[handler].access {
            Access::Shared => TurnEnd::without_effects(self.read(env, service, handler, request)?),
            Access::Exclusive | Access::Workflow => self.write(env, service, handler, request)?,
        };
        // The machine prepares this part, and would reject every turn that builds on it.
        self.stale |= !part.later.is_empty() && !end.outcome.is_failure();
        Ok(end)
    }

    /// Runs an exclusive handler. Drops the instance unless the turn succeeds.
    fn write<P: Port>(
        &mut self,
        env: &Env<P>,
        service: &BoundService,
        handler: usize,
        request: &TurnRequest<'_>,
    ) -> Result<TurnEnd, AttemptFault> {
        let mut instance = self.take_instance(service)?;
        let mut end = match turn::run(env, service, &mut instance, (&self.fields, &mut self.entries), handler, request)
        {
            Ok(done) => {
                self.instance = (!instance.needs_reload()).then_some(instance);
                // The machine prepares a turn with a new unique value.
                self.stale |= !done.messages.unique.is_empty();
                TurnEnd::done(done)
            }
            Err(TurnError::Failed(failure)) => TurnEnd::without_effects(Outcome::failure(failure)),
            Err(TurnError::Broken(fault)) => return Err(fault),
        };
        end.outcome = authorize::with_owner(service, handler, request, &self.fields, end.outcome);
        Ok(end)
    }

    /// Runs a turn from the mailbox, unless its caller has lost access since it was accepted.
    fn run_queued<P: Port>(
        &mut self,
        env: &Env<P>,
        service: &BoundService,
        handler: usize,
        work: &Work,
    ) -> Result<TurnEnd, AttemptFault> {
        match authorize::recheck(env, service, work, self.checked_state())? {
            Some(outcome) => Ok(TurnEnd::without_effects(outcome)),
            None => self.run(env, service, handler, &TurnRequest::of_work(work)),
        }
    }

    fn checked_state(&mut self) -> CheckedState<'_> {
        CheckedState { fields: &self.fields, entries: self.entries.as_ref(), instance: &mut self.instance }
    }

    fn read<P: Port>(
        &mut self,
        env: &Env<P>,
        service: &BoundService,
        handler: usize,
        request: &TurnRequest<'_>,
    ) -> Result<Outcome, AttemptFault> {
        let instance = self.take_instance(service)?;
        let outcome = turn::read(env, service, &instance, handler, request)?;
        self.instance = Some(instance);
        Ok(authorize::with_owner(service, handler, request, &self.fields, outcome))
    }

    fn take_instance(&mut self, service: &BoundService) -> Result<LoadedInstance, AttemptFault> {
        match self.instance.take() {
            Some(instance) => Ok(instance),
            None => turn::instantiate(service, &self.fields, self.entries.as_ref()),
        }
    }
}

impl<P: Port> Activation<P> {
    /// Runs a direct call. The state must not be stale.
    pub(super) fn call_ready(&mut self, call: DirectCall, now: Instant) {
        let (Some(id), Some(target)) = (call.invoke.id(), &call.invoke.target) else {
            return self.refuse(call, Refusal::Invalid(Failure::new(400, "the invocation id is malformed")));
        };
        let site = CodeSite::new(target, id);
        if !call.responder.begin() {
            return;
        }
        if let Some(hold) = self.env.refusing_hold(site) {
            return self.refuse(call, Refusal::Invalid(hold.failure()));
        }
        if self.env.must_run_aside(|| site) && !self.service.is_deployed() {
            self.interruption = Some(Interruption::Leaving(LaneKey::for_turns(site)));
            return self.waiting.push_back(Box::new(call));
        }
        let phase = if target.access() == Access::Shared { CodePhase::Read } else { CodePhase::Turn };
        let _entered = marker::enter(site, phase);
        if authorize::may_apply(&self.service, &call.invoke) {
            let ActivationPhase::Ready(ready) = &mut self.phase else { return };
            match authorize::screen(&self.env, &self.service, &call.invoke, ready.checked_state()) {
                Some(Screened::Answer(outcome)) => return self.answer(outcome, call),
                Some(Screened::Refusal(refusal)) => return self.refuse(call, refusal),
                None => {}
            }
        }
        let handler = match service::resolve(&self.service, &call.invoke) {
            Ok(handler) => handler,
            Err(refusal) => {
                self.log_direct_calls(now);
                return service::unresolved(&self.env, &self.service, call, self.leadership, refusal);
            }
        };
        if self.service.is_deployed() {
            return self.call_deployment(id, call, now);
        }
        let ActivationPhase::Ready(ready) = &mut self.phase else { return };
        let target = call.invoke.target.as_ref();
        let (access, form) = target.map_or((Access::Exclusive, Form::Flow), |target| (target.access(), target.form()));
        let keyed = call.invoke.idempotency_key.is_some();
        if form == Form::Flow || call.invoke.execute_at > 0 || call.is_logged_first {
            self.place(id, call);
        } else if access == Access::Shared {
            // A recorded read may see only committed turns, because its record would outlive
            // rejected ones.
            if keyed && ready.version != ready.loaded {
                self.place(id, call);
            } else {
                self.read(handler, id, call);
            }
        } else if ready.queue.is_clear(now) {
            self.turn(handler, id, call);
        } else {
            self.enqueue(id, call, now);
        }
    }

    /// Proposes an exclusive call for the mailbox, so that later direct calls do not overtake it.
    pub(super) fn enqueue(&mut self, id: InvocationId, call: DirectCall, now: Instant) {
        // A duplicate never appears in the mailbox, so wait only for unique requests.
        let is_unique = call.invoke.idempotency_key.is_none();
        if self.place(id, call)
            && is_unique
            && let ActivationPhase::Ready(ready) = &mut self.phase
        {
            ready.queue.placing(id, now);
        }
    }

    /// Proposes the request without running it.
    fn place(&mut self, id: InvocationId, call: DirectCall) -> bool {
        self.env.metrics.calls_queued.increment(1);
        let OwnedCall { invoke, responder, .. } = call.into_owned();
        let waiter = Some(Waiter { id, responder });
        self.env.submit_or_refuse(self.host_request(Job::Propose { body: Body::Invoke(invoke), waiter }))
    }

    fn turn(&mut self, handler: usize, id: InvocationId, call: DirectCall) {
        let ActivationPhase::Ready(ready) = &mut self.phase else { return };
        let ended = ready.run(&self.env, &self.service, handler, &TurnRequest::of_invoke(id, &call.invoke));
        match ended {
            Ok(end) => self.end_call(id, call, end),
            Err(fault)
                if fault.kind == FailureKind::Panic || !call.invoke.parts.is_empty() && fault.refusal().is_none() =>
            {
                let work = work_of(id, &call.invoke);
                let next = service::fail_call(&self.env, &self.service, handler, call, self.leadership, fault);
                if let (Some(Next::RetryAfter(_) | Next::Pause(_)), Some(work), ActivationPhase::Ready(ready)) =
                    (next, work, &mut self.phase)
                {
                    ready.queue.push_unconfirmed(work);
                }
            }
            Err(fault) => self.answer_fault(fault, call),
        }
    }

    /// Answers a direct turn. It enters the log only if it must leave a record.
    pub(super) fn end_call(&mut self, id: InvocationId, call: DirectCall, end: TurnEnd) {
        self.env.metrics.calls_turn.increment(1);
        if call.invoke.idempotency_key.is_none() && !end.has_effects() && call.invoke.parts.is_empty() {
            return self.answer(end.outcome, call);
        }
        let OwnedCall { invoke, responder, .. } = call.into_owned();
        let waiter = Some(Waiter { id, responder });
        if let Err(refused) = self.propose(invoke.id.clone(), 0, Some(invoke), end, waiter) {
            self.env.metrics.calls_refused.increment(1);
            refused.reply();
        }
    }

    fn read(&mut self, handler: usize, id: InvocationId, call: DirectCall) {
        let ActivationPhase::Ready(ready) = &mut self.phase else { return };
        let keyed = call.invoke.idempotency_key.is_some();
        match ready.read(&self.env, &self.service, handler, &TurnRequest::of_invoke(id, &call.invoke)) {
            Ok(outcome) if keyed => {
                self.env.metrics.calls_read.increment(1);
                let OwnedCall { invoke, responder, .. } = call.into_owned();
                let body = Body::Turn(Turn {
                    id: invoke.id.clone(),
                    accept: Some(invoke),
                    activation: ready.activation.0,
                    base: Some(ready.version),
                    changes: Vec::new(),
                    sends: Vec::new(),
                    outcome: Some(outcome),
                    incarnation: 0,
                    cancels: Vec::new(),
                    awakeables: Vec::new(),
                    removal: None,
                    collections: Vec::new(),
                    unique: Vec::new(),
                    still_waiting: Vec::new(),
                });
                let waiter = Some(Waiter { id, responder });
                self.env.submit_or_refuse(self.host_request(Job::Propose { body, waiter }));
            }
            Ok(outcome) => {
                self.env.metrics.calls_read.increment(1);
                self.answer(outcome, call);
            }
            Err(fault) if keyed && fault.kind == FailureKind::Panic => {
                service::fail_call(&self.env, &self.service, handler, call, self.leadership, fault);
            }
            Err(fault) => self.answer_fault(fault, call),
        }
    }

    fn answer_fault(&mut self, fault: AttemptFault, call: DirectCall) {
        self.env.metrics.attempt_failed(fault.kind);
        if let Some(refusal) = fault.refusal() {
            if self.service.may_warn(self.env.now()) {
                tracing::warn!(
                    failure = fault.failure.message,
                    "calls are refused until their objects have other code"
                );
            }
            return self.refuse(call, refusal);
        }
        self.env.metrics.calls_failed.increment(1);
        self.answer(Outcome::failure(fault.failure), call);
    }

    fn answer(&mut self, outcome: Outcome, call: DirectCall) {
        let ActivationPhase::Ready(ready) = &self.phase else { return };
        let activation = ready.activation;
        let is_read = call.invoke.target.as_ref().is_some_and(|target| target.access() == Access::Shared);
        let is_speculative = !is_read || ready.version != ready.loaded;
        let job = Job::Answer { activation, is_speculative, outcome, call: Box::new(call) };
        self.env.submit_or_refuse(self.host_request(job));
    }

    /// Proposes a turn and continues from its state. A refusal restores the previous state.
    fn propose(
        &mut self,
        id: Bytes,
        incarnation: u64,
        accept: Option<Box<Invoke>>,
        end: TurnEnd,
        waiter: Option<Waiter>,
    ) -> Result<(), Box<Refused>> {
        let ActivationPhase::Ready(ready) = &mut self.phase else { return Ok(()) };
        let changed = end.changes_state();
        let changes_entries = !end.collections.is_empty();
        if changes_entries {
            ready.keep_entries(&end.collections);
        }
        if end.messages.removal.is_some() {
            // Only the machine knows the state and the version after a removal, so the next use loads them.
            ready.release_entries();
        }
        let still_waiting = if changed && !ready.waits.is_empty() { ready.ask_waiters(&self.env) } else { Vec::new() };
        let body = Body::Turn(Turn {
            id,
            accept,
            activation: ready.activation.0,
            base: Some(ready.version),
            changes: end.changes,
            sends: end.messages.sends,
            outcome: Some(end.outcome),
            incarnation,
            cancels: end.messages.cancels,
            awakeables: end.messages.awakeables,
            removal: end.messages.removal,
            collections: end.collections,
            unique: end.messages.unique,
            still_waiting,
        });
        let submitted = self.env.submit(self.host_request(Job::Propose { body, waiter }));
        let ActivationPhase::Ready(ready) = &mut self.phase else { return submitted };
        match &submitted {
            Ok(()) if changed => {
                ready.version = ready.version.next(ready.activation);
                ready.fields = end.fields;
            }
            Ok(()) => {}
            Err(_) if changes_entries => ready.release_entries(),
            Err(_) => ready.instance = None,
        }
        submitted
    }

    /// Runs the turns in the mailbox until an invocation holds the key.
    pub(super) fn run_queue(&mut self, now: Instant) {
        self.is_held = false;
        while !self.env.is_draining() && !self.awaits_deployment() && !self.is_interrupted() {
            let ActivationPhase::Ready(ready) = &mut self.phase else { return };
            let Some(head) = ready.queue.head() else {
                if ready.queue.is_spent() {
                    self.load(now);
                }
                return;
            };
            let is_due = self.due.is_some_and(|due| due.id == head.work.id);
            match head.hold {
                Hold::Free => {}
                Hold::Held | Hold::Unconfirmed if is_due => {}
                Hold::Held | Hold::Unconfirmed | Hold::Flow => return,
            }
            let site = CodeSite::new(&head.work.target, head.work.id);
            // An unconfirmed item is a new call that has no incarnation yet.
            let incarnation = || if head.hold == Hold::Unconfirmed { u64::MAX } else { head.work.incarnation };
            if self.env.holds().stops_stored(|| site, incarnation) {
                self.is_held = true;
                self.retry = None;
                return;
            }
            if ready.stale {
                return self.load(now);
            }
            if self.env.slows(&self.service, &head.work.target) {
                return self.back_off(&Refusal::Overloaded);
            }
            if self.service.is_deployed() {
                let work = head.work.clone();
                return self.start_queued_turn(work);
            }
            if self.env.must_run_aside(|| site) {
                self.interruption = Some(Interruption::Leaving(LaneKey::for_turns(site)));
                return;
            }
            let _entered = marker::enter(site, CodePhase::Turn);
            let Some(item) = ready.queue.pop() else { return };
            let due = self.due.take_if(|due| due.id == item.work.id);
            if !self.run_item(item, due) {
                return;
            }
        }
    }

    /// Runs the head of the mailbox. Returns `false` and keeps the item if the partition's queue is
    /// full.
    fn run_item(&mut self, item: MirrorEntry, due: Option<DueAttempt>) -> bool {
        let ActivationPhase::Ready(ready) = &mut self.phase else { return false };
        let resolved = self.service.resolve(&item.work.target);
        let ended = match &resolved {
            Ok(handler) => ready.run_queued(&self.env, &self.service, *handler, &item.work).and_then(|end| {
                argument::check_after_turn(&self.env, &self.service, *handler, &item.work, &end.outcome).map(|()| end)
            }),
            Err(failure) => Err(AttemptFault::missing(failure.clone())),
        };
        let ended = ended.map_err(|fault| {
            let failures = due.map_or(item.work.failures, |due| due.failures) + 1;
            let handler = resolved.ok().map(|handler| (&*self.service, handler));
            let attempt = due.map_or(1, |due| due.attempt);
            let next = self.env.next_for(&fault, handler, attempt, failures, item.work.awaited);
            FailedTurn::new(&self.env.metrics, fault.located_in_turn(next, &item.work.target), next)
        });
        self.end_item(item, due, ended)
    }

    /// Proposes the record or the failure of the head of the mailbox. The result is that of [`Self::run_item`].
    pub(super) fn end_item(
        &mut self,
        mut item: MirrorEntry,
        due: Option<DueAttempt>,
        ended: Result<TurnEnd, FailedTurn>,
    ) -> bool {
        let id = Bytes::copy_from_slice(&item.work.id.to_bytes());
        let incarnation = due.map_or(item.work.incarnation, |due| due.incarnation);
        let submitted = match ended {
            Ok(end) => self.propose(id, incarnation, None, end, None).map(|()| None),
            Err(FailedTurn { failure, next, is_uncounted }) => {
                let body = Body::AttemptFailed(AttemptFailed {
                    id,
                    accept: None,
                    term: due.map_or(0, |due| due.term),
                    attempt: due.map_or(0, |due| due.attempt),
                    uncounted: is_uncounted,
                    registered: self.env.changed_form(&self.service, &item.work.target),
                    retries: None,
                    failure: Some(failure),
                    next: Some(next),
                    incarnation,
                });
                item.work.failures = due.map_or(item.work.failures, |due| due.failures) + 1;
                self.env.submit(self.host_request(Job::Propose { body, waiter: None })).map(|()| Some(next))
            }
        };
        let ActivationPhase::Ready(ready) = &mut self.phase else { return false };
        match submitted {
            Ok(None | Some(Next::Fail(_))) => {}
            Ok(Some(Next::RetryAfter(_) | Next::Pause(_))) => {
                item.hold = Hold::Held;
                ready.queue.restore(item);
            }
            Err(refused) => {
                ready.queue.restore(item);
                self.due = due;
                self.back_off(&refused.refusal);
                return false;
            }
        }
        self.retry = None;
        true
    }
}

/// Returns the mailbox item for a request whose first attempt failed.
fn work_of(id: InvocationId, invoke: &Invoke) -> Option<Work> {
    let target: Target = invoke.target.clone()?;
    let input = invoke.input.clone();
    let headers = invoke.headers.clone();
    let awaited = !invoke.one_way;
    Some(Work { id, target, input, headers, failures: 1, incarnation: 0, awaited, random_secret: invoke.random_secret })
}
