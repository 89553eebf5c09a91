//! Ends the claims of [`crate::Flow::acquire`] before the flow ends: the code has dropped the future, or returned the
//! permit.
//!
//! Withdrawals are not journaled. A replay reaches the same points and repeats them, which has no further effect.

use std::collections::BTreeMap;

use abide_model::permit::{AcquireChange, LimitId};
use abide_model::protocol::NotificationId;

use super::{OpId, Replay};

struct Acquire {
    completion: u32,
    limit: LimitId,
}

/// The requests that the code of this attempt has made.
#[derive(Default)]
pub(super) struct LiveAcquires {
    /// The requests whose results the code has not taken.
    pending: BTreeMap<OpId, Acquire>,
    /// The permits of concurrency limits that the code has taken, oldest first.
    held: Vec<Acquire>,
    /// The completion ids of the requests that no flush has carried yet.
    unflushed: Vec<u32>,
    /// The completion ids of the claims to end.
    withdrawn: Vec<u32>,
}

impl LiveAcquires {
    pub(super) fn begin(&mut self, op: OpId, completion: u32, limit: LimitId) {
        self.pending.insert(op, Acquire { completion, limit });
    }

    pub(super) fn requested(&mut self, completion: u32) {
        self.unflushed.push(completion);
    }

    pub(super) fn flushed(&mut self) {
        self.unflushed.clear();
    }

    pub(super) fn has_withdrawals(&self) -> bool {
        !self.withdrawn.is_empty()
    }

    /// Records that the code no longer waits for `op`, which may be any operation.
    pub(super) fn completed(&mut self, op: OpId, has_permit: bool) {
        let Some(acquire) = self.pending.remove(&op) else { return };
        if !has_permit {
            self.withdrawn.push(acquire.completion);
        } else if !acquire.limit.is_rate {
            self.held.push(acquire);
        }
    }
}

impl Replay {
    /// Returns the oldest permit of `limit` that the flow holds, if it has one.
    pub(crate) fn release_acquired(&mut self, limit: &LimitId) {
        let live = &mut self.permits.live;
        if let Some(place) = live.held.iter().position(|acquire| acquire.limit == *limit) {
            let released = live.held.remove(place);
            live.withdrawn.push(released.completion);
        }
    }

    /// Emits the withdrawals. Call it only while the attempt goes on, because a panic or a journal mismatch drops
    /// futures too.
    pub(in crate::attempt) fn send_withdrawals(&mut self) {
        if !self.permits.live.has_withdrawals() || self.is_replaying() {
            return;
        }
        // Withdrawals lead their flush, so they would overtake a request in the same one.
        let LiveAcquires { withdrawn, unflushed, .. } = &mut self.permits.live;
        let due: Vec<u32> = withdrawn.extract_if(.., |completion| !unflushed.contains(completion)).collect();
        for completion in due {
            let on = NotificationId::Completion(completion);
            match self.results.find(|event| event.on == on && event.result.is_err()) {
                // An earlier attempt has withdrawn the request.
                Some(place) => drop(self.results.remove(place)),
                None => self.report_acquire(AcquireChange { completion, limit: None, is_withdrawn: true }),
            }
        }
    }
}
