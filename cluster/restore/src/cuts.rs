//! Groups snapshots by cut. The snapshots of one cut are mutually consistent.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::id::PartitionId;
use abide_snapshot::Repository;

use crate::candidates::Candidates;
use crate::{FillOrder, PassedOver, RestoreError};

/// The cuts in a repository.
#[derive(Debug)]
pub(crate) struct StoredCuts {
    /// The cuts that every partition has, newest first.
    pub(crate) whole: Vec<u64>,
    /// The highest cut of any partition.
    pub(crate) newest: u64,
    /// Manifests that cannot be read.
    pub(crate) passed: BTreeMap<PartitionId, Vec<PassedOver>>,
}

impl StoredCuts {
    /// Reads all manifests, because the last whole cut may be arbitrarily old. Snapshots made after `order.as_of` and
    /// partitions that are left out do not count for a whole cut.
    pub(crate) async fn of(repository: &Repository, order: &FillOrder) -> Result<Self, RestoreError> {
        let mut all = Vec::new();
        let mut newest = 0;
        let mut passed = BTreeMap::new();
        for partition in (0..repository.cluster().partitions).map(PartitionId) {
            let mut candidates = Candidates::of(repository, partition, None).await?;
            let mut cuts = BTreeSet::new();
            while let Some((_, manifest)) = candidates.next().await? {
                newest = newest.max(manifest.meta.cut);
                if order.as_of.is_none_or(|as_of| manifest.meta.created_at <= as_of) {
                    cuts.insert(manifest.meta.cut);
                }
            }
            if !order.without.contains(&partition) {
                all.push(cuts);
            }
            passed.insert(partition, candidates.passed);
        }
        Ok(Self { whole: in_common(&all), newest, passed })
    }
}

/// The cuts that all have, the newest first.
fn in_common(all: &[BTreeSet<u64>]) -> Vec<u64> {
    let is_whole = |cut: &&u64| **cut > 0 && all.iter().all(|cuts| cuts.contains(cut));
    all.first().into_iter().flat_map(|cuts| cuts.iter().rev().filter(is_whole)).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cut_in_every_partition_is_whole() {
        let cuts = |all: &[&[u64]]| in_common(&all.iter().map(|of| of.iter().copied().collect()).collect::<Vec<_>>());
        assert!(cuts(&[]).is_empty());
        assert_eq!(cuts(&[&[4, 5, 6], &[3, 5, 4]]), [5, 4]);
        assert!(cuts(&[&[4, 5], &[6]]).is_empty());
        assert!(cuts(&[&[0], &[0]]).is_empty(), "0 is not a cut");
    }
}
