//! All snapshots of a cluster in one store.
//!
//! ```text
//! <cluster id>/cluster                     identifies the cluster, see [`ClusterDescriptor`]
//! <cluster id>/head                        the last restore, see [`Timeline`]
//! <cluster id>/heartbeat                   renewed by a running single node, see [`Heartbeat`]
//! <cluster id>/probe                       shows that the store honours conditions
//! <cluster id>/p0003/parts/<name>          parts, by content; shared by the snapshots of the partition
//! <cluster id>/p0003/marks/<name>          a part that is being collected; `<name>.deleted` once it is gone
//! <cluster id>/p0003/snapshots/<id>        manifests
//! <cluster id>/p0003/latest                pointer to the newest snapshot that was verified after its upload
//! <cluster id>/p0003/checked               time of the last full check, unless a later one found damage
//! <cluster id>/log/<founding>/<hour>/<time>-<id>   segments of the continuous log, see [`SegmentTime`]
//! <cluster id>/log/<founding>/gaps/<from>-<until>  periods that the log lacks
//! <cluster id>/erasures/<time>-<id>                erased keys, which a restore erases again
//! ```
//!
//! A snapshot exists once its manifest does, which is written after all its parts. The pointer is written last, after
//! the snapshot is verified. That write is a compare-and-swap, so even a slow or paused node cannot move the pointer to
//! a lower index. The next [`collect`](Repository::collect) finds the leftovers of an interrupted creation.
//!
//! All reads are verified. Objects name their cluster and partition, manifests are named by their checksums, and parts
//! by their hashes.

use std::sync::Arc;

use abide_model::id::{Millis, PartitionId};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::{
    ClusterDescriptor, Manifest, ObjectStore, PartDescriptor, PartError, PartHash, REPOSITORY_FORMAT, SnapshotError,
    SnapshotId, StoreError,
    limits::{MANIFEST_BYTES_MAX, SMALL_OBJECT_BYTES_MAX},
    pointer::{Pointer, cluster_key},
    store::{Depth, Tag, is_segment, list_all, probe_conditions},
};

mod check;
mod collect;
mod create;
mod cuts;
mod erasures;
mod gaps;
mod heartbeat;
mod log;
mod marks;
mod ranges;
mod read;
mod split;
mod timeline;

pub use collect::{Collected, SnapshotRetention};
pub use create::{BaseSnapshot, Created, PointerMove, REUSE_AGE};
pub use cuts::{CutIndex, LATEST, WholeCut};
pub use erasures::{ERASURE_SPREAD_MS, ErasureBatch};
pub use gaps::{LogGap, UploadsBeforeStep};
pub use heartbeat::Heartbeat;
pub use log::{CLOCK_STEP_MS_MIN, LOG_SEARCH_DEPTH, LOG_SKEW_MS, LogEnd, SegmentName, SegmentTime};
pub use ranges::LogRange;
pub use read::{Latest, Skipped, Verified};
pub use timeline::Timeline;

/// Maximum concurrent requests per call.
const REQUESTS_MAX: usize = 8;

/// Maximum parts in flight per call, which bounds its memory.
const PARTS_HELD_MAX: usize = 4;

/// The snapshots of one cluster. Clones share the store.
#[derive(Clone)]
pub struct Repository {
    store: Arc<dyn ObjectStore>,
    cluster: ClusterDescriptor,
    on_calling_thread: bool,
    damaged: check::DamagedParts,
    cut_cache: cuts::CutCache,
    /// See [`Self::seen_at`].
    latest_upload: Millis,
}

/// A listed snapshot, not yet verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    pub id: SnapshotId,
    /// When its manifest was written, in milliseconds since the epoch, by the store's clock.
    pub modified_ms: u64,
}

impl Repository {
    fn new(store: Arc<dyn ObjectStore>, cluster: ClusterDescriptor) -> Self {
        Self {
            store,
            cluster,
            on_calling_thread: false,
            damaged: check::DamagedParts::default(),
            cut_cache: Arc::default(),
            latest_upload: LATEST,
        }
    }

    /// Opens a cluster's repository for writing, and creates its descriptor if it is missing.
    ///
    /// # Errors
    /// [`SnapshotError::Foreign`] if the number of partitions differs, [`StoreError::Unsupported`] without conditional
    /// writes, or any store error.
    pub async fn open_or_create(
        store: Arc<dyn ObjectStore>,
        cluster_id: &str,
        partitions: u32,
    ) -> Result<Self, SnapshotError> {
        check_cluster_id(cluster_id)?;
        if partitions == 0 {
            return Err(SnapshotError::Invalid { what: "cluster", reason: "it has no partitions".into() });
        }
        let cluster = ClusterDescriptor { cluster_id: cluster_id.to_owned(), partitions, format: REPOSITORY_FORMAT };
        // Probe every time, because the store may have been replaced.
        probe_conditions(&*store, &format!("{cluster_id}/probe")).await?;
        let repository = match read_cluster(&*store, cluster_id).await {
            Err(SnapshotError::NoCluster { .. }) => {
                match store.put_if_absent(&cluster_key(cluster_id), cluster.encode()).await {
                    Ok(_) => Self::new(store, cluster),
                    // Another node came first.
                    Err(StoreError::PreconditionFailed { .. }) => Self::open(store, cluster_id).await?,
                    Err(error) => return Err(error.into()),
                }
            }
            result => Self::new(store, result?),
        };
        same(&cluster_key(cluster_id), "number of partitions", &repository.cluster.partitions, &partitions)?;
        Ok(repository)
    }

