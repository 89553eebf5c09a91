//! Selects the snapshots and partitions to restore.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use abide_model::access::AuditRow;
use abide_model::id::{Millis, PartitionId};

use crate::{RestoreError, UndoneErasures};

/// The parameters for filling a store from snapshots.
#[derive(Clone, Debug)]
pub struct FillOptions {
    /// The moment to restore. Without a log, the snapshots created after it are ignored.
    pub as_of: Option<Millis>,
    /// Takes each partition's newest snapshot instead of a cut. This restores newer data, but may lose messages between
    /// partitions.
    pub newest_of_each: bool,
    /// The id of the cluster that is founded.
    pub cluster_id: String,
    /// This build's feature level.
    pub features: u32,
    /// Partitions that start empty instead of being restored.
    pub without: BTreeSet<PartitionId>,
    /// Leaves out the deployments, so that a copy of a cluster cannot call the services of the original.
    pub without_deployments: bool,
    /// The number of partitions of the new cluster: a multiple of the saved number. `None` keeps that number.
    pub partition_count: Option<u32>,
    /// The folder for the temporary files of a restore into more partitions.
    pub spool_folder: PathBuf,
    /// A random number that distinguishes this restore from others, also of the same snapshots.
    pub nonce: u64,
    pub replay: ReplayOptions,
}

/// The use of the continuous log and of the recorded erasures.
#[derive(Clone, Debug, Default)]
pub struct ReplayOptions {
    pub log: LogUse,
    pub undone_erasures: UndoneErasures,
    /// The operator's decisions on the erasures of other clusters, by their ids.
    pub other_clusters: BTreeMap<String, ErasureDecision>,
    /// Removes the keys of repeated erasures from the audit log. The admin API owns the format of its entries.
    pub redactor: Option<AuditRedactor>,
    /// The time of day at which the restore began, or 0 if that is unknown. It may miss any erasure from then on.
    pub began_at: Millis,
}

/// The fate of another cluster's erasures and revocations. The store cannot show whether that cluster served users or
/// was a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErasureDecision {
    Repeat,
    Ignore,
}

/// Returns an entry without its key, if the second argument accepts the entry's service and key.
pub type AuditRedactor = fn(&AuditRow, &dyn Fn(Option<&str>, &str) -> bool) -> Option<AuditRow>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogUse {
    /// Stops at the last moment that the log has for every partition.
    #[default]
    Horizon,
    /// Applies every entry whose causes are saved. The partitions agree on all messages, but differ in age.
    Everything,
    /// Restores only snapshots.
    Ignore,
}

impl FillOptions {
    /// Returns the partitions to load, out of `count`.
    pub(crate) fn partitions(&self, count: u32) -> Result<Vec<PartitionId>, RestoreError> {
        let loaded: Vec<_> = (0..count).map(PartitionId).filter(|id| !self.without.contains(id)).collect();
        if loaded.is_empty() || self.without.iter().any(|id| id.0 >= count) {
            return Err(RestoreError::InvalidLeftOut { last: PartitionId(count.saturating_sub(1)) });
        }
        Ok(loaded)
    }
}
