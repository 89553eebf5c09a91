//! Keeps the direct calls that were admitted before their key got stuck. A slow turn thus still answers its caller.

use std::collections::VecDeque;

use abide_model::hold::Hold;
use abide_model::id::PartitionId;

use crate::containment::KnownHolds;
use crate::port::{DirectCall, Refusal};

/// Further calls are refused like new ones.
const CALLS_MAX: usize = 1024;

pub(super) struct DelayedCalls {
    calls: VecDeque<Box<DirectCall>>,
    /// The values of [`KnownHolds`] at the last check.
    revision: u64,
    resumes: u64,
}

impl DelayedCalls {
    pub(super) fn new(holds: &KnownHolds) -> Self {
        Self { calls: VecDeque::new(), revision: holds.revision(), resumes: holds.resumes() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns the call if it must be refused.
    pub(super) fn push(&mut self, call: Box<DirectCall>, hold: &Hold) -> Option<Box<DirectCall>> {
        if !hold.cause().is_transient() || self.calls.len() >= CALLS_MAX {
            return Some(call);
        }
        self.calls.push_back(call);
        None
    }

    /// Returns all calls if a hold has ended.
    ///
    /// After a resume, calls without a caller are dropped. One of them may hang again, and no operator can kill it.
    pub(super) fn take_due(&mut self, holds: &KnownHolds) -> VecDeque<Box<DirectCall>> {
        let revision = holds.revision();
        let resumes = holds.resumes();
        if std::mem::replace(&mut self.resumes, resumes) != resumes {
            self.calls.retain(|call| !call.responder.is_closed());
        }
        let has_changed = std::mem::replace(&mut self.revision, revision) != revision;
        if has_changed { std::mem::take(&mut self.calls) } else { VecDeque::new() }
    }

    pub(super) fn refuse_partition(&mut self, partition: PartitionId) {
        for call in std::mem::take(&mut self.calls) {
            if call.partition == partition { call.refuse(Refusal::NotLeader) } else { self.calls.push_back(call) }
        }
    }
}
