//! Applies the meta group's tables to this node: placements, deployments, quotas and the feature level.

use abide_model::id::PartitionId;
use abide_model::quota::Quotas;
use abide_partition::Input;
use abide_placement::Wanted;

use super::Replicas;
use crate::driver::fatal::{Fatal, check_read};
use crate::driver::host::HostQueue;

impl Replicas {
    pub(crate) fn quotas(&self) -> Quotas {
        let wanted = self.cluster.wanted();
        Quotas::from_settings(|setting| wanted.number(setting))
    }

    /// Publishes the meta tables to the node if they changed. Only the first driver has them.
    pub(crate) fn publish_meta(&mut self, host: &HostQueue) -> Result<(), Fatal> {
        if !std::mem::take(&mut self.meta_changed) || !self.settings.meta {
            return Ok(());
        }
        let Some(meta) = self.get(PartitionId::META) else { return Ok(()) };
        let Some(wanted) = check_read(PartitionId::META, Wanted::read(meta.view(), &self.cluster.wanted()))? else {
            return Ok(());
        };
        // Publish the services first, so that readers of the tables find every service named there.
        if let Some(deployments) = &self.deployments
            && deployments.publish(&wanted)
        {
            self.cluster.watched().report_deployments();
        }
        host.handle().containment().holds().set_stored(&wanted.holds.holds);
        if let Some(copy) = &wanted.holds.copy {
            host.handle().containment().holds().set_copy_mark(copy);
        }
        self.cluster.set_wanted(wanted);
        self.follow_meta()?;
        host.handle().cluster_rules().set_state_bytes_max(self.quotas().state_bytes);
        host.handle().cluster_rules().set_level(self.cluster.level());
        Ok(())
    }

    /// Passes the published quotas and feature level to the replicas.
    pub(super) fn follow_meta(&mut self) -> Result<(), Fatal> {
        self.meta_revision = self.cluster.wanted_revision();
        let quotas = self.quotas();
        self.open.values_mut().for_each(|local| local.partition.set_quotas(quotas));
        self.raise_features(self.cluster.level().0)
    }

    /// Returns whether no replica of this driver has other members.
    pub(crate) fn are_all_alone(&self) -> bool {
        self.open.values().all(|local| local.partition.is_alone())
    }

    pub(crate) fn raise_features(&mut self, level: u32) -> Result<(), Fatal> {
        if level > self.features {
            self.features = level;
            if self.driver.is_first() {
                tracing::info!(level, "feature level raised");
            }
            self.broadcast(|| Input::Features(level))?;
        }
        Ok(())
    }
}
