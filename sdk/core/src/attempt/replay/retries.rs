//! The due times of failed steps.
//!
//! A step's action runs once per attempt, so a retry needs a new one. The attempt ends when only failed steps and
//! operations of the partition are left, and reports both. The earliest due time or result starts the next attempt,
//! in which the other failed steps keep waiting.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::command::Next;
use abide_model::id::Millis;
use abide_model::limits::FAILURE_MESSAGE_BYTES_MAX;
use abide_model::protocol::{Code, Failure, Metadata, NotificationId, REQUESTED_WAIT_METADATA, RawMessage};
use abide_model::retries::{COUNTED_STEPS_MAX, RetryWake, SHARED_RETRIES_MAX, StepRetries, StepRetry};
use abide_model::table::Awaiting;

use super::{AttemptFailure, OpId, Replay};
use crate::retry_after::RetryAfter;

/// Replaces a failure's text that the row had no room for.
const OMITTED_MESSAGE: &str = "a step has failed in an earlier attempt";

/// Time after a failure during which other steps still start, in ms. Only the end of the attempt shows it to operators.
const UNREPORTED_MS_MAX: u64 = 60_000;

/// The retries that a failed attempt passes on.
pub struct RetryReport {
    /// The host sets [`RetryWake::seen`].
    pub retries: Box<StepRetries>,
    /// Whether the attempt ends only for the failures of earlier ones.
    pub is_repeated: bool,
}

/// The failed steps of a flow. An attempt allocates it with the first one.
#[derive(Default)]
pub(super) struct RetrySchedule {
    /// By completion id.
    steps: BTreeMap<u32, StepRetry>,
    /// The due times and completion ids of the steps that have failed in this attempt.
    failed: BTreeSet<(u64, u32)>,
    /// Likewise, for the steps that have failed earlier and were polled before their time.
    deferred: BTreeSet<(u64, u32)>,
    /// The times from which each of `failed` needs the next attempt, with its completion id.
    deadlines: BTreeSet<(u64, u32)>,
    /// The completion ids of the failures that the partition does not have yet.
    unstored: Vec<u32>,
    /// The completion ids of the timeouts that a panic has dropped.
    unwound: Vec<u32>,
    report: Option<RetryReport>,
}

impl Replay {
    pub(super) fn restore_retries(&mut self, earlier: StepRetries) {
        let steps = restored(earlier.steps);
        self.failures.restore(steps.values().map(|step| (step.completion, step.failures)).collect());
        self.retries.get_or_insert_default().steps = steps;
    }

    /// Sets the due time of a step that has failed for the `failures`th time. `next` is the decision of its own policy.
    pub(crate) fn retry_step(
        &mut self,
        completion: u32,
        failures: u32,
        failure: Failure,
        next: Option<Next>,
        after: Option<RetryAfter>,
    ) {
        let Some(policy) = self.retry_policy else { return self.fail_step(completion, failure, next) };
        let now = self.now();
        let due = match next.unwrap_or_else(|| policy.after(failures, self.jitter(failures))) {
            Next::RetryAfter(ms) => {
                let requested = after.map_or(now, |after| after.due(now));
                now.plus(ms).max(requested).0.min(StepRetry::NEVER - 1)
            }
            Next::Pause(_) => StepRetry::NEVER,
            last @ Next::Fail(_) => return self.fail_step(completion, failure, Some(last)),
        };
        let schedule = self.retries.get_or_insert_default();
        schedule.unstored.push(completion);
        schedule.failed.insert((due, completion));
        schedule.deadlines.insert((due.min(now.plus(UNREPORTED_MS_MAX).0), completion));
        let is_requested = matches!(after, Some(RetryAfter::Poll(_))) && due != StepRetry::NEVER;
        let polls = if is_requested { failures } else { schedule.steps.get(&completion).map_or(0, |step| step.polls) };
        let step = StepRetry { completion, failures, due, message: failure.message, shared_from: 0, polls };
        schedule.steps.insert(completion, step);
    }

    /// Returns the due time of a step that has failed.
    #[inline]
    pub(super) fn retry_due(&self, completion: u32) -> Option<Millis> {
        self.retries.as_ref()?.steps.get(&completion).map(|step| Millis(step.due))
    }

    pub(super) fn has_no_retry_left(&self, completion: u32) -> bool {
        self.retry_due(completion) == Some(Millis(StepRetry::NEVER))
    }

