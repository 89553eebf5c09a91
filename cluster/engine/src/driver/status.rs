//! Builds this node's status for peers and operators.

use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use abide_model::quota::{FLOW_MEMORY, Quotas};
use abide_partition::Input;
use abide_placement::Wanted;
use abide_storage::{LogStore, StateStore};
use tokio::time::Instant;

use super::rule::Rule;
use super::{Driver, Fatal, Slot};
use crate::clock;
use crate::cluster::Saved;
use crate::cluster::wire::{FollowerStatus, HashPoint, NodeStatus, ReplicaStatus, SavedStatus};

/// How often.
pub(super) const INTERVAL: Duration = Duration::from_millis(200);
/// Points of comparison that are told; others may be a little ahead or behind.
const HASHES_TOLD: usize = 16;

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Reports the progress of the local replicas to all nodes.
    pub(super) fn tell_status(&mut self) -> Result<(), Fatal> {
        if !self.settings.meta || !self.chores.status.is_due(Instant::now()) {
            return Ok(());
        }
        self.expire_exports()?;
        let leads = self.slots.values().any(|slot| slot.leads_since.is_some());
        if self.keeps(Rule::ClocksAgree) {
            clock::follow(&self.cluster.clocks(), leads);
        }
        let replicas = self.slots.iter().map(|(id, slot)| replica_status(*id, slot, self.cluster.saved(*id))).collect();
        let status = NodeStatus {
            boot: self.settings.start,
            replicas,
            stopping: self.stopping || self.retiring.is_some(),
            code: self.loans.code(),
            disk_delay_ms: Millis::of(self.disk.health.delay()),
            addresses: self.cluster.news_of_addresses(),
            clock: clock::system().0,
            logs_ahead_ms: clock::ahead(),
            cut: self.cluster.cut(),
            full: self.outgoing.full(),
            disk_low: self.cluster.space().is_low(),
            features: abide_model::codec::features(),
            backup: Some(self.cluster.backup().clone()),
        };
        for node in self.cluster.contacts() {
            self.outgoing.status(node, status.clone());
        }
        self.cluster.told(self.settings.node, status);
        Ok(())
    }

    /// Returns the limits that the settings of the cluster give.
    pub(super) fn quotas(&self) -> Quotas {
        let wanted = self.cluster.wanted();
        Quotas::from_settings(|setting| wanted.number(setting))
    }

    /// Makes what the meta group says known on this node.
    pub(super) fn publish_meta(&mut self) -> Result<(), Fatal> {
        if !std::mem::take(&mut self.meta_changed) {
            return Ok(());
        }
        if !self.settings.meta {
            // A node without a cluster, as in `abide::testing`, has no older peers.
            return self.set_features(abide_model::codec::features());
        }
        let Some(slot) = self.slots.get(&PartitionId::META) else { return Ok(()) };
        if let Some(wanted) = self.read(PartitionId::META, Wanted::read(slot.partition.view()))? {
            let level = wanted.cluster.features;
            // Publish the services first, so that readers of the tables find every service named there.
            if let Some(deployments) = &self.deployments {
                deployments.publish(&wanted);
            }
            self.carried.set_flow_memory(wanted.number(&FLOW_MEMORY));
            self.cluster.set_wanted(wanted);
            let quotas = self.quotas();
            self.slots.values_mut().for_each(|slot| slot.partition.set_quotas(quotas));
            self.set_features(level)?;
        }
        Ok(())
    }

    /// Starts a restored node at the `level` of its data directory, so that its outboxes are delivered under the rules that
    /// accepted them. Call this before [`Driver::run`].
    ///
    /// Does nothing on a member of a cluster, where the directory's level is only an upper bound.
    pub fn adopt_restored_level(&mut self, level: u32) -> Result<(), Fatal> {
        let is_alone = !self.slots.is_empty() && self.slots.values().all(|slot| slot.partition.is_alone());
        if is_alone && self.cluster.wanted().nodes.is_empty() { self.set_features(level) } else { Ok(()) }
    }

    /// Passes a higher feature level to the partitions and the handler threads.
    fn set_features(&mut self, level: u32) -> Result<(), Fatal> {
        if level > self.features {
            self.features = level;
            tracing::info!(level, "features are in force");
            self.host.format().set_features(level);
            for id in self.hosted() {
                self.handle(id, Input::Features(level))?;
            }
        }
        Ok(())
    }
}

fn replica_status<S: StateStore>(id: PartitionId, slot: &Slot<S>, saved: Option<Saved>) -> ReplicaStatus {
    let stats = slot.partition.stats();
    let hashes = slot.partition.hash_points().iter().rev().take(HASHES_TOLD);
    ReplicaStatus {
        partition: id.0,
        replica: slot.partition.replica(),
        term: stats.term,
        leads: stats.leading && slot.deposed.is_none(),
        first: stats.first,
        last: stats.last,
        committed: stats.committed,
        applied: stats.applied,
        durable: slot.durable,
        copy_of: slot.copy_of,
        members: stats.leading.then_some(stats.members),
        progress: stats
            .progress
            .iter()
            .map(|progress| FollowerStatus {
                replica: progress.replica,
                matched: progress.matched,
                active: progress.active,
                snapshot: progress.snapshot,
            })
            .collect(),
        hashes: hashes.map(|(index, hash)| HashPoint { index: *index, hash: *hash }).collect(),
        leads_for_ms: slot.leads_since.map_or(0, |since| Millis::of(since.elapsed())),
        saved: saved.map(SavedStatus::from),
    }
}
