//! Builds a data folder from snapshots.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_model::hold::is_copy_id;
use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{Repository, Timeline};
use abide_storage::{
    DataDir, DataDirError, Expected, FjallLog, FjallLogSettings, FjallState, FjallStateSettings, LogBatch,
    LogStore as _, StateStore as _,
};

use crate::cuts::check_reach;
use crate::erasures::check_undone;
use crate::fill::{Filled, Report, fill_from};
use crate::load::blocking;
use crate::moment::Moment;
use crate::repository::next_timeline;
use crate::split::PartitionSplit;
use crate::staging::mark_as_copy;
use crate::{FillOptions, ReplayOptions, RestoreError, error};

/// The parameters of a restore.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// An empty or missing folder.
    pub data: PathBuf,
    /// As [`FillOptions::as_of`].
    pub as_of: Option<Millis>,
    /// As [`FillOptions::newest_of_each`].
    pub newest_of_each: bool,
    /// The new cluster's id. Reuse the old id only if the old cluster will never run again. An id with
    /// [`COPY_ID_PREFIX`](abide_model::hold::COPY_ID_PREFIX) makes the cluster a copy for tests.
    pub cluster_id: String,
    /// A fresh id for the new disk.
    pub store_uuid: String,
    /// This build's feature level.
    pub features: u32,
    /// As [`FillOptions::without`].
    pub without: BTreeSet<PartitionId>,
    /// As [`FillOptions::without_deployments`].
    pub without_deployments: bool,
    /// As [`FillOptions::partition_count`].
    pub partition_count: Option<u32>,
    pub replay: ReplayOptions,
}

/// Fills a folder with snapshots of all partitions ([`fill`](crate::fill())), as node 1 of a new cluster. The next start of a node on
/// it founds the cluster; others join as always.
///
/// Membership is reset: each group has one replica, on node 1. Message numbers between partitions are reconciled
/// ([`crate::exchange`]). The settings, deployments, tokens and audit log of the meta group are restored.
///
/// # Errors
/// [`RestoreError::NotEmpty`] and the errors of invalid options before anything is written.
/// After any other error, the restore removes its files.
pub async fn restore(repository: &Repository, options: &RestoreOptions) -> Result<Report, RestoreError> {
    build(repository, options).await?.complete(options)
}

/// A restored folder on which no node can start yet.
pub(crate) struct UnfinishedFolder {
    pub(crate) report: Report,
    pub(crate) timeline: Timeline,
    level: u32,
    _files: RestoreFiles,
}

impl UnfinishedFolder {
    pub(crate) fn complete(self, options: &RestoreOptions) -> Result<Report, RestoreError> {
        DataDir::complete(&options.data, &identity(options, self.report.partition_count), self.level)?;
        Ok(self.report)
    }
}

pub(crate) async fn build(repository: &Repository, options: &RestoreOptions) -> Result<UnfinishedFolder, RestoreError> {
    let RestoreOptions { as_of, newest_of_each, features, cluster_id, without, without_deployments, .. } =
        options.clone();
    let nonce = RandomState::new().hash_one(&options.store_uuid);
    let order_of_rows = FillOptions {
        as_of,
        newest_of_each,
        cluster_id,
        features,
        without,
        without_deployments: without_deployments || is_copy_id(&options.cluster_id),
        partition_count: options.partition_count,
        spool_folder: DataDir::replay_dir(&options.data),
        nonce,
        replay: options.replay.clone(),
    };
    let partitions = order_of_rows.partitions(repository.cluster().partitions)?;
    PartitionSplit::of(repository, &order_of_rows)?;
    if let Some(as_of) = as_of {
        check_reach(repository, &partitions, as_of).await?;
    }
    check_undone(repository, &options.replay.undone_erasures).await?;
    let timeline = next_timeline(repository, options).await?;
    let files = RestoreFiles::begin(&options.data)?;
    let moment = Moment::reach(repository, &order_of_rows).await?;
    DataDir::write_restore_note(&options.data, &timeline.to_stored())?;
    let store = Arc::new(FjallState::open(&options.data.join("state"), FjallStateSettings::default())?);
    let mut filled = fill_from(repository, &order_of_rows, moment, store.clone()).await?;
    if is_copy_id(&options.cluster_id) {
        mark_as_copy(&(store.clone() as _), &mut filled)?;
    }
    let Filled { log: writes, report, level } = filled;
    remove(&order_of_rows.spool_folder);
    let data = options.data.clone();
    // Sync the tables first: a log without its tables would be refused, while tables without a log belong to no
    // replica.
    blocking(move || {
        store.sync()?;
        drop(store);
        let mut log = FjallLog::open(&data.join("log"), FjallLogSettings::default())?;
        log.commit(&LogBatch { writes, sync: true })
    })
    .await?;
    Ok(UnfinishedFolder { report, timeline, level, _files: files })
}

/// Leaves the data folder as it was when dropped, unless that has an identity by then.
struct RestoreFiles {
    data: PathBuf,
    is_new_folder: bool,
}

impl RestoreFiles {
    fn begin(data: &Path) -> Result<Self, RestoreError> {
        let is_new_folder = !data.exists();
        DataDir::prepare(data).map_err(|error| match error {
            DataDirError::NotADataDir { path, reason } => RestoreError::NotEmpty { path, reason: reason.to_owned() },
            error => error.into(),
        })?;
        // Only one of two concurrent restores can create this folder, so neither removes the other's files.
        let temporary = DataDir::replay_dir(data);
        fs::create_dir(&temporary).map_err(|source| error::temporary_file(&temporary, source))?;
        Ok(Self { data: data.to_owned(), is_new_folder })
    }
}

impl Drop for RestoreFiles {
    fn drop(&mut self) {
        if !matches!(DataDir::peek_identity(&self.data), Ok(None) | Err(DataDirError::NotADataDir { .. })) {
            return;
        }
        let folders = [self.data.join("state"), self.data.join("log"), DataDir::replay_dir(&self.data)];
        for folder in &folders {
            remove(folder);
        }
        // The note lets the next start discard any rest.
        let is_gone = |folder: &PathBuf| !folder.exists();
        if folders.iter().all(is_gone) && DataDir::remove_restore_note(&self.data).is_ok() && self.is_new_folder {
            let _ = fs::remove_dir(&self.data);
        }
    }
}

fn remove(folder: &Path) {
    if let Some(error) = fs::remove_dir_all(folder).err().filter(|error| error.kind() != ErrorKind::NotFound) {
        tracing::warn!(folder = %folder.display(), %error, "cannot remove the files of the restore");
    }
}

fn identity(options: &RestoreOptions, partitions: u32) -> Expected {
    Expected {
        cluster: None,
        node: None,
        partitions,
        cluster_id_if_new: options.cluster_id.clone(),
        node_id_if_new: 1,
        store_uuid_if_new: options.store_uuid.clone(),
    }
}
