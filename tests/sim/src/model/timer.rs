//! The model's timers. They repeat the stored order on purpose, so that a change of the machine's keys is detected.

use abide_model::id::{InvocationId, ScheduleId};

pub(super) const START: u8 = 1;
pub(super) const WAKE: u8 = 2;
pub(super) const RETRY: u8 = 3;
pub(super) const SCHEDULE: u8 = 5;
pub(super) const KEY_WAIT: u8 = 6;
pub(super) const LEASE: u8 = 7;

/// Timers fire in the order of these fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Timer {
    pub(super) due: u64,
    pub(super) kind: u8,
    /// The invocation, or the schedule's id as one.
    pub(super) owner: InvocationId,
    /// The id of a sleep, or the attempt of a lease; otherwise 0.
    pub(super) completion: u32,
}

impl Timer {
    pub(super) fn start(due: u64, owner: InvocationId) -> Self {
        Self { due, kind: START, owner, completion: 0 }
    }

    pub(super) fn wake(due: u64, owner: InvocationId, completion: u32) -> Self {
        Self { due, kind: WAKE, owner, completion }
    }

    pub(super) fn retry(due: u64, owner: InvocationId) -> Self {
        Self { due, kind: RETRY, owner, completion: 0 }
    }

    pub(super) fn key_wait(due: u64, owner: InvocationId) -> Self {
        Self { due, kind: KEY_WAIT, owner, completion: 0 }
    }

    pub(super) fn lease(due: u64, owner: InvocationId, attempt: u32) -> Self {
        Self { due, kind: LEASE, owner, completion: attempt }
    }

    pub(super) fn schedule(due: u64, schedule: ScheduleId) -> Self {
        Self { due, kind: SCHEDULE, owner: schedule.as_invocation(), completion: 0 }
    }
}