    /// Opens an existing repository, or fails with [`SnapshotError::NoCluster`].
    pub async fn open(store: Arc<dyn ObjectStore>, cluster_id: &str) -> Result<Self, SnapshotError> {
        check_cluster_id(cluster_id)?;
        let cluster = find_cluster(&*store, cluster_id).await?;
        Ok(Self::new(store, cluster))
    }

    /// Lists the clusters in the store, each with its descriptor or the error from reading it.
    pub async fn clusters(
        store: &dyn ObjectStore,
    ) -> Result<Vec<(String, Result<ClusterDescriptor, SnapshotError>)>, SnapshotError> {
        let page = list_all(store, "", Depth::Children).await?;
        let mut found = Vec::new();
        for cluster_id in page.folders.into_iter().filter(|folder| is_segment(folder)) {
            match find_cluster(store, &cluster_id).await {
                // An unrelated folder.
                Err(SnapshotError::NoCluster { .. }) => {}
                Err(error) if !error.is_about_snapshot() => return Err(error),
                result => found.push((cluster_id, result)),
            }
        }
        Ok(found)
    }

    #[must_use]
    pub fn cluster(&self) -> &ClusterDescriptor {
        &self.cluster
    }

    #[must_use]
    pub fn store(&self) -> &Arc<dyn ObjectStore> {
        &self.store
    }

    /// Describes the store for log messages.
    #[must_use]
    pub fn describe(&self) -> String {
        self.store.describe()
    }

    /// Runs CPU-heavy work on the calling thread. This needs no runtime and is deterministic, for the simulator.
    #[must_use]
    pub fn on_calling_thread(self) -> Self {
        Self { on_calling_thread: true, ..self }
    }

    /// Returns the snapshot that the partition's pointer names, even if it is damaged. The pointer is only the base for
    /// the next creation: use [`latest`](Self::latest) to choose a snapshot to restore.
    ///
    /// # Errors
    /// Fails if the pointer is damaged or the store fails.
    pub async fn pointed(&self, partition: PartitionId) -> Result<Option<SnapshotId>, SnapshotError> {
        let Some((pointer, _)) = self.pointer(partition).await? else { return Ok(None) };
        Ok(Some(pointer?.snapshot))
    }

    /// Lists the snapshots of a partition, newest first.
    pub async fn list(&self, partition: PartitionId) -> Result<Vec<Listed>, SnapshotError> {
        let prefix = self.snapshots(partition);
        let page = list_all(&*self.store, &prefix, Depth::Children).await?;
        let ids = page.objects.into_iter().filter_map(|object| {
            let id: SnapshotId = object.key.strip_prefix(&prefix)?.parse().ok()?;
            (id.partition == partition).then_some(Listed { id, modified_ms: object.modified_ms })
        });
        let mut ids: Vec<_> = ids.collect();
        ids.sort_by_key(|listed| std::cmp::Reverse(listed.id));
        ids.dedup_by_key(|listed| listed.id);
        Ok(ids)
    }

    /// Reads a manifest, and verifies its content, cluster and partition.
    pub async fn manifest(&self, id: SnapshotId) -> Result<Manifest, SnapshotError> {
        let key = self.manifest_key(id);
        let object = self.store.get(&key, MANIFEST_BYTES_MAX).await?;
        self.check_manifest(&key, id, object.bytes)
    }

    fn check_manifest(&self, key: &str, id: SnapshotId, stored: Bytes) -> Result<Manifest, SnapshotError> {
        let (manifest, checksum) = Manifest::decode(key, stored)?;
        self.check_owner(key, &manifest)?;
        same(key, "snapshot", &manifest.id_with(&checksum), &id)?;
        Ok(manifest)
    }

    fn check_owner(&self, object: &str, manifest: &Manifest) -> Result<(), SnapshotError> {
        same(object, "cluster", &manifest.cluster_id, &self.cluster.cluster_id)?;
        same(object, "number of partitions", &manifest.partitions, &self.cluster.partitions)
    }

    /// Returns a partition's pointer and its version. The inner error reports a damaged pointer.
    async fn pointer(
        &self,
        partition: PartitionId,
    ) -> Result<Option<(Result<Pointer, SnapshotError>, Option<Tag>)>, SnapshotError> {
        let key = self.pointer_key(partition);
        let object = match self.store.get(&key, SMALL_OBJECT_BYTES_MAX).await {
            Err(StoreError::NotFound { .. }) => return Ok(None),
            Err(error @ StoreError::Corrupt { .. }) => return Ok(Some((Err(error.into()), None))),
            Err(ref error @ StoreError::Unauthentic { ref tag, .. }) => {
                return Ok(Some((Err(error.clone().into()), Some(tag.clone()))));
            }
            result => result?,
        };
        let pointer = Pointer::decode(&key, object.bytes).and_then(|pointer| {
            same(&key, "cluster", &pointer.cluster_id, &self.cluster.cluster_id)?;
            same(&key, "partition", &pointer.snapshot.partition, &partition)?;
            Ok(pointer)
        });
        Ok(Some((pointer, Some(object.tag))))
    }

