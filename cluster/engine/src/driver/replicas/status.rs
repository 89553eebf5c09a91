//! Describes the local replicas for status reports.

use std::collections::BTreeSet;

use abide_model::id::{Millis, PartitionId};

use super::{LocalReplica, Replicas};
use crate::cluster::Saved;
use crate::cluster::wire::{FollowerStatus, HashPoint, ReplicaStatus, SavedStatus};

/// Hash points per report. Peers need several, because they may be slightly ahead or behind.
const REPORTED_HASHES: usize = 16;

impl Replicas {
    /// `draining_partitions` lists the partitions in which this node has draining attempts.
    pub(crate) fn statuses(&self, draining_partitions: &BTreeSet<PartitionId>) -> Vec<ReplicaStatus> {
        let status = |(id, local): (&PartitionId, _)| ReplicaStatus {
            has_draining_attempts: draining_partitions.contains(id),
            ..replica_status(*id, local, self.cluster.saved(*id))
        };
        self.open.iter().map(status).collect()
    }

    pub(crate) fn leads_any(&self) -> bool {
        self.open.values().any(|local| local.leads_since.is_some())
    }
}

fn replica_status(id: PartitionId, local: &LocalReplica, saved: Option<Saved>) -> ReplicaStatus {
    let stats = local.partition.stats();
    let hashes = local.partition.hash_points().iter().rev().take(REPORTED_HASHES);
    ReplicaStatus {
        partition: id.0,
        replica: local.partition.replica(),
        term: stats.term,
        leads: stats.leading && local.deposed.is_none(),
        first: stats.first,
        last: stats.last,
        committed: stats.committed,
        applied: stats.applied,
        durable: local.durable,
        copy_of: local.copy_of,
        active_build: local.partition.active_build().build,
        has_draining_attempts: false,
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
        leads_for_ms: local.leads_since.map_or(0, |since| Millis::of(since.elapsed())),
        saved: saved.map(SavedStatus::from),
    }
}
