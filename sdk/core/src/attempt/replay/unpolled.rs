//! Takes permits from the steps that the code has stopped polling, as a `buffered` stream does during the body of its
//! loop.
//!
//! Such a step cannot use its permit, and the flow itself may need it. Combinators poll only the children that were
//! woken, so a probe wakes the steps that may have claims, and notes which of them the next poll reaches.
//!
//! A step that has not started returns its permits at once, and requests them again when it is polled. A running step
//! keeps them, because its request may be in flight. It no longer prevents the suspension, which drops it.

use std::collections::BTreeMap;

use abide_model::table::Awaiting;

use super::Replay;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum StepPhase {
    #[default]
    Claiming,
    /// Its claims have ended. Grants that were in flight at that time do not count.
    Withdrawn,
    Running,
}

#[derive(Default)]
struct LimitedStep {
    phase: StepPhase,
    /// Whether the code has polled it since the last probe.
    is_polled: bool,
}

/// The steps that need or hold a permit.
#[derive(Default)]
pub(super) struct StepPolls {
    /// By completion id.
    steps: BTreeMap<u32, LimitedStep>,
    /// Whether no result or permit has arrived since the last probe.
    is_probed: bool,
    /// Whether the code has polled any running step since the last probe.
    polled_running: bool,
}

impl StepPolls {
    pub(super) fn expire_probe(&mut self) {
        self.is_probed = false;
    }

    pub(super) fn has_unpolled(&self) -> bool {
        self.steps.values().any(|step| !step.is_polled)
    }

    pub(super) fn set_polled(&mut self, completion: u32) {
        self.steps.entry(completion).or_default().is_polled = true;
    }

    pub(super) fn set_polled_running(&mut self) {
        self.polled_running = true;
    }

    pub(super) fn set_claiming(&mut self, completion: u32) {
        self.steps.insert(completion, LimitedStep { phase: StepPhase::Claiming, is_polled: true });
    }

    /// Leaves a step without claims out of the probes. A withdrawn one stays, because its grant may be in flight.
    pub(super) fn set_queued(&mut self, completion: u32) {
        if !self.is_withdrawn(completion) {
            self.forget(completion);
        }
    }

    pub(super) fn forget(&mut self, completion: u32) {
        self.steps.remove(&completion);
    }

    pub(super) fn is_withdrawn(&self, completion: u32) -> bool {
        self.steps.get(&completion).is_some_and(|step| step.phase == StepPhase::Withdrawn)
    }

    /// Returns whether the code polls none of its running steps, although one of them holds a permit.
    pub(super) fn is_stalled_with_permit(&self) -> bool {
        !self.polled_running && self.steps.values().any(|step| step.phase == StepPhase::Running)
    }

    /// Removes the steps that the code does not poll, so that a suspension ends their claims. Returns `None` if no wait
    /// is left.
    pub(super) fn without_unpolled(&self, mut awaiting: Awaiting) -> Option<Awaiting> {
        awaiting.completions.retain(|completion| self.steps.get(completion).is_none_or(|step| step.is_polled));
        // The first signal is the cancellation, which every flow awaits.
        let is_empty = awaiting.completions.is_empty() && awaiting.names.is_empty() && awaiting.signals.len() == 1;
        (!is_empty).then_some(awaiting)
    }
}

impl Replay {
    /// Records a poll of a running step that has limits.
    pub(crate) fn polled_limited(&mut self, completion: u32, holds_permit: bool) {
        if holds_permit {
            self.permits.polls.steps.insert(completion, LimitedStep { phase: StepPhase::Running, is_polled: true });
        } else {
            self.permits.polls.forget(completion);
        }
    }

    /// Starts a probe, or acts on its result. Returns whether to poll the code again.
    pub(in crate::attempt) fn probe_limited_steps(&mut self) -> bool {
        let polls = &mut self.permits.polls;
        if polls.steps.is_empty() || self.observation.is_rehearsal() {
            return false;
        }
        if !std::mem::replace(&mut polls.is_probed, true) {
            polls.polled_running = false;
            polls.steps.values_mut().for_each(|step| step.is_polled = false);
            let limited = polls.steps.keys().copied();
            limited.chain(self.steps.running_ids()).for_each(|completion| self.ops.wake_step(completion));
            return true;
        }
        let steps = self.permits.polls.steps.iter();
        let unpolled = steps.filter(|(_, step)| !step.is_polled && step.phase == StepPhase::Claiming);
        let due: Vec<u32> =
            unpolled.map(|(completion, _)| *completion).filter(|step| self.permits.may_block_others(*step)).collect();
        for completion in &due {
            self.withdraw_step(*completion);
            self.permits.polls.steps.insert(*completion, LimitedStep { phase: StepPhase::Withdrawn, is_polled: false });
        }
        !due.is_empty()
    }
}
