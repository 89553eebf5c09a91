//! Restores a single node at its start. No operator reads the report, so cases that need a decision are refused.
//!
//! The cluster keeps its id, so its snapshots keep sharing parts, and retention still removes the earlier ones.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_model::codec;
use abide_model::hold::is_copy_id;
use abide_model::id::PartitionId;
use abide_model::table::{NodeState, Nodes, Table as _};
use abide_snapshot::{Heartbeat, Listed, ObjectStore, Repository};
use futures_util::TryStreamExt as _;
use futures_util::future::LocalBoxFuture;
use tokio::time::sleep;

use crate::candidates::Candidates;
use crate::repository::{SavedCluster, describe_some, unreplaced};
use crate::{ReplayOptions, Report, RestoreError, RestoreOptions, Restored, error, folder, meta};

/// Longest time between two heartbeats.
pub const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Intervals without a heartbeat after which a node counts as dead.
const SILENT_INTERVALS: u32 = 3;
const READS_PER_INTERVAL: u32 = 4;
const STILL_RUNNING: &str = "its node is still running. Stop that node, or make a copy for tests with `--copy`";

/// Restores the store's current cluster into the empty folder `data`, and claims it for the disk with the id `disk`.
/// Returns `None` if the store has no backups.
///
/// # Errors
/// [`RestoreError::NeedsOperator`] and [`RestoreError::WhichCluster`], besides those of [`restore`](crate::restore).
pub fn resume<'a>(
    store: Arc<dyn ObjectStore>,
    data: &'a Path,
    disk: &'a str,
    replay: ReplayOptions,
) -> LocalBoxFuture<'a, Result<Option<Report>, RestoreError>> {
    Box::pin(async move {
        let Some(repository) = current_cluster(store).await? else { return Ok(None) };
        let options = RestoreOptions {
            data: data.to_path_buf(),
            as_of: None,
            newest_of_each: false,
            cluster_id: repository.cluster().cluster_id.clone(),
            store_uuid: disk.to_owned(),
            features: codec::features(),
            without: [].into(),
            without_deployments: false,
            partition_count: None,
            replay,
        };
        take_over(&repository, &options).await.map(Some)
    })
}

/// Returns the clusters that have backups, and that no restored cluster has replaced.
pub(crate) async fn current_clusters(store: &Arc<dyn ObjectStore>) -> Result<Vec<SavedCluster>, RestoreError> {
    let mut ids = Vec::new();
    // An unreadable cluster is an error, because the node would otherwise start empty beside it.
    for (id, _) in Repository::clusters(&**store).await?.into_iter().filter(|(id, _)| !is_copy_id(id)) {
        let repository = Repository::open(Arc::clone(store), &id).await?;
        if !newest_snapshots(&repository).await?.is_empty() || repository.timeline().await?.is_some() {
            ids.push(id);
        }
    }
    unreplaced(store, &ids).await
}

async fn current_cluster(store: Arc<dyn ObjectStore>) -> Result<Option<Repository>, RestoreError> {
    match current_clusters(&store).await?.as_slice() {
        [] => Ok(None),
        [only] => Ok(Some(Repository::open(store, &only.id).await?)),
        several => {
            let found = describe_some(several);
            let reason = format!("{} has several clusters; move all but one away: {found}", store.describe());
            Err(RestoreError::WhichCluster { reason })
        }
    }
}

