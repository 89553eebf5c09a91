//! The loop of a world, which polls the test, the handlers and the driver on one thread.
//!
//! Tokio's clock is paused, and jumps to the next timer when no task can run.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use abide_model::id::Millis;
use tokio::task::LocalSet;
use tokio::time::{Instant, Sleep, sleep};

use super::machine::{Stepped, WorldPlan};
use super::observer::{CancelPoint, FlowObserver};
use super::shared::Shared;
use super::{Crash, Inner, World, stuck};
use crate::clock;

/// A test is stuck after this much idle time. Only the driver's timers can be longer, and they are checked separately.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// A test without its type, so that the loop and Tokio's runtime are compiled once instead of once per test.
pub(super) type BoxedTest<'a> = Box<dyn FnOnce(World) -> Pin<Box<dyn Future<Output = ()> + 'a>> + 'a>;

/// Returns a test that runs `test` and stores its result in `value`.
pub(super) fn boxed<'a, T>(test: impl AsyncFnOnce(World) -> T + 'a, value: &'a mut Option<T>) -> BoxedTest<'a> {
    Box::new(move |world| Box::pin(async move { *value = Some(test(world).await) }))
}

pub(super) struct RunResult<T> {
    pub(super) result: Result<T, Failed>,
    pub(super) trace: String,
    /// Synced batches of the log.
    pub(super) commits: u64,
    /// The points at which a repetition can cancel a flow.
    pub(super) cancel_points: Vec<CancelPoint>,
}

pub(super) enum Failed {
    Panic(Box<dyn Any + Send>),
    /// The test can make no progress. The text lists the blocked invocations.
    Stuck(String),
}

/// Runs `body` in a new world, on this thread.
pub(super) fn run<T>(
    plan: WorldPlan,
    epoch: Millis,
    passes_max: u64,
    crashes: Vec<Crash>,
    cancel_at: Option<CancelPoint>,
    body: impl AsyncFnOnce(World) -> T,
) -> RunResult<T> {
    let shared = Shared::new(plan.seed, crashes);
    let observer = Rc::new(FlowObserver::new(Arc::clone(&shared), cancel_at));
    let _installed = abide_sdk::host::observer::install(observer.clone());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without I/O always starts");
    let result = {
        let shared = Arc::clone(&shared);
        // Unwinding is safe, because any inconsistent state is dropped with the world.
        catch_unwind(AssertUnwindSafe(move || {
            LocalSet::new().block_on(&runtime, async move {
                let _clock = clock::follow_tokio(epoch);
                let inner = Inner::new(shared, plan, epoch);
                inner.machine.borrow_mut().start();
                let body = body(World { inner: Rc::clone(&inner) });
                let result = live(&inner, passes_max, body).await;
                inner.machine.borrow_mut().end();
                result
            })
        }))
    };
    let result = match result {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(report)) => Err(Failed::Stuck(report)),
        Err(panic) => Err(Failed::Panic(panic)),
    };
    RunResult { result, trace: shared.trace_text(), commits: shared.commits(), cancel_points: observer.cancel_points() }
}

/// Runs the test until it ends or is stuck.
async fn live<T>(inner: &Inner, passes_max: u64, body: impl Future<Output = T>) -> Result<T, String> {
    let mut body = pin!(body);
    let for_body = Alarm::new();
    let for_handlers = Alarm::new();
    let mut timer = pin!(sleep(Duration::ZERO));
    let mut stall = StallDetector::new();
    // Polls in a row that found nothing to do.
    let mut idle = 0;
    poll_fn(|cx| {
        inner.shared.set_root(cx.waker());
        idle += 1;
        if let Some(waker) = for_body.take(cx) {
            idle = 0;
            stall.restart();
            if let Poll::Ready(value) = body.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Poll::Ready(Ok(value));
            }
        }
        let mut machine = inner.machine.borrow_mut();
        if let Some(span) = inner.crash.take() {
            machine.crash_for(span);
            for_handlers.ring();
        }
        if let Some(waker) = for_handlers.take(cx) {
            idle = 0;
            machine.run_handlers(&mut Context::from_waker(&waker));
        }
        let mut due = machine.time_to_step();
        if let Some(wait) = due.filter(|wait| !wait.is_zero()) {
            timer.as_mut().reset(Instant::now() + wait);
            if timer.as_mut().poll(cx).is_ready() {
                due = Some(Duration::ZERO);
            }
        }
        if due == Some(Duration::ZERO) {
            idle = 0;
            if machine.step() == Stepped::Crashed {
                for_handlers.ring();
            }
            stall.passes += 1;
            if stall.passes > passes_max && inner.advancing.get() == 0 {
                return Poll::Ready(Err(stuck::report(machine.driver(), &stuck::Cause::Busy(passes_max))));
            }
            // Yield after each step, so that the tasks it woke run first.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if stall.is_over(cx) {
            let nothing_due = due.is_none() && inner.advancing.get() == 0;
            if nothing_due && !stall.was_disturbed() {
                return Poll::Ready(Err(stuck::report(machine.driver(), &stuck::Cause::Still)));
            }
            stall.rearm();
            cx.waker().wake_by_ref();
        }
        if !inner.settling.borrow().is_empty() {
            // The test's tasks run between two polls and may create more work.
            if idle >= 2 {
                inner.settling.take().into_iter().for_each(Waker::wake);
            } else {
                cx.waker().wake_by_ref();
            }
        }
        Poll::Pending
    })
    .await
}

/// Detects a stuck test.
struct StallDetector {
    timer: Pin<Box<Sleep>>,
    /// Driver passes since the test was last polled.
    passes: u64,
    /// The count when the timer was set.
    passes_before: u64,
}

impl StallDetector {
    fn new() -> Self {
        Self { timer: Box::pin(sleep(FOREVER)), passes: 0, passes_before: 0 }
    }

    fn restart(&mut self) {
        self.passes = 0;
        self.rearm();
    }

    fn rearm(&mut self) {
        self.passes_before = self.passes;
        self.timer.as_mut().reset(Instant::now() + FOREVER);
    }

    fn is_over(&mut self, cx: &mut Context<'_>) -> bool {
        self.timer.as_mut().poll(cx).is_ready()
    }

    /// Returns whether the driver ran since the timer was set.
    fn was_disturbed(&self) -> bool {
        self.passes != self.passes_before
    }
}

/// A waker that records its wakeup, so that the loop polls only woken futures. It starts out woken.
struct Alarm {
    rung: AtomicBool,
    root: Mutex<Option<Waker>>,
}

impl Alarm {
    fn new() -> Arc<Self> {
        Arc::new(Self { rung: AtomicBool::new(true), root: Mutex::new(None) })
    }

    fn ring(&self) {
        self.rung.store(true, Ordering::Relaxed);
    }

    /// Returns the waker to poll with, if it was woken since the last call.
    fn take(self: &Arc<Self>, cx: &Context<'_>) -> Option<Waker> {
        if !self.rung.swap(false, Ordering::Relaxed) {
            return None;
        }
        let mut root = self.root.lock().unwrap_or_else(PoisonError::into_inner);
        if !root.as_ref().is_some_and(|root| root.will_wake(cx.waker())) {
            *root = Some(cx.waker().clone());
        }
        Some(Waker::from(Arc::clone(self)))
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.ring();
        let root = self.root.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(root) = root {
            root.wake();
        }
    }
}
