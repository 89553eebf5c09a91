//! Reports to load balancers and operators whether the node can serve.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use abide_model::id::NodeId;

use crate::shutdown::Stop;

/// The phases of a node, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The databases are being opened and leaders elected.
    Starting,
    /// Requests are served.
    Ready,
    /// The node finishes its requests in flight, so that its cluster can remove it.
    Leaving,
    /// The node was permanently removed from its cluster and refuses all requests.
    Removed,
    /// Requests in flight are finished; new ones should go elsewhere.
    Stopping,
}

impl Phase {
    /// Returns the name used in responses and logs.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Leaving => "leaving its cluster",
            Self::Removed => "removed from its cluster",
            Self::Stopping => "stopping",
        }
    }
}

/// A shared handle to the node's current phase. Phases only advance.
#[derive(Clone, Debug)]
pub struct Health {
    phase: Arc<AtomicU8>,
    /// Requested when the node must prepare for its removal.
    leaving: Stop,
    /// Requested when the ingress has closed and has no requests left.
    drained: Stop,
    /// Requested when the node was removed.
    removed: Stop,
}

impl Default for Health {
    fn default() -> Self {
        let phase = Arc::new(AtomicU8::new(Phase::Starting as u8));
        Self { phase, leaving: Stop::default(), drained: Stop::default(), removed: Stop::default() }
    }
}

impl Health {
    #[must_use]
    pub fn phase(&self) -> Phase {
        match self.phase.load(Ordering::Acquire) {
            0 => Phase::Starting,
            1 => Phase::Ready,
            2 => Phase::Leaving,
            3 => Phase::Removed,
            _ => Phase::Stopping,
        }
    }

    /// Enters `phase` unless a later one has been reached.
    pub fn enter(&self, phase: Phase) {
        self.phase.fetch_max(phase as u8, Ordering::AcqRel);
        if phase == Phase::Removed {
            self.removed.request();
        }
    }

    /// Prepares the node for its removal. Returns once that would fail no request.
    pub async fn leave(&self) {
        self.enter(Phase::Leaving);
        self.leaving.request();
        self.drained.requested().await;
    }

    /// Waits for a call of [`Health::leave`].
    pub async fn leaving(&self) {
        self.leaving.requested().await;
    }

    /// Ends the wait of [`Health::leave`].
    pub fn note_drained(&self) {
        self.drained.request();
    }

    /// Logs the removal and enters its phase. `by` is the peer that has reported it, if any.
    pub(crate) fn note_removal(&self, by: Option<NodeId>) {
        let by = by.map(tracing::field::display);
        if self.leaving.is_requested() {
            tracing::info!(by, "this node has left its cluster");
        } else {
            tracing::error!(by, "this node was removed from its cluster and no longer accepts requests");
        }
        self.enter(Phase::Removed);
    }

    /// Waits until the node has been removed from its cluster.
    pub async fn removed(&self) {
        self.removed.requested().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phases_only_go_forward() {
        let health = Health::default();
        let shared = health.clone();
        assert_eq!(health.phase(), Phase::Starting);
        shared.enter(Phase::Ready);
        assert_eq!(health.phase(), Phase::Ready);
        shared.enter(Phase::Removed);
        assert_eq!(health.phase(), Phase::Removed);
        shared.enter(Phase::Stopping);
        shared.enter(Phase::Ready);
        assert_eq!(health.phase(), Phase::Stopping);
        assert_eq!(health.phase().word(), "stopping");
    }

    #[tokio::test]
    async fn removal_wakes_waiters() {
        let health = Health::default();
        health.enter(Phase::Ready);
        let mut removed = std::pin::pin!(health.removed());
        assert!(futures_util::poll!(removed.as_mut()).is_pending());
        health.enter(Phase::Removed);
        removed.await;
        health.removed().await;
    }
}
