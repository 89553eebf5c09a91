//! Garbage collection of snapshots and parts.
//!
//! A part is marked once the newest snapshots no longer name it. Snapshots that stay only for their age delay its
//! deletion, but not its mark. A retention up to the grace period therefore keeps no erased byte longer.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use abide_model::id::{Millis, PartitionId};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::{CutIndex, REQUESTS_MAX, REUSE_AGE, Repository, cuts::CutEntry};
use crate::{Depth, Listed, Manifest, ObjectInfo, PartHash, SnapshotError, SnapshotId, store::list_all};

/// The feature level from which a snapshot avoids the names of marked parts. A store keeps snapshots of lower levels.
const PART_MARKS_LEVEL: u32 = 13;

/// Tolerated difference between the clocks of the nodes and of the store.
pub(super) const CLOCK_SKEW_MAX: Duration = Duration::from_hours(1);

/// The snapshots of a partition that a collection keeps.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotRetention {
    /// The number of sound snapshots that stay whatever their age.
    pub newest: usize,
    /// Younger snapshots stay too, but are thinned out if there are hundreds.
    pub age: Duration,
    /// The age of the oldest continuous log. Its cuts stay in the same way, so that each moment has one shortly before it.
    pub log_age: Duration,
}

/// The result of a garbage collection.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Collected {
    /// Sound snapshots that stay whatever their age, newest first. All their parts have the right size.
    pub kept: Vec<SnapshotId>,
    /// Damaged snapshots newer than the oldest kept one. They stay but do not count. An unreadable manifest prevents
    /// the removal of any part.
    pub damaged: Vec<SnapshotId>,
    pub removed: Vec<SnapshotId>,
    pub removed_parts: u64,
    pub removed_bytes: u64,
}

impl Repository {
    /// Keeps the newest `keep` sound snapshots, at least one, and removes older ones. Then marks the unreferenced
    /// parts, and removes those that were marked more than `grace` ago. `now_ms` must be close to the store's clock.
    ///
    /// The newest cut that every partition has is never removed, nor are the later cuts that may still become whole.
    ///
    /// The snapshot that the pointer names is never removed. If it is damaged, nothing is removed. A snapshot with an
    /// equal or higher index stays until it is older than [`REUSE_AGE`], because another node may be about to point to
    /// it.
    ///
    /// Any nodes may create and collect concurrently. `grace` must exceed [`REUSE_AGE`] plus the longest creation or
    /// collection. The parts of a removed snapshot stay readable for that time.
    ///
    /// # Errors
    /// Any store error, or [`SnapshotError::Damaged`] or similar if the pointer is unreadable. The next creation
    /// repairs the pointer, and the next call removes the remaining garbage.
    pub async fn collect(
        &self,
        partition: PartitionId,
        keep: usize,
        grace: Duration,
        now_ms: u64,
    ) -> Result<Collected, SnapshotError> {
        let keep = SnapshotRetention { newest: keep, age: Duration::ZERO, log_age: Duration::ZERO };
        self.collect_with(&self.cuts().await?, partition, keep, grace, now_ms).await
    }

    /// Like [`collect`](Self::collect), but also keeps snapshots by age. Partitions can share one listing of the cuts.
    ///
    /// A snapshot that has stayed for longer than `grace` may lose its parts together with its manifest.
    pub async fn collect_with(
        &self,
        cuts: &CutIndex,
        partition: PartitionId,
        keep: SnapshotRetention,
        grace: Duration,
        now_ms: u64,
    ) -> Result<Collected, SnapshotError> {
        let pointed = match self.pointer(partition).await? {
            Some((Ok(pointer), _)) => Some(pointer.snapshot),
            None => None,
            // The pointer could refer to any snapshot.
            Some((Err(error), _)) => return Err(error),
        };
        let old_before_ms = now_ms.saturating_sub(Millis::of(grace));
        // The pointer may still move to a young snapshot, but never to a lower index.
        let young_since_ms = now_ms.saturating_sub(Millis::of(grace.min(REUSE_AGE)));
        let may_be_pointed = |listed: &Listed| {
            listed.modified_ms >= young_since_ms && pointed.is_none_or(|pointed| listed.id.index >= pointed.index)
        };
        let mut collection = Collection::default();
        let listed = self.list(partition).await?;
        collection.parts = self.list_parts(partition).await?;
        let mut retained = cuts.retained(partition, keep.age, now_ms);
        retained.extend(cuts.retained(partition, keep.log_age, now_ms));
        for listed in listed {
            let is_enough = collection.done.kept.len() >= keep.newest.max(1);
            if !is_enough || pointed == Some(listed.id) || may_be_pointed(&listed) || cuts.needs(listed.id) {
                self.keep(listed.id, &mut collection).await?;
            } else if let Some(entry) = retained.get(&listed.id) {
                collection.history.insert(listed.id, *entry);
            } else {
                collection.done.removed.push(listed.id);
            }
        }
        if pointed.is_some_and(|pointed| !collection.done.kept.contains(&pointed)) {
            // The newest snapshot is missing or damaged, so the older ones may be needed.
            collection.done.removed.clear();
            return Ok(collection.done);
        }
        self.delete(collection.done.removed.iter().map(|id| self.manifest_key(*id)).collect()).await?;
        self.collect_parts(partition, AgeLimits { old_before_ms, young_since_ms }, &mut collection).await?;
        Ok(collection.done)
    }