async fn take_over(repository: &Repository, options: &RestoreOptions) -> Result<Report, RestoreError> {
    let refuse = |reason| Err(RestoreError::NeedsOperator { cluster: options.cluster_id.clone(), reason });
    match member_count(repository).await? {
        None => return refuse("its settings and tokens were never saved"),
        // They would trust the restored node, which has forgotten its votes.
        Some(2..) => return refuse("it has other nodes"),
        Some(_) => {}
    }
    let heartbeat = repository.heartbeat().await?;
    if let Some(last) = &heartbeat
        && is_renewed(repository, last).await?
    {
        return refuse(STILL_RUNNING);
    }
    let before = newest_snapshots(repository).await?;
    let folder = folder::build(repository, options).await?;
    let report = &folder.report;
    let fell_back = |restored: &Restored| restored.passed.iter().any(|passed| passed.id.index > restored.id.index);
    if report.partitions.iter().any(fell_back) || !report.passed.is_empty() {
        return refuse("its newest backup is damaged");
    }
    let has_hole = report.replayed.as_ref().is_some_and(|replayed| replayed.hole.is_some());
    if has_hole || report.meta_damage.is_some() || has_unmarked_log(repository, report).await? {
        return refuse("a part of its log, or the cut on which that begins, is missing or damaged");
    }
    if report.restrictions.iter().any(|restriction| restriction.cluster != report.from) {
        return refuse("a related cluster has restricted its access, and may have been a drill");
    }
    if !report.erasures.paused_subscriptions.is_empty() {
        return refuse("its subscriptions could create erased keys again");
    }
    if !report.gaps.is_empty() {
        return refuse("its snapshots disagree on messages");
    }
    if has_later_states(repository, report).await? {
        return refuse("the store has later states than its last whole cut");
    }
    if newest_snapshots(repository).await? != before {
        return refuse("another node is still saving it");
    }
    if repository.heartbeat().await?.is_some_and(|newest| Some(newest) != heartbeat) {
        return refuse(STILL_RUNNING);
    }
    repository.claim(&folder.timeline).await?;
    repository.check_disk(&options.store_uuid).await?;
    folder.complete(options)
}

/// Returns whether the restore has ignored a log because the mark of its start is missing.
async fn has_unmarked_log(repository: &Repository, report: &Report) -> Result<bool, RestoreError> {
    let Some(behind) = report.partitions.iter().find(|restored| restored.is_behind_log) else { return Ok(false) };
    let founded_at = repository.manifest(behind.id).await?.meta.founded_at;
    Ok(repository.gaps(founded_at).await?.is_empty())
}

/// Returns whether the store has later states than the restored ones, other than those of an interrupted cut.
async fn has_later_states(repository: &Repository, report: &Report) -> Result<bool, RestoreError> {
    for restored in report.partitions.iter().filter(|restored| restored.has_newer) {
        let founded_at = repository.manifest(restored.id).await?.meta.founded_at;
        let mut candidates = Candidates::of(repository, restored.id.partition, None).await?;
        while let Some((_, later)) = candidates.next().await?.filter(|(id, _)| id.index > restored.id.index) {
            let is_saved_folder = later.meta.cut == 0;
            if is_saved_folder || later.meta.founded_at > founded_at {
                return Ok(true);
            }
        }
    }
    // An interrupted cut lacks a partition.
    Ok(report.partitions.iter().all(|restored| restored.has_newer))
}

/// Watches the heartbeat until it changes or ends, or its node counts as dead.
async fn is_renewed(repository: &Repository, last: &Heartbeat) -> Result<bool, RestoreError> {
    let interval = Duration::from_millis(last.interval_ms).min(HEARTBEAT_INTERVAL_MAX);
    tracing::warn!(limit = ?interval * SILENT_INTERVALS, "the previous node has not stopped cleanly; waiting for its heartbeat");
    for _ in 0..SILENT_INTERVALS * READS_PER_INTERVAL {
        sleep(interval / READS_PER_INTERVAL).await;
        match repository.heartbeat().await? {
            None => break,
            Some(newest) if newest != *last => return Ok(true),
            Some(_) => {}
        }
    }
    Ok(false)
}

async fn newest_snapshots(repository: &Repository) -> Result<Vec<Listed>, RestoreError> {
    let mut newest = Vec::new();
    for partition in (0..repository.cluster().partitions).map(PartitionId) {
        newest.extend(repository.list(partition).await?.into_iter().next());
    }
    Ok(newest)
}

/// Counts the nodes in the newest snapshot of the meta group, if there is one.
async fn member_count(repository: &Repository) -> Result<Option<usize>, RestoreError> {
    let Some(latest) = repository.latest(PartitionId::META).await? else { return Ok(None) };
    let mut parts = std::pin::pin!(repository.read(&latest.manifest));
    let mut count = 0;
    while let Some(part) = parts.try_next().await? {
        for (_, value) in part.filter(|(key, _)| meta::is_in::<Nodes>(key)) {
            let node = Nodes::decode_value(&value).map_err(error::rows(PartitionId::META))?;
            count += usize::from(node.state() != NodeState::Removed);
        }
    }
    Ok(Some(count))
}
