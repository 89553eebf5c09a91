//! The actor of a handler thread. It routes each input to its object, flow or service.
//!
//! One channel carries both direct calls and events, so a call sees every event delivered before it. The shard reads
//! the channel in batches and handles inputs that need no object immediately.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use abide_model::collection::StoredCollections;
use abide_model::command::{Access, AttemptFailed, Body, Form, Target};
use abide_model::effect::Work;
use abide_model::id::{InvocationId, ObjectId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::table::Awaiting;
use actix::{Actor, ActorContext, Addr, AsyncContext, Context, StreamHandler};
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::activation::{Activation, ActivationInput, LoadedObject};
use crate::backlog::{ShardBacklog, calls_in};
use crate::env::{BoundService, Env, not_registered};
use crate::event::{Fields, HostEvent, StartAttempt};
use crate::fault::AttemptFault;
use crate::flow::{CHECK_INTERVAL, FlowPool, FlowRoutes, submit_in_background};
use crate::object::{ObjectActor, ObjectInbox, Wake};
use crate::port::{DirectCall, HostRequest, Job, Port, Refusal};
use crate::service::deployed::DeployedAttempts;
use crate::{authorize, service};

/// Maximum inputs to handle before yielding to objects and flows.
const BATCH: usize = 256;

/// Pause between eviction scans while nearly all objects are busy.
const CROWDED_TIME: Duration = Duration::from_millis(100);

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
    inputs: Option<UnboundedReceiver<Inbound>>,
    /// Counts of queued inputs, which senders use to admit or refuse calls.
    queued: Arc<ShardBacklog>,
    /// By service, then by key.
    objects: BTreeMap<String, HashMap<String, ActiveObject<P>>>,
    live: usize,
    /// Searching for objects to evict is pointless before this time.
    crowded_until: Option<Instant>,
    /// Whether a sweep is scheduled. A shard without objects schedules none.
    sweeping: bool,
    flows: FlowPool<P>,
    deployed: DeployedAttempts,
    routes: Arc<FlowRoutes>,
    /// Whether the next check for blocked steps is planned.
    checking: bool,
    /// This node's latest leadership of each partition.
    leaderships: BTreeMap<PartitionId, u64>,
    /// Closed when the shard has stopped.
    _running: tokio::sync::oneshot::Sender<()>,
}

/// An object in memory. Dropping it releases its resources.
struct ActiveObject<P: Port> {
    addr: Addr<ObjectActor<P>>,
    inbox: Rc<ObjectInbox>,
    service: Rc<BoundService>,
}

impl<P: Port> Shard<P> {
    pub(crate) fn new(
        env: Env<P>,
        inputs: UnboundedReceiver<Inbound>,
        queued: Arc<ShardBacklog>,
        routes: Arc<FlowRoutes>,
        running: tokio::sync::oneshot::Sender<()>,
    ) -> Self {
        let env = Rc::new(env);
        let flows = FlowPool::new(Rc::clone(&env), None, Arc::clone(&routes));
        Self {
            env,
            inputs: Some(inputs),
            queued,
            objects: BTreeMap::new(),
            live: 0,
            crowded_until: None,
            sweeping: false,
            flows,
            deployed: DeployedAttempts::default(),
            routes,
            checking: false,
            leaderships: BTreeMap::new(),
            _running: running,
        }
    }

    /// Runs native flows on threads of their own.
    pub(crate) fn with_workers(mut self) -> Self {
        self.flows = FlowPool::new(Rc::clone(&self.env), Some(Arc::clone(&self.queued)), Arc::clone(&self.routes));
        self
    }

