//! Keeps a node that has lost its disk from founding an empty cluster beside its backups.

use std::sync::Arc;

use abide_model::hold::is_copy_id;
use abide_snapshot::{Depth, ObjectStore, StoreError};
use futures_util::future::LocalBoxFuture;

use crate::RestoreError;
use crate::repository::describe_some;
use crate::resume::current_clusters;

/// The start of the id of every cluster that a node or a restore creates.
const CLUSTER_ID_PREFIX: &str = "cl_";
/// Most subfolders of a location that are searched for backups. Each costs one request.
const SUBFOLDERS_MAX: usize = 64;

/// Checks that a new cluster in `store` would take no other cluster's place.
///
/// # Errors
/// [`RestoreError::HasBackups`], [`RestoreError::WhichCluster`] if the location misses the backups by one folder, or any
/// error of the store.
pub fn check_founding(store: Arc<dyn ObjectStore>) -> LocalBoxFuture<'static, Result<(), RestoreError>> {
    Box::pin(async move {
        let clusters = current_clusters(&store).await?;
        let place = store.describe();
        if !clusters.is_empty() {
            return Err(RestoreError::HasBackups { place, clusters: describe_some(&clusters) });
        }
        let Some(folder) = nearby_backups(&*store).await? else { return Ok(()) };
        let reason = format!("{place} has no backups, but {folder} has; set `snapshot.to` to that folder");
        Err(RestoreError::WhichCluster { reason })
    })
}

/// Describes the parent folder or a subfolder of the location, if that has a cluster. It reads only names, because those
/// backups may have another key.
async fn nearby_backups(store: &dyn ObjectStore) -> Result<Option<String>, StoreError> {
    let root = store.list("", Depth::Children, None).await?;
    if root.folders.iter().any(|name| name == "p0000") {
        return Ok(Some("its parent folder".to_owned()));
    }
    let is_cluster = |name: &String| name.starts_with(CLUSTER_ID_PREFIX) && !is_copy_id(name);
    for folder in root.folders.iter().filter(|name| !name.starts_with(CLUSTER_ID_PREFIX)).take(SUBFOLDERS_MAX) {
        match store.list(&format!("{folder}/"), Depth::Children, None).await {
            Ok(page) if page.folders.iter().any(is_cluster) => return Ok(Some(format!("its subfolder `{folder}`"))),
            Err(error) if error.is_retryable() => return Err(error),
            // The folder may belong to another program, with other permissions or names.
            Ok(_) | Err(_) => {}
        }
    }
    Ok(None)
}
