//! Drives the attempts of flows. Each has a local task that polls user code, proposes its commands and delivers its
//! notifications.
//!
//! An attempt ends when its flow finishes, fails or is aborted. An attempt that stays idle is suspended, and the
//! machine starts a new one when an awaited result arrives. One that waits for Tokio stays until other flows need its
//! slot or its memory.

mod alarm;
mod drive;
mod foreign;
mod halt;
mod idle;
mod lease;
mod parts;
mod pool;
mod review;
mod routes;
mod silence;
mod worker;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use abide_model::backoff::Backoff;
use abide_model::command::{Access, Target};
use abide_model::handover::DrainMode;
use abide_model::hold::{CodePhase, CodeSite};
use abide_model::id::InvocationId;
use abide_model::key_wait::WaitId;
use abide_model::level::FeatureLevel;
use abide_model::protocol::Failure;
use abide_model::table::{Awaiting, JournalRow};
use abide_model::trace::TraceContext;
use abide_sdk::host::{Attempt, AttemptError, AttemptStart, Execution, WaitCondition, needs_other_code};

use crate::argument;
use crate::authorize;
use crate::containment::{AttemptMonitor, marker};
use crate::env::Env;
use crate::event::{AttemptRef, StartAttempt};
use crate::fault::AttemptFault;
use crate::guard::{Guarded, catch};
use crate::port::{HostRequest, Port, Refusal};
use crate::replayed_metrics::without_replays;
use crate::request_log::RequestStage;
use crate::trace::LogScope;
use drive::AttemptTask;
use lease::LeaseGuard;
pub(crate) use pool::{CHECK_INTERVAL, FlowPool, WorkerSet};
pub(crate) use routes::FlowRoutes;

/// First retry delay when the partition's queue is full. It doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(5);
const RETRY_MAX: Duration = Duration::from_millis(250);

/// The attempts of one thread.
pub(crate) struct Flows<P> {
    env: Rc<Env<P>>,
    running: Rc<RunningAttempts>,
}

/// At most one attempt per invocation.
type RunningAttempts = RefCell<AttemptMap<Rc<AttemptSlot>>>;

/// A flow causes over a dozen lookups, so the hasher is a quick one. The attempt slots bound the number of keys.
type AttemptMap<T> = HashMap<InvocationId, T, foldhash::fast::RandomState>;

/// State shared by the shard and the task of an attempt.
struct AttemptSlot {
    reference: AttemptRef,
    target: Rc<Target>,
    /// Present on a worker thread.
    lease: Option<LeaseGuard>,
    /// Absent once the attempt is over.
    attempt: RefCell<Option<Guarded<Box<dyn Execution>>>>,
    /// Undelivered events, in journal order.
    events: RefCell<VecDeque<JournalEvent>>,
    waker: RefCell<Option<Waker>>,
    /// Journal entries below this index are delivered or queued.
    seen: Cell<u32>,
    /// The number of uncommitted commands in each flush.
    uncommitted: RefCell<VecDeque<usize>>,
    /// Set once the attempt must end.
    drain_mode: Cell<Option<DrainMode>>,
}

enum JournalEvent {
    Notified { index: u32, entry: JournalRow },
    Appended,
}

