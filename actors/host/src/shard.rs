//! The actor of a handler thread. It routes each input to its object, flow or service.
//!
//! One channel carries both direct calls and events, so a call sees every event delivered before it. The shard reads
//! the channel in batches. It runs no user code while it routes one, so a successor can continue with the next.

mod delayed;
mod estate;
mod late;
mod loads;
mod residents;
pub(crate) mod thread;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use abide_model::command::{Access, AttemptFailed, Body, Form, Target};
use abide_model::effect::Work;
use abide_model::hold::CodeSite;
use abide_model::id::{InvocationId, ObjectId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::table::Awaiting;
use actix::{Actor, ActorContext, Addr, AsyncContext, Context, StreamHandler};
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::activation::{Activation, ActivationInput, LoadedObject};
use crate::backlog::calls_in;
use crate::env::{BoundService, Env, not_registered};
use crate::event::{AttemptRef, HostEvent, StartAttempt};
use crate::fault::AttemptFault;
use crate::flow::{CHECK_INTERVAL, FlowPool, submit_in_background};
use crate::object::{ObjectActor, ObjectInbox, Wake};
use crate::port::{DirectCall, HostRequest, Job, Port, Refusal};
use crate::rotation::GroupId;
use crate::service::deployed::DeployedAttempts;
use crate::service::queue::{ReplicaState, StatelessTurn, TurnQueue};
use crate::{authorize, service};
use delayed::DelayedCalls;
pub(crate) use estate::ShardEstate;
use late::LateTurn;
use loads::{LoadPermit, StoredLoads};
use residents::{Resident, Residents};

/// Maximum inputs to handle before yielding to objects and flows.
const BATCH: usize = 256;

/// Pause between two chunks of a sweep, in which the thread serves calls.
const PASSIVATION_PAUSE: Duration = Duration::from_millis(1);

/// A message to a handler thread.
pub(crate) enum Inbound {
    Call(Box<DirectCall>),
    Events(Vec<HostEvent>),
    /// Queries the results that this invocation awaits.
    Waiting(InvocationId, oneshot::Sender<Option<Awaiting>>),
    Stop,
}

pub(crate) struct Shard<P: Port> {
    env: Rc<Env<P>>,
    estate: Arc<ShardEstate>,
    /// The calls that the previous thread left.
    inherited: Vec<DirectCall>,
    objects: Residents<ActiveObject<P>>,
    /// Whether a sweep is scheduled. A shard without objects schedules none.
    sweeping: bool,
    /// Whether a further chunk of idle objects is scheduled to leave.
    passivating: bool,
    flows: FlowPool<P>,
    deployed: DeployedAttempts,
    turns: Rc<TurnQueue>,
    loads: StoredLoads,
    delayed: DelayedCalls,
    /// Whether the next check for blocked steps and delayed calls is planned.
    checking: bool,
    /// This node's latest leadership of each partition. Empty outside of [`Shard::route`].
    leaderships: BTreeMap<PartitionId, u64>,
    /// Empty outside of [`Shard::route`].
    late: Vec<LateTurn>,
    /// Closed when the shard has stopped.
    _running: tokio::sync::oneshot::Sender<()>,
}

/// An object in memory. Dropping it releases its resources.
struct ActiveObject<P: Port> {
    addr: Addr<ObjectActor<P>>,
    inbox: Rc<ObjectInbox>,
    service: Rc<BoundService>,
    /// Present during a load for stored work.
    permit: Cell<Option<LoadPermit>>,
}

impl<P: Port> Shard<P> {
    /// Continues the work of the estate's previous shard, if it had one.
    pub(crate) fn new(mut env: Env<P>, estate: Arc<ShardEstate>, running: oneshot::Sender<()>) -> Self {
        let mut state = estate.state.lock();
        env.loader = state.shards;
        env.flows_counted = Arc::clone(&estate.flows_counted);
        state.shards += 1;
        let inherited = std::mem::take(&mut state.inherited);
        drop(state);
        let env = Rc::new(env);
        // Without a watchdog, flows stay on this thread.
        let queued = env.settings.containment.is_watched().then(|| Arc::clone(&estate.queued));
        let flows = FlowPool::new(Rc::clone(&env), queued, Arc::clone(&estate.routes));
        Self {
            loads: StoredLoads::new(&env.settings),
            delayed: DelayedCalls::default(),
            env,
            estate,
            inherited,
            objects: Residents::new(),
            sweeping: false,
            passivating: false,
            flows,
            deployed: DeployedAttempts::default(),
            turns: Rc::default(),
            checking: false,
            leaderships: BTreeMap::new(),
            late: Vec::new(),
            _running: running,
        }
    }

    /// Runs `work` with the state that a successor would need, and then the turns that it queued. The thread cannot be
    /// replaced during `work`.
    fn route(&mut self, cx: &mut Context<Self>, work: impl FnOnce(&mut Self, &mut Context<Self>)) {
        if self.env.is_abandoned() {
            return cx.stop();
        }
        let estate = Arc::clone(&self.estate);
        let mut state = estate.state.lock();
        state.exchange(&mut self.flows.set, &mut self.leaderships, &mut self.late);
        self.release_late();
        // Later calls must not overtake these.
        for call in self.delayed.take_due(self.env.holds()) {
            self.call(Box::new(call));
        }
        work(self, cx);
        self.begin_loads();
        estate.queued.loads.store(self.loads.waiting(), Ordering::Relaxed);
        self.plan_check(cx);
        self.plan_sweep(cx);
        state.exchange(&mut self.flows.set, &mut self.leaderships, &mut self.late);
        drop(state);
        self.turns.run(&self.env);
    }

    fn release_late(&mut self) {
        if self.late.is_empty() {
            return;
        }
        let calls: Vec<_> = self.late.iter().flat_map(|turn| turn.yield_object(self.env.holds())).collect();
        for turn in self.late.extract_if(.., |turn| turn.is_over()) {
            turn.release(&self.env);
        }
        for call in calls {
            self.call(Box::new(call));
        }
    }

    /// Takes over the objects on other threads and the calls of the previous shard.
    fn inherit(&mut self) {
        for mut turn in std::mem::take(&mut self.late) {
            let leadership = self.leadership(self.env.partition_of(&turn.site.key));
            turn.reserve_object(&self.env, &self.estate.away, leadership);
            self.late.push(turn);
        }
        let all = self.estate.away.lock().clone();
        for (object, away) in all.into_iter().filter(|(_, away)| !away.has_ended()) {
            if let Some(service) = self.env.service(&object.service) {
                self.activate(object, &service).inbox.follow(away);
            }
        }
        for call in std::mem::take(&mut self.inherited) {
            self.call(Box::new(call));
        }
    }

    fn call(&mut self, mut call: Box<DirectCall>) {
        self.env.marker.calls.park(&mut call);
        let Some(id) = call.invoke.id() else {
            return self.refuse(*call, Refusal::Invalid(Failure::new(400, "the invocation id is malformed")));
        };
        if self.env.is_draining() {
            return self.refuse(*call, Refusal::ShuttingDown);
        }
        let leadership = self.leadership(call.partition);
        if call.leadership.is_some_and(|named| named != leadership) {
            return self.refuse(*call, Refusal::NotLeader);
        }
        let Some(target) = &call.invoke.target else { return self.refuse(*call, Refusal::NotFound) };
        let Some(service) = self.env.service(&target.service) else {
            return self.refuse(*call, Refusal::NotFound);
        };
        if let Some(hold) = self.env.holds().find(|| CodeSite::new(target, id)) {
            if let Some(call) = self.delayed.push(call, &hold) {
                self.refuse(*call, delayed::refusal_for(&hold));
            }
            return;
        }
        if !service.is_keyed() {
            return self.turns.push(&self.env, StatelessTurn::Call { call, leadership, state: None });
        }
        let Some(key) = &target.key else {
            let text = format!("{} has keys: name one", target.service);
            return self.refuse(*call, Refusal::Invalid(Failure::new(400, text)));
        };
        if target.access() == Access::Shared && service.is_deployed() && !authorize::may_apply(&service, &call.invoke) {
            return service::deployed::request_state(&self.env, id, *call, leadership);
        }
        if let Some(object) = self.find(&target.service, key) {
            if object.inbox.calls() >= self.env.settings.local_queue {
                self.env.metrics.overloaded_object.increment(1);
                return self.refuse(*call, Refusal::Overloaded);
            }
            if object.send(ActivationInput::Call(call)) {
                return;
            }
            tracing::error!("an object's actor is gone; its calls are dropped");
            return;
        }
        let object = ObjectId { service: target.service.clone(), key: key.clone() };
        self.activate(object, &service).send(ActivationInput::Call(call));
    }

    /// Returns 0 if this node never led the partition.
    fn leadership(&self, partition: PartitionId) -> u64 {
        self.leaderships.get(&partition).copied().unwrap_or_default()
    }

    fn refuse(&self, call: DirectCall, refusal: Refusal) {
        self.env.metrics.calls_refused.increment(1);
        call.refuse(refusal);
    }

    fn event(&mut self, event: HostEvent) {
        match event {
            HostEvent::Activated {
                object,
                loader,
                activation,
                version,
                fields,
                collections,
                queue,
                more,
                holds_reads,
                waits,
            } => {
                let snapshot =
                    LoadedObject { loader, activation, version, fields, collections, queue, more, holds_reads, waits };
                self.send_active(&object, ActivationInput::Activated(Box::new(snapshot)));
            }
            HostEvent::Enqueued { object, work } => self.enqueued(object, work),
            HostEvent::StillQueued { object, work } => match self.code_of(&object) {
                Some(_) => self.offer(object, work, |_| ActivationInput::StillQueued),
                None => self.fail_unregistered(&work, None),
            },
            HostEvent::Start(start) => self.start(start),
            HostEvent::Notify { invocation, attempt, index, entry } => {
                self.flows.notify(invocation, attempt, index, entry);
            }
            HostEvent::Appended { invocation, attempt } => self.flows.appended(invocation, attempt),
            HostEvent::Abort { invocation, object } => {
                self.flows.abort(invocation);
                self.deployed.abort(invocation);
                self.estate.tickets.abort(invocation);
                if let Some(object) = object {
                    self.send_active(&object, ActivationInput::Ended(invocation));
                }
            }
            HostEvent::Rejected { object, activation } => {
                if let Some(service) = self.code_of(&object) {
                    self.send(object, &service, ActivationInput::Rejected(activation));
                }
            }
            HostEvent::StateChanged { object } => self.send_active(&object, ActivationInput::StateChanged),
            HostEvent::Call(call) => self.call(call),
            HostEvent::Read { mut call, fields, collections } => {
                self.env.marker.calls.park(&mut call);
                let leadership = self.leadership(call.partition);
                let state = Some(ReplicaState { fields, collections });
                self.turns.push(&self.env, StatelessTurn::Call { call, leadership, state });
            }
            HostEvent::Recover(attempt) => self.recover(&attempt),
            HostEvent::Crowded | HostEvent::Stopping => self.flows.wake_all(),
            HostEvent::Leading { partition, leadership } => {
                self.leaderships.insert(partition, leadership);
                self.send_all(partition, || ActivationInput::Leading(leadership));
            }
            HostEvent::Lost { partition, draining } => self.lost(partition, &draining),
            HostEvent::Finish { attempt, drain_mode } => self.flows.finish(attempt, drain_mode),
            HostEvent::NotLeading { object } => self.send_active(&object, ActivationInput::Lost),
            HostEvent::Drain => {
                self.env.draining.set(true);
                for object in self.objects.iter() {
                    object.send(ActivationInput::Tick);
                }
            }
        }
    }

    /// Restarts an attempt that an abandoned thread may have. The log ignores the restart of one that has ended.
    fn recover(&self, attempt: &AttemptRef) {
        if !self.flows.contains(attempt.id)
            && !self.deployed.contains(attempt.id)
            && !self.estate.tickets.contains(attempt.id)
            && self.late.iter().all(|turn| turn.id != attempt.id)
        {
            submit_in_background(&self.env, attempt.restart("moved to another thread, because this one is stuck", 0));
        }
    }

    /// Drops the attempts and state of a partition that this node no longer leads.
    fn lost(&mut self, partition: PartitionId, draining: &[InvocationId]) {
        let is_lost = |id: InvocationId| PartitionId::of(id.partition_key, self.env.settings.partitions) == partition;
        self.flows.abort_where(|id| is_lost(id) && draining.binary_search(&id).is_err());
        self.deployed.abort_where(is_lost);
        self.estate.tickets.abort_where(is_lost);
        self.late.iter().filter(|turn| is_lost(turn.id)).for_each(|turn| turn.abandon(&Refusal::NotLeader));
        self.delayed.refuse_partition(partition);
        self.loads.retain(|object| self.env.partition_of(&object.key) != partition);
        self.send_all(partition, || ActivationInput::Lost);
        self.release_late();
    }

    /// Sends an input to all active objects of a partition.
    fn send_all(&self, partition: PartitionId, input: impl Fn() -> ActivationInput) {
        for object in self.objects.sorted(|key| self.env.partition_of(key) == partition) {
            object.send(input());
        }
    }

    fn enqueued(&mut self, object: ObjectId, work: Work) {
        if self.code_of(&object).is_none() {
            // A flow's own start reports this.
            if work.target.form() == Form::Turn {
                self.fail_unregistered(&work, None);
            }
            return;
        }
        if work.target.form() == Form::Flow {
            // A flow needs no activation, but an existing one must stop running turns.
            self.send_active(&object, ActivationInput::Enqueued(work));
        } else {
            self.offer(object, work, ActivationInput::Enqueued);
        }
    }

    /// Passes a stored turn to its object, or queues the object's load. The end of a hold offers held turns again.
    fn offer(&mut self, object: ObjectId, work: Work, input: impl FnOnce(Work) -> ActivationInput) {
        if let Some(active) = self.find(&object.service, &object.key) {
            active.send(input(work));
        } else if !self.env.holds().stops_stored(|| CodeSite::new(&work.target, work.id), || work.incarnation) {
            self.loads.push(GroupId::of_handler(CodeSite::new(&work.target, work.id)), object);
            self.begin_loads();
        }
    }

    fn begin_loads(&mut self) {
        while let Some((object, permit)) = self.loads.pop(&self.env.settings.containment) {
            if let Some(active) = self.find(&object.service, &object.key) {
                active.send(ActivationInput::StillQueued);
            } else if let Some(service) = self.env.service(&object.service) {
                let active = self.activate(object, &service);
                active.permit.set(Some(permit));
                active.send(ActivationInput::StillQueued);
            } else {
                // The deployment is gone. The next offer fails the turn, which reports that.
                self.env.holds().request_scan(&object.service);
            }
        }
    }

    fn start(&mut self, start: Box<StartAttempt>) {
        if self.env.is_draining() {
            return;
        }
        let target: &Target = &start.work.target;
        match (target.form(), target.access(), &start.object) {
            (Form::Flow, _, _) => self.flows.start(start),
            (Form::Turn, Access::Exclusive, Some(object)) => match self.code_of(object) {
                Some(service) => self.send(object.clone(), &service, ActivationInput::Start(start)),
                None => self.fail_unregistered(&start.work, Some(&start)),
            },
            (Form::Turn, _, _) => {
                if let Some(turn) = service::start(&self.env, start, &self.deployed, &self.estate.tickets) {
                    self.turns.push(&self.env, turn);
                }
            }
            // The machine applies edits itself.
            (Form::Edit, _, _) => tracing::error!(invocation = %start.work.id, "an edit of a state was started"),
        }
    }

    /// Reports an attempt of a turn whose object is not bound on this node.
    fn fail_unregistered(&self, work: &Work, start: Option<&StartAttempt>) {
        let fault = AttemptFault::missing(not_registered(&work.target.service, &work.target.handler));
        self.env.metrics.attempt_failed(fault.kind);
        let attempt = start.map_or(0, |start| start.attempt);
        let body = Body::AttemptFailed(AttemptFailed {
            id: Bytes::copy_from_slice(&work.id.to_bytes()),
            accept: None,
            term: start.map_or(0, |start| start.term),
            attempt,
            next: Some(self.env.without_code(attempt)),
            uncounted: fault.is_uncounted(),
            registered: None,
            retries: None,
            failure: Some(fault.failure),
            incarnation: work.incarnation,
        });
        let key = work.target.key.as_deref().unwrap_or_default();
        let partition = self.env.partition_of(key);
        let leadership = start.map_or_else(|| self.leadership(partition), |start| start.term);
        let job = Job::Propose { body, waiter: None };
        submit_in_background(&self.env, HostRequest { partition, leadership, job });
    }

    /// Returns the code of an object. An active object outlives the removal of its deployment, and must still receive
    /// the events of its mailbox.
    fn code_of(&self, object: &ObjectId) -> Option<Rc<BoundService>> {
        let of_active = || self.find(&object.service, &object.key).map(|active| Rc::clone(&active.service));
        self.env.service(&object.service).or_else(of_active)
    }

    fn find(&self, service: &str, key: &str) -> Option<&ActiveObject<P>> {
        self.objects.get(service, key)
    }

    /// Sends an input to an object if it is active.
    fn send_active(&self, object: &ObjectId, input: ActivationInput) {
        if let Some(found) = self.find(&object.service, &object.key) {
            found.send(input);
        }
    }

    /// Sends an input to an object, activating it if needed.
    fn send(&mut self, object: ObjectId, service: &Rc<BoundService>, input: ActivationInput) {
        match self.find(&object.service, &object.key) {
            Some(found) => found.send(input),
            None => self.activate(object, service).send(input),
        };
    }

    fn activate(&mut self, id: ObjectId, service: &Rc<BoundService>) -> &ActiveObject<P> {
        let now = Instant::now();
        self.evict(now);
        let inbox = Rc::new(ObjectInbox::new(now, Rc::clone(&self.env.memory), Arc::clone(&self.estate.away)));
        let leadership = self.leadership(self.env.partition_of(&id.key));
        let activation = Activation::new(Rc::clone(&self.env), id.clone(), Rc::clone(service), leadership);
        let addr = ObjectActor::new(activation, Rc::clone(&inbox)).start();
        let object = ActiveObject { addr, inbox, service: Rc::clone(service), permit: Cell::default() };
        self.objects.insert(&id.service, &id.key, object, now)
    }

    /// Evicts idle objects until the memory limits leave room for one more.
    fn evict(&mut self, now: Instant) {
        let Env { settings, memory, metrics, .. } = &*self.env;
        let evicted = self.objects.evict(now, |len| len >= settings.objects || memory.get() >= settings.object_bytes);
        metrics.evicted.increment(evicted as u64);
    }

    /// Sends events to the workers, and plans the next check while they have attempts or other work waits.
    fn plan_check(&mut self, cx: &mut Context<Self>) {
        let has_waiters = !self.delayed.is_empty() || !self.late.is_empty() || self.loads.waiting() > 0;
        if (self.flows.flush() || has_waiters) && !std::mem::replace(&mut self.checking, true) {
            cx.run_later(CHECK_INTERVAL, |shard, cx| {
                shard.checking = false;
                shard.route(cx, |shard, _| {
                    shard.flows.check();
                    shard.delayed.expire(shard.env.holds());
                });
            });
        }
    }

    fn plan_sweep(&mut self, cx: &mut Context<Self>) {
        if self.objects.len() == 0 || self.sweeping {
            return;
        }
        self.sweeping = true;
        let every = (self.env.settings.idle / 4).clamp(Duration::from_millis(10), Duration::from_secs(5));
        cx.run_later(every, |shard, cx| {
            shard.sweeping = false;
            shard.route(cx, Self::sweep);
        });
    }

    /// Evicts idle objects. Lets loading ones check their timeout, and others release their view of the store.
    fn sweep(&mut self, cx: &mut Context<Self>) {
        if !self.passivating {
            self.passivate(cx);
        }
        let mut waiting = 0;
        for object in self.objects.iter() {
            if object.inbox.is_loading() {
                waiting += object.inbox.waiting();
                object.send(ActivationInput::Tick);
            }
            if object.inbox.pins_rows() || object.inbox.is_away() {
                object.send(ActivationInput::Tick);
            }
        }
        set(&self.env.metrics.local_queue_depth, waiting);
    }

    /// Evicts a chunk of the objects that are idle for too long or exceed the memory limit, and plans the next one.
    fn passivate(&mut self, cx: &mut Context<Self>) {
        let Env { settings, memory, metrics, .. } = &*self.env;
        let now = Instant::now();
        let unused = self.objects.sweep(now, |idle| idle >= settings.idle);
        metrics.passivated.increment(unused.dropped as u64);
        // Objects also grow without any activation.
        let excess = self.objects.sweep(now, |_| memory.get() > settings.object_bytes);
        metrics.evicted.increment(excess.dropped as u64);
        set(&metrics.activations, self.objects.len());
        self.passivating = unused.has_more || excess.has_more;
        if self.passivating {
            cx.run_later(PASSIVATION_PAUSE, |shard, cx| shard.route(cx, Self::passivate));
        }
    }

    fn stop(&mut self, cx: &mut Context<Self>) {
        self.env.draining.set(true);
        self.flows.stop();
        self.loads.retain(|_| false);
        self.objects = Residents::new();
        set(&self.env.metrics.activations, 0);
        cx.stop();
    }
}

impl<P: Port> ActiveObject<P> {
    /// Returns `false` if the actor has stopped, which only a panic in the host can cause.
    fn send(&self, input: ActivationInput) -> bool {
        if matches!(input, ActivationInput::Activated(_) | ActivationInput::Leading(_) | ActivationInput::Lost) {
            self.permit.take();
        }
        !self.inbox.push(input) || self.addr.try_send(Wake).is_ok()
    }
}

impl<P: Port> Resident for ActiveObject<P> {
    fn idle_since(&self) -> Option<Instant> {
        self.inbox.idle_since()
    }
}

impl<P: Port> Drop for ActiveObject<P> {
    fn drop(&mut self) {
        // Release the memory charge now, although the actor stops later.
        self.inbox.weigh(0);
    }
}

fn set(gauge: &metrics::Gauge, value: usize) {
    #[expect(clippy::cast_precision_loss, reason = "counts of things in memory")]
    gauge.set(value as f64);
}

impl<P: Port> Actor for Shard<P> {
    type Context = Context<Self>;

    fn started(&mut self, cx: &mut Context<Self>) {
        self.route(cx, |shard, _| shard.inherit());
        let estate = Arc::clone(&self.estate);
        let env = Rc::clone(&self.env);
        cx.add_stream(stream::poll_fn(move |cx| {
            if env.is_abandoned() {
                return Poll::Ready(None);
            }
            let mut batch = Vec::new();
            estate.state.lock().inputs.poll_recv_many(cx, &mut batch, BATCH).map(|count| (count > 0).then_some(batch))
        }));
    }
}

impl<P: Port> Drop for Shard<P> {
    fn drop(&mut self) {
        if !self.env.is_abandoned() {
            self.estate.close();
        }
    }
}

impl<P: Port> StreamHandler<Vec<Inbound>> for Shard<P> {
    fn handle(&mut self, batch: Vec<Inbound>, cx: &mut Context<Self>) {
        self.route(cx, |shard, cx| shard.route_batch(batch, cx));
    }
}

impl<P: Port> Shard<P> {
    fn route_batch(&mut self, batch: Vec<Inbound>, cx: &mut Context<Self>) {
        let calls = |inbound: &Inbound| match inbound {
            Inbound::Call(_) => 1,
            Inbound::Events(events) => calls_in(events),
            Inbound::Waiting(..) | Inbound::Stop => 0,
        };
        let calls = batch.iter().map(calls).sum();
        let before = self.estate.queued.calls.fetch_sub(calls, Ordering::Relaxed);
        set(&self.env.metrics.mailbox_depth, before.saturating_sub(calls));
        self.flows.reap();
        let event_batches = batch.iter().filter(|inbound| matches!(inbound, Inbound::Events(_))).count();
        for inbound in batch {
            match inbound {
                Inbound::Call(call) => self.call(call),
                Inbound::Events(events) => {
                    let count = events.len();
                    events.into_iter().for_each(|event| self.event(event));
                    self.estate.queued.events.fetch_sub(count, Ordering::Relaxed);
                }
                Inbound::Waiting(id, responder) => self.flows.waiting(id, responder),
                Inbound::Stop => return self.stop(cx),
            }
        }
        self.flows.flush();
        self.estate.routes.count_handled(event_batches);
    }
}

#[cfg(test)]
mod tests;
