//! The permits of steps with limits. They are not journaled and never reach the code, so they cannot affect a replay.

use std::collections::BTreeMap;

use abide_model::limits::{LIMITS_PER_STEP_MAX, PERMITS_PER_INVOCATION_MAX};
use abide_model::permit::{LimitSpec, PermitRequest, StepRelease};
use abide_model::protocol::{Code, RawMessage};

use super::acquires::RecordedAcquires;
use super::{OpId, Replay};

/// Maximum steps of one flow that hold or await permits. Further ones wait in the attempt. Half of the limit is left for
/// [`crate::Flow::acquire`].
const CLAIMING_STEPS_MAX: usize = PERMITS_PER_INVOCATION_MAX / LIMITS_PER_STEP_MAX / 2;

#[derive(Default)]
pub(super) struct StepPermits {
    /// The index of the last requested limit of each step, by completion id.
    requested: BTreeMap<u32, u32>,
    /// The granted limits, by completion id and index. A grant may precede its request, because claims outlast a suspension. It may then
    /// be for the limit of an earlier release.
    granted: BTreeMap<(u32, u32), LimitSpec>,
    has_requested: bool,
    pub(super) acquires: RecordedAcquires,
}

impl Replay {
    /// Like [`Replay::may_run`], but first requests a permit of each limit, one after another. Returns `None` if the step will not run.
    pub(crate) fn may_run_limited(&mut self, op: OpId, completion: u32, limits: &[LimitSpec]) -> Option<bool> {
        if self.failure.is_some() || self.has_known_result(op) {
            return None;
        }
        let missing =
            (0..).zip(limits).find(|(index, limit)| self.permits.granted.get(&(completion, *index)) != Some(*limit));
        let Some((index, limit)) = missing else { return Some(self.may_run(op)) };
        let waits = match self.permits.requested.get(&completion) {
            Some(requested) => *requested == index,
            // A step that holds a permit from an earlier attempt must not wait behind steps that need it.
            None => index == 0 && self.permits.requested.len() >= CLAIMING_STEPS_MAX,
        };
        if !waits && self.steps.is_starting() && self.is_quiet() {
            self.permits.requested.insert(completion, index);
            // A request for a changed limit ends the step's later claims.
            self.permits.granted.retain(|granted, _| granted.0 != completion || granted.1 < index);
            let is_first = !std::mem::replace(&mut self.permits.has_requested, true);
            let request = PermitRequest { completion, index, limit: limit.clone(), is_first };
            self.outgoing.emit_permit(RawMessage::new(Code::STEP_PERMIT, &request));
        } else if !waits {
            self.steps.request_start();
        }
        Some(false)
    }

    pub(super) fn step_permitted(&mut self, message: &RawMessage) {
        let Ok(PermitRequest { completion, index, limit, .. }) = message.decode() else { return };
        // The request that is in flight may end this claim. Otherwise, a later request finds it again.
        if self.permits.requested.get(&completion).is_none_or(|requested| index <= *requested) {
            self.permits.granted.insert((completion, index), limit);
            self.ops.wake_steps();
        }
    }

    pub(crate) fn release_step(&mut self, completion: u32, rates_only: bool) {
        self.outgoing.emit_permit(RawMessage::new(Code::STEP_RELEASE, &StepRelease { completion, rates_only }));
        if rates_only {
            return;
        }
        // A step that waits in the attempt may request its permits now.
        if self.permits.requested.len() >= CLAIMING_STEPS_MAX {
            self.steps.request_start();
        }
        self.permits.requested.remove(&completion);
        self.permits.granted.retain(|(granted, _), _| *granted != completion);
    }
}
