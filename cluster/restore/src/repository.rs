//! Selects the cluster whose snapshots to use.

use std::cmp::Reverse;
use std::sync::Arc;

use abide_model::hold::is_copy_id;
use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{ObjectStore, Repository, SnapshotError, Timeline};
use futures_util::future::BoxFuture;

use crate::candidates::Candidates;
use crate::{RestoreError, RestoreOptions};

/// Most clusters that a node names in its log and status.
const CLUSTERS_NAMED_MAX: usize = 5;

/// Returns the ids of the clusters that have a readable descriptor in the store.
pub async fn clusters(store: &dyn ObjectStore) -> Result<Vec<String>, RestoreError> {
    let found = Repository::clusters(store).await?;
    Ok(found.into_iter().filter_map(|(id, described)| described.ok().map(|_| id)).collect())
}

/// The snapshots of `cluster`, or of the only cluster there is. A copy for tests does not count beside another cluster.
///
/// # Errors
/// [`RestoreError::WhichCluster`] if the store has no cluster, or has several and `cluster` is `None`. Also any store
/// error.
pub async fn open_cluster(store: Arc<dyn ObjectStore>, cluster: Option<&str>) -> Result<Repository, RestoreError> {
    let id = match cluster {
        Some(id) => id.to_owned(),
        None => only_cluster(&store).await?,
    };
    Ok(Repository::open(store, &id).await?)
}

async fn only_cluster(store: &Arc<dyn ObjectStore>) -> Result<String, RestoreError> {
    let place = store.describe();
    let mut ids = clusters(&**store).await?;
    if !ids.iter().all(|id| is_copy_id(id)) {
        ids.retain(|id| !is_copy_id(id));
    }
    let reason = match ids.as_slice() {
        [one] => return Ok(one.clone()),
        [] => format!("there are no snapshots in {place}; check the location"),
        several => {
            let choices =
                survey(store, several).await?.iter().map(SavedCluster::describe).collect::<Vec<_>>().join(", ");
            format!("{place} has snapshots of {} clusters; choose one with `--cluster`: {choices}", several.len())
        }
    };
    Err(RestoreError::WhichCluster { reason })
}

/// A cluster in a store.
#[derive(Clone)]
pub(crate) struct SavedCluster {
    pub(crate) id: String,
    saved_at: Option<Millis>,
    timeline: Option<Timeline>,
}

impl SavedCluster {
    /// Returns whether an operator must decide if this cluster has taken its parent's place.
    fn may_be_trial(&self) -> bool {
        self.timeline.as_ref().is_some_and(|timeline| timeline.lacks_deployments)
    }

    /// Returns whether `child` was restored from this cluster, which has saved nothing since.
    fn is_replaced_by(&self, child: &Self) -> bool {
        child
            .timeline
            .as_ref()
            .is_some_and(|of| of.parent == self.id && self.saved_at <= Some(Millis(of.parent_saved_at)))
    }

    fn describe(&self) -> String {
        let saved = self.saved_at.map_or_else(|| "no snapshot".to_owned(), |at| format!("last saved {at}"));
        match self.timeline.as_ref().filter(|timeline| !timeline.parent.is_empty()) {
            Some(timeline) => format!("{} ({saved}, restored from {})", self.id, timeline.parent),
            None => format!("{} ({saved})", self.id),
        }
    }
}

/// Reads the clusters `ids`, and returns the one that has saved last first.
async fn survey(store: &Arc<dyn ObjectStore>, ids: &[String]) -> Result<Vec<SavedCluster>, RestoreError> {
    let mut found = Vec::new();
    for id in ids {
        let repository = Repository::open(Arc::clone(store), id).await?;
        let saved_at = last_saved(&repository).await?;
        found.push(SavedCluster { id: id.clone(), saved_at, timeline: repository.timeline().await? });
    }
    found.sort_by_key(|cluster| Reverse(cluster.saved_at));
    Ok(found)
}

/// Returns the clusters among `ids` that no restored cluster has replaced.
pub(crate) async fn unreplaced(
    store: &Arc<dyn ObjectStore>,
    ids: &[String],
) -> Result<Vec<SavedCluster>, RestoreError> {
    let all = survey(store, ids).await?;
    let children = || all.iter().filter(|child| !child.may_be_trial());
    Ok(all.iter().filter(|cluster| !children().any(|child| cluster.is_replaced_by(child))).cloned().collect())
}

/// Names the first [`CLUSTERS_NAMED_MAX`] clusters.
pub(crate) fn describe_some(clusters: &[SavedCluster]) -> String {
    let more = (clusters.len() > CLUSTERS_NAMED_MAX).then(|| "and more".to_owned());
    clusters.iter().take(CLUSTERS_NAMED_MAX).map(SavedCluster::describe).chain(more).collect::<Vec<_>>().join(", ")
}

