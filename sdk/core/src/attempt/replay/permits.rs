//! The permits of steps with limits. They are not journaled and never reach the code, so they cannot affect a replay.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::error::INVALID_REQUEST;
use abide_model::limits::{LIMIT_PERMITS_MAX, LIMITS_PER_STEP_MAX, PERMITS_PER_INVOCATION_MAX};
use abide_model::permit::{LimitSpec, PermitRequest, StepRefusal, StepRelease};
use abide_model::protocol::{Code, Failure, RawMessage};

use super::acquires::RecordedAcquires;
use super::unpolled::StepPolls;
use super::withdrawals::LiveAcquires;
use super::{OpId, Replay, StartCondition};

/// Maximum steps of one flow that hold or await permits. Further ones wait in the attempt. Half of the limit is left
/// for [`crate::Flow::acquire`].
const CLAIMING_STEPS_MAX: usize = PERMITS_PER_INVOCATION_MAX / LIMITS_PER_STEP_MAX / 2;

#[derive(Default)]
pub(super) struct StepPermits {
    /// The index of the last requested limit of each step, by completion id.
    requested: BTreeMap<u32, u32>,
    /// The granted limits, by completion id and index. A grant may precede its request, because claims outlast a
    /// suspension. It may then be for the limit of an earlier release.
    granted: BTreeMap<(u32, u32), LimitSpec>,
    has_requested: bool,
    /// The completion ids of the steps beyond [`CLAIMING_STEPS_MAX`]. They may be thousands, so only a free slot or a
    /// permit of their own wakes them.
    queued: BTreeSet<u32>,
    /// The failures of the steps whose limits are refused, by completion id.
    refused: BTreeMap<u32, Failure>,
    pub(super) polls: StepPolls,
    pub(super) acquires: RecordedAcquires,
    pub(super) live: LiveAcquires,
}

impl StepPermits {
    /// Returns whether the claims of a step that is not polled can delay other work. Otherwise it keeps its place in
    /// the queue.
    pub(super) fn may_block_others(&self, completion: u32) -> bool {
        let holds_permit = self.granted.contains_key(&(completion, 0));
        // The attempt learns of the permits of earlier attempts only with its first request.
        let may_hold_permit = !self.has_requested;
        let fills_last_slot = self.requested.len() >= CLAIMING_STEPS_MAX && self.requested.contains_key(&completion);
        holds_permit || may_hold_permit || fills_last_slot
    }

    pub(super) fn is_queued(&self, completion: u32) -> bool {
        self.queued.contains(&completion)
    }

    pub(super) fn has_slot_for_queued(&self) -> bool {
        !self.queued.is_empty() && self.requested.len() < CLAIMING_STEPS_MAX
    }

    /// Returns the failure of a step whose limits need no request to be refused.
    fn fault(limits: &[LimitSpec]) -> Option<Failure> {
        if limits.len() > LIMITS_PER_STEP_MAX {
            let text = format!("a step may have at most {LIMITS_PER_STEP_MAX} limits");
            return Some(Failure::coded(400, INVALID_REQUEST, text));
        }
        // The partition judges a number that is too large, because a step that already waits then keeps its old limit.
        let is_judged_here = |limit: &&LimitSpec| limit.max <= LIMIT_PERMITS_MAX;
        limits.iter().filter(is_judged_here).find_map(LimitSpec::fault)
    }
}

impl Replay {
    /// Returns the failure that a step has as its result, instead of running.
    pub(crate) fn step_refusal(&self, completion: u32) -> Option<Failure> {
        self.permits.refused.get(&completion).cloned()
    }

