//! Postpones steps while the attempt drains or its node stops (decision 0043).
//!
//! A postponed step must not lose its race against a timeout. Each timer therefore has *spare time*, and a step starts
//! once one of its timers has none left:
//!
//! | the timer | its spare time |
//! |---|---|
//! | is not in the journal yet | the whole postponement, by which it fires later |
//! | is in the journal | one part in [`SPARE_DIVISOR`] of its remaining time |
//!
//! The timers of a step are the timeouts around it. Inside a race, all pending sleeps count too, because any of them
//! may be its rival.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use abide_model::handover::DrainMode;
use abide_model::id::Millis;
use abide_model::protocol::NotificationId;

use super::{OpId, Replay};
use crate::attempt::blocking::JobState;
use crate::attempt::monitor::{REVIEW_INTERVAL, StepMonitor};

/// A timeout of 60 s lets short steps end first, and still has 57 s for its own.
const SPARE_DIVISOR: u64 = 20;
/// The shortest first postponement, in ms. It applies if the node does not wait for steps at a stop.
const PERIOD_MS_MIN: u64 = 5_000;

/// The operation of a sleep or a timeout.
#[derive(Clone, Copy)]
pub(super) struct Timer {
    pub(super) due: Millis,
    /// Whether an earlier attempt has journaled it.
    pub(super) is_replayed: bool,
    /// The time until which its steps may wait. The first postponement sets it.
    pub(super) spare_until: Option<Millis>,
}

/// A combinator that may drop the code which it is polling.
#[derive(Clone, Copy)]
pub(crate) enum Contest {
    Timeout(OpId),
    Race,
}

#[derive(Default)]
pub(super) struct Postponements {
    pub(super) monitor: Option<Rc<dyn StepMonitor>>,
    /// Set once the attempt must end.
    drain_mode: Option<DrainMode>,
    /// The combinators around the code that is being polled, outermost first.
    contests: Vec<Contest>,
    /// Whether a step has been postponed since the steps were last woken.
    pub(super) has_any: bool,
    /// Whether the code polls none of its running steps. A loop over a `buffered` stream returns to them only after the
    /// step in its body, so that step must start.
    pub(super) has_left_running_steps: bool,
    /// The time at which each postponed step starts after all, by completion id.
    ends: BTreeMap<u32, Millis>,
    period_end: Millis,
    period_ms: u64,
    /// The blocking steps, by completion id.
    pub(super) jobs: BTreeMap<u32, Arc<JobState>>,
}

impl Postponements {
    /// Returns whether the attempt drains or the node stops.
    #[inline]
    pub(super) fn is_possible(&self) -> bool {
        self.drain_mode.is_some() || self.monitor.as_ref().is_some_and(|monitor| monitor.is_stopping())
    }

    /// Returns the time at which a postponed step starts after all.
    ///
    /// A running step may depend on it, as on the renewal of a lock. Each period is twice as long as the previous one,
    /// so that steps of any length end within one of them.
    fn end_of(&mut self, completion: u32, now: Millis) -> Millis {
        if let Some(end) = self.ends.get(&completion) {
            return *end;
        }
        if now >= self.period_end {
            let step_ms = self.monitor.as_ref().map_or(0, |monitor| Millis::of(monitor.step_time_max()));
            self.period_ms = self.period_ms.saturating_mul(2).max(step_ms).max(PERIOD_MS_MIN);
            self.period_end = now.plus(self.period_ms);
        }
        self.ends.insert(completion, self.period_end);
        self.period_end
    }
}

impl Replay {
    pub(in crate::attempt) fn set_monitor(&mut self, monitor: Rc<dyn StepMonitor>) {
        self.postponed.monitor = Some(monitor);
    }

    pub(in crate::attempt) fn wind_down(&mut self, drain_mode: DrainMode) {
        if self.postponed.drain_mode.replace(drain_mode) != Some(drain_mode) {
            self.review_steps();
        }
    }

    pub(crate) fn enter_contest(&mut self, contest: Contest) {
        self.postponed.contests.push(contest);
    }

    pub(crate) fn leave_contest(&mut self) {
        self.postponed.contests.pop();
    }

    /// Returns whether a step is postponed, or waits for a thread.
    pub(in crate::attempt) fn has_waiting_steps(&self) -> bool {
        self.postponed.has_any || self.postponed.jobs.values().any(|job| !job.has_started())
    }

