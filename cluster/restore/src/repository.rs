//! Selects the cluster whose snapshots to use.

use std::cmp::Reverse;
use std::sync::Arc;

use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{ObjectStore, Repository};

use crate::RestoreError;
use crate::candidates::Candidates;

/// Returns the ids of the clusters that have a readable descriptor in the store.
pub async fn clusters(store: &dyn ObjectStore) -> Result<Vec<String>, RestoreError> {
    let found = Repository::clusters(store).await?;
    Ok(found.into_iter().filter_map(|(id, described)| described.ok().map(|_| id)).collect())
}

/// The snapshots of `cluster`, or of the only cluster there is.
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
    let reason = match clusters(&**store).await?.as_slice() {
        [one] => return Ok(one.clone()),
        [] => format!("there are no snapshots in {place}; check the location"),
        several => {
            let choices = describe_choices(store, several).await?;
            format!("{place} has snapshots of {} clusters; choose one with `--cluster`: {choices}", several.len())
        }
    };
    Err(RestoreError::WhichCluster { reason })
}

/// Lists the clusters with the times of their last snapshots, newest first.
async fn describe_choices(store: &Arc<dyn ObjectStore>, ids: &[String]) -> Result<String, RestoreError> {
    let mut dated = Vec::new();
    for id in ids {
        dated.push((id, last_saved(&Repository::open(Arc::clone(store), id).await?).await?));
    }
    dated.sort_by_key(|(_, saved)| Reverse(*saved));
    let choices = dated.into_iter().map(|(id, saved)| match saved {
        Some(saved) => format!("{id} (last saved {saved})"),
        None => format!("{id} (no snapshot)"),
    });
    Ok(choices.collect::<Vec<_>>().join(", "))
}

/// Returns the time of the newest snapshot of the first partition that has one. A cluster saves its partitions
/// together.
async fn last_saved(repository: &Repository) -> Result<Option<Millis>, RestoreError> {
    for partition in (0..repository.cluster().partitions).map(PartitionId) {
        if let Some((_, manifest)) = Candidates::of(repository, partition, None).await?.next().await? {
            return Ok(Some(manifest.meta.created_at));
        }
    }
    Ok(None)
}
