//! Measures how long steps take, so that a stopping node postpones only those that are unlikely to end in time.
//!
//! Steps are of one *kind* if they have the same handler, and the same name apart from digits. Only a hash of the name
//! is stored, because a name may contain data that an erasure must remove.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_model::command::Target;
use abide_model::handover::{InterruptReason, InterruptedSteps};
use abide_model::id::{InvocationId, Millis};
use abide_sdk::host::monitor::{StepMonitor, StepRun};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Containment;
use crate::rotation::GroupId;

/// Steps that end within this time may start at any moment of a stop.
pub const SHORT_STEP_TIME: Duration = Duration::from_secs(1);
/// The finished steps of each kind that an estimate uses.
const RECENT_STEPS_MAX: usize = 16;
/// Kinds of one handler. Further names, such as those with an id in them, share [`OTHER_KIND`].
const KINDS_MAX: usize = 32;
const OTHER_KIND: u64 = 0;
/// A kind needs more time than is left if more than one in this many of its steps do.
const TOLERATED_ONE_IN: usize = 8;
/// A running step may take this many times its age. Its age is only a lower bound.
const AGE_FACTOR: u32 = 4;

/// The time that a stopping node grants to new work.
#[derive(Clone, Copy, Debug)]
pub struct TimeLeft {
    /// The time until the node interrupts its steps.
    pub at_most: Duration,
    /// Longer steps are postponed, unless a timeout is running for them.
    pub for_steps: Duration,
    /// Calls of handlers with longer steps are refused.
    pub for_calls: Duration,
}

/// The running steps for which a stopping node waits.
#[derive(Debug, Default)]
pub struct AwaitedSteps {
    /// Whether one of them began before [`StepTimes::mark`].
    pub has_marked: bool,
    /// `Service/handler` for each step that is marked, or takes longer than [`SHORT_STEP_TIME`].
    pub handlers: Vec<String>,
}

/// The durations of the steps on one node.
#[derive(Default)]
pub struct StepTimes {
    is_stopping: AtomicBool,
    awaits_restart: AtomicBool,
    state: Mutex<KnownSteps>,
}

#[derive(Default)]
struct KnownSteps {
    handlers: BTreeMap<GroupId, HandlerSteps>,
    /// The number of steps that have started.
    started: u64,
    /// The value of `started` at the mark.
    marked: u64,
}

struct HandlerSteps {
    /// `Service/handler`.
    name: String,
    kinds: BTreeMap<u64, StepKind>,
    refuses_calls: bool,
}

#[derive(Default)]
struct StepKind {
    /// Newest last.
    recent: VecDeque<Duration>,
    /// The start of each running step, by its number.
    running: BTreeMap<u64, Instant>,
    started: u64,
    is_postponed: bool,
    /// [`TimeLeft::for_steps`], once the node stops.
    time_left: Option<Duration>,
    cannot_finish: bool,
}

impl StepTimes {
    pub fn begin_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    #[must_use]
    #[inline]
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Marks the running steps. `awaits_restart` says that no other node takes over this node's flows.
    pub fn mark(&self, awaits_restart: bool) {
        self.awaits_restart.store(awaits_restart, Ordering::Relaxed);
        let mut known = self.state.lock();
        known.marked = known.started;
    }

    /// Decides which steps and calls still have time. The decisions hold until the next call.
    pub fn restrict(&self, left: TimeLeft) -> AwaitedSteps {
        let now = Instant::now();
        let mut known = self.state.lock();
        let marked = known.marked;
        let mut awaited = AwaitedSteps::default();
        for handler in known.handlers.values_mut() {
            let most_started = handler.kinds.values().map(|kind| kind.started).max().unwrap_or(0);
            handler.refuses_calls = false;
            for kind in handler.kinds.values_mut() {
                kind.is_postponed = kind.needs_more_than(left.for_steps, now);
                kind.time_left = Some(left.for_steps);
                kind.cannot_finish = kind.needs_more_than(left.at_most, now);
                // Most calls never reach a rare step.
                let is_common = 2 * kind.started >= most_started;
                handler.refuses_calls |= is_common && kind.needs_more_than(left.for_calls, now);

                let is_long = kind.needs_more_than(SHORT_STEP_TIME, now);
                for (number, since) in &kind.running {
                    let is_marked = *number < marked;
                    awaited.has_marked |= is_marked;
                    if is_marked || is_long || now - *since > SHORT_STEP_TIME {
                        awaited.handlers.push(handler.name.clone());
                    }
                }
            }
        }
        awaited
    }

