//! Carries out orders, queries and effects.

mod copies;

use abide_host::{Completion, DirectCall, HostEvent, HostRequest, Job, Refusal, Responder};
use abide_model::command::{Command, Form, Invoke, Outcome, OutcomeKind, Target};
use abide_model::effect::Effect;
use abide_model::id::{ActivationId, InvocationId, Millis, ObjectId, PartitionId, PartitionKey};
use abide_model::table::{Completions, Invocations, Table as _};
use abide_model::view::{RawView, ReadError, View};
use abide_partition::PartitionError;
use abide_storage::{LogStore, StateStore};
use bytes::Bytes;
use tokio::sync::oneshot;

use super::answer::{Held, QUERIES_PER_PASS_MAX, What};
use super::event::Query;
use super::rule::Rule;
use super::{Driver, Fatal, load};
use crate::request::Freshness;

/// The memory of shorter arguments is not counted with the bodies of requests.
const COPIED_BYTES_MIN: usize = 64 << 10;
/// Attempts whose journals are read in one turn, so that a restart with many flows answers others in between.
const STARTS_PER_PASS_MAX: usize = 256;
/// Bits of an activation id that count within a term.
const ACTIVATION_COUNTER_BITS: u32 = 40;

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Executes a handler thread's order if it belongs to the current leadership. A handler from an earlier leadership may still
    /// be running, but its caller has already retried with the new leader.
    pub(super) fn order(&mut self, order: HostRequest) -> Result<(), Fatal> {
        let HostRequest { partition, leadership, job } = order;
        let current = self.leadership(partition);
        if current != Some(leadership) && (current.is_none() || self.keeps(Rule::OrdersHaveTerms)) {
            self.refuse_job(partition, job);
            return Ok(());
        }
        match job {
            Job::Propose { body, waiter } => {
                let request =
                    waiter.map_or(0, |waiter| self.waiters.call(partition, waiter.id, None, waiter.responder));
                self.propose(partition, Command { request, body: Some(body) })
            }
            Job::Answer { activation, outcome, call } => {
                self.hold(partition, What::Answer { activation, outcome, call });
                Ok(())
            }
            Job::Activate { object } => {
                let ticket = self.slots[&partition].partition.ticket();
                // No read round is needed: each use of the state goes through the log or waits for its own round.
                self.answers.hold(partition, Held { ticket, round: 0, what: What::Activate(object) });
                Ok(())
            }
        }
    }

    /// Refuses a job from an earlier leadership, or from a thread that has not yet learned that leadership was lost.
    fn refuse_job(&mut self, partition: PartitionId, job: Job) {
        match job {
            Job::Propose { waiter: Some(waiter), .. } => drop(waiter.responder.send(Err(Refusal::NotLeader))),
            Job::Propose { body, waiter: None } => self.loans.give_back(body),
            Job::Answer { call, .. } => drop(call.responder.send(Err(Refusal::NotLeader))),
            // The event that this leadership began is on its way to the object, which then asks again if it has to. Another
            // one could come behind work of this leadership, and void it.
            Job::Activate { .. } if self.leads(partition) => {}
            Job::Activate { object } => self.not_leading(object),
        }
    }

    /// Names the leadership of this node in a partition, to tell it from earlier and later ones; `None` while it does not lead.
    pub(super) fn leadership(&self, partition: PartitionId) -> Option<u64> {
        self.slots.get(&partition).filter(|_| self.leads(partition))?.partition.leading()
    }

    /// Tells an object that its partition is led elsewhere.
    pub(super) fn not_leading(&mut self, object: ObjectId) {
        let shard = self.host.shard_of(PartitionKey::of(&object.key));
        self.outbox[shard].push(HostEvent::NotLeading { object });
    }

    fn hold(&mut self, partition: PartitionId, what: What) {
        let round = self.round(partition);
        let ticket = self.slots.get(&partition).map_or(0, |slot| slot.partition.ticket());
        self.answers.hold(partition, Held { ticket, round, what });
    }

    /// A query of the ingress, the admin API, a client or another node.
    pub(super) fn query(&mut self, query: Query) -> Result<(), Fatal> {
        let partition = query.partition();
        // A follower's tables are good for looking, everything else is the leader's.
        let refused = match &query {
            Query::Look { .. } | Query::Read { .. } => self.slots.get(&partition).is_none_or(|slot| slot.condemned),
            Query::Call { leadership: Some(named), .. } => self.leadership(partition) != Some(*named),
            _ => !self.leads(partition),
        };
        if refused {
            query.refuse(Refusal::NotLeader);
            return Ok(());
        }
        match query {
            Query::Call { partition, invoke, responder, .. } => self.propose_call(partition, invoke, responder),
            Query::Again { partition, invoke, since, responder } => {
                self.call_copy(partition, invoke, since, None, responder)
            }
            Query::PassedOn { partition, invoke, since, forgotten, responder } => {
                self.call_copy(partition, invoke, since, Some(forgotten), responder)
            }
            Query::Send { partition, invoke, copy, responder } => self.send_copy(partition, invoke, copy, responder),
            Query::Control { partition, body, responder } => {
                let request = self.waiters.control(partition, responder);
                self.propose(partition, Command { request, body: Some(body) })
            }
            Query::Read { freshness, .. } if self.is_fresh(partition, freshness) => {
                self.carry_out_held(partition, What::Query(Box::new(query)))
            }
            Query::Attach { .. } | Query::Output { .. } | Query::Look { .. } | Query::Read { .. } => {
                let round = self.round(partition);
                let what = What::Query(Box::new(query));
                if round == 0 {
                    return self.carry_out_held(partition, what);
                }
                self.answers.hold(partition, Held { ticket: 0, round, what });
                Ok(())
            }
        }
    }

    /// Whether the replica of this node is known to be new enough without asking.
    fn is_fresh(&self, partition: PartitionId, freshness: Freshness) -> bool {
        match freshness {
            Freshness::Stale => true,
            Freshness::Linear => false,
            Freshness::Bounded(bound) => self.slots.get(&partition).is_some_and(|slot| slot.rounds.is_within(bound)),
        }
    }

    /// Has a shared turn run on the applied state.
    fn read_here(&mut self, partition: PartitionId, invoke: Invoke, responder: Responder) -> Result<(), Fatal> {
        let Some(object) = invoke.target.as_ref().and_then(Target::object) else {
            let _ = responder.send(Err(Refusal::NotLeader));
            return Ok(());
        };
        let fields = self.read(partition, load::state(self.view(partition), &object))?;
        let shard = self.host.shard_of(PartitionKey::of(&object.key));
        let call = Box::new(DirectCall { partition, invoke: Box::new(invoke), leadership: None, responder });
        self.outbox[shard].push(HostEvent::Read { call, fields });
        Ok(())
    }

    fn output(
        &mut self,
        partition: PartitionId,
        id: InvocationId,
        responder: oneshot::Sender<Result<Option<Completion>, Refusal>>,
    ) -> Result<(), Fatal> {
        let found = self.stored(partition, id)?;
        let known = found.is_some() || self.is_active(partition, id)?;
        let _ = responder.send(if known { Ok(found) } else { Err(Refusal::NotFound) });
        Ok(())
    }

    fn attach(&mut self, partition: PartitionId, id: InvocationId, responder: Responder) -> Result<(), Fatal> {
        if let Some(completion) = self.stored(partition, id)? {
            let _ = responder.send(Ok(completion));
        } else if self.is_active(partition, id)? {
            self.waiters.attach(id, responder);
        } else if let Err(responder) = self.waiters.join(id, None, responder) {
            let _ = responder.send(Err(Refusal::NotFound));
        }
        Ok(())
    }

    fn stored(&self, partition: PartitionId, id: InvocationId) -> Result<Option<Completion>, Fatal> {
        let row = self.read(partition, self.view(partition).get::<Completions>(&id))?;
        Ok(row.map(|row| Completion {
            invocation: id,
            outcome: row.outcome.unwrap_or_default(),
            expires_at: Some(Millis(row.expires_at)),
        }))
    }

    fn is_active(&self, partition: PartitionId, id: InvocationId) -> Result<bool, Fatal> {
        let row = self.view(partition).get_raw(&Invocations::encode_key(&id));
        Ok(self.read(partition, row)?.is_some())
    }

    /// The tables of a partition of which this node has a replica.
    pub(super) fn view(&self, partition: PartitionId) -> &abide_storage::Overlay<S> {
        self.slots[&partition].partition.view()
    }

    pub(super) fn read<T>(&self, partition: PartitionId, result: Result<T, ReadError>) -> Result<T, Fatal> {
        result.map_err(|source| PartitionError::State { partition, source }.into())
    }

    /// An effect of a committed command.
    pub(super) fn effect(&mut self, id: PartitionId, effect: Effect) {
        #[cfg(feature = "testing")]
        self.seen(&effect);
        match effect {
            Effect::Enqueued { object, mut work } => {
                if work.input.len() >= COPIED_BYTES_MIN {
                    // It may wait for long, and the body of its request counts among those that are being received.
                    work.input = Bytes::copy_from_slice(&work.input);
                }
                self.tell(work.id, HostEvent::Enqueued { object, work });
            }
            Effect::Start { invocation } => self.starts.push_back(invocation),
            Effect::Notify { invocation, attempt, index, entry } => {
                self.tell(invocation, HostEvent::Notify { invocation, attempt, index, entry });
            }
            Effect::Appended { invocation, attempt } => {
                self.tell(invocation, HostEvent::Appended { invocation, attempt });
            }
            Effect::Abort { invocation, object } => {
                if let Some(object) = &object {
                    let last = self.last_activation(id);
                    self.answers.disturb(object.clone(), last);
                }
                self.tell(invocation, HostEvent::Abort { invocation, object });
                self.attempt_over(invocation);
            }
            Effect::AttemptStopped { invocation } => self.attempt_over(invocation),
            Effect::TurnRejected { object, activation } => {
                self.answers.void(activation);
                let shard = self.host.shard_of(PartitionKey::of(&object.key));
                self.outbox[shard].push(HostEvent::Rejected { object, activation });
            }
            Effect::StateChanged { object } => {
                let shard = self.host.shard_of(PartitionKey::of(&object.key));
                self.outbox[shard].push(HostEvent::StateChanged { object });
            }
            Effect::Accepted { request, invocation, known, execute_at } => {
                self.waiters.accepted(request, invocation, known, execute_at);
            }
            Effect::Answered { request, answer } => self.waiters.answered(request, answer),
            Effect::Completed { invocation, target, outcome, expires_at } => {
                // A request that was answered from the record is not another execution.
                if expires_at.is_none() {
                    self.count_completion(&target, &outcome);
                    self.count_times(invocation, &target);
                }
                self.waiters.completed(&Completion { invocation, outcome, expires_at });
                self.attempt_over(invocation);
            }
            Effect::ScheduleDue { schedule, .. } => self.schedules.push(schedule),
            Effect::TimerFired { due, at } => {
                self.metrics.timer_fired(std::time::Duration::from_millis(at.0.saturating_sub(due.0)));
            }
            Effect::Ship { .. } | Effect::Acknowledge { .. } | Effect::TimerSet { .. } => {
                unreachable!("the partition carries these out itself")
            }
        }
    }

    fn count_completion(&mut self, target: &Target, outcome: &Outcome) {
        let success = matches!(outcome.kind, Some(OutcomeKind::Success(_)));
        self.completions.count(&target.service, &target.handler, success);
    }

    /// Counts what a flow that has ended spent its time on. It is told from its journal, as long as that is remembered. A view that
    /// fails to read stops the driver elsewhere.
    fn count_times(&mut self, invocation: InvocationId, target: &Target) {
        if target.form() != Form::Flow || !self.flow_times.wants_another() {
            return;
        }
        let partition = PartitionId::of(invocation.partition_key, self.settings.partitions);
        let Some(slot) = self.slots.get(&partition) else { return };
        if let Ok(Some(found)) = abide_inspect::describe(&slot.partition.looked(), invocation) {
            let parts = abide_inspect::spent(&found, found.modified_at);
            self.flow_times.count(&target.service, &target.handler, &parts);
        }
    }

    fn attempt_over(&mut self, invocation: InvocationId) {
        self.loans.over(invocation);
        self.carried.forget(|waiting| waiting == invocation);
        // Waiting ones take the places.
        self.starts.extend(self.attempts.over(invocation));
    }

    /// Returns the target of an invocation that has not completed.
    fn target(&self, invocation: InvocationId) -> Result<Option<Target>, Fatal> {
        let partition = PartitionId::of(invocation.partition_key, self.settings.partitions);
        let row = self.read(partition, self.view(partition).get::<Invocations>(&invocation))?;
        Ok(row.and_then(|row| row.target))
    }

    fn start_attempt(&mut self, invocation: InvocationId) -> Result<(), Fatal> {
        let partition = PartitionId::of(invocation.partition_key, self.settings.partitions);
        let replica = self.slots.get(&partition).filter(|_| self.leads(partition)).map(|slot| &slot.partition);
        let Some((replica, term)) = replica.and_then(|replica| Some((replica, replica.leading()?))) else {
            self.attempt_over(invocation);
            return Ok(());
        };
        let attempt = load::attempt(replica.view(), partition, invocation, term);
        match self.read(partition, attempt)? {
            Some(mut attempt) => {
                // One that waits for room keeps its place.
                if self.carried.admit(&mut attempt) {
                    self.run_attempt(attempt);
                }
            }
            None => self.attempt_over(invocation),
        }
        Ok(())
    }

    /// Tells the handler thread that runs an invocation.
    pub(super) fn tell(&mut self, invocation: InvocationId, event: HostEvent) {
        if self.loans.pass_on(invocation, &event) {
            return;
        }
        let shard = self.host.shard_of(invocation.partition_key);
        self.outbox[shard].push(event);
    }

    /// Carries out what waited for the records before it, and for the quorum.
    pub(super) fn release_held(&mut self) -> Result<(), Fatal> {
        for id in self.hosted() {
            let mut cost = 0;
            while let Some(slot) = self.slots.get(&id)
                && let Some(held) = {
                    let (ticket, rounds) = (slot.partition.applied_ticket(), &slot.rounds);
                    self.answers.take(id, ticket, |round| rounds.is_confirmed(round))
                }
            {
                cost += held.what.cost();
                self.carry_out_held(id, held.what)?;
                if cost >= QUERIES_PER_PASS_MAX {
                    // The next pass starts at once and runs the rest.
                    self.slots.entry(id).and_modify(|slot| slot.dirty = true);
                    break;
                }
            }
        }
        Ok(())
    }

    fn carry_out_held(&mut self, id: PartitionId, what: What) -> Result<(), Fatal> {
        match what {
            What::Answer { activation, outcome, call } => {
                self.answer(activation, outcome, call);
                Ok(())
            }
            What::Activate(object) => self.activate(id, object),
            What::Query(query) => match *query {
                Query::Attach { partition, id, responder } => self.attach(partition, id, responder),
                Query::Output { partition, id, responder } => self.output(partition, id, responder),
                Query::Look { partition, look, .. } => {
                    let looked = look(Ok(&self.slots[&partition].partition.looked()));
                    self.read(partition, looked)
                }
                Query::Read { partition, invoke, responder, .. } => self.read_here(partition, invoke, responder),
                other => self.query(other),
            },
        }
    }

    fn answer(&mut self, activation: ActivationId, outcome: Outcome, call: Box<DirectCall>) {
        let Some(invocation) = call.invoke.id() else { return };
        let object = call.invoke.target.as_ref().and_then(Target::object);
        if self.answers.is_void(activation, object.as_ref()) {
            self.tell(invocation, HostEvent::Call(call));
            return;
        }
        if let Some(target) = &call.invoke.target {
            self.count_completion(target, &outcome);
        }
        let _ = call.responder.send(Ok(Completion { invocation, outcome, expires_at: None }));
    }

    fn activate(&mut self, id: PartitionId, object: ObjectId) -> Result<(), Fatal> {
        self.activations += 1;
        let partition = &self.slots[&id].partition;
        let activation = activation_id(partition.leading(), self.activations);
        let shard = self.host.shard_of(PartitionKey::of(&object.key));
        let event = load::object(partition.view(), object, activation);
        let event = self.read(id, event)?;
        self.outbox[shard].push(event);
        Ok(())
    }

    /// The newest activation in a partition.
    fn last_activation(&self, id: PartitionId) -> ActivationId {
        let term = self.slots.get(&id).and_then(|slot| slot.partition.leading());
        activation_id(term, self.activations)
    }

    /// Starts the attempts that became due. Done after a batch is applied, so that each has its whole journal, and one
    /// that failed or ended within the batch is not started at all.
    pub(super) fn start_attempts(&mut self) -> Result<(), Fatal> {
        while let Some(invocation) = self.carried.next() {
            self.start_attempt(invocation)?;
        }
        for _ in 0..STARTS_PER_PASS_MAX {
            let Some(invocation) = self.starts.pop_front() else { break };
            let partition = PartitionId::of(invocation.partition_key, self.settings.partitions);
            let target = match self.attempts.looks_at_targets() && self.leads(partition) {
                true => self.target(invocation)?,
                false => None,
            };
            let target = target.as_ref().map(|target| (target.service.as_str(), target.handler.as_str()));
            if self.attempts.start(invocation, target) {
                self.start_attempt(invocation)?;
            }
        }
        Ok(())
    }
}

/// Unique among all leaders: the term, and a counter within it.
fn activation_id(term: Option<u64>, counter: u64) -> ActivationId {
    ActivationId((term.unwrap_or(0) << ACTIVATION_COUNTER_BITS) | counter)
}
