//! Turns that need no activation: turns of un-keyed services, and durable shared turns, which read the applied state.

pub(crate) mod deployed;
pub(crate) mod queue;
pub(crate) mod tickets;

use std::rc::Rc;
use std::sync::Arc;

use abide_model::collection::StoredCollections;
use abide_model::command::{Access, AttemptFailed, Body, Invoke, Next, Outcome, Turn};
use abide_model::effect::Work;
use abide_model::id::{ActivationId, InvocationId};
use abide_sdk::host::{EntrySource, READERS};
use bytes::Bytes;

use crate::argument;
use crate::authorize::{self, CheckedState, Screened};
use crate::deployed::DeployedTurn;
use crate::env::{BoundService, Env};
use crate::event::{AttemptRef, Fields, StartAttempt};
use crate::fault::{AttemptFault, FailedTurn};
use crate::port::{Completion, DirectCall, HostRequest, Job, OwnedCall, Port, Refusal, Waiter};
use crate::turn::{self, LoadedInstance, Messages, TurnError, TurnRequest};
use crate::{flow, throttle, watched};
use deployed::DeployedAttempts;
use queue::StatelessTurn;
use tickets::AttemptTickets;

/// The state that a turn runs on. It is committed, or empty for a service.
struct AppliedState<'a> {
    fields: &'a Fields,
    entries: Option<EntrySource>,
    /// Present if an `authorize` function has decoded the state.
    instance: Option<LoadedInstance>,
}

impl AppliedState<'_> {
    fn checked(&mut self) -> CheckedState<'_> {
        CheckedState { fields: self.fields, entries: self.entries.as_ref(), instance: &mut self.instance }
    }
}

/// Returns `call` if it may run, and answers it otherwise.
fn screen<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    id: InvocationId,
    call: DirectCall,
    state: &mut AppliedState<'_>,
) -> Option<DirectCall> {
    if !authorize::may_apply(service, &call.invoke) {
        return Some(call);
    }
    let response = match authorize::screen(env, service, &call.invoke, state.checked()) {
        Some(Screened::Answer(outcome)) => authorize::response(id, outcome),
        // The leader may have the code that this replica lacks.
        Some(Screened::Refusal(refusal)) if refusal.is_code_elsewhere() && state.fields.contains_key(READERS) => {
            Err(Refusal::NotLeader)
        }
        Some(Screened::Refusal(refusal)) => Err(refusal),
        None => return Some(call),
    };
    call.responder.send(response);
    None
}

/// Runs a direct call of an un-keyed service under `leadership`.
fn call<P: Port>(env: &Rc<Env<P>>, service: &Rc<BoundService>, id: InvocationId, call: DirectCall, leadership: u64) {
    let fields = Fields::new();
    let mut state = AppliedState { fields: &fields, entries: None, instance: None };
    let Some(call) = screen(env, service, id, call, &mut state) else { return };
    let handler = match resolve(service, &call.invoke) {
        Ok(handler) => handler,
        Err(refusal) => return unresolved(env, service, call, leadership, refusal),
    };
    if call.is_logged_first {
        return place(env, id, call, leadership);
    }
    if service.is_deployed() {
        let turn = DeployedTurn { env: Rc::clone(env), service: Rc::clone(service), handler, fields: Fields::new() };
        return deployed::call(turn, id, call, leadership);
    }
    match run(env, service, handler, state, &TurnRequest::of_invoke(id, &call.invoke)) {
        Ok(end) => end_call(env, id, call, leadership, end),
        Err(fault) => {
            fail_call(env, service, handler, call, leadership, fault);
        }
    }
}

/// Answers a direct call of an un-keyed service. The turn enters the log only if it must leave a record.
fn end_call<P: Port>(env: &Env<P>, id: InvocationId, call: DirectCall, leadership: u64, end: ServiceTurnEnd) {
    env.metrics.calls_turn.increment(1);
    let partition = call.partition;
    let job = if call.invoke.idempotency_key.is_some() || !end.messages.is_empty() {
        let OwnedCall { invoke, responder, .. } = call.into_owned();
        Job::Propose { body: Body::Turn(end.record(id, 0, Some(invoke))), waiter: Some(Waiter { id, responder }) }
    } else {
        Job::Answer { activation: ActivationId(0), is_speculative: false, outcome: end.outcome, call: Box::new(call) }
    };
    env.submit_or_refuse(HostRequest { partition, leadership, job });
}

