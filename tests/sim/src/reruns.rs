//! Checks that each repetition of a step of `app::haul` has a cause (invariant I48).
//!
//! The causes are a failure of the step, the end of its process, and the interruptions that the model finds in the log.
//! A scenario without faults allows no repetition. Like `steps`, this keeps its state in the thread.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use abide_model::id::InvocationId;

use crate::counts::EventCounts;
use crate::model::Model;
use crate::steps;
use crate::violation::{Check, Invariant, check};

thread_local! {
    static RERUNS: RefCell<RerunTracker> = RefCell::default();
}

#[derive(Default)]
struct RerunTracker {
    /// By invocation and the number of the step.
    steps: BTreeMap<(InvocationId, u64), StepRuns>,
    /// The steps that have started again since the last pass.
    unchecked: Vec<(InvocationId, u64)>,
}

#[derive(Debug, Default)]
struct StepRuns {
    starts: usize,
    failures: usize,
    lost_processes: usize,
    /// The machines whose current process has started the step.
    places: BTreeSet<usize>,
}

pub(crate) fn reset() {
    RERUNS.take();
}

pub(crate) fn note_start(id: InvocationId, number: u64) {
    RERUNS.with_borrow_mut(|tracker| {
        let runs = tracker.steps.entry((id, number)).or_default();
        runs.starts += 1;
        runs.places.insert(steps::place());
        if runs.starts > 1 {
            tracker.unchecked.push((id, number));
        }
    });
}

pub(crate) fn note_failure(id: InvocationId, number: u64) {
    RERUNS.with_borrow_mut(|tracker| tracker.steps.entry((id, number)).or_default().failures += 1);
}

pub(crate) fn note_exit(place: usize) {
    RERUNS.with_borrow_mut(|tracker| {
        for runs in tracker.steps.values_mut() {
            runs.lost_processes += usize::from(runs.places.remove(&place));
        }
    });
}

pub(crate) fn check_causes(model: &Model, has_faults: bool, counts: &mut EventCounts) -> Check {
    RERUNS.with_borrow_mut(|tracker| {
        for (id, number) in std::mem::take(&mut tracker.unchecked) {
            counts.count("repeated steps");
            let runs = &tracker.steps[&(id, number)];
            let interruptions = model.interruption_count(id);
            let causes = if has_faults { runs.failures + runs.lost_processes + interruptions } else { 0 };
            check(runs.starts <= 1 + causes, Invariant::I48Reruns, || {
                format!("a step of {id} ran again after {interruptions} interruptions in the log: {runs:?}")
            })?;
        }
        Ok(())
    })
}
