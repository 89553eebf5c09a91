//! Keeps the direct calls that were admitted before their key got stuck. A slow turn thus still answers its caller.

use std::sync::Arc;
use std::time::Duration;

use abide_model::hold::{CodeSite, Hold};
use abide_model::id::PartitionId;
use tokio::time::Instant;

use crate::containment::KnownHolds;
use crate::port::{DirectCall, Refusal};

/// Further calls are refused like new ones, because each keeps a share of the listeners' limits.
const CALLS_MAX: usize = 256;
/// Time after which the calls behind a stuck one are refused.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct DelayedCalls {
    calls: Vec<DelayedCall>,
    /// [`KnownHolds::revision`] at the last check.
    revision: u64,
}

struct DelayedCall {
    call: Box<DirectCall>,
    hold: Arc<Hold>,
    /// `None` for the stuck call itself.
    deadline: Option<Instant>,
    /// [`KnownHolds::dismissals`] at its arrival.
    dismissals: u64,
}

impl DelayedCall {
    fn refuse(self) {
        self.call.refuse(Refusal::Invalid(self.hold.failure()));
    }
}

impl DelayedCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns the call if it must be refused.
    pub(super) fn push(
        &mut self,
        call: Box<DirectCall>,
        hold: &Arc<Hold>,
        holds: &KnownHolds,
    ) -> Option<Box<DirectCall>> {
        let is_culprit = hold.culprit == call.invoke.id;
        if !hold.cause().is_transient() || (self.calls.len() >= CALLS_MAX && !is_culprit) {
            return Some(call);
        }
        let deadline = (!is_culprit).then(|| Instant::now() + WAIT_MAX);
        self.calls.push(DelayedCall { call, hold: Arc::clone(hold), deadline, dismissals: holds.dismissals() });
        None
    }

    /// Returns the calls whose hold has ended.
    ///
    /// If an operator ended it, they are refused instead. One of them would hang again, and it cannot be killed,
    /// because it is not stored.
    pub(super) fn take_due(&mut self, holds: &KnownHolds) -> Vec<DirectCall> {
        let mut due = Vec::new();
        if std::mem::replace(&mut self.revision, holds.revision()) == self.revision {
            return due;
        }
        let is_delayed = |call: &DirectCall| {
            holds.find(|| CodeSite::of_invoke(&call.invoke)).is_some_and(|hold| hold.cause().is_transient())
        };
        for delayed in self.calls.extract_if(.., |delayed| !is_delayed(&delayed.call)) {
            if delayed.dismissals == holds.dismissals() { due.push(*delayed.call) } else { delayed.refuse() }
        }
        due
    }

    /// Refuses the calls that have waited too long, or that a pause now covers.
    pub(super) fn expire(&mut self, holds: &KnownHolds) {
        let now = Instant::now();
        let is_over = |delayed: &mut DelayedCall| {
            delayed.deadline.is_some_and(|at| at <= now)
                || holds.find_lasting(|| CodeSite::of_invoke(&delayed.call.invoke)).is_some()
        };
        self.calls.extract_if(.., is_over).for_each(DelayedCall::refuse);
    }

    pub(super) fn refuse_partition(&mut self, partition: PartitionId) {
        for delayed in self.calls.extract_if(.., |delayed| delayed.call.partition == partition) {
            delayed.call.refuse(Refusal::NotLeader);
        }
    }
}
