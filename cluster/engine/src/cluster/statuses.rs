//! The latest status report of each node, which shows whether it is alive and whether its replicas make progress.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use abide_model::hold::Hold;
use abide_model::id::{Millis, NodeId, PartitionId};
use tokio::time::Instant;

use super::Cluster;
use super::wire::{NodeStatus, ReplicaStatus};
use crate::clock;

/// Time without a status report after which a node counts as dead.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);

/// A node's latest status report.
#[derive(Clone, Debug)]
pub struct LastStatus {
    pub(crate) at: Instant,
    pub status: Arc<NodeStatus>,
    /// Whether this node can send to it. A disconnected node is not alive, however recent its report.
    pub(crate) connected: bool,
    /// Offset of its system clock from this process's steady time in ms, if reported.
    pub clock: Option<i64>,
    pace: BTreeMap<PartitionId, ReplicaPace>,
}

/// The last time a replica applied an entry or was fully caught up.
#[derive(Clone, Copy, Debug)]
struct ReplicaPace {
    replica: u64,
    applied: u64,
    at: Instant,
}

impl NodeStatus {
    /// Returns the number of the node's drivers.
    #[must_use]
    pub fn drivers(&self) -> usize {
        self.driver_loads.len()
    }

    /// Returns whether the node gives its leaderships away by itself, or would refuse their calls for a while.
    pub(crate) fn avoids_leading(&self) -> bool {
        let has_fault = self.disk_delay_ms > 0 || self.disk_low || self.cut_off_from().is_some();
        has_fault || self.stopping || self.holds.iter().any(Hold::is_crash_pause)
    }
}

impl LastStatus {
    /// Returns the age of the report.
    pub fn silent(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.at)
    }

    pub fn is_alive(&self, now: Instant) -> bool {
        self.connected && self.silent(now) < SILENCE_MAX
    }

    /// Returns how long the node's replica had lagged without progress at the time of the report.
    pub fn stalled_for(&self, partition: PartitionId) -> Duration {
        self.pace.get(&partition).map_or(Duration::ZERO, |pace| self.at.saturating_duration_since(pace.at))
    }
}

impl Cluster {
    pub fn record_status(&self, node: NodeId, status: NodeStatus) {
        self.0.access.note_report(status.tokens_required_version);
        self.lift_holds(status.lifted_level);
        self.locate_from(Some(node), &status.addresses);
        let connected = !self.all_unreached().contains_key(&node);
        for replica in &status.replicas {
            let partition = PartitionId(replica.partition);
            if replica.leads {
                self.leads(partition, replica.term, Some(node));
            }
            if node != self.0.node {
                self.note_applied(partition, replica.applied);
                if let Some(saved) = replica.saved {
                    self.note_saved(partition, saved.into());
                }
            }
        }
        if let Some(backup) = status.backup.as_ref().filter(|_| node != self.0.node) {
            self.note_log_marks(&backup.log_marks);
            self.raise_segment_order(Millis(backup.segment_order));
        }
        if node == self.0.node {
            self.note_own_progress(&status.replicas);
        }
        self.0.links.note(self.0.node, node, &status);
        let at = Instant::now();
        if connected {
            self.0.leader_reports.note(node, &status, at);
        }
        let clock = (status.clock > 0).then(|| clock::ahead_of_steady(Millis(status.clock)));
        let is_current = |replica: &ReplicaStatus| replica.applied >= self.applied(PartitionId(replica.partition));
        let current: Vec<bool> = status.replicas.iter().map(is_current).collect();
        let mut all = self.all_statuses();
        // Restart tracking for a node that was away, because it may have had no chance to progress.
        let before = all.get(&node).filter(|report| report.is_alive(at)).map(|report| &report.pace);
        let pace = status.replicas.iter().zip(current).map(|(reported, is_current)| {
            let partition = PartitionId(reported.partition);
            let latest = ReplicaPace { replica: reported.replica, applied: reported.applied, at };
            // An idle replica applies nothing either, so only one that lags counts as stalled.
            let is_stalled =
                |pace: &&ReplicaPace| !is_current && pace.replica == latest.replica && pace.applied == latest.applied;
            let stalled = before.and_then(|before| before.get(&partition)).filter(is_stalled).copied();
            (partition, stalled.unwrap_or(latest))
        });
        let pace = pace.collect();
        all.insert(node, LastStatus { at, status: Arc::new(status), connected, clock, pace });
        self.0.space.note(&all);
    }

    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        node == self.0.node || self.all_statuses().get(&node).is_some_and(|report| report.is_alive(Instant::now()))
    }

    /// Returns the last status report of every node.
    pub fn statuses(&self) -> BTreeMap<NodeId, LastStatus> {
        self.all_statuses().clone()
    }

    /// Returns [`LastStatus::clock`] of the other nodes. The offset of a silent node remains valid.
    pub(crate) fn clocks(&self) -> Vec<i64> {
        let contacts = self.contacts();
        let report = self.all_statuses();
        report.iter().filter(|(node, _)| contacts.contains(node)).filter_map(|(_, report)| report.clock).collect()
    }

    /// Marks `node` as disconnected, so that it does not count as alive. Keeps its last status and the time of that
    /// status.
    pub fn silent(&self, node: NodeId) {
        if let Some(report) = self.all_statuses().get_mut(&node) {
            report.connected = false;
        }
    }

    pub(super) fn all_statuses(&self) -> MutexGuard<'_, BTreeMap<NodeId, LastStatus>> {
        self.0.statuses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