    /// Like [`Replay::may_run`], but first requests a permit of each limit, one after another. Returns `None` if the
    /// step will not run.
    pub(crate) fn may_run_limited(&mut self, op: OpId, completion: u32, limits: &[LimitSpec]) -> Option<bool> {
        if self.failure.is_some() || self.is_barred(op) || self.has_known_result(op) || self.defer_step(op) {
            return None;
        }
        self.permits.queued.remove(&completion);
        self.permits.polls.set_polled(completion);
        if let Some(fault) = StepPermits::fault(limits) {
            self.permits.refused.insert(completion, fault);
        }
        if self.permits.refused.contains_key(&completion) {
            return Some(self.may_run(op, StartCondition::Durable));
        }
        let missing =
            (0..).zip(limits).find(|(index, limit)| self.permits.granted.get(&(completion, *index)) != Some(*limit));
        let Some((index, limit)) = missing else { return Some(self.may_run(op, StartCondition::Durable)) };
        let requested = self.permits.requested.get(&completion).copied();
        // A step that holds a permit from an earlier attempt must not wait behind steps that need it.
        if requested.is_none() && index == 0 && self.permits.requested.len() >= CLAIMING_STEPS_MAX {
            self.permits.queued.insert(completion);
            self.permits.polls.set_queued(completion);
            return Some(false);
        }
        let waits = requested == Some(index);
        if !waits && self.steps.is_starting() && self.is_quiet() {
            self.permits.polls.set_claiming(completion);
            self.permits.requested.insert(completion, index);
            // A request for a changed limit ends the step's later claims.
            self.permits.granted.retain(|granted, _| granted.0 != completion || granted.1 < index);
            let is_first = !std::mem::replace(&mut self.permits.has_requested, true);
            let request = PermitRequest { completion, index, limit: limit.clone(), is_first, allows_zero: false };
            self.outgoing.emit_permit(RawMessage::new(Code::STEP_PERMIT, &request));
        } else if !waits {
            self.steps.request_start();
        }
        Some(false)
    }

    pub(super) fn step_permitted(&mut self, message: &RawMessage) {
        if let Ok(StepRefusal { completion, failure: Some(failure) }) = message.decode() {
            self.permits.refused.insert(completion, failure);
            return self.ops.wake_step(completion);
        }
        let Ok(PermitRequest { completion, index, limit, .. }) = message.decode() else { return };
        if self.permits.polls.is_withdrawn(completion) {
            return;
        }
        self.permits.polls.expire_probe();
        // The request that is in flight may end this claim. Otherwise, a later request finds it again.
        if self.permits.requested.get(&completion).is_none_or(|requested| index <= *requested) {
            self.permits.granted.insert((completion, index), limit);
            self.ops.wake_step(completion);
        }
        // The probe must find this permit if the code no longer polls its step.
        if self.permits.queued.remove(&completion) {
            self.permits.polls.set_polled(completion);
        }
    }

    /// Wakes the oldest queued steps, one for each free slot. A step that the code does not poll leaves its slot to the
    /// next call.
    pub(super) fn wake_queued_steps(&mut self) {
        for _ in self.permits.requested.len()..CLAIMING_STEPS_MAX {
            let Some(completion) = self.permits.queued.pop_first() else { return };
            self.ops.wake_step(completion);
        }
    }

    pub(crate) fn release_step(&mut self, completion: u32, rates_only: bool) {
        let release = StepRelease { completion, rates_only, is_unused: false };
        self.outgoing.emit_permit(RawMessage::new(Code::STEP_RELEASE, &release));
        if !rates_only {
            self.forget_claims(completion);
            self.permits.refused.remove(&completion);
            self.permits.queued.remove(&completion);
            self.permits.polls.forget(completion);
        }
    }

    /// Ends the claims of a step that has not started and may request them again.
    pub(super) fn withdraw_step(&mut self, completion: u32) {
        let release = StepRelease { completion, rates_only: false, is_unused: true };
        self.outgoing.emit_withdrawal(RawMessage::new(Code::STEP_RELEASE, &release));
        self.forget_claims(completion);
    }

    fn forget_claims(&mut self, completion: u32) {
        self.permits.requested.remove(&completion);
        self.permits.granted.retain(|(granted, _), _| *granted != completion);
    }
}