impl AttemptSlot {
    fn site(&self) -> CodeSite<'_> {
        CodeSite::new(&self.target, self.reference.id)
    }

    /// Makes a deployment suspend after its running steps, because it cannot postpone single ones.
    fn end_request(&self) {
        if let Some(attempt) = self.attempt.borrow_mut().as_mut() {
            attempt.wind_down(DrainMode::NoNewSteps);
        }
    }

    /// Journal entries below this index are known to the code.
    fn seen(&self) -> u32 {
        let own = self.attempt.borrow().as_ref().and_then(|attempt| attempt.seen());
        own.unwrap_or_else(|| self.seen.get())
    }

    /// Returns whether the code runs no step until a notification follows those that it has [`seen`](Self::seen).
    fn is_idle(&self) -> bool {
        let has_undelivered = self.events.borrow().iter().any(|event| matches!(event, JournalEvent::Notified { .. }));
        !has_undelivered && self.attempt.borrow().as_ref().is_some_and(|attempt| attempt.is_idle())
    }

    fn is_alive(&self) -> bool {
        self.attempt.borrow().is_some()
    }

    fn push(&self, events: JournalEvent) {
        self.events.borrow_mut().push_back(events);
        self.wake();
    }

    fn wake(&self) {
        let waker = self.waker.borrow().clone();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Counts a committed command. Returns whether it completes its flush.
    fn is_flushed(&self) -> bool {
        let mut uncommitted = self.uncommitted.borrow_mut();
        let Some(first) = uncommitted.front_mut() else { return false };
        *first = first.saturating_sub(1);
        let done = *first == 0;
        if done {
            uncommitted.pop_front();
        }
        done
    }

    /// Drops the attempt now, and lets its task end.
    fn end(&self) {
        let attempt = self.attempt.borrow_mut().take();
        if attempt.is_some() {
            let _entered = marker::enter(self.site(), CodePhase::Flow);
            without_replays(|| drop(attempt));
        }
        self.wake();
    }
}

impl<P: Port> Flows<P> {
    pub(crate) fn new(env: Rc<Env<P>>) -> Self {
        let flows = Self { env, running: Rc::default() };
        flows.count();
        flows
    }

    /// Starts an attempt, and ends an older one of the same invocation.
    fn start(&self, start: StartAttempt, lease: Option<LeaseGuard>) {
        let id = start.work.id;
        self.abort(id);
        if lease.as_ref().is_some_and(|lease| lease.lease.is_revoked()) {
            return;
        }
        let reference = AttemptRef::of(&start);
        if let Some(hold) = self.env.holds().find(|| start.site()) {
            return submit_in_background(&self.env, reference.defer(&hold));
        }
        let _entered = marker::enter(start.site(), CodePhase::Flow);
        self.env.metrics.flow_attempts.increment(1);
        RequestStage::AttemptStarted { attempt: Some(start.attempt) }.log(id, Some(&start.work.target));
        let mut task = AttemptTask::new(Rc::clone(&self.env), &start);
        if task.awaits_life() {
            return task.request_life();
        }
        let containment = &self.env.settings.containment;
        if task.is_remote() && containment.step_times().postpones_any(&start.work.target) {
            // A deployment starts its steps without asking. The stop ends this attempt like any that has not begun.
            return;
        }
        let seen = Cell::new(start.journal_len());
        let target = Rc::clone(&task.target);
        let scope = LogScope::new(id, &start.work.headers);
        let begun = match scope.run(|| authorize::recheck_flow(&self.env, &start)) {
            Ok(None) => scope.run(|| begin(&self.env, start)),
            Ok(Some(refusal)) => {
                actix::spawn(task.refuse(refusal, seen.get()));
                return;
            }
            Err(fault) => Err(fault),
        };
        let mut attempt = match begun {
            Ok(attempt) => attempt,
            Err(fault) => {
                actix::spawn(async move { scope.around(pin!(task.fail_at_start(fault))).await });
                return;
            }
        };
        let monitor = AttemptMonitor::new(containment.clone(), Rc::clone(&target), self.env.settings.stop_wait);
        attempt.set_monitor(Rc::new(monitor));
        let slot = Rc::new(AttemptSlot {
            reference,
            target,
            lease,
            attempt: RefCell::new(Some(attempt)),
            events: RefCell::default(),
            waker: RefCell::default(),
            seen,
            uncommitted: RefCell::default(),
            drain_mode: Cell::default(),
        });
        self.running.borrow_mut().insert(id, Rc::clone(&slot));
        self.count();
        let running = Rc::clone(&self.running);
        let env = Rc::clone(&self.env);
        // Tokio moves a future a dozen times between its spawn and its end, and this one has kilobytes.
        actix::spawn(Box::pin(async move {
            scope.around(pin!(task.run(&slot))).await;
            drop(task);
            slot.end();
            forget(&running, id, &slot);
            set_active(&env, &running);
        }));
    }

