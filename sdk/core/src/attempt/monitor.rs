//! Shows the host which steps run, so that a stopping node can decide which further ones may start.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use abide_model::id::{InvocationId, Millis};

/// Time between two reviews of the steps that wait during a stop or a handover.
pub const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

/// Identifies one run of a step for its [`StepMonitor`].
#[derive(Clone, Copy, Debug)]
pub struct StepRun {
    /// The same for steps that probably take a similar time.
    pub kind: u64,
    pub number: u64,
}

/// The host's view of the steps of one attempt.
pub trait StepMonitor {
    fn started(&self, name: &str) -> StepRun;

    fn ended(&self, run: StepRun);

    /// Returns `false` if the node stops, and does not want to wait for such a step.
    fn has_time_for(&self, name: &str) -> bool;

    /// Returns whether finished steps show that there is no time for this one. A verdict that rests on the ages of
    /// running steps may change when those end.
    fn stays_postponed(&self, name: &str) -> bool;

    /// Returns `false` if the step is unlikely to end even if the node waits for as long as it may.
    fn can_finish(&self, name: &str) -> bool;

    fn is_stopping(&self) -> bool;

    /// Returns whether the node stops without a successor, so that the next attempt follows only after its restart.
    fn awaits_restart(&self) -> bool;

    /// Returns the time in which running steps are expected to end.
    fn step_time_max(&self) -> Duration;

    /// Returns a timer of [`StepMonitor::step_time_max`].
    fn step_deadline(&self) -> Pin<Box<dyn Future<Output = ()>>>;

    /// Reports a step or a call whose outcome a cancellation has stopped waiting for.
    fn cut_off(&self, invocation: InvocationId, operation: &str, now: Millis);
}

/// Counts as a running step until it is dropped.
pub struct MonitoredStep {
    monitor: Rc<dyn StepMonitor>,
    run: StepRun,
}

impl MonitoredStep {
    #[must_use]
    pub fn start(monitor: &Rc<dyn StepMonitor>, name: &str) -> Self {
        Self { monitor: Rc::clone(monitor), run: monitor.started(name) }
    }
}

impl Drop for MonitoredStep {
    fn drop(&mut self) {
        self.monitor.ended(self.run);
    }
}
