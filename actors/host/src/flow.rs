//! Drives the attempts of flows. Each has a local task that polls user code, proposes its commands and delivers its notifications.
//!
//! An attempt ends when its flow finishes, fails or is aborted. An attempt that stays idle is suspended, and the machine starts a new one
//! when an awaited result arrives.

mod drive;
mod lease;
mod parts;
mod pool;
mod worker;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use abide_model::command::Access;
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use abide_model::table::{Awaiting, JournalRow};
use abide_sdk::attempt::{Attempt, AttemptStart, Execution};

use crate::env::Env;
use crate::event::StartAttempt;
use crate::guard::{Guarded, catch};
use crate::port::{HostRequest, Port, Refusal};
use crate::turn::Fault;
use drive::Driver;
use lease::LeaseGuard;
pub(crate) use pool::{CHECK_INTERVAL, FlowPool};

/// First delay after a full queue of the partition; it doubles.
const RETRY_MIN: Duration = Duration::from_millis(5);
/// Longest delay after a full queue of the partition.
const RETRY_MAX: Duration = Duration::from_millis(250);

/// The attempts of one thread.
pub(crate) struct Flows<P> {
    env: Rc<Env<P>>,
    running: Rc<Running>,
}

/// Attempts in memory, at most one of an invocation.
type Running = RefCell<HashMap<InvocationId, Rc<Slot>>>;

/// State shared by the shard and the task of an attempt.
struct Slot {
    number: u32,
    /// Present on a worker thread.
    lease: Option<LeaseGuard>,
    /// Absent once the attempt is over.
    attempt: RefCell<Option<Guarded<Box<dyn Execution>>>>,
    /// Not passed on yet, in the order of the journal.
    told: RefCell<VecDeque<Told>>,
    /// Wakes the task.
    waker: RefCell<Option<Waker>>,
    /// Journal entries below this index are known to the attempt, or on their way to it.
    seen: Cell<u32>,
    /// How many commands of each flush of the attempt are not durable yet.
    undurable: RefCell<VecDeque<usize>>,
}

enum Told {
    Notified { index: u32, entry: JournalRow },
    Appended,
}

impl Slot {
    /// Journal entries below this index are known to the code.
    fn seen(&self) -> u32 {
        let own = self.attempt.borrow().as_ref().and_then(|attempt| attempt.seen());
        own.unwrap_or_else(|| self.seen.get())
    }

    fn is_alive(&self) -> bool {
        self.attempt.borrow().is_some()
    }

    fn tell(&self, told: Told) {
        self.told.borrow_mut().push_back(told);
        self.wake();
    }

    fn wake(&self) {
        let waker = self.waker.borrow().clone();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// One more command is durable. Whether it was the last one of its flush.
    fn is_flushed(&self) -> bool {
        let mut undurable = self.undurable.borrow_mut();
        let Some(first) = undurable.front_mut() else { return false };
        *first = first.saturating_sub(1);
        let done = *first == 0;
        if done {
            undurable.pop_front();
        }
        done
    }

    /// Drops the attempt now, and lets its task end.
    fn end(&self) {
        let attempt = self.attempt.borrow_mut().take();
        drop(attempt);
        self.wake();
    }
}

impl<P: Port> Flows<P> {
    pub(crate) fn new(env: Rc<Env<P>>) -> Self {
        Self { env, running: Rc::default() }
    }

    /// Starts an attempt; an older one of the same invocation ends.
    fn start(&self, start: StartAttempt, lease: Option<LeaseGuard>) {
        let id = start.work.id;
        self.abort(id);
        self.env.metrics.flow_attempts.increment(1);
        let driver = Driver::new(Rc::clone(&self.env), &start);
        let seen = Cell::new(start.journal_len());
        let number = start.attempt;
        let attempt = match begin(&self.env, start) {
            Ok(attempt) => attempt,
            Err(fault) => {
                actix::spawn(driver.fail_at_start(fault));
                return;
            }
        };
        let slot = Rc::new(Slot {
            number,
            lease,
            attempt: RefCell::new(Some(attempt)),
            told: RefCell::default(),
            waker: RefCell::default(),
            seen,
            undurable: RefCell::default(),
        });
        self.running.borrow_mut().insert(id, Rc::clone(&slot));
        self.count();
        let (running, env) = (Rc::clone(&self.running), Rc::clone(&self.env));
        actix::spawn(async move {
            driver.run(&slot).await;
            slot.end();
            forget(&running, id, &slot);
            set_active(&env, &running);
        });
    }

    /// Passes a journal entry on.
    pub(crate) fn notify(&self, id: InvocationId, attempt: u32, index: u32, entry: JournalRow) {
        if let Some(slot) = self.current(id, attempt) {
            slot.seen.set(slot.seen.get().max(index.saturating_add(1)));
            slot.tell(Told::Notified { index, entry });
        }
    }