    pub(crate) fn notify(&self, id: InvocationId, attempt: u32, index: u32, entry: JournalRow) {
        if let Some(slot) = self.current(id, attempt) {
            slot.seen.set(slot.seen.get().max(index.saturating_add(1)));
            slot.push(JournalEvent::Notified { index, entry });
        }
    }

    pub(crate) fn appended(&self, id: InvocationId, attempt: u32) {
        if let Some(slot) = self.current(id, attempt) {
            slot.push(JournalEvent::Appended);
        }
    }

    fn finish(&self, attempt: &AttemptRef, drain_mode: DrainMode) {
        let Some(slot) = self.current(attempt.id, attempt.attempt) else {
            // The attempt has ended, or has never begun.
            return submit_in_background(&self.env, attempt.give_way(None));
        };
        slot.drain_mode.set(slot.drain_mode.get().max(Some(drain_mode)));
        slot.wake();
    }

    /// Returns the results that an invocation awaits, or `None` if it is running or not on this shard.
    pub(crate) fn waiting(&self, id: InvocationId) -> Option<Awaiting> {
        let slot = self.running.borrow().get(&id).map(Rc::clone)?;
        let attempt = slot.attempt.borrow();
        attempt.as_ref()?.waiting()
    }

    pub(crate) fn contains(&self, id: InvocationId) -> bool {
        self.running.borrow().contains_key(&id)
    }

    /// Polls all attempts, so that idle ones notice that their slots are needed.
    pub(crate) fn wake_all(&self) {
        let mut slots: Vec<_> = self.running.borrow().values().cloned().collect();
        // Sort to keep simulations deterministic.
        slots.sort_unstable_by_key(|slot| slot.reference.id);
        slots.iter().for_each(|slot| slot.wake());
    }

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
        // Sort to keep simulations deterministic.
        slots.sort_unstable_by_key(|(id, _)| *id);
        for (_, slot) in slots {
            slot.end();
        }
        self.count();
    }

    fn current(&self, id: InvocationId, attempt: u32) -> Option<Rc<AttemptSlot>> {
        self.running.borrow().get(&id).filter(|slot| slot.reference.attempt == attempt).map(Rc::clone)
    }

    fn count(&self) {
        set_active(&self.env, &self.running);
    }
}

/// Removes the slot, unless a newer attempt has replaced it.
fn forget(running: &RunningAttempts, id: InvocationId, slot: &Rc<AttemptSlot>) {
    let mut running = running.borrow_mut();
    if running.get(&id).is_some_and(|known| Rc::ptr_eq(known, slot)) {
        running.remove(&id);
    }
}

fn set_active<P: Port>(env: &Env<P>, running: &RunningAttempts) {
    if env.is_abandoned() {
        return;
    }
    let active = running.borrow().len();
    let before = env.flows_counted.swap(active, Ordering::Relaxed);
    // The threads of a shard share one gauge.
    #[expect(clippy::cast_precision_loss, reason = "counts of tasks in memory")]
    env.metrics.flows_active.increment(active as f64 - before as f64);
}