    fn call(&mut self, call: Box<DirectCall>) {
        let Some(id) = call.invoke.id() else {
            return self.refuse(*call, Refusal::Invalid(Failure::new(400, "the invocation id is malformed")));
        };
        if self.env.draining.get() {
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
        if !service.is_keyed() {
            return service::call(&self.env, &service, id, *call, leadership);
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
        self.activate(object, &service, ActivationInput::Call(call));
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
            HostEvent::Activated { object, activation, version, fields, collections, queue, more, holds_reads } => {
                let snapshot = LoadedObject { activation, version, fields, collections, queue, more, holds_reads };
                self.send_active(&object, ActivationInput::Activated(Box::new(snapshot)));
            }
            HostEvent::Enqueued { object, work } => self.enqueued(object, work),
            HostEvent::StillQueued { object, work } => match self.code_of(&object) {
                Some(service) => self.send(object, &service, ActivationInput::StillQueued),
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
            HostEvent::Read { call, fields, collections } => self.read(*call, fields, collections),
            HostEvent::Leading { partition, leadership } => {
                self.leaderships.insert(partition, leadership);
                self.send_all(partition, || ActivationInput::Leading(leadership));
            }
            HostEvent::Lost { partition } => self.lost(partition),
            HostEvent::NotLeading { object } => self.send_active(&object, ActivationInput::Lost),
            HostEvent::Drain => {
                self.env.draining.set(true);
                for object in self.objects.values().flat_map(HashMap::values) {
                    object.send(ActivationInput::Tick);
                }
            }
        }
    }

    /// Runs a shared turn on the state that came with it.
    fn read(&self, call: DirectCall, fields: Fields, collections: Option<StoredCollections>) {
        let service = call.invoke.target.as_ref().and_then(|target| self.env.service(&target.service));
        let leadership = self.leadership(call.partition);
        match (service, call.invoke.id()) {
            (Some(service), Some(id)) => service::read(&self.env, &service, id, call, fields, collections, leadership),
            _ => call.refuse(Refusal::NotFound),
        }
    }

    /// Drops the attempts and state of a partition that this node no longer leads.
    fn lost(&mut self, partition: PartitionId) {
        let is_lost = |id: InvocationId| PartitionId::of(id.partition_key, self.env.settings.partitions) == partition;
        self.flows.abort_where(is_lost);
        self.deployed.abort_where(is_lost);
        self.send_all(partition, || ActivationInput::Lost);
    }

    /// Sends an input to all active objects of a partition. They are sorted by name to keep simulations deterministic.
    fn send_all(&self, partition: PartitionId, input: impl Fn() -> ActivationInput) {
        let all =
            self.objects.iter().flat_map(|(service, objects)| objects.iter().map(move |(key, it)| (key, service, it)));
        let mut objects: Vec<_> = all.filter(|(key, ..)| self.env.partition_of(key) == partition).collect();
        objects.sort_unstable_by_key(|(key, service, _)| (*key, *service));
        for (_, _, object) in objects {
            object.send(input());
        }
    }

    fn enqueued(&mut self, object: ObjectId, work: Work) {
        let Some(service) = self.code_of(&object) else {
            // A flow's own start reports this.
            if work.target.form() == Form::Turn {
                self.fail_unregistered(&work, None);
            }
            return;
        };
        if work.target.form() == Form::Flow {
            // A flow needs no activation, but an existing one must stop running turns.
            self.send_active(&object, ActivationInput::Enqueued(work));
        } else {
            self.send(object, &service, ActivationInput::Enqueued(work));
        }
    }

    fn start(&mut self, start: Box<StartAttempt>) {
        if self.env.draining.get() {
            return;
        }
        let target: &Target = &start.work.target;
        match (target.form(), target.access(), &start.object) {
            (Form::Flow, _, _) => self.flows.start(start),
            (Form::Turn, Access::Exclusive, Some(object)) => match self.code_of(object) {
                Some(service) => self.send(object.clone(), &service, ActivationInput::Start(start)),
                None => self.fail_unregistered(&start.work, Some(&start)),
            },
            (Form::Turn, _, _) => service::start(&self.env, *start, &self.deployed),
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
        self.objects.get(service)?.get(key)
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
            Some(found) => {
                found.send(input);
            }
            None => self.activate(object, service, input),
        }
    }

    fn activate(&mut self, id: ObjectId, service: &Rc<BoundService>, input: ActivationInput) {
        self.evict();
        let inbox = Rc::new(ObjectInbox::new(Instant::now(), Rc::clone(&self.env.memory)));
        let leadership = self.leadership(self.env.partition_of(&id.key));
        let activation = Activation::new(Rc::clone(&self.env), id.clone(), Rc::clone(service), leadership);
        let addr = ObjectActor::new(activation, Rc::clone(&inbox)).start();
        let object = ActiveObject { addr, inbox, service: Rc::clone(service) };
        object.send(input);
        self.objects.entry(id.service).or_default().insert(id.key, object);
        self.live += 1;
    }

    /// Evicts idle objects at the memory limits. It removes a quarter of them at once to amortize
    /// the scan.
    fn evict(&mut self) {
        let settings = &self.env.settings;
        if self.live < settings.objects && self.env.memory.get() < settings.object_bytes {
            return;
        }
        let now = Instant::now();
        if self.crowded_until.is_some_and(|until| now < until) {
            return;
        }
        let all = self.objects.values().flat_map(HashMap::values);
        let mut idle: Vec<_> = all.filter_map(|object| object.inbox.idle_since()).collect();
        if idle.len() < self.live / 8 {
            self.crowded_until = Some(now + CROWDED_TIME);
        }
        if idle.is_empty() {
            return;
        }
        let quarter = idle.len() / 4;
        let limit = *idle.select_nth_unstable(quarter).1;
        let before = self.live;
        for objects in self.objects.values_mut() {
            objects.retain(|_, object| object.inbox.idle_since().is_none_or(|since| since > limit));
        }
        self.live = self.objects.values().map(HashMap::len).sum();
        self.env.metrics.evicted.increment((before - self.live) as u64);
    }

    /// Sends events to the workers, and plans the next check for blocked steps while they have attempts.
    fn flush_flows(&mut self, cx: &mut Context<Self>) {
        if self.flows.flush() && !std::mem::replace(&mut self.checking, true) {
            cx.run_later(CHECK_INTERVAL, |shard, cx| {
                shard.checking = false;
                shard.flows.check();
                shard.flush_flows(cx);
            });
        }
    }

    fn plan_sweep(&mut self, cx: &mut Context<Self>) {
        if self.live == 0 || self.sweeping {
            return;
        }
        self.sweeping = true;
        let every = (self.env.settings.idle / 4).clamp(Duration::from_millis(10), Duration::from_secs(5));
        cx.run_later(every, |shard, cx| {
            shard.sweeping = false;
            shard.sweep();
            shard.plan_sweep(cx);
        });
    }

    /// Evicts idle objects. Lets loading ones check their timeout, and others release their view of the store.
    fn sweep(&mut self) {
        let now = Instant::now();
        let idle = self.env.settings.idle;
        let mut waiting = 0;
        let mut gone = 0;
        for objects in self.objects.values_mut() {
            objects.retain(|_, object| {
                if object.inbox.is_loading() {
                    waiting += object.inbox.waiting();
                    object.send(ActivationInput::Tick);
                }
                let stays = object.inbox.idle_since().is_none_or(|since| now.duration_since(since) < idle);
                if stays && object.inbox.pins_rows() {
                    object.send(ActivationInput::Tick);
                }
                gone += usize::from(!stays);
                stays
            });
        }
        self.live -= gone;
        self.env.metrics.passivated.increment(gone as u64);
        set(&self.env.metrics.local_queue_depth, waiting);
        set(&self.env.metrics.activations, self.live);
    }

    fn stop(&mut self, cx: &mut Context<Self>) {
        self.env.draining.set(true);
        self.flows.stop();
        self.objects.clear();
        self.live = 0;
        set(&self.env.metrics.activations, 0);
        cx.stop();
    }
}

impl<P: Port> ActiveObject<P> {
    /// Returns `false` if the actor has stopped, which only a panic in the host can cause.
    fn send(&self, input: ActivationInput) -> bool {
        !self.inbox.push(input) || self.addr.try_send(Wake).is_ok()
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
        if let Some(mut inputs) = self.inputs.take() {
            cx.add_stream(stream::poll_fn(move |cx| {
                let mut batch = Vec::new();
                inputs.poll_recv_many(cx, &mut batch, BATCH).map(|count| (count > 0).then_some(batch))
            }));
        }
    }
}

impl<P: Port> StreamHandler<Vec<Inbound>> for Shard<P> {
    fn handle(&mut self, batch: Vec<Inbound>, cx: &mut Context<Self>) {
        let calls = |inbound: &Inbound| match inbound {
            Inbound::Call(_) => 1,
            Inbound::Events(events) => calls_in(events),
            Inbound::Waiting(..) | Inbound::Stop => 0,
        };
        let calls = batch.iter().map(calls).sum();
        let before = self.queued.calls.fetch_sub(calls, Ordering::Relaxed);
        set(&self.env.metrics.mailbox_depth, before.saturating_sub(calls));
        self.flows.reap();
        let event_batches = batch.iter().filter(|inbound| matches!(inbound, Inbound::Events(_))).count();
        for inbound in batch {
            match inbound {
                Inbound::Call(call) => self.call(call),
                Inbound::Events(events) => {
                    let count = events.len();
                    events.into_iter().for_each(|event| self.event(event));
                    self.queued.events.fetch_sub(count, Ordering::Relaxed);
                }
                Inbound::Waiting(id, responder) => self.flows.waiting(id, responder),
                Inbound::Stop => return self.stop(cx),
            }
        }
        self.flush_flows(cx);
        self.routes.count_handled(event_batches);
        self.plan_sweep(cx);
    }
}

#[cfg(test)]
mod tests;
