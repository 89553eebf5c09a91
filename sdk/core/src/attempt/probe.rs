//! Shows another thread which step a thread is executing, so that the host can detect a step that blocks.

use std::cell::OnceCell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::id::InvocationId;

use crate::polling::{StepScope, enter_step};

thread_local! {
    static PROBE: OnceCell<StepProbe> = const { OnceCell::new() };
}

/// Observes the steps of one thread. Clones share the observation.
#[derive(Clone, Default)]
pub struct StepProbe(Arc<Mutex<StepPoll>>);

/// The latest call into the code of a step.
#[derive(Default)]
struct StepPoll {
    serial: u64,
    /// `None` once the call has returned.
    invocation: Option<InvocationId>,
    step: String,
}

impl StepProbe {
    /// Observes the current thread from now on, unless another probe does.
    pub fn attach(self) {
        PROBE.with(|probe| drop(probe.set(self)));
    }

    /// Returns the serial number, invocation and step name of the call in progress.
    #[must_use]
    pub fn current(&self) -> Option<(u64, InvocationId, String)> {
        let poll = self.lock();
        Some((poll.serial, poll.invocation?, poll.step.clone()))
    }

    fn lock(&self) -> MutexGuard<'_, StepPoll> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends the observation, also after a panic.
pub(crate) struct ObservedStep {
    _scope: StepScope,
}

impl Drop for ObservedStep {
    fn drop(&mut self) {
        PROBE.with(|probe| {
            if let Some(probe) = probe.get() {
                probe.lock().invocation = None;
            }
        });
    }
}

/// Marks the code of `step` until the result is dropped. The probe of this thread observes it, if there is one.
pub(crate) fn observe(invocation: InvocationId, step: &str) -> ObservedStep {
    PROBE.with(|probe| {
        if let Some(probe) = probe.get() {
            let mut poll = probe.lock();
            poll.serial += 1;
            poll.invocation = Some(invocation);
            step.clone_into(&mut poll.step);
        }
    });
    ObservedStep { _scope: enter_step() }
}
