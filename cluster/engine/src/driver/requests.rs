//! Serves queries and the requests of handler threads, and answers callers once their results are committed.

mod copies;
mod deferred;
mod erasing;
mod in_flight;
mod query;
mod waiters;

use abide_host::{Completion, DirectCall, HostEvent, HostRequest, Job, Refusal, Responder};
use abide_model::command::{Command, Form, Invoke, Outcome, OutcomeKind, Target};
use abide_model::effect::{Answer, Origin};
use abide_model::erasure::erased;
use abide_model::id::{ActivationId, InvocationId, Millis, ObjectId, PartitionId, PartitionKey};
use abide_model::protocol::sharing::HeaderRead;
use abide_model::table::{Completions, ErasedRequests, Invocations, Table as _};
use abide_model::transaction::Obstacle;
use abide_model::view::{RawView as _, View as _};

use super::attempts::Attempts;
use super::fatal::{Fatal, check_read};
use super::host::HostQueue;
use super::load;
use super::replicas::Replicas;
use crate::activity::{Activity, Recent};
use crate::clock;
use crate::metrics::{self, FlowTimes};
use crate::request::Freshness;
use copies::CallCopy;
use deferred::{DeferredQueues, DeferredRequest, DeferredWork, QUERIES_PER_PASS_MAX};
use erasing::{ErasureQueues, ErasureWaiter};
use in_flight::KeyTickets;
pub(super) use in_flight::key_of;
pub(crate) use query::{IndexView, Query, SendCopy};
use waiters::{CallVariant, Waiters};

/// Bits of an activation id that count within a term.
const ACTIVATION_COUNTER_BITS: u32 = 40;

pub(super) struct Requests {
    waiters: Waiters,
    deferred: DeferredQueues,
    erasing: ErasureQueues,
    in_flight: KeyTickets,
    /// The number of activations so far.
    activations: u64,
    completions: metrics::Completions,
    flow_times: FlowTimes,
}

impl Requests {
    pub(super) fn new(completions: metrics::Completions) -> Self {
        Self {
            waiters: Waiters::default(),
            deferred: DeferredQueues::default(),
            erasing: ErasureQueues::default(),
            in_flight: KeyTickets::default(),
            activations: 0,
            completions,
            flow_times: FlowTimes::default(),
        }
    }

    /// Executes a handler thread's request if it belongs to the current leadership. A handler from an earlier
    /// leadership may still be running, but its caller has already retried with the new leader.
    pub(super) fn on_host_request(
        &mut self,
        request: HostRequest,
        replicas: &mut Replicas,
        attempts: &mut Attempts,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        let HostRequest { partition, leadership, mut job } = request;
        if attempts.has_finishing()
            && let Job::Propose { body, waiter: None } = job
        {
            let Some(body) = attempts.relay(body) else { return Ok(()) };
            job = Job::Propose { body, waiter: None };
        }
        let current = replicas.leadership(partition);
        if current != Some(leadership) {
            refuse_job(job, current.is_some(), attempts, host);
            return Ok(());
        }
        match job {
            Job::Propose { body, waiter } => {
                let request = waiter.map_or(0, |waiter| {
                    self.waiters.call(partition, waiter.id, CallVariant::of_command(&body), waiter.responder)
                });
                let key = key_of(&body);
                replicas.propose(partition, Command { request, body: Some(body) })?;
                if let Some(key) = key {
                    self.in_flight.record(partition, key, replicas.partition(partition).ticket());
                }
            }
            Job::Answer { activation, is_speculative, outcome, call } => {
                let replica = replicas.partition(partition);
                if erasing::holds(replica, &call) {
                    return self.repeat_after_erasure(call, &outcome, replicas);
                }
                if check_read(partition, replica.is_away(call.invoke.target.as_ref()))? {
                    // The turn has run without the state. The machine refuses the request, or finds its first copy.
                    let call = call.into_owned();
                    return self.propose_call(partition, call.invoke, call.responder, replicas);
                }
                let ticket = replica.ticket();
                let round = replicas.next_round(partition);
                let work = DeferredWork::Answer { activation, is_speculative, outcome, call };
                self.deferred.defer(partition, DeferredRequest { ticket, round, work });
            }
            // No read round is needed: each use of the state goes through the log or waits for its own round.
            Job::Activate { object, loader } => {
                let ticket = self.in_flight.latest(partition, PartitionKey::of(&object.key));
                if ticket <= replicas.partition(partition).applied_ticket() {
                    return self.activate(partition, object, loader, replicas, host);
                }
                self.deferred.defer(
                    partition,
                    DeferredRequest { ticket, round: 0, work: DeferredWork::Activate { object, loader } },
                );
            }
        }
        Ok(())
    }