    /// Returns whether the node stops, and a new call of `target` is unlikely to get its result.
    #[must_use]
    #[inline]
    pub fn refuses_call(&self, target: &Target) -> bool {
        self.is_stopping() && self.check(group_of(target), |handler| handler.refuses_calls)
    }

    /// Returns whether the node stops, and postpones any step of `target`.
    #[inline]
    pub(crate) fn postpones_any(&self, target: &Target) -> bool {
        let has_postponed = |handler: &HandlerSteps| handler.kinds.values().any(|kind| kind.is_postponed);
        self.is_stopping() && self.check(group_of(target), has_postponed)
    }

    /// Returns `false` for a handler that has started no step.
    fn check(&self, group: GroupId, condition: impl FnOnce(&HandlerSteps) -> bool) -> bool {
        self.state.lock().handlers.get(&group).is_some_and(condition)
    }
}

impl HandlerSteps {
    fn new(target: &Target) -> Self {
        let name = format!("{}/{}", target.service, target.handler);
        Self { name, kinds: BTreeMap::new(), refuses_calls: false }
    }

    fn kind_of(&self, step: &str) -> u64 {
        // FNV-1a.
        let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
        for byte in step.bytes().filter(|byte| !byte.is_ascii_digit()) {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        if self.kinds.len() < KINDS_MAX || self.kinds.contains_key(&hash) { hash } else { OTHER_KIND }
    }
}

impl StepKind {
    fn needs_more_than(&self, time: Duration, now: Instant) -> bool {
        // The age of a young step says nothing.
        let ages = self.running.values().map(|since| now - *since).filter(|age| *age > SHORT_STEP_TIME);
        let running = ages.map(|age| age * AGE_FACTOR);
        exceeds(self.finished_estimates().chain(running), time)
    }

    /// The next step may be somewhat slower than the earlier ones.
    fn finished_estimates(&self) -> impl Iterator<Item = Duration> {
        self.recent.iter().map(|took| *took + *took / 4)
    }
}

/// Returns whether too many of `estimates` are longer than `time`.
fn exceeds(estimates: impl Iterator<Item = Duration>, time: Duration) -> bool {
    let mut known = 0;
    let mut longer = 0;
    for estimate in estimates {
        known += 1;
        longer += usize::from(estimate > time);
    }
    longer * TOLERATED_ONE_IN > known
}

fn group_of(target: &Target) -> GroupId {
    GroupId::of([&target.service, &target.handler])
}

/// Reports the steps of one attempt.
pub(crate) struct AttemptMonitor {
    containment: Containment,
    target: Rc<Target>,
    group: GroupId,
    stop_wait: Duration,
}

impl AttemptMonitor {
    pub(crate) fn new(containment: Containment, target: Rc<Target>, stop_wait: Duration) -> Self {
        Self { containment, group: group_of(&target), target, stop_wait }
    }

    fn times(&self) -> &StepTimes {
        self.containment.step_times()
    }

    /// Returns `false` unless the node stops and has seen such a step.
    fn check_kind(&self, name: &str, condition: impl FnOnce(&StepKind) -> bool) -> bool {
        let check = |handler: &HandlerSteps| handler.kinds.get(&handler.kind_of(name)).is_some_and(condition);
        self.times().is_stopping() && self.times().check(self.group, check)
    }
}

impl StepMonitor for AttemptMonitor {
    fn started(&self, name: &str) -> StepRun {
        let now = Instant::now();
        let mut known = self.times().state.lock();
        let number = known.started;
        known.started += 1;

        let handler = known.handlers.entry(self.group).or_insert_with(|| HandlerSteps::new(&self.target));
        let run = StepRun { kind: handler.kind_of(name), number };
        let kind = handler.kinds.entry(run.kind).or_default();
        kind.started += 1;
        kind.running.insert(number, now);
        run
    }

    fn ended(&self, run: StepRun) {
        let now = Instant::now();
        let mut known = self.times().state.lock();
        let Some(handler) = known.handlers.get_mut(&self.group) else { return };
        let Some(kind) = handler.kinds.get_mut(&run.kind) else { return };
        let Some(since) = kind.running.remove(&run.number) else { return };
        if kind.recent.len() == RECENT_STEPS_MAX {
            kind.recent.pop_front();
        }
        kind.recent.push_back(now - since);
    }

