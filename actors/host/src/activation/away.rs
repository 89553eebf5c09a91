//! Runs the activation of a slow object on a side thread, until it is idle.
//!
//! Busy objects take turns at the threads of a lane. Every move is an eviction: the new activation loads the object
//! again. The shard forwards all inputs meanwhile, so the object never has two activations.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_model::command::Invoke;
use abide_model::hold::CodeSite;
use abide_model::id::{InvocationId, Millis, ObjectId};
use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;

use super::{Activation, ActivationInput, DueAttempt, Interruption};
use crate::containment::marker::{self, Marker};
use crate::containment::{Containment, DELAY_MAX, JobSource, LaneKey};
use crate::env::Env;
use crate::parking::CallPark;
use crate::port::{Port, Refusal};

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which an object passes its thread to a waiting job. Each move costs a load.
const VISIT_TIME: Duration = Duration::from_millis(100);
/// Waiting inputs from which mailbox entries stay on disk. Each may carry a large argument.
const ENTRIES_MAX: usize = 16;

/// The objects of a shard that are on side threads. A successor of the shard adopts them.
pub(crate) type AwayObjects = Arc<Mutex<BTreeMap<ObjectId, Arc<AwayObject>>>>;

pub(crate) struct AwayObject {
    channel: Mutex<AwayChannel>,
    filled: Condvar,
    calls: CallPark,
    calls_max: usize,
    /// The turn of this object on a replaced thread, which is not among `calls`.
    late_turn: OnceLock<InvocationId>,
    containment: Containment,
}

struct AwayChannel {
    inputs: VecDeque<ActivationInput>,
    leadership: u64,
    has_ended: bool,
    /// `None` while the object waits for a thread.
    thread: Option<Arc<Marker>>,
}

impl<P: Port> Activation<P> {
    /// Moves the waiting calls and the due attempt to a side thread. Forward the remaining inputs, and then pass
    /// [`ActivationInput::Lost`] to this activation. Dropping its state may block, so that comes last.
    pub(crate) fn leave(&mut self, all: &AwayObjects) -> Option<Arc<AwayObject>> {
        let Some(Interruption::Leaving(lane)) = self.interruption.take() else { return None };
        let visit = SideVisit::new(&self.env, all, (*self.object).clone(), lane, self.leadership);
        let away = Arc::clone(&visit.away);
        let source = if self.waiting.is_empty() { JobSource::Load } else { JobSource::Other };
        for call in self.waiting.drain(..) {
            away.forward(ActivationInput::Call(call));
        }
        SideVisit { source, due: self.due.take(), ..visit }.queue(&self.env);
        Some(away)
    }
}

impl AwayObject {
    /// Returns the input if the object is no longer away. [`Self::take_back`] must then come first.
    pub(crate) fn forward(&self, mut input: ActivationInput) -> Option<ActivationInput> {
        let mut channel = self.channel.lock();
        if channel.has_ended || channel.thread.as_ref().is_some_and(|thread| thread.is_abandoned()) {
            return Some(input);
        }
        let waiting = channel.inputs.len();
        match input {
            ActivationInput::Call(call) if waiting >= self.calls_max => {
                call.refuse(Refusal::Overloaded);
                return None;
            }
            ActivationInput::Call(ref mut call) => {
                let is_retry = self.is_retry(&call.invoke);
                self.calls.park(call);
                // Clients retry slow calls. The log answers them, so the slow code does not run for each one.
                call.is_logged_first |= is_retry;
            }
            ActivationInput::Leading(leadership) => channel.leadership = leadership,
            // The thread has its own ticks.
            ActivationInput::Tick => {
                self.refuse_held_calls();
                return None;
            }
            ActivationInput::Activated(_) | ActivationInput::Start(_) | ActivationInput::Lost => {}
            _ if waiting < ENTRIES_MAX => {}
            _ if matches!(channel.inputs.back(), Some(ActivationInput::Overflowed)) => return None,
            _ => input = ActivationInput::Overflowed,
        }
        channel.inputs.push_back(input);
        self.filled.notify_one();
        None
    }

    fn is_retry(&self, invoke: &Invoke) -> bool {
        invoke.idempotency_key.is_some()
            && (self.late_turn.get().is_some_and(|late| invoke.id() == Some(*late)) || self.calls.contains(&invoke.id))
    }

    /// Answers the calls behind a stuck one, which their own thread cannot do.
    fn refuse_held_calls(&self) {
        let overdue_since = crate::clock::system().0.saturating_sub(Millis::of(DELAY_MAX));
        self.calls.refuse_waiting(|call| {
            let hold = self.containment.holds().find(|| CodeSite::of_invoke(&call.invoke))?;
            (!hold.cause().is_transient() || hold.since <= overdue_since).then(|| Refusal::Invalid(hold.failure()))
        });
    }

