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
//! A later timeout would also extend the waits that follow the step inside it. If no step runs, the attempt therefore
//! takes the moved timers back and *parks*: it runs no further code, and the next attempt begins them anew.
//!
//! Before a restart, a step could wait for minutes. A step under a journaled timer then starts at once if it can finish.
//!
//! The timers of a step are the timeouts around it. Inside a race, all sleeps that take part in races count too.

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
/// Time that the next leader has for its start before the timeouts of postponed steps run, in ms.
const HANDOVER_MS: u64 = 5_000;
/// Time that a node has for its restart before the timeouts of postponed steps run, in ms.
const RESTART_MS: u64 = 10 * 60 * 1_000;

/// The operation of a sleep or a timeout.
#[derive(Clone, Copy)]
pub(super) struct Timer {
    pub(super) due: Millis,
    /// Whether the code has asked for a duration, and no earlier attempt has journaled the timer.
    pub(super) is_movable: bool,
    /// Whether the code has polled it inside a race.
    pub(super) is_raced: bool,
    /// The time until which its steps may wait. The first postponement sets it.
    pub(super) spare_until: Option<Millis>,
}

/// The time for which the timers of a step let it wait.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SpareTime {
    None,
    /// At least until the next review.
    Brief,
    /// Until the end of the postponement.
    Ample,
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
    /// The first operation that began after the attempt had to end.
    first_while_draining: OpId,
    /// Whether a sleep has joined a race after a step was postponed, so that it may have to move.
    has_new_rival: bool,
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
    restart_end: Option<Millis>,
    /// The completion ids of the timers that have moved since the last flush.
    moved: Vec<u32>,
    /// Whether a step has been postponed that this attempt may still start.
    has_provisional: bool,
    is_parked: bool,
    /// The blocking steps, by completion id.
    pub(super) jobs: BTreeMap<u32, Arc<JobState>>,
}

impl Postponements {
    /// Returns whether the attempt drains or the node stops.
    #[inline]
    pub(super) fn is_possible(&self) -> bool {
        self.drain_mode.is_some() || self.monitor.as_ref().is_some_and(|monitor| monitor.is_stopping())
    }

    /// Returns whether a race is polling the current code.
    #[inline]
    pub(super) fn is_in_race(&self) -> bool {
        self.contests.iter().any(|contest| matches!(contest, Contest::Race))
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
            self.period_ms = self.period_ms.saturating_mul(2).max(self.step_ms_max()).max(PERIOD_MS_MIN);
            self.period_end = now.plus(self.period_ms);
        }
        self.ends.insert(completion, self.period_end);
        self.period_end
    }

    fn step_ms_max(&self) -> u64 {
        self.monitor.as_ref().map_or(0, |monitor| Millis::of(monitor.step_time_max()))
    }

    fn awaits_restart(&self) -> bool {
        self.monitor.as_ref().is_some_and(|monitor| monitor.awaits_restart())
    }
}

impl Replay {
    pub(in crate::attempt) fn set_monitor(&mut self, monitor: Rc<dyn StepMonitor>) {
        self.postponed.monitor = Some(monitor);
    }

