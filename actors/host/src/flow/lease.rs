//! The right of a worker thread to run one attempt. The shard revokes it to move the attempt away from a blocked
//! thread.

use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use abide_model::id::InvocationId;

/// Not polled yet.
const NEW: u8 = 0;
/// No step is in progress and all results are submitted, so a replay repeats nothing.
const RESTING: u8 = 1;
const BUSY: u8 = 2;
const REVOKED: u8 = 3;

/// The state of an attempt that its shard and its worker share.
#[derive(Default)]
pub(super) struct AttemptLease {
    state: AtomicU8,
    /// Events that were sent to the worker and that the attempt has not read.
    unread: AtomicUsize,
}

impl AttemptLease {
    pub(super) fn count_event(&self) {
        self.unread.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn revoke(&self) {
        self.state.store(REVOKED, Ordering::Release);
    }

    /// Returns whether the attempt has ended or will never be polled again.
    pub(super) fn is_revoked(&self) -> bool {
        self.state.load(Ordering::Acquire) == REVOKED
    }

    /// Revokes the lease if the attempt has work to do and no step in progress. Returns whether it did.
    pub(super) fn revoke_if_stalled(&self) -> bool {
        self.change(NEW, REVOKED) || (self.unread.load(Ordering::Relaxed) > 0 && self.change(RESTING, REVOKED))
    }

    /// Revokes the lease if no step is in progress. Returns whether it did.
    pub(super) fn revoke_if_resting(&self) -> bool {
        self.change(RESTING, REVOKED)
    }

    fn change(&self, from: u8, to: u8) -> bool {
        self.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

/// The worker's side of a lease. Dropping it reports the end of the attempt.
pub(super) struct LeaseGuard {
    pub(super) id: InvocationId,
    pub(super) lease: Arc<AttemptLease>,
    pub(super) ended: mpsc::Sender<(InvocationId, Arc<AttemptLease>)>,
}

impl LeaseGuard {
    /// Claims the attempt for a poll that reads `events`. Returns `false` if the lease is revoked.
    pub(super) fn enter(&self, events: usize) -> bool {
        self.lease.unread.fetch_sub(events, Ordering::Relaxed);
        self.lease.state.fetch_max(BUSY, Ordering::AcqRel) != REVOKED
    }

    /// Allows the shard to move the attempt until the next poll.
    pub(super) fn rest(&self) {
        self.lease.change(BUSY, RESTING);
    }
}

impl Drop for LeaseGuard {
    fn drop(&mut self) {
        self.lease.revoke();
        // The shard may have stopped.
        let _ = self.ended.send((self.id, Arc::clone(&self.lease)));
    }
}
