//! Lists the native steps that make no progress, for the metrics and the list of problems.

use std::collections::BTreeMap;

use abide_model::id::{InvocationId, Millis};
use metrics::Gauge;
use parking_lot::Mutex;

use super::Containment;
use crate::metrics::silent_steps;

#[derive(Clone, Debug)]
pub struct SilentStep {
    pub invocation: InvocationId,
    pub service: String,
    pub handler: String,
    pub name: String,
    /// The time of the flow's latest progress.
    pub since: Millis,
}

/// The key is an invocation and its attempt, so the attempt slots bound the list.
pub(super) type SilentSteps = Mutex<BTreeMap<(InvocationId, u32), SilentStep>>;

/// Lists a step until it is dropped.
pub(crate) struct SilentListing {
    containment: Containment,
    key: (InvocationId, u32),
    gauge: Gauge,
}

impl Containment {
    #[must_use]
    pub fn silent_steps(&self) -> Vec<SilentStep> {
        self.0.silent_steps.lock().values().cloned().collect()
    }

    pub(crate) fn list_silent(&self, step: SilentStep, attempt: u32) -> SilentListing {
        let key = (step.invocation, attempt);
        let gauge = silent_steps(&step.service, &step.handler);
        gauge.increment(1);
        self.0.silent_steps.lock().insert(key, step);
        SilentListing { containment: self.clone(), key, gauge }
    }
}

impl Drop for SilentListing {
    fn drop(&mut self) {
        self.containment.0.silent_steps.lock().remove(&self.key);
        self.gauge.decrement(1);
    }
}