    pub(in crate::attempt) fn wind_down(&mut self, drain_mode: DrainMode) {
        if self.postponed.drain_mode.is_none() {
            self.postponed.first_while_draining = self.ops.next_op();
        }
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

    /// Records a poll of the pending operation `op`.
    #[inline]
    pub(super) fn note_rival(&mut self, op: OpId) {
        if self.postponed.is_in_race()
            && let Some(timer) = self.ops.pending_timer(op)
        {
            let is_new = !std::mem::replace(&mut timer.is_raced, true);
            self.postponed.has_new_rival |= is_new && self.postponed.has_any;
        }
    }

    /// Returns whether to poll again, because a postponed step was polled before the sleep that it races.
    pub(in crate::attempt) fn review_for_new_rival(&mut self) -> bool {
        let has_new_rival = std::mem::take(&mut self.postponed.has_new_rival);
        if has_new_rival {
            self.review_steps();
        }
        has_new_rival
    }

    /// Returns whether a step waits only for a commit, and may have to start before the restart.
    pub(in crate::attempt) fn has_urgent_step(&self) -> bool {
        self.postponed.drain_mode.is_some() && self.steps.is_start_requested() && self.postponed.awaits_restart()
    }

    /// Takes back the moved timers and the commands after them, if the attempt has nothing else to do. The journal then
    /// looks as after a crash before those timers. Call it before the flush of a poll that leaves the code pending.
    #[inline]
    pub(in crate::attempt) fn park_if_idle(&mut self) {
        if self.postponed.moved.is_empty() {
            return;
        }
        let moved = std::mem::take(&mut self.postponed.moved);
        let is_busy = self.runs_step() || self.steps.is_start_requested() || !self.postponed.jobs.is_empty();
        // Unless the attempt is about to end, a step may be released, or a result may arrive for another part of the flow.
        let has_prospect = self.postponed.has_provisional || self.ops.awaits_more_than_steps();
        let may_continue = self.postponed.drain_mode.is_none() && has_prospect;
        if self.postponed.has_any && !is_busy && !may_continue && self.outgoing.take_back_sleeps(&moved) {
            self.postponed.is_parked = true;
            // No later poll will report the failures of steps.
            self.store_retries();
        }
    }

    pub(in crate::attempt) fn is_parked(&self) -> bool {
        self.postponed.is_parked
    }

    /// Returns whether a step is postponed, or waits for a thread.
    pub(in crate::attempt) fn has_waiting_steps(&self) -> bool {
        self.postponed.has_any || self.postponed.jobs.values().any(|job| !job.has_started())
    }

    /// Makes the next poll decide anew on each waiting step.
    pub(in crate::attempt) fn review_steps(&mut self) {
        if self.has_waiting_steps() && !self.is_parked() {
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
        let must_wait = if self.postponed.has_left_running_steps && !self.must_end_now() {
            false
        } else if self.postponed.awaits_restart() {
            self.must_wait_for_restart(completion, name)
        } else {
            self.must_wait_for_successor(completion, has_time)
        };
        if must_wait {
            self.postponed.has_any = true;
            let is_final = self.postponed.monitor.as_ref().is_some_and(|monitor| monitor.stays_postponed(name));
            self.postponed.has_provisional |= !is_final;
        }
        must_wait
    }

    fn must_wait_for_successor(&mut self, completion: u32, has_time: bool) -> bool {
        let now = self.now();
        if self.must_end_now() {
            // The next attempt starts the step. Only the move of the leader may still delay it.
            self.spare_time(now, now);
            return true;
        }
        let end = self.postponed.end_of(completion, now);
        if has_time && now >= end {
            return false;
        }
        self.spare_time(now, end) > SpareTime::None
    }

    fn must_wait_for_restart(&mut self, completion: u32, name: &str) -> bool {
        let now = self.now();
        let wait_ms = self.postponed.step_ms_max() + RESTART_MS;
        let end = *self.postponed.restart_end.get_or_insert(now.plus(wait_ms));
        let spare = self.spare_time(now, end);
        let can_finish = self.postponed.monitor.as_ref().is_some_and(|monitor| monitor.can_finish(name));
        if spare == SpareTime::Ample || !can_finish || self.postponed.drain_mode == Some(DrainMode::Now) {
            return true;
        }

        // A timer is running. Once the attempt drains, the ports are closed, so a loop of such steps must not go on.
        let op = self.ops.pending_on(&NotificationId::Completion(completion));
        let is_late = self.postponed.drain_mode.is_some() && op >= Some(self.postponed.first_while_draining);
        is_late && (spare == SpareTime::Brief || self.must_end_now())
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

    /// Returns the least spare time among the timers of the current step. New ones move, so that it can wait until `end`.
    fn spare_time(&mut self, now: Millis, end: Millis) -> SpareTime {
        let mut timers = Vec::new();
        for contest in &self.postponed.contests {
            match contest {
                Contest::Timeout(op) => timers.push(*op),
                Contest::Race => timers.extend(self.ops.raced_sleeps()),
            }
        }

        let next_review = now.plus(Millis::of(REVIEW_INTERVAL));
        let earliest = timers.into_iter().filter_map(|op| self.spare_until(op, now, end)).min();
        match earliest {
            Some(until) if until <= next_review => SpareTime::None,
            Some(until) if until < end => SpareTime::Brief,
            _ => SpareTime::Ample,
        }
    }

    /// Returns the end of a timer's spare time, or `None` if `op` is no pending timer.
    fn spare_until(&mut self, op: OpId, now: Millis, end: Millis) -> Option<Millis> {
        let &NotificationId::Completion(completion) = self.ops.notification_of(op)? else { return None };
        let timer = self.ops.pending_timer(op)?;
        if timer.spare_until.is_none() {
            let later = timer.due.plus(end.0.saturating_sub(now.0) + HANDOVER_MS);
            if timer.is_movable && self.outgoing.move_sleep(completion, later) {
                self.postponed.moved.push(completion);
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
