//! Runs the activation of a slow object on a side thread, until it is idle.
//!
//! Both moves are evictions: the new activation loads the object again. The shard forwards all inputs meanwhile, so
//! the object never has two activations.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_model::error::HANDLER_HELD;
use abide_model::id::ObjectId;
use abide_model::protocol::Failure;
use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;

use super::{Activation, ActivationInput, DueAttempt, Interruption};
use crate::containment::marker::{self, Marker};
use crate::env::Env;
use crate::parking::CallPark;
use crate::port::{Port, Refusal};

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Waiting inputs from which mailbox entries stay on disk. Each may carry a large argument.
const ENTRIES_MAX: usize = 16;

/// The objects of a shard that are on side threads. A successor of the shard adopts them.
pub(crate) type AwayObjects = Arc<Mutex<BTreeMap<ObjectId, Arc<AwayObject>>>>;

pub(crate) struct AwayObject {
    channel: Mutex<AwayChannel>,
    filled: Condvar,
    calls: CallPark,
    calls_max: usize,
    /// Set once a thread has taken the object.
    thread: OnceLock<Arc<Marker>>,
}

struct AwayChannel {
    inputs: VecDeque<ActivationInput>,
    leadership: u64,
    has_ended: bool,
}

impl<P: Port> Activation<P> {
    /// Moves the waiting calls and the due attempt to a side thread. Forward the remaining inputs, and then pass
    /// [`ActivationInput::Lost`] to this activation. Dropping its state may block, so that comes last.
    pub(crate) fn leave(&mut self, all: &AwayObjects) -> Option<Arc<AwayObject>> {
        let Some(Interruption::Leaving(lane)) = self.interruption.take() else { return None };
        let leadership = self.leadership;
        let inputs = VecDeque::from([ActivationInput::StillQueued]);
        let away = Arc::new(AwayObject {
            channel: Mutex::new(AwayChannel { inputs, leadership, has_ended: false }),
            filled: Condvar::new(),
            calls: CallPark::default(),
            calls_max: self.env.settings.local_queue,
            thread: OnceLock::new(),
        });
        for call in self.waiting.drain(..) {
            away.forward(ActivationInput::Call(call));
        }
        let object = (*self.object).clone();
        all.lock().insert(object.clone(), Arc::clone(&away));
        let visit =
            SideVisit { object, leadership, due: self.due.take(), away: Arc::clone(&away), all: Arc::clone(all) };
        self.env.run_aside(lane, move |env| visit.run(env));
        Some(away)
    }
}

impl AwayObject {
    /// Returns the input if the object is no longer away. [`Self::take_back`] must then come first.
    pub(crate) fn forward(&self, mut input: ActivationInput) -> Option<ActivationInput> {
        let mut channel = self.channel.lock();
        if channel.has_ended || self.thread.get().is_some_and(|thread| thread.is_abandoned()) {
            return Some(input);
        }
        let waiting = channel.inputs.len();
        match input {
            ActivationInput::Call(call) if waiting >= self.calls_max => {
                call.refuse(Refusal::Overloaded);
                return None;
            }
            ActivationInput::Call(ref mut call) => self.calls.park(call),
            ActivationInput::Leading(leadership) => channel.leadership = leadership,
            // The thread has its own ticks.
            ActivationInput::Tick => return None,
            ActivationInput::Activated(_) | ActivationInput::Start(_) | ActivationInput::Lost => {}
            _ if waiting < ENTRIES_MAX => {}
            _ if matches!(channel.inputs.back(), Some(ActivationInput::Overflowed)) => return None,
            _ => input = ActivationInput::Overflowed,
        }
        channel.inputs.push_back(input);
        self.filled.notify_one();
        None
    }

    /// Returns whether the side thread has left the object idle.
    pub(crate) fn has_ended(&self) -> bool {
        self.channel.lock().has_ended
    }

    /// Returns the first input for the object's next activation. It refuses the calls that an abandoned thread has
    /// left, because one of them would hang again.
    pub(crate) fn take_back(&self) -> ActivationInput {
        for call in self.calls.evacuate() {
            call.refuse(Refusal::Invalid(Failure::coded(
                503,
                HANDLER_HELD,
                "this key was stuck; nothing was accepted",
            )));
        }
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
struct SideVisit {
    object: ObjectId,
    leadership: u64,
    due: Option<DueAttempt>,
    away: Arc<AwayObject>,
    all: AwayObjects,
}

impl SideVisit {
    fn run<P: Port>(self, env: &Rc<Env<P>>) {
        let Self { object, leadership, due, away, all } = self;
        away.thread.get_or_init(marker::current);
        let service = env.service(&object.service).expect("native code never changes within a process");
        let mut activation = Activation::new(Rc::clone(env), object.clone(), service, leadership);
        activation.due = due;
        while !env.is_draining()
            && let Some(input) = away.next(&activation)
        {
            activation.handle(input, Instant::now());
        }
        let mut all = all.lock();
        if all.get(&object).is_some_and(|known| Arc::ptr_eq(known, &away)) {
            all.remove(&object);
        }
    }
}