fn begin<P: Port>(env: &Env<P>, start: StartAttempt) -> Result<Guarded<Box<dyn Execution>>, AttemptFault> {
    let StartAttempt {
        work,
        attempt,
        failures,
        last_failure,
        retries,
        handled_len,
        lost_len,
        level,
        journal,
        stored,
        fields,
        collections,
        latest,
        version,
        idempotency_key,
        weight,
        ..
    } = start;
    let target = work.target;
    let service = env.code(&target.service, &target.handler, version.as_deref())?;
    let handler = service.resolve(&target).map_err(AttemptFault::missing)?;
    argument::check(&service, handler, &target, &work.input)?;
    let shared = target.access() == Access::Shared;
    let clock = Rc::clone(&env.clock);
    let id = work.id;
    let other_waits = other_waits(env, id, &target);
    let caller_check = authorize::caller_check(env, &target, &work.headers);
    let key = target.key;
    let start = AttemptStart {
        key,
        shared,
        fields,
        failures,
        idempotency_key,
        weight,
        ..AttemptStart::new(id, journal, clock)
    };
    if let Some(remote) = service.executable.remote() {
        let span = TraceContext::of(&work.headers).map(|it| it.traceparent(it.attempt_span(id, attempt)));
        let attempt = remote.begin(start, stored.as_ref(), handler, span);
        return attempt.map(Guarded::new).map_err(|reason| AttemptFault::error(Failure::new(500, reason)));
    }
    let start = AttemptStart {
        stored,
        collections,
        latest,
        queries: Some(Rc::clone(&env.queries)),
        incarnation: work.incarnation,
        handled_len,
        lost_len,
        level: FeatureLevel(level),
        last_failure,
        retry: Some(service.options(handler).retry_policy(env.settings.retry)),
        retries,
        state_bytes_max: Some(env.settings.cluster_rules.state_bytes_max()),
        ..start
    };
    let load = || Attempt::start(start, &service.executable, handler);
    match marker::in_phase(CodePhase::Load, || catch(load)) {
        Ok(Ok(mut attempt)) => {
            if !other_waits.is_empty() {
                attempt.set_other_waits(other_waits);
            }
            if let Some(check) = caller_check {
                attempt.set_caller_check(check);
            }
            Ok(Guarded::new(Box::new(attempt)))
        }
        Ok(Err(AttemptError::State(error))) if needs_other_code(&error) => Err(AttemptFault::state(&error)),
        Ok(Err(error)) => {
            let failure = error.failure();
            let failure = Failure { message: format!("AB{:04}: {}", failure.code, failure.message), ..failure };
            Err(AttemptFault::mismatch(failure))
        }
        Err(panic) => Err(AttemptFault::panic(panic)),
    }
}

/// Returns the known conditions of the object whose key the flow `id` has got, without that of its own last wait.
#[inline]
fn other_waits<P: Port>(env: &Env<P>, id: InvocationId, target: &Target) -> Vec<(WaitId, WaitCondition)> {
    let conditions = &env.settings.conditions;
    if conditions.is_empty() {
        return Vec::new();
    }
    let Some(object) = target.exclusive_object() else { return Vec::new() };
    conditions.remove(&object, id);
    conditions.of(&object)
}

/// Submits a request that must not be lost while this node leads, and retries it in the background.
pub(crate) fn submit_in_background<P: Port>(env: &Rc<Env<P>>, mut request: HostRequest) {
    loop {
        match env.submit(request) {
            Err(refused) if refused.refusal != Refusal::ShuttingDown => request = refused.request,
            _ => return,
        }
        if !env.is_aside() {
            break;
        }
        std::thread::sleep(RETRY_MIN);
    }
    let env = Rc::clone(env);
    actix::spawn(async move {
        tokio::time::sleep(RETRY_MIN).await;
        submit_with_retries(&env, request, || true).await;
    });
}

/// Submits a request, retrying while the partition's queue is full and `wanted` holds. Returns
/// whether it was submitted.
async fn submit_with_retries<P: Port>(env: &Env<P>, mut request: HostRequest, wanted: impl Fn() -> bool) -> bool {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        match env.submit(request) {
            Ok(()) => return true,
            // The next leader restarts the work from the log.
            Err(refused) if refused.refusal == Refusal::ShuttingDown => return false,
            Err(refused) => request = refused.request,
        }
        tokio::time::sleep(backoff.next_pause()).await;
        if !wanted() {
            return false;
        }
    }
}
