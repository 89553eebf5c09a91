//! Groups snapshots by cut. The snapshots of one cut are mutually consistent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use abide_model::id::{Millis, PartitionId};
use abide_snapshot::Repository;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::candidates::Candidates;
use crate::{FillOptions, PassedOver, RestoreError};

/// Maximum number of partitions whose manifests are read at once.
const READS_MAX: usize = 16;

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
    /// Reads all manifests, because the last whole cut may be arbitrarily old. Snapshots made after `options.as_of` and
    /// partitions that are left out do not count for a whole cut.
    pub(crate) async fn of(repository: &Repository, options: &FillOptions) -> Result<Self, RestoreError> {
        let mut all = Vec::new();
        let mut times = BTreeMap::new();
        let mut newest = 0;
        let mut passed = BTreeMap::new();
        let reads = stream::iter(0..repository.cluster().partitions).map(|partition| async move {
            let mut candidates = Candidates::of(repository, PartitionId(partition), None).await?;
            let mut saved = Vec::new();
            while let Some((_, manifest)) = candidates.next().await? {
                saved.push(manifest.meta);
            }
            Ok::<_, RestoreError>((PartitionId(partition), saved, candidates.passed))
        });
        let mut reads = reads.buffered(READS_MAX);
        while let Some((partition, mut saved, unreadable)) = reads.try_next().await? {
            newest = saved.iter().map(|meta| meta.cut).fold(newest, u64::max);
            saved.retain(|meta| options.as_of.is_none_or(|as_of| meta.created_at <= as_of));
            if !options.without.contains(&partition) {
                times.extend(saved.iter().map(|meta| (meta.cut, meta.created_at)));
                all.push(saved.iter().map(|meta| meta.cut).collect());
            }
            passed.insert(partition, unreadable);
        }
        let mut whole = in_common(&all);
        // As in `CutIndex::taken_by`, which knows nothing of partitions that are left out.
        if options.as_of.is_some() {
            whole.sort_by_key(|cut| Reverse(times.get(cut)));
        }
        Ok(Self { whole, newest, passed })
    }
}

/// Fails with [`RestoreError::TooEarly`] if all snapshots of one of the `partitions` were made after `as_of`.
pub(crate) async fn check_reach(
    repository: &Repository,
    partitions: &[PartitionId],
    as_of: Millis,
) -> Result<(), RestoreError> {
    let cuts = repository.cuts().await?;
    let earliest = partitions.iter().filter_map(|partition| cuts.oldest_time(*partition)).max();
    let Some(earliest) = earliest.filter(|earliest| *earliest > as_of) else { return Ok(()) };
    let mut times: Vec<_> = cuts.times().collect();
    if times.is_empty() {
        // Copies of stopped nodes belong to no cut.
        times.push(earliest);
    }
    Err(RestoreError::TooEarly { as_of, times, ranges: repository.log_ranges(&cuts).await? })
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
