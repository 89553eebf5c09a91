//! The archive of a simulated node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use abide_snapshot::{Location, ObjectStore, Repository, S3Credentials};
use tokio::time::sleep;

use super::{Archive, ArchiveOptions, SnapshotLocation};
use crate::cluster::Cluster;
use crate::driver::{DriverHandle, Unsaved};
use crate::shutdown::Stop;

const OPEN_PAUSE: Duration = Duration::from_secs(1);

impl Archive {
    /// Saves cuts and the log to `store` without other threads, until it is dropped.
    pub(crate) async fn simulate(
        store: Arc<dyn ObjectStore>,
        cluster_id: &str,
        partitions: u32,
        cluster: Cluster,
        driver: DriverHandle,
        unsaved: Unsaved,
    ) {
        let repository = loop {
            match Repository::open_or_create(Arc::clone(&store), cluster_id, partitions).await {
                Ok(repository) => break repository.on_calling_thread(),
                Err(_) => sleep(OPEN_PAUSE).await,
            }
        };
        // The location stays unused, because the repository is already open.
        let target = SnapshotLocation {
            location: Location::Folder(PathBuf::new()),
            credentials: S3Credentials::Chain,
            key_file: None,
            cluster_id: cluster_id.to_owned(),
            partitions,
        };
        target.announce(&cluster);
        let (archive, requests) = Self::new(target, cluster, driver, unsaved, ArchiveOptions::default());
        archive.0.repository.get_or_init(|| std::future::ready(repository)).await;
        archive.keep(requests, Stop::default()).await;
    }
}
