//! The state machine of an activated object.
//!
//! An activation holds the object's state in memory, including turns that are proposed but not yet committed. The log
//! commits in order, so if one turn is lost, all later turns are lost too. This state is speculative: when the machine
//! rejects a turn, the activation reloads the applied state.
//!
//! | phase | direct call | mailbox entry |
//! |---|---|---|
//! | unloaded | waits, and starts a load | a turn starts a load, which includes the mailbox |
//! | loading | waits | ignored: the load includes it |
//! | ready, nothing ahead | runs at once | turns run in order until an invocation holds the key |
//! | ready, work ahead | enters the mailbox | waits |
//!
//! Reads run on the state in memory. They wait only while a prepared part has changes for the object.
//! A turn of a deployment takes a round trip, so later calls wait for it (see `deployed`).
//!
//! This module has no actors, threads or timers. The object's actor passes inputs to
//! [`Activation::handle`] and sets a timer from [`Activation::retry_after`]. Requests go to the
//! port immediately, because the next step depends on whether the port accepts them.

mod away;
mod deployed;
mod queue;
mod ready;

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use abide_model::collection::StoredCollections;
use abide_model::command::{Access, Form, StateVersion};
use abide_model::effect::Work;
use abide_model::id::{ActivationId, InvocationId, ObjectId, PartitionId};
use abide_model::key_wait::WaitId;
use tokio::time::Instant;

use crate::authorize;
use crate::containment::LaneKey;
use crate::env::{BoundService, Env};
use crate::event::{Fields, Queued, StartAttempt};
use crate::port::{DirectCall, HostRequest, Job, Port, Refusal};
pub(crate) use away::{AwayObject, AwayObjects, SideVisit};
use deployed::DeploymentWork;
use ready::Ready;

/// First retry delay when the partition's queue is full. It doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(5);
const RETRY_MAX: Duration = Duration::from_secs(1);

pub(crate) enum ActivationInput {
    Call(Box<DirectCall>),
    Enqueued(Work),
    /// The mailbox has work from before this leadership, or a hold has ended.
    StillQueued,
    /// Inputs were dropped, so the state in memory is invalid.
    Overflowed,
    Activated(Box<LoadedObject>),
    /// A turn that failed before is due again.
    Start(Box<StartAttempt>),
    /// An invocation left the mailbox without a turn of this activation.
    Ended(InvocationId),
    /// A turn of this activation was rejected.
    Rejected(ActivationId),
    /// A flow, an edit or an expiry changed the state.
    StateChanged,
    /// The node began this leadership of the partition, which invalidates the state in memory.
    Leading(u64),
    /// The node lost the partition, which invalidates the state in memory.
    Lost,
    /// Time has passed, or the node began to shut down.
    Tick,
}

/// The result of loading an object.
pub(crate) struct LoadedObject {
    pub(crate) loader: u32,
    pub(crate) activation: ActivationId,
    pub(crate) version: StateVersion,
    pub(crate) fields: Fields,
    pub(crate) collections: Option<StoredCollections>,
    pub(crate) queue: Vec<Queued>,
    pub(crate) more: bool,
    pub(crate) holds_reads: bool,
    pub(crate) waits: Vec<WaitId>,
}

pub(crate) struct Activation<P> {
    env: Rc<Env<P>>,
    object: Rc<ObjectId>,
    partition: PartitionId,
    service: Rc<BoundService>,
    /// Sent with every request. It changes only when the state in memory is dropped.
    leadership: u64,
    phase: ActivationPhase,
    /// Direct calls that wait for the state, in order.
    waiting: VecDeque<Box<DirectCall>>,
    /// The turn in the mailbox whose next attempt is due.
    due: Option<DueAttempt>,
    /// The delay before refused durable work is tried again; `None` when nothing was refused.
    retry: Option<Duration>,
    deployment: DeploymentWork,
    /// Whether a hold covers the head of the mailbox.
    is_held: bool,
    /// Whether the waiting calls precede the mailbox after a load.
    prefers_calls: bool,
    /// While this is set, the activation runs nothing and must not receive inputs.
    interruption: Option<Interruption>,
}