/// Runs a shared turn on a replica's applied state, without a record. A failed attempt goes to the
/// leader, which records retries.
fn read<P: Port>(
    env: &Rc<Env<P>>,
    service: &Rc<BoundService>,
    id: InvocationId,
    call: DirectCall,
    fields: Fields,
    collections: Option<StoredCollections>,
    leadership: u64,
) {
    let mut state = AppliedState { fields: &fields, entries: collections.map(EntrySource::new), instance: None };
    let Some(call) = screen(env, service, id, call, &mut state) else { return };
    if service.is_deployed() && watched::deployment(&call.invoke).is_some() {
        drop(state);
        return deployed::evaluate(env, service, id, call, fields);
    }
    let handler = match resolve(service, &call.invoke) {
        Ok(handler) => handler,
        // An operator has made the handler a flow since the call was admitted. The log changes its form.
        Err(Refusal::Invalid(_)) if service.is_deployed() => return place(env, id, call, leadership),
        Err(refusal) => return call.refuse(refusal),
    };
    if service.is_deployed() {
        drop(state);
        let turn = DeployedTurn { env: Rc::clone(env), service: Rc::clone(service), handler, fields };
        return deployed::call(turn, id, call, leadership);
    }
    match run(env, service, handler, state, &TurnRequest::of_invoke(id, &call.invoke)) {
        Ok(ServiceTurnEnd { outcome, messages }) if messages.is_empty() => end_read(env, id, call, outcome),
        Ok(_) | Err(_) => call.refuse(Refusal::NotLeader),
    }
}

fn end_read<P: Port>(env: &Env<P>, id: InvocationId, call: DirectCall, outcome: Outcome) {
    env.metrics.calls_read.increment(1);
    if let Some(tracer) = &env.settings.tracer {
        tracer.end_unlogged(&call.invoke, &outcome);
    }
    call.responder.send(Ok(Completion { invocation: id, outcome, expires_at: None }));
}

pub(crate) fn resolve(service: &BoundService, invoke: &Invoke) -> Result<usize, Refusal> {
    let target = invoke.target.as_ref().ok_or(Refusal::NotFound)?;
    service.resolve(target).map_err(|failure| match failure.code {
        404 => Refusal::NotFound,
        _ => Refusal::Invalid(failure),
    })
}

/// Handles a direct call that [`resolve`] refused. During an upgrade, a node with other code may have accepted it in
/// another form: it then enters the log in the registered form.
pub(crate) fn unresolved<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    mut call: DirectCall,
    leadership: u64,
    refusal: Refusal,
) {
    // The other node repeats a read freely, so a read must not gain effects.
    let invoke = Arc::make_mut(&mut call.invoke);
    if let (Some(id), Some(target)) = (invoke.id(), &mut invoke.target)
        && (target.key.is_none() || target.access() == Access::Exclusive)
        && let Some(new) = env.changed_form(service, target)
    {
        target.access = new.access;
        target.form = new.form;
        invoke.awakeable_token = new.awakeable_token;
        place(env, id, call, leadership);
    } else if let Some(id) = call.invoke.id().filter(|_| !call.invoke.parts.is_empty()) {
        // The part fails in the mailbox, so its caller gets the same error as for a later part.
        place(env, id, call, leadership);
    } else {
        env.metrics.calls_refused.increment(1);
        call.refuse(refusal);
    }
}

/// Proposes the request without running it.
fn place<P: Port>(env: &Env<P>, id: InvocationId, call: DirectCall, leadership: u64) {
    env.metrics.calls_queued.increment(1);
    let OwnedCall { partition, invoke, responder } = call.into_owned();
    let job = Job::Propose { body: Body::Invoke(invoke), waiter: Some(Waiter { id, responder }) };
    env.submit_or_refuse(HostRequest { partition, leadership, job });
}

/// Proposes a failed direct call together with its retry decision. Returns `None` if the proposal was refused.
pub(crate) fn fail_call<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    handler: usize,
    call: DirectCall,
    leadership: u64,
    fault: AttemptFault,
) -> Option<Next> {
    env.metrics.calls_failed.increment(1);
    env.metrics.attempt_failed(fault.kind);
    let OwnedCall { partition, invoke, responder } = call.into_owned();
    let id = invoke.id()?;
    let next = env.next(Some((service, handler)), 1);
    let fault = match &invoke.target {
        Some(target) => fault.located_in_turn(next, target),
        None => fault,
    };
    let body = Body::AttemptFailed(AttemptFailed {
        id: invoke.id.clone(),
        accept: Some(invoke),
        term: 0,
        attempt: 0,
        failure: Some(fault.failure),
        next: Some(next),
        incarnation: 0,
        uncounted: false,
        registered: None,
        retries: None,
    });
    let job = Job::Propose { body, waiter: Some(Waiter { id, responder }) };
    env.submit_or_refuse(HostRequest { partition, leadership, job }).then_some(next)
}

