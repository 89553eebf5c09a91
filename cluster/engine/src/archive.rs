//! Saves snapshots of partitions to a store outside the cluster (S3 or a folder), periodically and on demand.
//!
//! Each node uploads the partitions that it leads, one at a time. Requests never wait for the store. During a store
//! outage the newest snapshot only gets older, and a metric reports its age.
//!
//! # Cuts
//!
//! A cut is a consistent set of states, one per partition (see `abide_partition`). Messages between partitions carry
//! the cut number. A partition that receives a newer number begins that cut before it applies the message. Therefore no
//! state contains an effect whose cause is missing from another state, and no partition waits.
//!
//! # The store
//!
//! [`abide_snapshot`] splits the ordered rows of a state into parts of 1 to 8 MB. The boundaries depend on the rows, so
//! a change creates new parts only near the changed rows. Parts are named by content and manifests by checksum. Every
//! object names its cluster and partition. The `repository` module of that crate describes the layout. The `reuse`
//! module avoids reading the rows of unchanged parts.
//!
//! A snapshot exists once its manifest is stored. The uploader then checks all objects of the snapshot and moves the
//! partition's pointer with a conditional write. The pointer never moves to a lower index.
//!
//! Retention never removes the newest whole cut (`abide_snapshot::CutIndex`). The `checker` module reads snapshots back
//! periodically, and damaged parts are uploaded again.
//!
//! With a window, the `log` module also uploads the committed entries. Replicas keep a bounded number of entries for it.
//! Otherwise trimming does not depend on the store, because every follower can get a verified copy of the tables.
//! While that log is small, `postponed` lets the next cut wait.
//!
//! # Restoring
//!
//! A restore builds the data folder of a new founding node from the newest whole, undamaged cut. It verifies each part
//! before use. Without such a cut, it uses the newest undamaged snapshot of each partition. It then aligns the sequence
//! numbers of messages between partitions and counts the lost messages. See decision 0016 and
//! `ops/manual/src/operate/backups.md`.

mod ages;
mod backoff;
mod checker;
mod clock_steps;
mod due;
mod keeper;
mod log;
mod postponed;
mod reuse;
#[cfg(feature = "testing")]
mod simulated;
mod upload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{
    BackupKeyFile, Location, ObjectStore, Repository, S3Credentials, SealedStore, SnapshotError, StoreRetryPolicy, open,
};
use tokio::sync::{Notify, OnceCell, mpsc, oneshot};

use self::reuse::SavedExports;
use crate::clock;
use crate::cluster::wire::SavedPartition;
use crate::cluster::{Cluster, Route, Saved};
use crate::config;
use crate::driver::{DriverHandle, PeerInput, Unsaved};
use crate::metrics::ArchiveMetrics;

pub use ages::{LogCoverage, export_ages, whole_cut_at};
pub use log::LAST_UPLOAD_TIMEOUT;

/// Maximum number of queued save requests.
const SAVE_REQUESTS_MAX: usize = 16;
/// Retries cover brief store failures. The next round handles a longer outage.
const RETRY: StoreRetryPolicy = StoreRetryPolicy {
    attempts: 4,
    attempt_timeout: Duration::from_secs(60),
    pause: Duration::from_millis(250),
    pause_max: Duration::from_secs(4),
};

/// A request to save partitions that this node leads.
struct SaveRequest {
    partitions: Vec<PartitionId>,
    /// The lowest acceptable cut, or 0 for the next one.
    cut: u64,
    done: oneshot::Sender<Vec<SavedPartition>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SaveRefusal {
    #[error("too many snapshot requests are queued; try again later")]
    Busy,
    #[error("the node is stopping")]
    Stopping,
}

/// The archive of a node. Clones share it.
#[derive(Clone)]
pub struct Archive(Arc<ArchiveInner>);

struct ArchiveInner {
    target: SnapshotLocation,
    cluster: Cluster,
    driver: DriverHandle,
    metrics: ArchiveMetrics,
    requests: mpsc::Sender<SaveRequest>,
    /// States that the driver captured for cuts and that await upload.
    unsaved: Unsaved,
    saved_exports: SavedExports,
    repository: OnceCell<Repository>,
    /// Wakes the removal of the old log.
    meta_saved: Notify,
    /// Begins the next upload of the log early.
    log_wanted: Notify,
    options: ArchiveOptions,
}

#[derive(Default)]
pub struct ArchiveOptions {
    /// The id of this node's disk, if uploads must end once the cluster is restored to another one.
    pub disk: Option<String>,
    /// See [`config::Snapshot::compress_all`].
    pub compresses_all: bool,
    /// See [`abide_snapshot::ErasureBatch::stored_names`].
    pub stored_names: BTreeMap<String, String>,
}

pub struct SnapshotLocation {
    location: Location,
    credentials: S3Credentials,
    key_file: Option<BackupKeyFile>,
    cluster_id: String,
    partitions: u32,
}

impl SnapshotLocation {
    /// Returns `None` if `snapshot.to` is empty.
    pub fn of(config: &config::Snapshot, cluster_id: &str, partitions: u32) -> Option<Self> {
        // `Config::validate` has rejected invalid locations.
        let location = config.to.parse().ok()?;
        let credentials = if config.access_key_id.is_empty() {
            S3Credentials::Chain
        } else {
            S3Credentials::Static {
                access_key_id: config.access_key_id.clone(),
                secret_access_key: config.secret_access_key.expose().to_owned(),
                session_token: (!config.session_token.is_empty()).then(|| config.session_token.expose().to_owned()),
            }
        };
        Some(Self { location, credentials, key_file: config.key_file(), cluster_id: cluster_id.to_owned(), partitions })
    }

