//! Finds the erasures that snapshots and the log name, because a copy of a store may lack their records.
//!
//! The tables remember an erasure for a week, so the search reads their rows in one cut per day. It reads the log only
//! after those cuts, and applies no entry, so it can continue after a damaged segment.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::command::{Body, OutboxBody};
use abide_model::erasure::{Erasure, ErasureId, KeySelection, RECORD_RETENTION_MS};
use abide_model::id::{Millis, PartitionId};
use abide_model::table::{ActiveErasures, Erasures, Table};
use abide_partition::decode_entry;
use abide_snapshot::{ERASURE_SPREAD_MS, LOG_SKEW_MS, Repository, SegmentName, SnapshotError, SnapshotId};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::RestoreError;
use crate::candidates::Candidates;
use crate::replay::DOWNLOADS_MAX;

/// Time in ms before a cut for which its tables name every erasure.
const REMEMBERED_MS: u64 = RECORD_RETENTION_MS - ERASURE_SPREAD_MS;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// A search for the erasures after `since`.
pub(super) struct TraceSearch<V> {
    /// Earlier foundings do not count.
    pub(super) founded_at: u64,
    pub(super) since: Millis,
    /// Receives each erasure, often several times. The keys are unknown if only its id is left.
    pub(super) visit: V,
    /// The error of the first object that the search had to skip.
    pub(super) damage: Option<String>,
}

impl<V: FnMut(ErasureId, Option<KeySelection>) -> Result<(), RestoreError>> TraceSearch<V> {
    /// Visits every erasure that `cluster` names, with as few reads as possible.
    pub(super) async fn find_all(&mut self, cluster: &Repository) -> Result<(), RestoreError> {
        let cuts = cluster.cuts().await?;
        let mut days = BTreeSet::new();
        let mut sound = Vec::new();
        for cut in cuts.all_whole().iter().rev() {
            let day = (cut.founded_at, cut.created_at.0 / DAY_MS);
            if cut.founded_at < self.founded_at || cut.created_at <= self.since || days.contains(&day) {
                continue;
            }
            let mut is_sound = true;
            for id in cut.snapshots.values() {
                let result = self.read_snapshot(cluster, *id).await;
                is_sound &= self.tolerate(result)?;
            }
            if is_sound {
                days.insert(day);
                sound.push(cut);
            }
        }
        // An unfinished cut or the copy of a folder may be newer.
        for partition in (0..cluster.cluster().partitions).map(PartitionId) {
            let newest = Candidates::of(cluster, partition, None).await?.next().await?.map(|(id, _)| id);
            if let Some(id) = newest.filter(|id| sound.iter().all(|cut| cut.snapshots.get(&partition) != Some(id))) {
                let result = self.read_snapshot(cluster, id).await;
                self.tolerate(result)?;
            }
        }
        let mut searched_until = BTreeMap::new();
        for cut in sound.into_iter().rev() {
            let until = searched_until.entry(cut.founded_at).or_insert(self.since);
            if cut.created_at < (*until).max(Millis(cut.founded_at)).plus(REMEMBERED_MS) {
                *until = cut.created_at;
            }
        }
        self.read_logs(cluster, &searched_until).await
    }

    /// Reads the log of each founding from its time in `starts`, or else from `since`.
    pub(super) async fn read_logs(
        &mut self,
        cluster: &Repository,
        starts: &BTreeMap<u64, Millis>,
    ) -> Result<(), RestoreError> {
        let result = self.read_segments(cluster, starts).await;
        self.tolerate(result).map(drop)
    }

    async fn read_segments(
        &mut self,
        cluster: &Repository,
        starts: &BTreeMap<u64, Millis>,
    ) -> Result<(), RestoreError> {
        for founded_at in cluster.logs().await?.split_off(&self.founded_at) {
            let start = Millis(starts.get(&founded_at).unwrap_or(&self.since).0.saturating_sub(LOG_SKEW_MS));
            for hour in cluster.log_hours(founded_at, start).await? {
                let mut names = cluster.segments(founded_at, hour).await?;
                names.retain(|name| name.time.order >= start);
                let reads = stream::iter(names).map(|name| read_segment(cluster, founded_at, name));
                let mut reads = reads.buffered(DOWNLOADS_MAX);
                while let Some(found) = reads.next().await {
                    let result = found.and_then(|found| found.into_iter().try_for_each(|one| self.report(one)));
                    self.tolerate(result)?;
                }
            }
        }
        Ok(())
    }

