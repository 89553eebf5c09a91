//! Applies the meta group's tables to this node: placements, deployments, quotas and the feature level.

use std::sync::Arc;

use abide_model::id::PartitionId;
use abide_model::quota::Quotas;
use abide_partition::Input;
use abide_placement::Wanted;
use abide_storage::StateStore;

use super::Replicas;
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::host::HostQueue;

impl<S: StateStore> Replicas<S> {
    pub(crate) fn quotas(&self) -> Quotas {
        let wanted = self.cluster.wanted();
        Quotas::from_settings(|setting| wanted.number(setting))
    }

    /// Publishes and returns the meta tables if they changed.
    pub(crate) fn publish_meta(&mut self, host: &HostQueue) -> Result<Option<Arc<Wanted>>, Fatal> {
        if !std::mem::take(&mut self.meta_changed) {
            return Ok(None);
        }
        if !self.settings.meta {
            // A node without a cluster, as in `abide::testing`, has no older peers.
            host.handle().format().set_features(self.features);
            return Ok(None);
        }
        let Some(meta) = self.get(PartitionId::META) else { return Ok(None) };
        let Some(wanted) = check_read(PartitionId::META, Wanted::read(meta.view()))? else { return Ok(None) };
        let level = wanted.cluster.features;
        // Publish the services first, so that readers of the tables find every service named there.
        if let Some(deployments) = &self.deployments {
            deployments.publish(&wanted);
        }
        self.cluster.set_wanted(wanted);
        let quotas = self.quotas();
        self.open.values_mut().for_each(|local| local.partition.set_quotas(quotas));
        self.set_features(level, host)?;
        Ok(Some(self.cluster.wanted()))
    }

    /// Raises the feature level, unless this node belongs to a founded cluster.
    pub(crate) fn adopt_restored_level(&mut self, level: u32, host: &HostQueue) -> Result<(), Fatal> {
        let is_alone = !self.open.is_empty() && self.open.values().all(|local| local.partition.is_alone());
        if is_alone && self.cluster.wanted().nodes.is_empty() { self.set_features(level, host) } else { Ok(()) }
    }

    /// Passes a higher feature level to the partitions and the handler threads.
    fn set_features(&mut self, level: u32, host: &HostQueue) -> Result<(), Fatal> {
        if level > self.features {
            self.features = level;
            tracing::info!(level, "feature level raised");
            host.handle().format().set_features(level);
            self.broadcast(|| Input::Features(level))?;
        }
        Ok(())
    }
}
