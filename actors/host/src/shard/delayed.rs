//! Keeps the direct calls that were admitted before their key got stuck.

use std::sync::Arc;

use abide_model::hold::{CodeSite, Hold, HoldCause};
use abide_model::id::PartitionId;
use tokio::time::Instant;

use crate::containment::{DELAY_MAX, KnownHolds};
use crate::port::{DirectCall, Refusal};

/// Further calls are refused like new ones, because each keeps a share of the listeners' limits.
const CALLS_MAX: usize = 256;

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
}

impl DelayedCall {
    fn refuse(self) {
        self.call.refuse(refusal_for(&self.hold));
    }
}

pub(super) fn refusal_for(hold: &Hold) -> Refusal {
    // The caller's node retries until this one has started.
    if hold.cause() == HoldCause::Unconfirmed { Refusal::NotLeader } else { Refusal::Invalid(hold.failure()) }
}

impl DelayedCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns the call if it must be refused.
    pub(super) fn push(&mut self, call: Box<DirectCall>, hold: &Arc<Hold>) -> Option<Box<DirectCall>> {
        let is_culprit = hold.culprit == call.invoke.id;
        if !hold.cause().is_transient() || (self.calls.len() >= CALLS_MAX && !is_culprit) {
            return Some(call);
        }
        let deadline = (!is_culprit).then(|| Instant::now() + DELAY_MAX);
        self.calls.push(DelayedCall { call, hold: Arc::clone(hold), deadline });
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
            let is_dismissed = holds.is_dismissed(&delayed.hold.culprit) || holds.is_dismissed(&delayed.call.invoke.id);
            if is_dismissed { delayed.refuse() } else { due.push(*delayed.call) }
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