    /// Reads only the parts with rows of erasures.
    async fn read_snapshot(&mut self, cluster: &Repository, id: SnapshotId) -> Result<(), RestoreError> {
        let mut manifest = cluster.manifest(id).await?;
        let founded_at = manifest.meta.founded_at;
        if founded_at < self.founded_at {
            return Ok(());
        }
        let mut wanted = BTreeSet::new();
        for (from, to) in [Erasures::whole(), ActiveErasures::whole()] {
            let first = manifest.parts.partition_point(|part| part.first_key[..] <= from[..]).saturating_sub(1);
            wanted.extend(first..manifest.parts.partition_point(|part| part.first_key[..] < to[..]));
        }
        manifest.parts = wanted.into_iter().map(|place| manifest.parts[place].clone()).collect();
        let mut parts = std::pin::pin!(cluster.read(&manifest));
        while let Some(part) = parts.try_next().await? {
            for (key, value) in part {
                if key.first() == Some(&Erasures::TAG) {
                    // The restore that founded the cluster has dealt with earlier erasures.
                    let id = Erasures::decode_key(&key).ok().filter(|id| id.started_at().0 >= founded_at);
                    id.map_or(Ok(()), |id| (self.visit)(id, None))?;
                } else if key.first() == Some(&ActiveErasures::TAG) {
                    // The row of a newer release may not decode. The other table still has its id.
                    ActiveErasures::decode_value(&value).map_or(Ok(()), |row| self.report(row.erasure))?;
                }
            }
        }
        Ok(())
    }

    fn report(&mut self, erasure: Erasure) -> Result<(), RestoreError> {
        let keys = Some(erasure.keys).filter(|keys| keys.fault().is_none());
        ErasureId::from_bytes(&erasure.id).map_or(Ok(()), |id| (self.visit)(id, keys))
    }

    /// Returns whether the object was sound. A later object that is damaged or forbidden must not prevent the restore
    /// of an earlier moment.
    fn tolerate(&mut self, result: Result<(), RestoreError>) -> Result<bool, RestoreError> {
        match result {
            Err(RestoreError::Snapshot(error)) if !error.is_retryable() => {
                self.damage.get_or_insert_with(|| error.to_string());
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }
}

/// Returns the erasures in a segment. Those of which it has only the id have empty keys.
async fn read_segment(cluster: &Repository, founded_at: u64, name: SegmentName) -> Result<Vec<Erasure>, RestoreError> {
    let mut found = Vec::new();
    let segment = cluster.segment(founded_at, &name).await?;
    for run in segment.runs.iter().filter(|run| PartitionId(run.partition) != PartitionId::META) {
        for saved in run.entries()?.iter().filter(|saved| !saved.data.is_empty()) {
            let entry = decode_entry(&saved.data).map_err(|error| SnapshotError::Damaged {
                object: format!("the segment of {}", name.time.date),
                reason: error.to_string(),
            })?;
            for body in entry.commands.into_iter().filter_map(|command| command.body) {
                add_erasures(body, &mut found);
            }
        }
    }
    Ok(found)
}

/// A handler's erasure appears in the messages to the other partitions. With one partition, only its audit names it.
fn add_erasures(body: Body, found: &mut Vec<Erasure>) {
    match body {
        Body::Erasure(command) => {
            // The machine refuses invalid keys.
            found.extend(command.start.filter(|erasure| erasure.keys.fault().is_none()));
            found.extend(command.audited.into_iter().map(|id| Erasure { id, ..Erasure::default() }));
        }
        Body::Deliver(delivery) => {
            for message in delivery.messages {
                if let Some(OutboxBody::Erase(message)) = message.body {
                    found.push(message.erasure);
                    found.extend(message.marker.into_iter().flat_map(|marker| marker.further));
                }
            }
        }
        _ => {}
    }
}