    fn has_time_for(&self, name: &str) -> bool {
        !self.check_kind(name, |kind| kind.is_postponed)
    }

    fn stays_postponed(&self, name: &str) -> bool {
        self.check_kind(name, |kind| kind.time_left.is_some_and(|left| exceeds(kind.finished_estimates(), left)))
    }

    fn can_finish(&self, name: &str) -> bool {
        !self.check_kind(name, |kind| kind.cannot_finish)
    }

    fn is_stopping(&self) -> bool {
        self.times().is_stopping()
    }

    fn awaits_restart(&self) -> bool {
        self.times().awaits_restart.load(Ordering::Relaxed)
    }

    fn step_time_max(&self) -> Duration {
        self.stop_wait
    }

    fn step_deadline(&self) -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(tokio::time::sleep(self.stop_wait))
    }

    /// This warning has no budget, because an operator has to check each effect.
    fn cut_off(&self, invocation: InvocationId, operation: &str, now: Millis) {
        let service = self.target.service.clone();
        let handler = self.target.handler.clone();
        let reason = InterruptReason::Cancelled;
        let target = format!("{service}/{handler}");
        tracing::warn!(%target, %invocation, "{operation} was cut off and its effect is unknown, because {}", reason.cause());
        let interrupted = InterruptedSteps { invocation, service, handler, reason, steps: None };
        self.containment.interruptions().record(interrupted, now);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn stopping_node() -> AttemptMonitor {
        let target = Target { service: "Shop".to_owned(), handler: "pay".to_owned(), ..Target::default() };
        let monitor = AttemptMonitor::new(Containment::default(), Rc::new(target), Duration::from_secs(20));
        monitor.times().begin_stop();
        monitor
    }

    async fn run(monitor: &AttemptMonitor, name: &str, millis: u64) {
        let step = monitor.started(name);
        advance(Duration::from_millis(millis)).await;
        monitor.ended(step);
    }

    fn restrict(monitor: &AttemptMonitor, seconds: u64) -> AwaitedSteps {
        let left = Duration::from_secs(seconds);
        monitor.times().restrict(TimeLeft { at_most: left, for_steps: left, for_calls: left })
    }

    #[tokio::test(start_paused = true)]
    async fn long_step_without_time_waits_and_others_go_on() {
        let monitor = stopping_node();
        run(&monitor, "upload 1", 15_000).await;
        run(&monitor, "record", 10).await;

        restrict(&monitor, 20);
        assert!(monitor.has_time_for("upload 2"));
        assert!(!monitor.times().refuses_call(&monitor.target));

        restrict(&monitor, 14);
        assert!(!monitor.has_time_for("upload 2"));
        assert!(monitor.has_time_for("record") && monitor.has_time_for("unknown"));
        assert!(monitor.times().refuses_call(&monitor.target));
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_run_of_a_short_step_is_awaited_and_postpones_nothing() {
        let monitor = stopping_node();
        monitor.started("charge");
        for _ in 0..10 {
            run(&monitor, "charge", 300).await;
        }
        monitor.started("charge");

        assert_eq!(restrict(&monitor, 5).handlers, ["Shop/pay"]);
        assert!(monitor.has_time_for("charge"));
    }

    #[tokio::test(start_paused = true)]
    async fn steps_with_ids_in_their_names_share_an_estimate() {
        let monitor = stopping_node();
        for length in 1..=2 * KINDS_MAX {
            run(&monitor, &"a".repeat(length), 15_000).await;
        }
        restrict(&monitor, 14);
        assert!(!monitor.has_time_for("b"));
        assert_eq!(monitor.times().state.lock().handlers[&monitor.group].kinds.len(), KINDS_MAX + 1);
    }

    #[tokio::test(start_paused = true)]
    async fn young_step_is_awaited_only_if_it_began_before_the_mark() {
        let monitor = stopping_node();
        let first = monitor.started("charge");
        monitor.times().mark(true);
        monitor.started("charge");
        assert!(restrict(&monitor, 20).has_marked);

        monitor.ended(first);
        assert!(restrict(&monitor, 20).handlers.is_empty());
    }
}
