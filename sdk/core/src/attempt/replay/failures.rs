//! Retryable failures of steps.
//!
//! A failed step stays pending while other steps are running, so their results reach the journal. No new step starts
//! meanwhile. Cancellations and timeouts still reach the code, and a failure is void once the code no longer waits for
//! its step.
//!
//! That holds only for a failure that ends the flow, because [`super::retries`] schedules the others. An attempt
//! without a retry policy ends at every failure, and the counts of its steps travel in the metadata of that failure.

use std::collections::BTreeMap;

use abide_model::command::Next;
use abide_model::protocol::{Failure, Metadata, NotificationId};
use abide_model::retries::COUNTED_STEPS_MAX;

use super::{AttemptFailure, Replay};
use crate::attempt::STEP_FAILURES_METADATA;

#[derive(Default)]
pub(super) struct StepFailures {
    /// Failed executions, by completion id.
    counts: BTreeMap<u32, u32>,
    /// Failed attempts since the last stored entry. Used for every step if the previous attempt left no counts.
    fallback: u32,
    /// The failures of this attempt and the decisions of the steps' own policies, by completion id.
    pending: BTreeMap<u32, AttemptFailure>,
    /// Whether a running step was polled since the last probe. A step that the code does not poll would never finish.
    polled_running: bool,
    /// The number of running steps at the last probe. `None` if a result was revealed since.
    probed_at: Option<usize>,
    /// The count of the step that failed the attempt.
    reported: Option<u32>,
}

impl StepFailures {
    pub(super) fn new(fallback: u32) -> Self {
        Self { fallback, ..Self::default() }
    }

    pub(super) fn restore(&mut self, counts: BTreeMap<u32, u32>) {
        *self = Self { counts, ..Self::default() };
    }

    pub(super) fn set_reported(&mut self, count: u32) {
        self.reported = Some(count);
    }

    pub(super) fn expire_probe(&mut self) {
        self.probed_at = None;
    }

    pub(super) fn progressed(&mut self) {
        self.fallback = 0;
    }
}

impl Replay {
    /// Continues the counts in `previous`, the failure of the last attempt.
    pub(super) fn restore_failures(&mut self, previous: &Failure) {
        if let Some(counts) = previous.fact(STEP_FAILURES_METADATA).and_then(|json| serde_json::from_str(json).ok()) {
            self.failures.restore(counts);
        }
    }

    /// Counts a failed execution of a step, and returns the step's total.
    pub(crate) fn count_failure(&mut self, completion: u32) -> u32 {
        let count = self.failures.counts.entry(completion).or_insert(self.failures.fallback);
        *count = count.saturating_add(1);
        *count
    }

    /// Fails the attempt once the running steps have ended.
    pub(super) fn fail_step(&mut self, completion: u32, failure: Failure, next: Option<Next>) {
        self.failures.pending.insert(completion, AttemptFailure { failure, next });
    }

    pub(crate) fn set_polled_running(&mut self) {
        self.failures.polled_running = true;
        self.permits.polls.set_polled_running();
    }

    /// Wakes the steps after a failure or before a stop, so the next poll shows whether the code still awaits a running
    /// one. Returns whether to poll.
    ///
    /// The answer holds until a result is revealed or a step stops. A probe at every poll would wake the task forever.
    pub(in crate::attempt) fn probe_running_steps(&mut self) -> bool {
        let now = Some(self.steps.running());
        if self.steps.running() == 0
            || self.failures.probed_at == now
            || !(self.has_failed_step() || self.has_waiting_retry() || self.postponed.has_any)
        {
            return false;
        }
        self.failures.probed_at = now;
        self.failures.polled_running = false;
        self.ops.wake_steps();
        true
    }

    /// Returns whether the latest probe has found running steps, and the code has polled none of them.
    pub(super) fn has_left_running_steps(&self) -> bool {
        self.runs_step() && self.failures.probed_at == Some(self.steps.running()) && !self.failures.polled_running
    }

    pub(super) fn has_failed_step(&self) -> bool {
        self.failures.pending.keys().any(|completion| self.is_open(*completion))
    }

    pub(super) fn is_open(&self, completion: u32) -> bool {
        self.ops.pending_on(&NotificationId::Completion(completion)).is_some()
    }

    /// Returns the failure of the attempt, if a step has failed and no other can still finish.
    ///
    /// Among several failures a pause wins, then the handler's policy, then the longest delay.
    pub(in crate::attempt) fn step_failure(&mut self) -> Option<AttemptFailure> {
        if self.failures.polled_running && self.steps.running() > 0 {
            self.store_retries();
            return None;
        }
        if self.has_waiting_retry() && !self.has_failed_step() {
            return self.back_off();
        }
        let StepFailures { counts, pending, .. } = &self.failures;
        let open = pending.iter().filter(|(completion, _)| self.is_open(**completion));
        let (completion, decided) = open.max_by_key(|(completion, failed)| match &failed.next {
            Some(Next::RetryAfter(ms)) => (0, *ms),
            None => (1, counts.get(completion).copied().map_or(0, u64::from)),
            Some(Next::Pause(_) | Next::Fail(_)) => (2, 0),
        })?;
        let mut decided = decided.clone();
        let kept = counts.iter().filter(|(completion, _)| self.is_open(**completion)).take(COUNTED_STEPS_MAX);
        let value = serde_json::to_string(&kept.collect::<BTreeMap<_, _>>()).expect("integers serialize");
        decided.failure.metadata.push(Metadata { key: STEP_FAILURES_METADATA.to_owned(), value });
        self.failures.reported = counts.get(completion).copied();
        Some(decided)
    }

    pub(in crate::attempt) fn reported_failures(&self) -> Option<u32> {
        self.failures.reported
    }
}