    pub(super) fn on_query(
        &mut self,
        query: Query,
        replicas: &mut Replicas,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        let partition = query.partition();
        // A follower serves only inspections and reads.
        let refused = match &query {
            Query::Inspect { .. } | Query::Tables { .. } | Query::Indexes { .. } | Query::Read { .. } => {
                !replicas.is_readable(partition)
            }
            Query::Call { leadership: Some(named), .. } => replicas.leadership(partition) != Some(*named),
            _ => !replicas.leads(partition),
        };
        if refused {
            query.refuse(Refusal::NotLeader);
            return Ok(());
        }
        match query {
            Query::Call { ref invoke, .. } if let Some(refusal) = copies::held(invoke, host) => {
                query.refuse(refusal);
                Ok(())
            }
            Query::Call { ref invoke, .. } if is_too_late(invoke.target.as_ref(), host) => {
                query.refuse(Refusal::ShuttingDown);
                Ok(())
            }
            Query::Call { invoke, responder, .. } => self.propose_call(partition, invoke, responder, replicas),
            Query::Again { .. }
                if check_read(partition, erasing::must_wait(replicas.partition(partition), &query))? =>
            {
                self.erasing.push(partition, ErasureWaiter::Query(Box::new(query)));
                Ok(())
            }
            Query::Again { invoke, since, responder, .. } => {
                self.call_copy(CallCopy { partition, invoke, since, start_over: None, responder }, replicas, host)
            }
            Query::PassedOn { invoke, since, forgotten, responder, .. } => self.call_copy(
                CallCopy { partition, invoke, since, start_over: Some(forgotten), responder },
                replicas,
                host,
            ),
            Query::Send { invoke, copy, responder, .. } => self.send_copy(partition, invoke, copy, responder, replicas),
            Query::Control { partition, body, responder } => {
                let request = self.waiters.control(partition, responder);
                replicas.propose(partition, Command { request, body: Some(body) })
            }
            Query::Read { freshness, .. } | Query::Tables { freshness, .. } | Query::Indexes { freshness, .. }
                if is_fresh(partition, freshness, replicas) =>
            {
                self.run_read(query, replicas, host)
            }
            Query::Attach { .. }
            | Query::Output { .. }
            | Query::Inspect { .. }
            | Query::Tables { .. }
            | Query::Indexes { .. }
            | Query::Read { .. } => {
                // A deposed leader does not know it yet, so a quorum must confirm that these tables are current.
                let round = replicas.next_round(partition);
                let needs_no_quorum = round == 0;
                if needs_no_quorum {
                    return self.run_read(query, replicas, host);
                }
                self.deferred
                    .defer(partition, DeferredRequest { ticket: 0, round, work: DeferredWork::Query(Box::new(query)) });
                Ok(())
            }
        }
    }