    /// Denies a failed step further retries. Only the report of this attempt stores that, so a crash repeats the step.
    pub(super) fn end_retries(&mut self, completion: u32) {
        if let Some(step) = self.retries.as_mut().and_then(|schedule| schedule.steps.get_mut(&completion)) {
            step.due = StepRetry::NEVER;
        }
    }

    /// Sends the new failures of an attempt that continues, so that their delays and counts survive a crash.
    #[inline]
    pub(super) fn store_retries(&mut self) {
        let Some(schedule) = &mut self.retries else { return };
        let is_open = |completion: &u32| self.ops.pending_on(&NotificationId::Completion(*completion)).is_some();
        let unstored = schedule.unstored.drain(..).filter(is_open).filter_map(|it| schedule.steps.get(&it));
        for step in own_entries(unstored) {
            self.outgoing.emit_permit(RawMessage::new(Code::STEP_FAILED, &step));
        }
    }

    /// Returns whether step `op` has to wait for its due time, and records that.
    #[inline]
    pub(super) fn defer_step(&mut self, op: OpId) -> bool {
        let Some(schedule) = &mut self.retries else { return false };
        let Some(NotificationId::Completion(completion)) = self.ops.notification_of(op) else { return false };
        let Some(step) = schedule.steps.get(completion) else { return false };
        let is_early = self.facts.clock.now().0 < step.due;
        if is_early {
            schedule.deferred.insert((step.due, *completion));
        } else {
            schedule.deferred.remove(&(step.due, *completion));
        }
        is_early
    }

    /// Requests the start of deferred steps whose time has come. A combinator may not poll them otherwise.
    #[inline]
    pub(super) fn release_due_steps(&mut self) {
        let Some(schedule) = &mut self.retries else { return };
        while schedule.deferred.first().is_some_and(|(due, _)| *due <= self.facts.clock.now().0) {
            schedule.deferred.pop_first();
            self.steps.request_start();
        }
    }

    /// Returns whether a retry is due, or a failure has to be reported. New steps would delay that.
    #[inline]
    pub(super) fn needs_next_attempt(&self) -> bool {
        let Some(schedule) = &self.retries else { return false };
        schedule.deadlines.range(..=(self.now().0, u32::MAX)).any(|(_, completion)| self.is_open(*completion))
    }

    #[inline]
    pub(super) fn has_waiting_retry(&self) -> bool {
        let Some(schedule) = &self.retries else { return false };
        schedule.failed.iter().chain(&schedule.deferred).any(|(_, completion)| self.is_open(*completion))
    }

    /// Ends an attempt in which no step runs, once its messages are durable. Their commit may let the code continue.
    #[cold]
    pub(super) fn back_off(&mut self) -> Option<AttemptFailure> {
        self.send_withdrawals();
        if !self.outgoing.is_durable() || self.outgoing.has_unflushed_permits() {
            return None;
        }
        let schedule = self.retries.as_ref()?;
        let open = |(_, completion): &(u64, u32)| schedule.steps.get(completion).filter(|_| self.is_open(*completion));
        let newly_failed = schedule.failed.iter().find_map(open);
        let is_repeated = newly_failed.is_none();
        if is_repeated && self.may_return_to_running_steps() {
            return None;
        }

        let is_open = |completion| self.ops.is_open_step(completion);
        let steps = stored(schedule.steps.values().filter(|step| is_open(step.completion)), is_open);
        let waiting: BTreeSet<u32> = schedule.failed.union(&schedule.deferred).map(|(_, step)| *step).collect();
        let earliest = schedule.failed.union(&schedule.deferred).find_map(open)?;
        let due = if steps.len() == COUNTED_STEPS_MAX + SHARED_RETRIES_MAX {
            // Further steps run in every attempt, so all share the longest delay. They also lose their counts, so only
            // the stored steps can pause the flow.
            let has_retry = steps.iter().any(|step| step.due != StepRetry::NEVER);
            let due_times = schedule.failed.union(&schedule.deferred).filter_map(open).map(|step| step.due);
            due_times.filter(|due| has_retry && *due != StepRetry::NEVER).max().unwrap_or(StepRetry::NEVER)
        } else if (self.steps.is_start_requested() || self.postponed.has_any) && self.needs_next_attempt() {
            earliest.due.min(self.now().0)
        } else {
            earliest.due
        };
        let next = match due {
            StepRetry::NEVER => Next::Pause(true),
            due => Next::RetryAfter(due.saturating_sub(self.now().0)),
        };

        let shown = newly_failed.unwrap_or(earliest);
        let mut failure = Failure::new(500, if shown.message.is_empty() { OMITTED_MESSAGE } else { &shown.message });
        if shown.polls > 0 && shown.polls == shown.failures {
            failure.metadata.push(Metadata { key: REQUESTED_WAIT_METADATA.to_owned(), value: "true".to_owned() });
        }
        self.failures.set_reported(shown.failures);

        let awaiting = self.ops.awaiting().and_then(|all| self.permits.polls.without_unpolled(all));
        let mut awaiting = awaiting.unwrap_or_default();
        awaiting.completions.retain(|completion| !waiting.contains(completion));
        let retries = Box::new(StepRetries { steps, wake: Some(RetryWake { awaiting, seen: 0, due }) });
        self.retries.as_mut()?.report = Some(RetryReport { retries, is_repeated });
        Some(AttemptFailure { failure, next: Some(next) })
    }