pub(crate) enum Interruption {
    /// Its slice is spent. [`Activation::proceed`] continues.
    Yielded,
    /// The next turn is slow. [`Activation::leave`] continues on a side thread.
    Leaving(LaneKey),
}

#[allow(clippy::large_enum_variant, reason = "most activations are ready, and a box would slow each turn")]
enum ActivationPhase {
    Unloaded,
    Loading { since: Instant },
    Ready(Ready),
}

/// An attempt of a turn, as the machine numbers it.
#[derive(Clone, Copy, Debug)]
struct DueAttempt {
    id: InvocationId,
    term: u64,
    attempt: u32,
    failures: u32,
    incarnation: u64,
}

impl<P: Port> Activation<P> {
    pub(crate) fn new(env: Rc<Env<P>>, object: ObjectId, service: Rc<BoundService>, leadership: u64) -> Self {
        let partition = env.partition_of(&object.key);
        let waiting = VecDeque::new();
        let due = None;
        let retry = None;
        let deployment = DeploymentWork::default();
        let phase = ActivationPhase::Unloaded;
        let object = Rc::new(object);
        Self {
            env,
            object,
            partition,
            service,
            leadership,
            phase,
            waiting,
            due,
            retry,
            deployment,
            is_held: false,
            prefers_calls: false,
            interruption: None,
        }
    }

    pub(crate) fn env(&self) -> &Env<P> {
        &self.env
    }

    pub(crate) fn interruption(&self) -> Option<&Interruption> {
        self.interruption.as_ref()
    }

    /// Continues the work that was left when the activation yielded.
    pub(crate) fn proceed(&mut self, now: Instant) {
        if self.interruption.take().is_some() {
            self.run_queue(now);
            self.run_waiting(now);
        }
    }

    /// Returns whether the activation must stop before its next turn.
    fn is_interrupted(&mut self) -> bool {
        if self.interruption.is_none() && self.env.is_slice_spent() {
            self.interruption = Some(Interruption::Yielded);
        }
        self.interruption.is_some()
    }

    pub(crate) fn handle(&mut self, input: ActivationInput, now: Instant) {
        self.refresh_code();
        match input {
            ActivationInput::Call(call) => self.call(call, now),
            ActivationInput::Enqueued(work) => self.enqueued(work, now),
            ActivationInput::StillQueued => {
                if matches!(self.phase, ActivationPhase::Unloaded) {
                    self.load(now);
                } else if self.is_held {
                    self.run_queue(now);
                }
            }
            ActivationInput::Overflowed if self.is_loading() => {}
            ActivationInput::Overflowed => self.load(now),
            ActivationInput::Activated(snapshot) if snapshot.loader != self.env.loader => {}
            ActivationInput::Activated(snapshot) => self.activated(*snapshot, now),
            ActivationInput::Start(start) => self.start(&start, now),
            ActivationInput::Ended(id) => self.ended(id, now),
            ActivationInput::Rejected(activation) => self.rejected(activation, now),
            ActivationInput::StateChanged => {
                if let ActivationPhase::Ready(ready) = &mut self.phase {
                    ready.stale = true;
                }
            }
            ActivationInput::Leading(leadership) => {
                self.lost();
                self.leadership = leadership;
            }
            ActivationInput::Lost => self.lost(),
            ActivationInput::Tick => self.tick(now),
        }
    }

    /// Handles the loss of leadership. The next leader finds accepted work in the log, and waiting callers retry there.
    fn lost(&mut self) {
        self.interrupt_deployment();
        self.phase = ActivationPhase::Unloaded;
        self.due = None;
        self.retry = None;
        self.refuse_waiting(&Refusal::NotLeader);
    }

    pub(crate) fn bytes(&self) -> usize {
        match &self.phase {
            ActivationPhase::Ready(ready) => ready.bytes(),
            ActivationPhase::Unloaded | ActivationPhase::Loading { .. } => 0,
        }
    }