/// Starts an attempt of a durable turn that is not exclusive. Returns it if it is native and ready to run.
pub(crate) fn start<P: Port>(
    env: &Rc<Env<P>>,
    start: Box<StartAttempt>,
    deployed: &DeployedAttempts,
    tickets: &AttemptTickets,
) -> Option<StatelessTurn> {
    let ticket = tickets.issue(start.work.id);
    let target = &start.work.target;
    let Ok((service, handler)) = env.resolve(target) else { return Some(StatelessTurn::Attempt { start, ticket }) };
    if service.is_deployed() {
        let turn = DeployedTurn { env: Rc::clone(env), service, handler, fields: start.fields.clone() };
        deployed.start(turn, *start);
        return None;
    }
    if !env.slows(&service, target) {
        return Some(StatelessTurn::Attempt { start, ticket });
    }
    let env = Rc::clone(env);
    actix::spawn(async move {
        if throttle::wait(&env, || true).await {
            StatelessTurn::Attempt { start, ticket }.run(&env);
        }
    });
    None
}

fn run_attempt<P: Port>(env: &Rc<Env<P>>, mut start: StartAttempt) {
    let (service, handler) = match env.resolve(&start.work.target) {
        // A deployment has registered the handler since the attempt was queued.
        Ok((service, _)) if service.is_deployed() => {
            return flow::submit_in_background(env, AttemptRef::of(&start).restart("the handler was registered", 0));
        }
        Ok(resolved) => resolved,
        Err(failure) => {
            let next = env.without_code(start.attempt);
            return end_attempt(env, &start, Err(FailedTurn::new(&env.metrics, AttemptFault::missing(failure), next)));
        }
    };
    let service = &*service;
    let entries = start.collections.take().map(EntrySource::new);
    let state = AppliedState { fields: &start.fields, entries, instance: None };
    let ended = run_stored(env, service, handler, state, &start.work).map_err(|fault| {
        let next =
            env.next_for(&fault, Some((service, handler)), start.attempt, start.failures + 1, start.work.awaited);
        FailedTurn::new(&env.metrics, fault.located_in_turn(next, &start.work.target), next)
    });
    end_attempt(env, &start, ended);
}

/// Proposes the record or the failure of an attempt.
fn end_attempt<P: Port>(env: &Rc<Env<P>>, start: &StartAttempt, ended: Result<ServiceTurnEnd, FailedTurn>) {
    let work = &start.work;
    let body = match ended {
        Ok(end) => Body::Turn(end.record(work.id, work.incarnation, None)),
        Err(failed) => Body::AttemptFailed(AttemptFailed {
            id: Bytes::copy_from_slice(&work.id.to_bytes()),
            accept: None,
            term: start.term,
            attempt: start.attempt,
            next: Some(failed.next),
            uncounted: failed.is_uncounted,
            registered: env.service(&work.target.service).and_then(|service| env.changed_form(&service, &work.target)),
            retries: None,
            failure: Some(failed.failure),
            incarnation: work.incarnation,
        }),
    };
    let job = Job::Propose { body, waiter: None };
    flow::submit_in_background(env, HostRequest { partition: start.partition, leadership: start.term, job });
}

/// Runs an accepted turn, unless its caller has lost access since.
fn run_stored<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    handler: usize,
    mut state: AppliedState<'_>,
    work: &Work,
) -> Result<ServiceTurnEnd, AttemptFault> {
    if let Some(outcome) = authorize::recheck(env, service, work, state.checked())? {
        return Ok(ServiceTurnEnd { outcome, messages: Messages::default() });
    }
    let end = run(env, service, handler, state, &TurnRequest::of_work(work))?;
    argument::check_after_turn(env, service, handler, work, &end.outcome).map(|()| end)
}

struct ServiceTurnEnd {
    outcome: Outcome,
    messages: Messages,
}

impl ServiceTurnEnd {
    fn record(self, id: InvocationId, incarnation: u64, accept: Option<Box<Invoke>>) -> Turn {
        Turn {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            accept,
            activation: 0,
            base: None,
            changes: Vec::new(),
            sends: self.messages.sends,
            outcome: Some(self.outcome),
            incarnation,
            cancels: self.messages.cancels,
            awakeables: self.messages.awakeables,
            removal: self.messages.removal,
            collections: Vec::new(),
            unique: Vec::new(),
            still_waiting: Vec::new(),
        }
    }
}

fn run<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    handler: usize,
    state: AppliedState<'_>,
    request: &TurnRequest<'_>,
) -> Result<ServiceTurnEnd, AttemptFault> {
    let AppliedState { fields, entries, instance } = state;
    let mut instance = instance.map_or_else(|| turn::instantiate(service, fields, entries.as_ref()), Ok)?;
    let (outcome, messages) = if service.is_keyed() {
        (turn::read(env, service, &instance, handler, request)?, Messages::default())
    } else {
        match turn::run(env, service, &mut instance, (fields, &mut None), handler, request) {
            Ok(done) => (Outcome::success(done.value), done.messages),
            Err(TurnError::Failed(failure)) => (Outcome::failure(failure), Messages::default()),
            Err(TurnError::Broken(fault)) => return Err(fault),
        }
    };
    Ok(ServiceTurnEnd { outcome: authorize::with_owner(service, handler, request, fields, outcome), messages })
}