    /// Runs the deferred work whose earlier records are applied and whose round is confirmed.
    pub(super) fn release_held(&mut self, replicas: &mut Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        if !self.erasing.is_empty() {
            self.release_erasure_waiters(replicas, host)?;
        }
        for id in self.deferred.partitions() {
            let mut cost = 0;
            while let Some(deferred) =
                self.deferred.take_if(id, |deferred| replicas.has_reached(id, deferred.ticket, deferred.round))
            {
                cost += deferred.work.cost();
                match deferred.work {
                    DeferredWork::Answer { activation, is_speculative, outcome, call } => {
                        self.answer(activation, is_speculative, outcome, call, host)
                    }
                    DeferredWork::Activate { object, loader } => self.activate(id, object, loader, replicas, host)?,
                    DeferredWork::Query(query) => self.run_read(*query, replicas, host)?,
                }
                if cost >= QUERIES_PER_PASS_MAX {
                    // The next pass starts at once and runs the rest.
                    replicas.mark_dirty(id);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Answers a query from tables that are known to be fresh enough.
    fn run_read(&mut self, query: Query, replicas: &mut Replicas, host: &mut HostQueue) -> Result<(), Fatal> {
        let partition = query.partition();
        if check_read(partition, erasing::must_wait(replicas.partition(partition), &query))? {
            self.erasing.push(partition, ErasureWaiter::Query(Box::new(query)));
            return Ok(());
        }
        match query {
            Query::Attach { partition, id, responder } => self.attach(partition, id, responder, replicas),
            Query::Output { partition, id, responder } => {
                let found = stored_result(partition, id, replicas)?;
                let known = found.is_some() || is_active(partition, id, replicas)?;
                let _ = responder.send(if known { Ok(found) } else { Err(Refusal::NotFound) });
                Ok(())
            }
            Query::Inspect { partition, inspection, .. } => {
                check_read(partition, inspection(Ok(&replicas.partition(partition).inspection_view())))
            }
            Query::Tables { partition, tags, responder, .. } => {
                let snapshot = check_read(partition, replicas.partition(partition).view().snapshot(tags))?;
                let _ = responder.send(Ok(snapshot));
                Ok(())
            }
            Query::Indexes { partition, freshness, responder } => {
                let view = replicas.view(partition);
                let rows = check_read(partition, view.indexes())?;
                let erased = replicas.partition(partition).erasures().hidden_prefixes();
                let unapplied = match freshness {
                    Freshness::Linear if check_read(partition, view.has_prepared_turns())? => {
                        check_read(partition, abide_inspect::unapplied_parts(view))?
                    }
                    Freshness::Linear | Freshness::Stale | Freshness::Bounded(_) => Vec::new(),
                };
                let _ = responder.send(Ok(IndexView { rows, erased, unapplied }));
                Ok(())
            }
            Query::Read { partition, invoke, freshness, responder } => {
                run_shared_turn(partition, *invoke, freshness, responder, replicas, host)
            }
            other => self.on_query(other, replicas, host),
        }
    }

    fn attach(
        &mut self,
        partition: PartitionId,
        id: InvocationId,
        responder: Responder,
        replicas: &Replicas,
    ) -> Result<(), Fatal> {
        if let Some(completion) = stored_result(partition, id, replicas)? {
            let _ = responder.send(Ok(completion));
        } else if is_active(partition, id, replicas)? {
            self.attach_to_active(partition, id, responder, replicas)?;
        } else if let Err(responder) = self.waiters.join(id, None, responder) {
            let _ = responder.send(Err(Refusal::NotFound));
        }
        Ok(())
    }

    fn attach_to_active(
        &mut self,
        partition: PartitionId,
        id: InvocationId,
        responder: Responder,
        replicas: &Replicas,
    ) -> Result<(), Fatal> {
        let replica = replicas.partition(partition);
        // A transaction continues after the erasure of a later part, but its result may hold the erased data.
        if replica.erasures().may_have_remains()
            && check_read(partition, replica.view().get::<ErasedRequests>(&id))?.is_some()
        {
            let _ = responder.send(Ok(Completion {
                invocation: id,
                outcome: Outcome::failure(erased()),
                expires_at: None,
            }));
        } else {
            self.waiters.attach(id, responder);
        }
        Ok(())
    }

    /// Returns the result of a turn that wrote nothing. Runs the turn again if its activation is void.
    fn answer(
        &mut self,
        activation: ActivationId,
        is_speculative: bool,
        outcome: Outcome,
        call: Box<DirectCall>,
        host: &mut HostQueue,
    ) {
        let Some(invocation) = call.invoke.id() else { return };
        let object = call.invoke.target.as_ref().and_then(Target::object);
        if (is_speculative && self.deferred.is_void(activation))
            || self.deferred.is_disturbed(activation, object.as_ref())
        {
            host.push(invocation.partition_key, HostEvent::Call(call));
            return;
        }
        // No handler ran, so the request leaves no record among the recent calls.
        if abide_host::authorize::is_verdict(&call.invoke, &outcome) {
            call.responder.send(abide_host::authorize::response(invocation, outcome));
            return;
        }
        if let Some(tracer) = host.handle().tracer() {
            tracer.end_unlogged(&call.invoke, &outcome);
        }
        // A watch repeats the evaluation after a report, so that is no failed call.
        if let Some(target) = call.invoke.target.as_ref().filter(|_| HeaderRead::of_report(&outcome).is_none()) {
            let origin = || {
                let now = clock::now().0;
                let input = call.invoke.input.clone();
                let headers = call.invoke.headers.clone();
                Origin { created_at: now, completed_at: now, input: Some(input), headers, ..Origin::default() }
            };
            self.count_completion(target, &outcome, |recent| {
                recent.ended_unlogged(invocation, target, &outcome, origin)
            });
        }
        call.responder.send(Ok(Completion { invocation, outcome, expires_at: None }));
    }

    fn activate(
        &mut self,
        id: PartitionId,
        object: ObjectId,
        loader: u32,
        replicas: &Replicas,
        host: &mut HostQueue,
    ) -> Result<(), Fatal> {
        self.activations += 1;
        let partition = replicas.partition(id);
        let activation = activation_id(partition.leading(), self.activations);
        let key = PartitionKey::of(&object.key);
        host.push(key, check_read(id, load::object(partition.view(), object, loader, activation))?);
        Ok(())
    }

    pub(super) fn void_activation(&mut self, activation: ActivationId) {
        self.deferred.void(activation);
    }

    /// Voids the pending results of all activations of `object` so far.
    pub(super) fn void_object(&mut self, id: PartitionId, object: ObjectId, replicas: &Replicas) {
        let term = replicas.get(id).and_then(|partition| partition.leading());
        self.deferred.disturb(object, activation_id(term, self.activations));
    }

    pub(super) fn on_accepted(
        &mut self,
        request: u64,
        invocation: InvocationId,
        known: bool,
        execute_at: Option<Millis>,
    ) {
        self.waiters.accepted(request, invocation, known, execute_at);
    }

    pub(super) fn in_flight(&self) -> usize {
        self.waiters.in_flight()
    }

    pub(super) fn activity(&self) -> &Activity {
        self.completions.activity()
    }

    pub(super) fn on_answered(&mut self, request: u64, answer: Answer) {
        self.waiters.answered(request, answer);
    }

    pub(super) fn on_completed(
        &mut self,
        completion: &Completion,
        target: &Target,
        origin: &Origin,
        replicas: &Replicas,
    ) {
        // An answer from a stored result is not another execution.
        if completion.expires_at.is_none() && !is_obstructed_part(target, &completion.outcome) {
            self.count_completion(target, &completion.outcome, |recent| {
                // An edit runs no handler.
                if target.form() != Form::Edit {
                    recent.ended(completion.invocation, target, &completion.outcome, origin);
                }
            });
            self.sample_flow(completion.invocation, target, replicas);
        }
        if origin.awaits_markers {
            let partition = replicas.partition_of(completion.invocation.partition_key);
            return self.erasing.push(partition, ErasureWaiter::Completion(Box::new(completion.clone())));
        }
        self.waiters.completed(completion);
    }

    fn count_completion(&mut self, target: &Target, outcome: &Outcome, record: impl FnOnce(&Recent)) {
        self.completions.count(&target.service, &target.handler, outcome, record);
    }

    /// Records how a finished flow spent its time, if its journal is still in memory.
    fn sample_flow(&mut self, invocation: InvocationId, target: &Target, replicas: &Replicas) {
        if target.form() != Form::Flow || !self.flow_times.wants_another() {
            return;
        }
        let Some(partition) = replicas.get(replicas.partition_of(invocation.partition_key)) else { return };
        // The next command reports a failed read.
        if let Ok(Some(found)) = abide_inspect::describe(&partition.inspection_view(), invocation) {
            let parts = abide_inspect::spent(&found, found.modified_at);
            self.flow_times.count(&target.service, &target.handler, &parts);
        }
    }

    pub(super) fn count_failed_attempt(&mut self, service: &str, handler: &str) {
        self.completions.count_failed_attempt(service, handler);
    }

    pub(super) fn count_long_step(&self, service: &str, handler: &str, took_ms: u32) {
        self.completions.count_long_step(service, handler, took_ms);
    }

    /// Renews the budget for sampling flows, and adds the series of new handlers. Call it once per second.
    pub(super) fn renew_statistics(&mut self) {
        self.completions.follow_registry();
        self.flow_times.next_second();
    }

    /// Drops the deferred queries whose callers have gone.
    pub(super) fn drop_abandoned(&mut self) {
        self.deferred.drop_abandoned();
        self.erasing.tick();
    }

    /// Fails the requests of a partition that this node no longer leads.
    pub(super) fn abandon(&mut self, id: PartitionId, replicas: &Replicas, host: &mut HostQueue) {
        self.waiters.abandon(id, replicas.partition_count(), &Refusal::Interrupted);
        self.in_flight.abandon(id);
        self.erasing.abandon(id);
        for deferred in self.deferred.abandon(id) {
            match deferred.work {
                DeferredWork::Answer { call, .. } => call.refuse(Refusal::NotLeader),
                DeferredWork::Query(query) => query.refuse(Refusal::NotLeader),
                DeferredWork::Activate { object, .. } => {
                    host.push_for(object, |object| HostEvent::NotLeading { object })
                }
            }
        }
    }

    #[cfg(test)]
    pub(super) fn drain_held(&mut self, id: PartitionId) -> usize {
        self.deferred.abandon(id).len()
    }
}

/// Refuses a job from an earlier leadership, or from a thread that has not yet learned that leadership was lost.
fn refuse_job(job: Job, leads: bool, attempts: &mut Attempts, host: &mut HostQueue) {
    match job {
        Job::Propose { waiter: Some(waiter), .. } => drop(waiter.responder.send(Err(Refusal::NotLeader))),
        Job::Propose { body, waiter: None } => attempts.send_to_delegator(body),
        Job::Answer { call, .. } => call.refuse(Refusal::NotLeader),
        // The object is about to learn of the new leadership and then retries. A refusal could arrive after work of
        // that leadership and void it.
        Job::Activate { .. } if leads => {}
        Job::Activate { object, .. } => host.push_for(object, |object| HostEvent::NotLeading { object }),
    }
}

/// Returns whether the node stops before it could answer a call of `target`.
fn is_too_late(target: Option<&Target>, host: &HostQueue) -> bool {
    target.is_some_and(|target| host.handle().containment().step_times().refuses_call(target))
}

/// Returns whether the local replica satisfies `freshness` without a read round.
fn is_fresh(partition: PartitionId, freshness: Freshness, replicas: &Replicas) -> bool {
    match freshness {
        Freshness::Stale => true,
        Freshness::Linear => false,
        Freshness::Bounded(bound) => replicas.is_within(partition, bound),
    }
}

fn run_shared_turn(
    partition: PartitionId,
    invoke: Invoke,
    freshness: Freshness,
    responder: Responder,
    replicas: &Replicas,
    host: &mut HostQueue,
) -> Result<(), Fatal> {
    let Some(object) = invoke.target.as_ref().and_then(Target::object) else {
        let _ = responder.send(Err(Refusal::NotLeader));
        return Ok(());
    };
    if check_read(partition, replicas.partition(partition).is_away(invoke.target.as_ref()))? {
        let _ = responder.send(Err(Refusal::Invalid(abide_model::import::refusal("the key"))));
        return Ok(());
    }
    if !replicas.partition(partition).admits_own_build() && !replicas.leads(partition) {
        // This build may be unable to read the state that the active one has written.
        let _ = responder.send(Err(Refusal::NotLeader));
        return Ok(());
    }
    let view = replicas.view(partition);
    if matches!(freshness, Freshness::Linear) && check_read(partition, load::holds_reads(view, &object))? {
        // The object's activation on the leader holds the read until the transaction has ended.
        let _ = responder.send(Err(Refusal::NotLeader));
        return Ok(());
    }
    let is_workflow = invoke.target.as_ref().is_some_and(|target| target.workflow);
    let loaded = if is_workflow { load::workflow_state(view, &object) } else { load::state(view, &object, false) };
    let (fields, collections) = check_read(partition, loaded)?;
    let call = Box::new(DirectCall::new(partition, invoke, responder));
    host.push(PartitionKey::of(&object.key), HostEvent::Read { call, fields, collections });
    Ok(())
}

fn stored_result(partition: PartitionId, id: InvocationId, replicas: &Replicas) -> Result<Option<Completion>, Fatal> {
    let row = check_read(partition, replicas.view(partition).get::<Completions>(&id))?;
    Ok(row.map(|row| Completion {
        invocation: id,
        outcome: row.outcome.unwrap_or_default(),
        expires_at: Some(Millis(row.expires_at)),
    }))
}

fn is_active(partition: PartitionId, id: InvocationId, replicas: &Replicas) -> Result<bool, Fatal> {
    let row = replicas.view(partition).get_raw(&Invocations::encode_key(&id));
    Ok(check_read(partition, row)?.is_some())
}

/// Combines the term with a counter, so that the id is unique among all leaders.
fn activation_id(term: Option<u64>, counter: u64) -> ActivationId {
    ActivationId((term.unwrap_or(0) << ACTIVATION_COUNTER_BITS) | counter)
}

/// Returns whether a later part only reports an obstacle. Its transaction tries again, or its first part fails.
#[inline]
fn is_obstructed_part(target: &Target, outcome: &Outcome) -> bool {
    let Some(OutcomeKind::Failure(failure)) = &outcome.kind else { return false };
    target.part.is_some() && Obstacle::take(&mut failure.clone()).is_some()
}