    /// Counts a snapshot's parts as referenced.
    async fn keep(&self, id: SnapshotId, collection: &mut Collection) -> Result<(), SnapshotError> {
        match self.manifest(id).await {
            Ok(manifest) => {
                let sound = collection.has_parts(&manifest);
                collection.named.extend(manifest.parts.iter().map(|part| part.hash));
                if sound { &mut collection.done.kept } else { &mut collection.done.damaged }.push(id);
            }
            Err(error) if error.is_about_snapshot() => {
                collection.has_unreadable = true;
                collection.done.damaged.push(id);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn collect_parts(
        &self,
        partition: PartitionId,
        ages: AgeLimits,
        collection: &mut Collection,
    ) -> Result<(), SnapshotError> {
        // A snapshot finished since the first listing may reference old parts.
        for listed in self.list(partition).await? {
            let Collected { kept, damaged, .. } = &collection.done;
            if !kept.contains(&listed.id)
                && !damaged.contains(&listed.id)
                && !collection.history.contains_key(&listed.id)
            {
                self.keep(listed.id, collection).await?;
                // Its own parts may be newer than their listing, so the next collection judges it.
                collection.done.damaged.retain(|id| *id != listed.id);
            }
        }
        if collection.has_unreadable {
            return Ok(());
        }
        let marks = self.list_marks(partition).await?;
        let is_old = |time_ms: Option<u64>| time_ms.is_some_and(|time_ms| time_ms < ages.old_before_ms);
        // The part's own age matters, because snapshots below `PART_MARKS_LEVEL` uploaded marked parts again.
        let is_due = |hash: &PartHash, part: &ObjectInfo| {
            is_old(marks.get(hash).and_then(|mark| mark.marked_ms)) && is_old(Some(part.modified_ms))
        };
        let mut due: BTreeSet<_> =
            collection.parts.iter().filter_map(|(hash, part)| is_due(hash, part).then_some(*hash)).collect();
        self.spare_history(&collection.history, ages, &mut due).await?;
        let mut to_mark = Vec::new();
        let mut to_delete = Vec::new();
        let mut tombstones = Vec::new();
        let mut bytes = 0;
        for (hash, part) in collection.parts.iter().filter(|(hash, _)| !collection.named.contains(hash)) {
            let marked_ms = marks.get(hash).and_then(|mark| mark.marked_ms);
            if marked_ms.is_none() && part.modified_ms < ages.young_since_ms {
                to_mark.push(self.mark_key(partition, *hash));
            }
            if due.contains(hash) {
                to_delete.push(part.key.clone());
                tombstones.push(self.tombstone_key(partition, *hash));
                bytes += part.bytes;
            }
        }
        let mut expired = Vec::new();
        for (hash, mark) in marks.iter().filter(|(hash, _)| !collection.parts.contains_key(hash)) {
            if is_old(mark.deleted_ms()) {
                expired.extend([self.mark_key(partition, *hash), self.tombstone_key(partition, *hash)]);
            } else if mark.deleted_ms().is_none() && is_old(mark.marked_ms) {
                // An earlier collection stopped between the deletion and the tombstone.
                tombstones.push(self.tombstone_key(partition, *hash));
            }
        }
        collection.done.removed_parts = to_delete.len() as u64;
        collection.done.removed_bytes = bytes;
        self.write_marks(to_mark).await?;
        self.delete(to_delete).await?;
        self.write_marks(tombstones).await?;
        self.delete(expired).await
    }

    /// Removes the parts that a snapshot of `history` names from `due`. Snapshots that began after a mark avoid its
    /// part, so only the oldest manifests are read.
    async fn spare_history(
        &self,
        history: &BTreeMap<SnapshotId, CutEntry>,
        ages: AgeLimits,
        due: &mut BTreeSet<PartHash>,
    ) -> Result<(), SnapshotError> {
        let marked_by_ms = ages.old_before_ms.saturating_add(Millis::of(CLOCK_SKEW_MAX));
        for (id, entry) in history {
            let avoids_due = entry.since_ms > marked_by_ms && entry.features >= PART_MARKS_LEVEL;
            if avoids_due || due.is_empty() {
                continue;
            }
            match self.manifest(*id).await {
                Ok(manifest) => {
                    for part in &manifest.parts {
                        due.remove(&part.hash);
                    }
                }
                Err(error) if error.is_about_snapshot() => due.clear(),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Ignores objects that are not parts.
    async fn list_parts(&self, partition: PartitionId) -> Result<BTreeMap<PartHash, ObjectInfo>, SnapshotError> {
        let prefix = self.parts(partition);
        let parts = list_all(&*self.store, &prefix, Depth::Children).await?.objects.into_iter();
        let named = parts.filter_map(|part| Some((part.key.strip_prefix(&prefix)?.parse().ok()?, part)));
        Ok(named.collect())
    }

    pub(super) async fn delete(&self, keys: Vec<String>) -> Result<(), SnapshotError> {
        let deletions = stream::iter(keys).map(|key| async move { self.store.delete(&key).await });
        Ok(deletions.buffer_unordered(REQUESTS_MAX).try_collect().await?)
    }
}

/// Times in ms since the Unix epoch.
#[derive(Clone, Copy)]
struct AgeLimits {
    /// The grace period of earlier objects has ended.
    old_before_ms: u64,
    /// Later parts probably belong to an upload in flight.
    young_since_ms: u64,
}

/// The working state of a collection.
#[derive(Default)]
struct Collection {
    parts: BTreeMap<PartHash, ObjectInfo>,
    /// Snapshots that stay only for their age.
    history: BTreeMap<SnapshotId, CutEntry>,
    /// Parts of the other snapshots that stay.
    named: BTreeSet<PartHash>,
    /// Whether a retained manifest was unreadable.
    has_unreadable: bool,
    done: Collected,
}

impl Collection {
    fn has_parts(&self, manifest: &Manifest) -> bool {
        manifest
            .parts
            .iter()
            .all(|part| self.parts.get(&part.hash).is_some_and(|found| found.bytes == part.stored_bytes))
    }
}