    /// Returns an error for each part that is missing or has the wrong size.
    async fn check_part_sizes(&self, manifest: &Manifest) -> Result<Vec<SnapshotError>, SnapshotError> {
        let partition = manifest.meta.partition;
        let checks = stream::iter(manifest.parts.clone()).map(|part| async move {
            match self.check_part_size(partition, &part).await {
                Err(error) if error.is_about_snapshot() => Ok(Some(error)),
                Err(error) => Err(error),
                Ok(_) => Ok(None),
            }
        });
        let faults: Vec<_> = checks.buffered(REQUESTS_MAX).try_collect().await?;
        Ok(faults.into_iter().flatten().collect())
    }

    /// Checks a part's size and returns its modification time.
    async fn check_part_size(&self, partition: PartitionId, part: &PartDescriptor) -> Result<u64, SnapshotError> {
        let found = self.store.head(&self.part_key(partition, part.hash)).await?;
        if found.bytes != part.stored_bytes {
            let reason = format!("the store has {} bytes of it instead of {}", found.bytes, part.stored_bytes);
            return Err(PartError::Damaged { hash: part.hash, reason }.into());
        }
        Ok(found.modified_ms)
    }

    fn folder(&self, partition: PartitionId) -> String {
        format!("{}/p{:04}", self.cluster.cluster_id, partition.0)
    }

    fn snapshots(&self, partition: PartitionId) -> String {
        format!("{}/snapshots/", self.folder(partition))
    }

    fn parts(&self, partition: PartitionId) -> String {
        format!("{}/parts/", self.folder(partition))
    }

    fn manifest_key(&self, id: SnapshotId) -> String {
        format!("{}{id}", self.snapshots(id.partition))
    }

    fn part_key(&self, partition: PartitionId, hash: PartHash) -> String {
        format!("{}{hash}", self.parts(partition))
    }

    fn pointer_key(&self, partition: PartitionId) -> String {
        format!("{}/latest", self.folder(partition))
    }
}

/// Falls back to a manifest, because nodes write the descriptor only when they start. It may have been deleted since.
async fn find_cluster(store: &dyn ObjectStore, cluster_id: &str) -> Result<ClusterDescriptor, SnapshotError> {
    let absent = match read_cluster(store, cluster_id).await {
        Err(error @ SnapshotError::NoCluster { .. }) => error,
        result => return result,
    };
    for object in list_all(store, &format!("{cluster_id}/p0000/snapshots/"), Depth::Children).await?.objects {
        let stored = store.get(&object.key, MANIFEST_BYTES_MAX).await.map_err(SnapshotError::from);
        let manifest = match stored.and_then(|stored| Manifest::decode(&object.key, stored.bytes)) {
            Err(error) if error.is_about_snapshot() => continue,
            result => result?.0,
        };
        same(&object.key, "cluster", &manifest.cluster_id.as_str(), &cluster_id)?;
        let Manifest { cluster_id, partitions, .. } = manifest;
        return Ok(ClusterDescriptor { cluster_id, partitions, format: REPOSITORY_FORMAT });
    }
    Err(absent)
}

async fn read_cluster(store: &dyn ObjectStore, cluster_id: &str) -> Result<ClusterDescriptor, SnapshotError> {
    let key = cluster_key(cluster_id);
    let object = match store.get(&key, SMALL_OBJECT_BYTES_MAX).await {
        Err(StoreError::NotFound { .. }) => return Err(SnapshotError::NoCluster { cluster: cluster_id.to_owned() }),
        result => result?,
    };
    let cluster = ClusterDescriptor::decode(&key, object.bytes)?;
    same(&key, "cluster", &cluster.cluster_id.as_str(), &cluster_id)?;
    Ok(cluster)
}

fn check_cluster_id(cluster_id: &str) -> Result<(), SnapshotError> {
    if cluster_id.len() <= 100 && is_segment(cluster_id) {
        return Ok(());
    }
    let reason = "it must have up to 100 letters, digits, `.`, `_` and `-`, and must not begin with a dot".into();
    Err(SnapshotError::Invalid { what: "cluster id", reason })
}

/// Rejects an object whose identifying field differs from the expected value.
fn same<T: PartialEq + ToString>(
    object: &str,
    what: &'static str,
    found: &T,
    expected: &T,
) -> Result<(), SnapshotError> {
    if found == expected {
        return Ok(());
    }
    let found = found.to_string().escape_debug().take(100).collect();
    let expected = expected.to_string();
    Err(SnapshotError::Foreign { object: object.to_owned(), what, found, expected })
}