    /// Notes in the node's status that it saves snapshots. Call this before the drivers start, because the other nodes
    /// take a status without it for a missing setting.
    pub fn announce(&self, cluster: &Cluster) {
        let mut status = cluster.backup();
        status.encrypts = self.encrypts();
        status.saves_since = Some(clock::wall().0);
    }

    #[must_use]
    pub fn encrypts(&self) -> bool {
        self.key_file.is_some()
    }

    /// Opens the store without changing it. Fails if the key, or its absence, does not fit the location.
    pub async fn store(&self) -> Result<Arc<dyn ObjectStore>, SnapshotError> {
        let store = open(&self.location, self.credentials.clone(), RETRY).await?;
        Ok(SealedStore::open(store, self.key_file.clone()).await?)
    }

    async fn open(&self) -> Result<Repository, SnapshotError> {
        Repository::open_or_create(self.store().await?, &self.cluster_id, self.partitions).await
    }
}

pub struct SaveRequests(mpsc::Receiver<SaveRequest>);

impl Archive {
    /// Returns the archive and the request queue to pass to [`Archive::keep`].
    pub fn new(
        target: SnapshotLocation,
        cluster: Cluster,
        driver: DriverHandle,
        unsaved: Unsaved,
        options: ArchiveOptions,
    ) -> (Self, SaveRequests) {
        let (requests, receiver) = mpsc::channel(SAVE_REQUESTS_MAX);
        let metrics = ArchiveMetrics::new(target.partitions);
        let inner = ArchiveInner {
            target,
            cluster,
            driver,
            metrics,
            requests,
            unsaved,
            saved_exports: SavedExports::default(),
            repository: OnceCell::new(),
            meta_saved: Notify::new(),
            log_wanted: Notify::new(),
            options,
        };
        (Self(Arc::new(inner)), SaveRequests(receiver))
    }

    /// Opens the repository on first use, because the store may be down at startup.
    pub async fn repository(&self) -> Result<&Repository, SnapshotError> {
        self.0.repository.get_or_try_init(|| self.0.target.open()).await
    }

    /// Saves partitions that this node leads, after any uploads in progress. See [`SaveRequest::cut`].
    pub(crate) async fn save(
        &self,
        partitions: Vec<PartitionId>,
        cut: u64,
    ) -> Result<Vec<SavedPartition>, SaveRefusal> {
        let (done, made) = oneshot::channel();
        self.0.requests.try_send(SaveRequest { partitions, cut, done }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => SaveRefusal::Busy,
            mpsc::error::TrySendError::Closed(_) => SaveRefusal::Stopping,
        })?;
        made.await.map_err(|_| SaveRefusal::Stopping)
    }

    /// Returns whether the store has a state of every group from `time` or later.
    pub fn has_saved_since(&self, time: Millis) -> bool {
        let is_recent = |saved: Saved| saved.created_at >= time && clock::has_passed(saved.created_at);
        self.groups().all(|id| self.0.cluster.saved(id).is_some_and(is_recent))
    }

    /// Reports the description of abandoned clusters in the node's status, and returns the previous one.
    pub fn report_abandoned(&self, clusters: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.0.cluster.backup().abandoned, clusters)
    }

    pub fn groups(&self) -> impl Iterator<Item = PartitionId> + use<> {
        groups(self.0.target.partitions)
    }

    /// Returns the groups that this node leads.
    fn led(&self) -> Vec<PartitionId> {
        self.groups().filter(|id| self.0.cluster.route(*id) == Route::Here).collect()
    }

    /// Begins a cut on all nodes. If the driver's queue is full, the cut soon becomes due again.
    fn begin_cut(&self, number: u64) {
        self.0.driver.mail(PeerInput::Cut { number });
    }
}

fn groups(partitions: u32) -> impl Iterator<Item = PartitionId> {
    (0..partitions).map(PartitionId).chain([PartitionId::META])
}

/// Returns the partition's newest stored snapshot with a readable manifest.
async fn newest(repository: &Repository, partition: PartitionId) -> Result<Option<Saved>, SnapshotError> {
    let mut by_index: BTreeMap<u64, Vec<_>> = BTreeMap::new();
    for listed in repository.list(partition).await? {
        by_index.entry(listed.id.index).or_default().push(listed.id);
    }
    for (_, ids) in by_index.into_iter().rev() {
        // An idle partition has several snapshots with the same index.
        let mut newest: Option<Saved> = None;
        for id in ids {
            match repository.manifest(id).await {
                Ok(manifest) => {
                    let created_at = manifest.meta.created_at;
                    if newest.is_none_or(|newest| created_at > newest.created_at) {
                        newest = Some(Saved { index: id.index, created_at, bytes: manifest.stored_bytes() });
                    }
                }
                Err(error) if error.is_about_snapshot() => {}
                Err(error) => return Err(error),
            }
        }
        if newest.is_some() {
            return Ok(newest);
        }
    }
    Ok(None)
}