    /// Makes the next poll decide anew on each waiting step.
    pub(in crate::attempt) fn review_steps(&mut self) {
        if self.has_waiting_steps() {
            self.postponed.has_any = false;
            self.ops.wake_steps();
        }
    }

    /// Returns whether the step that is being polled must not start now, and records that.
    pub(super) fn postpone_step(&mut self, completion: u32, name: &str) -> bool {
        let has_time = self.postponed.monitor.as_ref().is_none_or(|monitor| monitor.has_time_for(name));
        if has_time && self.postponed.drain_mode.is_none() {
            return false;
        }
        let must_wait = self.must_wait(completion, has_time);
        self.postponed.has_any |= must_wait;
        must_wait
    }

    fn must_wait(&mut self, completion: u32, has_time: bool) -> bool {
        let now = self.now();
        if self.must_end_now() {
            // The next attempt starts the step. That takes a moment, unless the node has to restart first.
            if self.postponed.monitor.as_ref().is_some_and(|monitor| monitor.awaits_restart()) {
                let end = self.postponed.end_of(completion, now);
                self.timers_spare_time(now, end);
            }
            return true;
        }
        if self.postponed.has_left_running_steps {
            return false;
        }

        let end = self.postponed.end_of(completion, now);
        if has_time && now >= end {
            return false;
        }
        self.timers_spare_time(now, end)
    }

    /// Returns whether the attempt drains, and has no step left to wait for.
    pub(super) fn must_end_now(&self) -> bool {
        match self.postponed.drain_mode {
            None => false,
            Some(DrainMode::NoNewSteps) => !self.has_started_step(),
            Some(DrainMode::Now) => true,
        }
    }

    /// Returns whether any step runs, apart from those that wait for a thread.
    fn has_started_step(&self) -> bool {
        let has_started = |completion| self.postponed.jobs.get(&completion).is_none_or(|job| job.has_started());
        self.steps.running_ids().any(has_started)
    }

    /// Returns whether all timers of the current step can wait until the next review. New ones wait until `end`.
    fn timers_spare_time(&mut self, now: Millis, end: Millis) -> bool {
        let mut timers = Vec::new();
        for contest in &self.postponed.contests {
            match contest {
                Contest::Timeout(op) => timers.push(*op),
                Contest::Race => timers.extend(self.ops.pending_sleeps()),
            }
        }

        let next_review = now.plus(Millis::of(REVIEW_INTERVAL));
        let mut can_wait = true;
        for op in timers {
            can_wait &= self.spare_until(op, now, end).is_none_or(|until| next_review < until);
        }
        can_wait
    }

    /// Returns the end of a timer's spare time, or `None` if `op` is no pending timer.
    fn spare_until(&mut self, op: OpId, now: Millis, end: Millis) -> Option<Millis> {
        let &NotificationId::Completion(completion) = self.ops.notification_of(op)? else { return None };
        let timer = self.ops.pending_timer(op)?;
        if timer.spare_until.is_none() {
            let later = timer.due.plus(end.0.saturating_sub(now.0));
            if !timer.is_replayed && self.outgoing.move_sleep(completion, later) {
                timer.due = later;
                timer.spare_until = Some(end);
            } else {
                let remaining_ms = timer.due.0.saturating_sub(now.0);
                timer.spare_until = Some(now.plus(remaining_ms / SPARE_DIVISOR));
            }
        }
        timer.spare_until
    }

    /// Postpones or releases the job of the current step, unless it has its thread. A postponed job is no running step.
    pub(crate) fn review_job(&mut self, job: &Arc<JobState>) {
        let Some(step) = &self.current_step else { return };
        let completion = step.completion;
        let name = Rc::clone(&step.name);
        let is_new = self.postponed.jobs.insert(completion, Arc::clone(job)).is_none();
        // A new job belongs to a step that has just been allowed to start.
        if is_new || job.has_started() {
            return;
        }
        if !self.postpone_step(completion, &name) {
            if job.release() {
                self.step_started(completion, name);
            }
        } else if job.postpone() {
            self.steps.remove_running(completion);
        }
    }

    pub(super) fn forget_postponement(&mut self, completion: u32) {
        self.postponed.jobs.remove(&completion);
        self.postponed.ends.remove(&completion);
    }
}
