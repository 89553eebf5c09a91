//! The facts about this node's start and stop that other nodes need.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::Cluster;
use super::wire::NodeStatus;

/// Time after a restart in which the next node of a rolling deploy is likely to stop.
const ROLLOUT_TIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Lifecycle {
    restarted_at: OnceLock<Instant>,
    awaits_steps: AtomicBool,
    is_leaving: AtomicBool,
    /// 0 if the node holds no level.
    held_level: AtomicU32,
    /// The level to which an operator has lifted all holds, or 0. Status reports spread it, because the held level has
    /// no replicated rule that could store it.
    lifted_level: AtomicU32,
}

impl NodeStatus {
    /// Returns the highest feature level to which the node lets its cluster rise.
    #[must_use]
    pub fn offered_level(&self) -> u32 {
        if self.held_level == 0 { self.features } else { self.held_level.min(self.features) }
    }
}

impl Cluster {
    /// Records that an earlier process has used this node's data folder.
    pub fn note_restart(&self) {
        self.0.lifecycle.restarted_at.get_or_init(Instant::now);
    }

    /// Returns the age of this process, unless it is the first on its data folder.
    pub(crate) fn since_restart(&self) -> Option<Duration> {
        self.0.lifecycle.restarted_at.get().map(Instant::elapsed)
    }

    pub(crate) fn has_just_restarted(&self) -> bool {
        self.since_restart().is_some_and(|age| age < ROLLOUT_TIME)
    }

    /// Keeps the cluster's feature level from rising above `level`. 0 holds none.
    pub fn hold_level(&self, level: u32) {
        self.0.lifecycle.held_level.store(level, Ordering::Relaxed);
    }

    /// Lets the feature level rise to `level` in spite of any node's hold. The hold still applies to later levels.
    pub fn lift_holds(&self, level: u32) {
        let before = self.0.lifecycle.lifted_level.fetch_max(level, Ordering::Relaxed);
        if before < level {
            self.changed();
        }
    }

    pub(crate) fn lifted_level(&self) -> u32 {
        self.0.lifecycle.lifted_level.load(Ordering::Relaxed)
    }

    /// Returns the highest feature level that this node allows, or 0 if it holds none.
    pub(crate) fn held_level(&self) -> u32 {
        match self.0.lifecycle.held_level.load(Ordering::Relaxed) {
            0 => 0,
            held => held.max(self.lifted_level()),
        }
    }

    pub(crate) fn set_awaits_steps(&self, awaits_steps: bool) {
        self.0.lifecycle.awaits_steps.store(awaits_steps, Ordering::Relaxed);
    }

    /// Reports to the other nodes that this one closes its ingress for a removal. Only a restart undoes that.
    pub fn set_leaving(&self) {
        self.0.lifecycle.is_leaving.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.0.lifecycle.is_leaving.load(Ordering::Relaxed)
    }

    pub(crate) fn awaits_steps(&self) -> bool {
        self.0.lifecycle.awaits_steps.load(Ordering::Relaxed)
    }

    pub(crate) fn has_peer_awaiting_steps(&self) -> bool {
        let now = Instant::now();
        let statuses = self.all_statuses();
        statuses.iter().any(|(node, report)| *node != self.node() && report.is_alive(now) && report.status.awaits_steps)
    }
}
