//! Loads the newest fully sound snapshot of one partition, from a cut if there is one.

use std::path::Path;
use std::sync::Arc;

use abide_model::id::{Millis, PartitionId};
use abide_model::table::AppliedRow;
use abide_snapshot::{Manifest, Repository, SnapshotId};
use abide_storage::{StateStore, load_rows};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};

use crate::candidates::Candidates;
use crate::split::PartitionSplit;
use crate::split::rows::RowDivider;
use crate::split::spool::RowSpool;
use crate::{PassedOver, RestoreError, applied};

/// A partition whose rows are in the store.
pub(crate) struct LoadedPartition {
    pub(crate) id: SnapshotId,
    pub(crate) manifest: Manifest,
    pub(crate) applied: AppliedRow,
    /// The rows that a divided partition has yet to write.
    pub(crate) parent_rows: Option<RowSpool>,
    /// The highest index that any snapshot of the partition claims.
    pub(crate) highest: u64,
    pub(crate) passed: Vec<PassedOver>,
    /// The snapshots that were skipped because they do not belong to the cut.
    pub(crate) of_other_cuts: Vec<SnapshotId>,
}

pub(crate) struct LoadedSnapshot {
    pub(crate) applied: AppliedRow,
    pub(crate) parent_rows: Option<RowSpool>,
}

/// Which snapshots count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotFilter {
    /// Ignores snapshots created after this time.
    pub(crate) as_of: Option<Millis>,
    /// Those of this cut alone.
    pub(crate) cut: Option<u64>,
    /// This build's feature level.
    pub(crate) features: u32,
}

/// Loads the rows of the newest snapshot of `partition` into the first generation of its children.
pub(crate) async fn load(
    repository: &Repository,
    partition: PartitionId,
    choice: SnapshotFilter,
    split: PartitionSplit,
    store: &Arc<dyn StateStore>,
    spool_folder: &Path,
) -> Result<LoadedPartition, RestoreError> {
    let SnapshotFilter { as_of, cut, features } = choice;
    let mut candidates = Candidates::of(repository, partition, as_of).await?;
    let highest = candidates.highest();
    let mut of_other_cuts = Vec::new();
    while let Some((id, manifest)) = candidates.next().await? {
        if cut.is_some_and(|cut| manifest.meta.cut != cut) {
            of_other_cuts.push(id);
            continue;
        }
        // Do not fall back to an older snapshot: an operator who upgraded expects the newer data.
        if manifest.meta.features > features {
            return Err(RestoreError::NewerFeatures { found: manifest.meta.features, known: features });
        }
        // If these rows stay, the folder gets at least this level as its format.
        store.set_level(manifest.meta.features);
        let parts = repository.read(&manifest).map_err(RestoreError::from);
        match load_rows_of(parts, &manifest, split, store, spool_folder).await {
            Ok(LoadedSnapshot { applied, parent_rows }) => {
                return Ok(LoadedPartition {
                    id,
                    manifest,
                    applied,
                    parent_rows,
                    highest,
                    passed: candidates.passed,
                    of_other_cuts,
                });
            }
            Err(RestoreError::Snapshot(error)) if error.is_about_snapshot() => {
                candidates.pass(id, &error);
                let store = Arc::clone(store);
                blocking(move || split.unload(&*store, partition)).await?;
            }
            Err(error) => return Err(error),
        }
    }
    Err(candidates.exhausted(partition))
}

/// Loads the rows that `manifest` describes. The parts are in the order of their keys.
pub(crate) async fn load_rows_of<P: Iterator<Item = (Bytes, Bytes)> + Send + 'static>(
    parts: impl Stream<Item = Result<P, RestoreError>>,
    manifest: &Manifest,
    split: PartitionSplit,
    store: &Arc<dyn StateStore>,
    spool_folder: &Path,
) -> Result<LoadedSnapshot, RestoreError> {
    let partition = manifest.meta.partition;
    let mut parts = std::pin::pin!(parts);
    if split.divides() {
        let mut divider = RowDivider::new(split, partition, spool_folder);
        while let Some(part) = parts.try_next().await? {
            divider = blocking(move || divider.divide(part).map(|()| divider)).await?;
        }
        let applied = applied::check(divider.applied.clone(), manifest)?;
        let store = Arc::clone(store);
        let parent_rows = blocking(move || divider.finish(&*store)).await?;
        return Ok(LoadedSnapshot { applied, parent_rows: Some(parent_rows) });
    }
    while let Some(part) = parts.try_next().await? {
        let store = Arc::clone(store);
        blocking(move || load_rows(&*store, partition.0, 0, part)).await?;
    }
    let applied = applied::read(&split.parent_view(store, partition), manifest)?;
    Ok(LoadedSnapshot { applied, parent_rows: None })
}

pub(crate) async fn blocking<T: Send + 'static, E: Into<RestoreError> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, RestoreError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| abide_snapshot::SnapshotError::Interrupted { reason: error.to_string() })?.map_err(Into::into)
}