    /// Passes on that a proposal is durable.
    pub(crate) fn appended(&self, id: InvocationId, attempt: u32) {
        if let Some(slot) = self.current(id, attempt) {
            slot.tell(Told::Appended);
        }
    }

    /// Returns the results that an invocation awaits, or `None` if it is running or not on this shard.
    pub(crate) fn waiting(&self, id: InvocationId) -> Option<Awaiting> {
        let slot = self.running.borrow().get(&id).map(Rc::clone)?;
        let attempt = slot.attempt.borrow();
        attempt.as_ref()?.waiting()
    }

    /// Drops the attempt of `id`, if there is one.
    pub(crate) fn abort(&self, id: InvocationId) {
        let slot = self.running.borrow_mut().remove(&id);
        if let Some(slot) = slot {
            slot.end();
            self.count();
        }
    }

    /// Drops all attempts. Their progress is in the journal.
    pub(crate) fn abort_all(&self) {
        self.abort_where(|_| true);
    }

    /// Drops the attempts of matching invocations. Their progress is in the journal.
    pub(crate) fn abort_where(&self, of: impl Fn(InvocationId) -> bool) {
        let mut slots: Vec<_> = self.running.borrow_mut().extract_if(|id, _| of(*id)).collect();
        // Equal runs are equal in a simulation, which a map's order is not.
        slots.sort_unstable_by_key(|(id, _)| *id);
        for (_, slot) in slots {
            slot.end();
        }
        self.count();
    }

    fn current(&self, id: InvocationId, attempt: u32) -> Option<Rc<Slot>> {
        self.running.borrow().get(&id).filter(|slot| slot.number == attempt).map(Rc::clone)
    }

    fn count(&self) {
        set_active(&self.env, &self.running);
    }
}

/// Removes the slot, unless a newer attempt has taken its place.
fn forget(running: &Running, id: InvocationId, slot: &Rc<Slot>) {
    let mut running = running.borrow_mut();
    if running.get(&id).is_some_and(|known| Rc::ptr_eq(known, slot)) {
        running.remove(&id);
    }
}

fn set_active<P: Port>(env: &Env<P>, running: &Running) {
    #[expect(clippy::cast_precision_loss, reason = "a count of tasks in memory")]
    let active = running.borrow().len() as f64;
    // The threads of a shard share one gauge.
    env.metrics.flows_active.increment(active - env.flows_counted.replace(active));
}

fn begin<P: Port>(env: &Env<P>, start: StartAttempt) -> Result<Guarded<Box<dyn Execution>>, Fault> {
    let StartAttempt {
        work, failures, last_failure, journal, stored, fields, version, idempotency_key, weight, ..
    } = start;
    let target = work.target;
    let service = env.code(&target.service, &target.handler, version.as_deref())?;
    let handler = service.resolve(&target).map_err(Fault::missing)?;
    let shared = target.access() == Access::Shared;
    let clock = Rc::clone(&env.clock);
    let (id, key) = (work.id, target.key);
    let start = AttemptStart { id, key, shared, fields, journal, failures, clock, idempotency_key, weight };
    if let Some(remote) = service.executable.remote() {
        let attempt = match &stored {
            Some(stored) => remote.begin_stored(start, stored, handler),
            None => Ok(remote.begin(start, handler)),
        };
        return attempt.map(Guarded::new).map_err(|reason| Fault::error(Failure::new(500, reason)));
    }
    match catch(|| Attempt::start_stored(start, stored, &service.executable, handler)) {
        Ok(Ok(attempt)) => Ok(Guarded::new(Box::new(attempt.retrying(last_failure.as_ref())))),
        Ok(Err(error)) => {
            let failure = error.failure();
            let failure = Failure { message: format!("AB{:04}: {}", failure.code, failure.message), ..failure };
            Err(Fault::mismatch(failure))
        }
        Err(panic) => Err(Fault::panic(&panic)),
    }
}

/// Submits an order that must not be lost while this node leads, and retries it in the background.
pub(crate) fn submit_in_background<P: Port>(env: &Rc<Env<P>>, order: HostRequest) {
    if let Err(refused) = env.submit(order) {
        if refused.refusal == Refusal::ShuttingDown {
            return;
        }
        let env = Rc::clone(env);
        actix::spawn(async move {
            tokio::time::sleep(RETRY_MIN).await;
            submit_patiently(&env, refused.order, || true).await;
        });
    }
}

/// Submits an order, retrying while the partition's queue is full and `wanted` holds. Returns whether it was submitted.
async fn submit_patiently<P: Port>(env: &Env<P>, mut order: HostRequest, wanted: impl Fn() -> bool) -> bool {
    let mut delay = RETRY_MIN;
    loop {
        match env.submit(order) {
            Ok(()) => return true,
            // The next leader restarts the work from the log.
            Err(refused) if refused.refusal == Refusal::ShuttingDown => return false,
            Err(refused) => order = refused.order,
        }
        tokio::time::sleep(delay).await;
        if !wanted() {
            return false;
        }
        delay = (delay * 2).min(RETRY_MAX);
    }
}