    /// Returns whether the side thread has left the object idle.
    pub(crate) fn has_ended(&self) -> bool {
        self.channel.lock().has_ended
    }

    /// Returns the first input for the object's next activation.
    pub(crate) fn take_back(&self) -> ActivationInput {
        self.calls.refuse_stuck();
        let mut channel = self.channel.lock();
        channel.has_ended = true;
        channel.inputs.clear();
        ActivationInput::Leading(channel.leadership)
    }

    /// Waits for an input. Returns `None` once the activation is idle and has none.
    fn next<P: Port>(&self, activation: &Activation<P>) -> Option<ActivationInput> {
        let mut channel = self.channel.lock();
        if channel.inputs.is_empty() {
            if activation.is_idle() {
                channel.has_ended = true;
                return None;
            }
            self.filled.wait_for(&mut channel, activation.retry_after().unwrap_or(TICK_INTERVAL));
        }
        Some(channel.inputs.pop_front().unwrap_or(ActivationInput::Tick))
    }
}

/// The job of a side thread.
pub(crate) struct SideVisit {
    object: ObjectId,
    lane: LaneKey,
    source: JobSource,
    leadership: u64,
    due: Option<DueAttempt>,
    /// Alternates, because a visit may have time for only one turn.
    prefers_calls: bool,
    away: Arc<AwayObject>,
    all: AwayObjects,
}

impl SideVisit {
    /// Lists the object as away. Its inputs wait until the visit is queued and has a thread.
    pub(crate) fn new<P>(env: &Env<P>, all: &AwayObjects, object: ObjectId, lane: LaneKey, leadership: u64) -> Self {
        let away = Arc::new(AwayObject {
            channel: Mutex::new(AwayChannel { inputs: VecDeque::new(), leadership, has_ended: false, thread: None }),
            filled: Condvar::new(),
            calls: CallPark::default(),
            calls_max: env.settings.local_queue,
            late_turn: OnceLock::new(),
            containment: env.settings.containment.clone(),
        });
        all.lock().insert(object.clone(), Arc::clone(&away));
        let all = Arc::clone(all);
        Self { object, lane, source: JobSource::Other, leadership, due: None, prefers_calls: false, away, all }
    }

    pub(crate) fn after_late_turn(self, id: InvocationId) -> Self {
        self.away.late_turn.get_or_init(|| id);
        self
    }

    pub(crate) fn waiting_calls(&self) -> &CallPark {
        &self.away.calls
    }

    pub(crate) fn queue<P: Port>(self, env: &Env<P>) {
        env.run_aside(self.lane, self.source, move |env| {
            let marker = marker::current();
            marker.has_activation.store(true, Ordering::Relaxed);
            self.run(env);
            marker.has_activation.store(false, Ordering::Relaxed);
        });
    }

    fn run<P: Port>(self, env: &Rc<Env<P>>) {
        self.away.channel.lock().thread = Some(marker::current());
        let service = env.service(&self.object.service).expect("native code never changes within a process");
        let mut activation = Activation::new(Rc::clone(env), self.object.clone(), service, self.leadership);
        activation.due = self.due;
        activation.prefers_calls = self.prefers_calls;
        let begun = Instant::now();
        activation.handle(ActivationInput::StillQueued, begun);
        while !env.is_draining() {
            if begun.elapsed() >= VISIT_TIME
                && !activation.is_loading()
                && self.away.containment.lane_backlog(self.lane) > 0
                && !(activation.is_idle() && self.away.channel.lock().inputs.is_empty())
            {
                return self.queue_again(&mut activation);
            }
            env.begin_slice();
            if activation.interruption.is_some() {
                activation.proceed(Instant::now());
            } else if let Some(input) = self.away.next(&activation) {
                activation.handle(input, Instant::now());
            } else {
                break;
            }
        }
        let mut all = self.all.lock();
        if all.get(&self.object).is_some_and(|known| Arc::ptr_eq(known, &self.away)) {
            all.remove(&self.object);
        }
    }

    fn queue_again<P: Port>(self, activation: &mut Activation<P>) {
        let mut channel = self.away.channel.lock();
        channel.thread = None;
        for call in activation.waiting.drain(..).rev() {
            channel.inputs.push_front(ActivationInput::Call(call));
        }
        let has_calls = channel.inputs.iter().any(|input| matches!(input, ActivationInput::Call(_)));
        drop(channel);
        let source = if has_calls { JobSource::Other } else { self.source };
        let Activation { leadership, due, prefers_calls, .. } = *activation;
        Self { source, leadership, due, prefers_calls: !prefers_calls, ..self }.queue(&activation.env);
    }
}
