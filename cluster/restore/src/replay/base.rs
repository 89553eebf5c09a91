//! Loads the cut on which a replay begins.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use abide_model::codec;
use abide_model::id::{Millis, PartitionId};
use abide_partition::Replayer;
use abide_snapshot::{Manifest, Repository, SnapshotMeta, WholeCut};
use abide_storage::{Overlay, StateStore, drop_rows, load_rows};
use futures_util::TryStreamExt as _;

use super::scratch::ScratchStore;
use super::{LogReplayOptions, ReplayObserver, ReplayProgress, ReplayStage, ReplayedGroup};
use crate::candidates::Candidates;
use crate::{PassedOver, RestoreError, applied, error};

pub(super) struct LoadedCut {
    pub(super) groups: BTreeMap<PartitionId, ReplayedGroup>,
    pub(super) cut: WholeCut,
    pub(super) passed: Vec<PassedOver>,
    pub(super) scratch: ScratchStore,
}

struct CutLoader<'a> {
    repository: &'a Repository,
    store: &'a Arc<dyn StateStore>,
    observer: &'a mut dyn ReplayObserver,
    progress: ReplayProgress,
    passed: Vec<PassedOver>,
}

/// Loads the newest cut whose snapshots of the ordered partitions are sound.
pub(super) async fn load(
    repository: &Repository,
    options: LogReplayOptions<'_>,
    observer: &mut dyn ReplayObserver,
) -> Result<LoadedCut, RestoreError> {
    let cuts = repository.cuts().await?;
    let scratch = ScratchStore::create(options.folder)?;
    let progress = ReplayProgress { stage: ReplayStage::Loading, done: 0, total: 0 };
    let mut loader = CutLoader { repository, store: &scratch.store, observer, progress, passed: Vec::new() };
    for cut in cuts.taken_by(options.from) {
        let Some(mut groups) = loader.load_cut(cut, options.partitions).await? else { continue };
        if options.partitions.contains(&PartitionId::META) {
            let meta = loader.load_meta(cut, cuts.meta_time(options.from)).await?;
            groups.extend(meta.map(|meta| (PartitionId::META, meta)));
        }
        let passed = loader.passed;
        return Ok(LoadedCut { groups, cut: cut.clone(), passed, scratch });
    }
    let earliest = cuts.next_time(options.from);
    Err(RestoreError::NoCut { earliest, passed: loader.passed })
}

/// Returns whether the log of `cut` can continue `snapshot`. The copy of a folder cannot, because its time is not that
/// of its state.
pub(super) fn shares_log(snapshot: &SnapshotMeta, cut: &WholeCut) -> bool {
    snapshot.founded_at == cut.founded_at && snapshot.cut > 0
}

impl CutLoader<'_> {
    /// Returns `None` if a snapshot is damaged.
    async fn load_cut(
        &mut self,
        cut: &WholeCut,
        partitions: &[PartitionId],
    ) -> Result<Option<BTreeMap<PartitionId, ReplayedGroup>>, RestoreError> {
        let mut manifests = Vec::new();
        for id in partitions.iter().filter_map(|partition| cut.snapshots.get(partition)) {
            manifests.push(self.repository.manifest(*id).await?);
        }
        self.progress.done = 0;
        self.progress.total = manifests.iter().map(Manifest::rows).sum();
        let mut groups = BTreeMap::new();
        for manifest in manifests {
            let partition = manifest.meta.partition;
            let Some(group) = self.load_snapshot(manifest).await? else {
                groups.into_keys().try_for_each(|loaded: PartitionId| drop_rows(&**self.store, loaded.0, 0))?;
                return Ok(None);
            };
            groups.insert(partition, group);
        }
        Ok(Some(groups))
    }

    /// The meta group exchanges no messages, so its snapshot need not belong to the cut. One without the cut's log, or
    /// from a clock that was behind, is the last choice.
    async fn load_meta(&mut self, cut: &WholeCut, as_of: Millis) -> Result<Option<ReplayedGroup>, RestoreError> {
        let mut candidates = Candidates::of(self.repository, PartitionId::META, Some(as_of)).await?;
        let is_backdated = |meta: &SnapshotMeta| meta.cut > cut.number && meta.created_at < cut.created_at;
        let mut without_log = VecDeque::new();
        let mut group = None;
        while group.is_none() {
            let manifest = match candidates.next().await? {
                Some((_, manifest)) if !shares_log(&manifest.meta, cut) || is_backdated(&manifest.meta) => {
                    without_log.push_back(manifest);
                    continue;
                }
                next => next.map(|(_, manifest)| manifest).or_else(|| without_log.pop_front()),
            };
            let Some(manifest) = manifest else { break };
            self.progress.total += manifest.rows();
            group = self.load_snapshot(manifest).await?;
        }
        self.passed.append(&mut candidates.passed);
        Ok(group)
    }

    /// Returns `None` if the snapshot is damaged.
    async fn load_snapshot(&mut self, manifest: Manifest) -> Result<Option<ReplayedGroup>, RestoreError> {
        let partition = manifest.meta.partition;
        if manifest.meta.features > codec::features() {
            return Err(RestoreError::NewerFeatures { found: manifest.meta.features, known: codec::features() });
        }
        match self.load_rows(&manifest).await {
            Ok(tables) => {
                let replayer =
                    Replayer::open(partition, manifest.partitions, tables).map_err(error::rows(partition))?;
                Ok(Some(ReplayedGroup::new(manifest, replayer)))
            }
            Err(RestoreError::Snapshot(error)) if error.is_about_snapshot() => {
                self.passed.push(PassedOver { id: manifest.id(), code: error.code(), reason: error.to_string() });
                drop_rows(&**self.store, partition.0, 0)?;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn load_rows(&mut self, manifest: &Manifest) -> Result<Overlay, RestoreError> {
        let partition = manifest.meta.partition;
        let mut parts = std::pin::pin!(self.repository.read(manifest));
        while let Some(part) = parts.try_next().await? {
            load_rows(&**self.store, partition.0, 0, part.inspect(|_| self.progress.done += 1))?;
            self.observer.progress(self.progress);
        }
        let tables = Overlay::new(partition.0, Arc::clone(self.store));
        applied::read(&tables, manifest)?;
        Ok(tables)
    }
}