    /// Returns whether the code has left running steps for another operation, as in a loop over a `buffered` stream.
    /// Ending the attempt would repeat them. A flow that could be suspended must end it, or no timer would be set.
    fn may_return_to_running_steps(&self) -> bool {
        self.runs_step() && self.ops.awaits_more_than_steps() && !self.permits.polls.is_stalled_with_permit()
    }

    /// Remembers a timeout that a panic drops. It may cover the step that has panicked.
    #[cold]
    pub(super) fn note_unwound(&mut self, op: OpId) {
        if let Some(completion) = self.ops.awaited_timeout(op).filter(|_| self.retry_policy.is_some()) {
            self.retries.get_or_insert_default().unwound.push(completion);
        }
    }

    /// Prepares the report of an attempt that has panicked.
    pub(in crate::attempt) fn salvage_retries(&mut self) {
        let Some(schedule) = &mut self.retries else { return };
        let awaiting = Awaiting { completions: std::mem::take(&mut schedule.unwound), ..Awaiting::default() };
        let wake = (!awaiting.completions.is_empty()).then_some(RetryWake { awaiting, seen: 0, due: 0 });
        // The panic has dropped the operations, so any of them may be open.
        let retries = Box::new(StepRetries { steps: stored(schedule.steps.values(), |_| true), wake });
        schedule.report = Some(RetryReport { retries, is_repeated: false });
    }

    pub(in crate::attempt) fn take_retry_report(&mut self) -> Option<RetryReport> {
        self.retries.as_mut()?.report.take()
    }
}

/// Copies the steps that get an entry of their own. Their texts share the room of one failure.
fn own_entries<'a>(steps: impl Iterator<Item = &'a StepRetry>) -> Vec<StepRetry> {
    let mut room = FAILURE_MESSAGE_BYTES_MAX;
    let shorten = |step: &StepRetry| {
        let end = step.message.floor_char_boundary(room);
        room -= end;
        StepRetry { message: step.message[..end].to_owned(), ..*step }
    };
    steps.take(COUNTED_STEPS_MAX).map(shorten).collect()
}

/// Returns the entries for an invocation's row. `steps` ascend by completion id.
///
/// Further steps share an entry only with neighbours in the same state, so that no step inherits a failure.
fn stored<'a>(mut steps: impl Iterator<Item = &'a StepRetry>, is_open: impl Fn(u32) -> bool) -> Vec<StepRetry> {
    let mut entries = own_entries(steps.by_ref());
    let mut shared: Vec<StepRetry> = Vec::new();
    for step in steps {
        if let Some(last) = shared.last_mut()
            && last.failures == step.failures
            && (last.due == StepRetry::NEVER) == (step.due == StepRetry::NEVER)
            && !(last.completion + 1..step.completion).any(&is_open)
        {
            last.completion = step.completion;
            last.due = last.due.max(step.due);
        } else if shared.len() < SHARED_RETRIES_MAX {
            shared.push(StepRetry { message: String::new(), shared_from: step.completion, ..*step });
        } else {
            break;
        }
    }
    entries.append(&mut shared);
    entries
}

/// Returns the entries by completion id, with a copy of a shared entry for each step that has none of its own.
fn restored(entries: Vec<StepRetry>) -> BTreeMap<u32, StepRetry> {
    let mut steps = BTreeMap::new();
    for entry in entries {
        if !entry.is_shared() {
            steps.insert(entry.completion, entry);
            continue;
        }
        for completion in entry.shared_from..=entry.completion {
            let copy = StepRetry { completion, message: String::new(), shared_from: 0, ..entry };
            steps.entry(completion).or_insert(copy);
        }
    }
    steps
}
