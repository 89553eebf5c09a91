//! The code of flow steps, and the check that it stops with its attempt (invariant I22).
//!
//! Handlers have no reference to the run, so the state is thread-local. A run stays on one thread.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use abide::StepError;
use abide_model::effect::Effect;
use abide_model::id::InvocationId;
use tokio::time::sleep;

use crate::canary::Canary;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, check};

/// The number of times that a step wakes up.
const WAKEUPS: u32 = 5;
/// Wakeups that may follow an abort, because the abort reaches the handlers asynchronously.
const LATE_WAKEUPS_MAX: u32 = 2;

thread_local! {
    static STEPS: RefCell<StepTracker> = RefCell::default();
}

#[derive(Default)]
struct StepTracker {
    scenario: Scenario,
    rng: Rng,
    /// The machine whose handlers are running.
    place: usize,
    aborted: BTreeSet<(usize, InvocationId)>,
    runaway: Option<InvocationId>,
}

pub(crate) fn reset(scenario: Scenario) {
    STEPS.set(StepTracker { scenario, rng: Rng::stream(scenario.seed, "steps"), ..StepTracker::default() });
}

pub(crate) fn stop_failing() {
    STEPS.with_borrow_mut(|steps| steps.scenario.handler_failure = 0);
}

pub(crate) fn enter(place: usize) {
    STEPS.with_borrow_mut(|steps| steps.place = place);
}

/// Returns the machine whose handlers are running.
pub(crate) fn place() -> usize {
    STEPS.with_borrow(|steps| steps.place)
}

pub(crate) fn observe(place: usize, effect: &Effect) {
    STEPS.with_borrow_mut(|steps| match effect {
        Effect::Abort { invocation, .. } => steps.aborted.insert((place, *invocation)),
        Effect::Start { invocation } => steps.aborted.remove(&(place, *invocation)),
        _ => false,
    });
}

pub(crate) fn verdict() -> Check {
    let runaway = STEPS.with_borrow(|steps| steps.runaway);
    check(runaway.is_none(), Invariant::I22Stopped, || format!("a step of {runaway:?} kept running after its abort"))
}

pub(crate) fn has(canary: Canary) -> bool {
    STEPS.with_borrow(|steps| steps.scenario.has(canary))
}

/// Returns a new number for the result of a step.
pub(crate) fn draw() -> u64 {
    STEPS.with_borrow_mut(|steps| steps.rng.next())
}

fn fails() -> bool {
    STEPS.with_borrow_mut(|steps| steps.rng.chance(steps.scenario.handler_failure))
}

pub(crate) fn panic_sometimes() {
    if fails() {
        panic_silently();
    }
}

pub(crate) fn panic_silently() -> ! {
    std::panic::resume_unwind(Box::new("injected panic"))
}

/// Works for `span` and returns a new number each time, so that a second execution is visible.
pub(crate) async fn run(id: InvocationId, span: Duration) -> Result<u64, StepError> {
    if has(Canary::IgnoreAbort) {
        tokio::task::spawn_local(work(id, span));
    }
    work(id, span).await;
    panic_sometimes();
    if fails() {
        return Err(std::io::Error::other("injected failure").into());
    }
    Ok(draw())
}

async fn work(id: InvocationId, span: Duration) {
    let mut late_wakeups = 0;
    for _ in 0..WAKEUPS {
        sleep(span / WAKEUPS).await;
        STEPS.with_borrow_mut(|steps| {
            late_wakeups += u32::from(steps.aborted.contains(&(steps.place, id)));
            if late_wakeups > LATE_WAKEUPS_MAX {
                steps.runaway = Some(id);
            }
        });
    }
}