/// Describes the clusters beside `own` that have saved nothing since `founded_at` and were never restored. A node that
/// has lost its disk leaves such a cluster behind. Returns `None` if there are none.
pub fn abandoned_clusters(own: &Repository, founded_at: Millis) -> BoxFuture<'_, Result<Option<String>, RestoreError>> {
    Box::pin(async move {
        let mut ids = clusters(&**own.store()).await?;
        ids.retain(|id| *id != own.cluster().cluster_id && !is_copy_id(id));
        let mut others = unreplaced(own.store(), &ids).await?;
        others.retain(|other| other.saved_at.is_some_and(|at| at < founded_at));
        Ok((!others.is_empty()).then(|| describe_some(&others)))
    })
}

/// The other clusters that restores have made from the same original, and that original. Copies for tests do not count.
#[derive(Default)]
pub(crate) struct Relatives {
    pub(crate) clusters: Vec<Repository>,
    /// The first error that may hide one. Credentials may cover only the folder of one cluster.
    pub(crate) damage: Option<String>,
}

impl Relatives {
    pub(crate) async fn of(source: &Repository) -> Result<Self, SnapshotError> {
        let mut found = Self::default();
        let own = &source.cluster().cluster_id;
        let origin = found.tolerate(source.origin().await)?.unwrap_or_else(|| own.clone());
        let listed = found.tolerate(Repository::clusters(&**source.store()).await)?.unwrap_or_default();
        for (id, _) in listed.into_iter().filter(|(id, _)| id != own && !is_copy_id(id)) {
            let Some(other) = found.tolerate(Repository::open(Arc::clone(source.store()), &id).await)? else {
                continue;
            };
            if found.tolerate(other.origin().await)?.as_ref() == Some(&origin) {
                found.clusters.push(other);
            }
        }
        Ok(found)
    }

    fn tolerate<T>(&mut self, result: Result<T, SnapshotError>) -> Result<Option<T>, SnapshotError> {
        match result {
            Err(error) if error.is_about_snapshot() || !error.is_retryable() => {
                self.damage.get_or_insert_with(|| error.to_string());
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

/// Returns the time of the restore behind the founding at `founded_at`. Its relatives kept running in between.
pub(crate) async fn restored_at(repository: &Repository, founded_at: u64) -> Result<Millis, RestoreError> {
    let times = repository.timeline().await?.unwrap_or_default().restored_at;
    Ok(Millis(times.into_iter().rfind(|time| *time <= founded_at).unwrap_or(founded_at)))
}

/// The restores whose times a head keeps.
const RESTORE_TIMES_MAX: usize = 256;

/// Returns the timeline that a restore of `source` begins.
pub(crate) async fn next_timeline(source: &Repository, options: &RestoreOptions) -> Result<Timeline, RestoreError> {
    let last = source.timeline().await?.unwrap_or_default();
    let mut next = Timeline { owner: options.store_uuid.clone(), number: last.number + 1, ..last };
    next.restored_at.extend(Some(options.replay.began_at.0).filter(|time| *time > 0));
    next.restored_at.drain(..next.restored_at.len().saturating_sub(RESTORE_TIMES_MAX));
    if options.cluster_id != source.cluster().cluster_id {
        if next.origin.is_empty() {
            next.origin.clone_from(&source.cluster().cluster_id);
        }
        next.parent.clone_from(&source.cluster().cluster_id);
        next.parent_saved_at = last_saved(source).await?.unwrap_or_default().0;
        next.lacks_deployments = options.without_deployments;
    }
    Ok(next)
}

/// Returns the time of the last segment, or of the newest snapshot of the first partition that has one. A cluster
/// saves its partitions together. The copy of a folder counts only without other snapshots, because it does not show
/// that its cluster was running.
pub(crate) async fn last_saved(repository: &Repository) -> Result<Option<Millis>, RestoreError> {
    for partition in (0..repository.cluster().partitions).map(PartitionId) {
        let mut candidates = Candidates::of(repository, partition, None).await?;
        let mut saved_at = None;
        while let Some((_, manifest)) = candidates.next().await? {
            if manifest.meta.cut > 0 {
                saved_at = Some(manifest.meta.created_at);
                break;
            }
            saved_at.get_or_insert(manifest.meta.created_at);
        }
        if saved_at.is_some() {
            return Ok(saved_at.max(repository.last_upload().await?));
        }
    }
    Ok(None)
}