    /// Returns the delay until the next [`ActivationInput::Tick`], if the partition's queue was full or senders are
    /// slowed.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        self.retry
    }

    /// Returns whether the object may be evicted: it has no work, or an event will reactivate it
    /// for that work.
    pub(crate) fn is_idle(&self) -> bool {
        let quiet = match &self.phase {
            ActivationPhase::Unloaded => true,
            ActivationPhase::Loading { .. } => false,
            ActivationPhase::Ready(ready) => self.interruption.is_none() && (self.is_held || ready.queue.is_waiting()),
        };
        quiet && self.waiting.is_empty() && self.due.is_none() && self.retry.is_none() && !self.awaits_deployment()
    }

    pub(crate) fn is_loading(&self) -> bool {
        matches!(self.phase, ActivationPhase::Loading { .. })
    }

    /// Returns whether the object holds a view of the store, which keeps overwritten rows on disk. The next tick
    /// releases it.
    pub(crate) fn pins_rows(&self) -> bool {
        matches!(&self.phase, ActivationPhase::Ready(ready) if ready.pins_rows)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    fn call(&mut self, call: Box<DirectCall>, now: Instant) {
        if self.env.is_draining() {
            return self.refuse(*call, Refusal::ShuttingDown);
        }
        match &self.phase {
            ActivationPhase::Ready(ready) if ready.holds_reads && self.reads_state(&call) => self.hold(call),
            ActivationPhase::Ready(ready) if !ready.stale => self.call_ready(*call, now),
            ActivationPhase::Loading { .. } => self.hold(call),
            ActivationPhase::Ready(_) | ActivationPhase::Unloaded => {
                self.waiting.push_back(call);
                self.load(now);
            }
        }
    }

    /// Returns whether a call would see the state without passing through the mailbox.
    fn reads_state(&self, call: &DirectCall) -> bool {
        let is_shared = call.invoke.target.as_ref().is_some_and(|target| target.access() == Access::Shared);
        is_shared || authorize::may_apply(&self.service, &call.invoke)
    }

    /// Keeps a call until the next load has ended.
    fn hold(&mut self, call: Box<DirectCall>) {
        if self.waiting.len() >= self.env.settings.local_queue {
            self.env.metrics.overloaded_object.increment(1);
            return self.refuse(*call, Refusal::Overloaded);
        }
        self.waiting.push_back(call);
    }

    fn enqueued(&mut self, work: Work, now: Instant) {
        // The machine rejects direct turns while the mailbox has entries.
        self.log_direct_calls(now);
        match &mut self.phase {
            ActivationPhase::Unloaded if work.target.form() == Form::Flow => {}
            ActivationPhase::Unloaded => self.load(now),
            ActivationPhase::Loading { .. } => {}
            ActivationPhase::Ready(ready) => {
                if !ready.queue.enqueued(work, now, self.env.settings.mirror) {
                    self.load(now);
                } else if self.retry.is_none() {
                    self.run_queue(now);
                }
            }
        }
    }

    fn activated(&mut self, snapshot: LoadedObject, now: Instant) {
        if let ActivationPhase::Ready(ready) = &self.phase
            && ready.activation >= snapshot.activation
        {
            return;
        }
        if self.due.is_some_and(|due| !snapshot.queue.iter().any(|queued| queued.work.id == due.id)) {
            self.due = None;
        }
        self.retry = None;
        self.interrupt_deployment();
        self.env.metrics.activated.increment(1);
        let has_parts = snapshot.queue.iter().any(|queued| queued.work.target.part.is_some());
        self.phase = ActivationPhase::Ready(Ready::new(Rc::clone(&self.object), snapshot, self.env.settings.mirror));
        if has_parts || self.prefers_calls {
            // The next part would hold the waiting reads again, so a busy object would starve them.
            self.run_waiting(now);
        }
        self.run_queue(now);
        self.run_waiting(now);
    }

    fn run_waiting(&mut self, now: Instant) {
        for call in std::mem::take(&mut self.waiting) {
            if self.is_interrupted() { self.waiting.push_back(call) } else { self.call(call, now) }
        }
    }

    fn start(&mut self, start: &StartAttempt, now: Instant) {
        let StartAttempt { term, attempt, failures, .. } = *start;
        self.due = Some(DueAttempt { id: start.work.id, term, attempt, failures, incarnation: start.work.incarnation });
        // A load in progress returns newer state than this event.
        if !self.is_loading() {
            self.load(now);
        }
    }

    /// Reloads after an invocation ended without a turn of this activation. The invocation may have changed the state,
    /// or this activation may have run it and built on a result that the driver discards.
    fn ended(&mut self, id: InvocationId, now: Instant) {
        self.due.take_if(|due| due.id == id);
        let ActivationPhase::Ready(ready) = &self.phase else { return };
        if ready.queue.has_only_flows_from(id) && self.is_idle() {
            // Each flow loads the state itself. As after an eviction, the next turn or read causes the load.
            self.phase = ActivationPhase::Unloaded;
        } else {
            self.load(now);
        }
    }

    fn rejected(&mut self, activation: ActivationId, now: Instant) {
        match &self.phase {
            ActivationPhase::Ready(ready) if ready.activation == activation => {
                self.env.metrics.speculation_rejected.increment(1);
                self.load(now);
            }
            // The requests of an evicted activation are in the mailbox.
            ActivationPhase::Unloaded => self.load(now),
            ActivationPhase::Ready(_) | ActivationPhase::Loading { .. } => {}
        }
    }

    fn tick(&mut self, now: Instant) {
        if self.env.is_draining() {
            self.retry = None;
            return self.refuse_waiting(&Refusal::ShuttingDown);
        }
        if let ActivationPhase::Ready(ready) = &mut self.phase
            && ready.pins_rows
        {
            ready.release_entries();
        }
        match &self.phase {
            ActivationPhase::Unloaded if self.retry.is_some() => self.load(now),
            ActivationPhase::Loading { since } if now.duration_since(*since) >= self.env.settings.load_timeout => {
                // Refuse the waiting callers, but keep due and queued work. The driver may be blocked on the disk, and
                // sends the state once it resumes.
                self.phase = ActivationPhase::Loading { since: now };
                self.refuse_waiting(&Refusal::Overloaded);
            }
            ActivationPhase::Ready(_) => self.run_queue(now),
            ActivationPhase::Unloaded | ActivationPhase::Loading { .. } => {}
        }
    }

    /// Discards the state in memory and requests the applied state.
    fn load(&mut self, now: Instant) {
        self.interrupt_deployment();
        self.phase = ActivationPhase::Unloaded;
        match self
            .env
            .submit(self.host_request(Job::Activate { object: (*self.object).clone(), loader: self.env.loader }))
        {
            Ok(()) => {
                self.phase = ActivationPhase::Loading { since: now };
                self.retry = None;
            }
            Err(refused) => {
                self.refuse_waiting(&refused.refusal);
                self.back_off(&refused.refusal);
            }
        }
    }

    fn host_request(&self, job: Job) -> HostRequest {
        HostRequest { partition: self.partition, leadership: self.leadership, job }
    }

    /// Schedules a retry of refused durable work.
    fn back_off(&mut self, refusal: &Refusal) {
        self.retry = match refusal {
            // The next leader finds the work in the log.
            Refusal::ShuttingDown => None,
            _ => Some(self.retry.map_or(RETRY_MIN, |last| (last * 2).min(RETRY_MAX))),
        };
    }

    fn refuse_waiting(&mut self, refusal: &Refusal) {
        for call in std::mem::take(&mut self.waiting) {
            self.refuse(*call, refusal.clone());
        }
    }

    fn refuse(&self, call: DirectCall, refusal: Refusal) {
        self.env.metrics.calls_refused.increment(1);
        call.refuse(refusal);
    }
}

#[cfg(test)]
mod tests;
