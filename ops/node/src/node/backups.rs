//! The backups of a node at its start and its stop.
//!
//! A node with an empty folder restores its backups, or exits beside them. It saves a cut after a restore, and when a
//! single node stops.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use abide_engine::archive::{Archive, ArchiveOptions, LAST_UPLOAD_TIMEOUT, SnapshotLocation};
use abide_engine::config::{Config, StartupRestore};
use abide_engine::driver::{DriverHandle, FOUNDER, Unsaved};
use abide_engine::engine::Engine;
use abide_engine::shutdown::Stop;
use abide_engine::{clock, random};
use abide_model::backoff::Backoff;
use abide_model::id::Millis;
use abide_model::table::NodeState;
use abide_restore::{HEARTBEAT_INTERVAL_MAX, ReplayOptions, RestoreError, abandoned_clusters, check_founding, resume};
use abide_snapshot::{Heartbeat, Location, SnapshotError, Timeline};
use abide_storage::DataDir;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::runtimes::{self, BackgroundRuntime};
use super::stop::ABANDON_TIME;
use super::{EXIT_FATAL, StartError, StopOutcome};

/// Time between two checks for other disks and clusters in the store.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after the first cut of a restored cluster has failed. It doubles up to [`CHECK_INTERVAL`].
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Time that a stopping node takes to remove its heartbeat. If that fails, its successor waits longer.
const HEARTBEAT_END_TIMEOUT: Duration = Duration::from_secs(1);

/// Prepares the founding of a cluster in an empty data folder, as `snapshot.restore` requests. Fails if the node would
/// start empty beside backups.
pub(super) fn prepare_founding(config: &Config, disk: &str, runtime: &Handle) -> Result<(), StartError> {
    let mode = config.snapshot.restore;
    // The cluster is unknown, and opening the store does not need it.
    let Some(location) = SnapshotLocation::of(&config.snapshot, "", 0) else { return Ok(()) };
    if mode == StartupRestore::StartEmpty
        || (mode == StartupRestore::IfEmpty && restore(config, &location, disk, runtime)?)
    {
        return Ok(());
    }
    let checked = runtime.block_on(async { check_founding(location.store().await?).await });
    checked.map_err(|error| StartError::BesideBackups { code: error.code(), reason: error.to_string() })?;
    tracing::info!("the snapshot store has no backup; founding an empty cluster");
    Ok(())
}

/// Returns whether the store had a backup to restore.
fn restore(config: &Config, location: &SnapshotLocation, disk: &str, runtime: &Handle) -> Result<bool, StartError> {
    // An unmounted volume must not pass for a location without backups.
    if let Ok(Location::Folder(folder)) = config.snapshot.to.parse()
        && matches!(folder.try_exists(), Ok(false))
    {
        let reason = format!("the folder `{}` is missing; mount it, or create it for a new cluster", folder.display());
        return Err(restore_failed(&RestoreError::WhichCluster { reason }));
    }
    tracing::info!("the data folder is empty; searching for a backup");
    let replay = ReplayOptions {
        redactor: Some(abide_admin::without_erased_key),
        began_at: clock::wall(),
        ..ReplayOptions::default()
    };
    let restored = runtime.block_on(async { resume(location.store().await?, &config.data, disk, replay).await });
    let Some(report) = restored.map_err(|error| restore_failed(&error))? else { return Ok(false) };
    tracing::warn!(cluster = report.from, as_of = %report.span().0, "restored the newest backup");
    if report.partitions.iter().any(|restored| restored.is_behind_log) {
        tracing::warn!("later changes may be lost, because the continuous backup had no whole cut yet");
    }
    for erasure in &report.erasures.unsupported {
        tracing::error!(%erasure, "the data of an erasure has returned with the backup; erase it again");
    }
    if let Some(error) = &report.erasures.damage {
        tracing::warn!(error, "a part of the store is unreadable, and may name an erasure");
    }
    Ok(true)
}

fn restore_failed(error: &RestoreError) -> StartError {
    StartError::Restore { code: error.code(), reason: error.to_string() }
}

/// Returns the stored name for each later name of a renamed type.
fn stored_names(engine: &Engine) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for service in engine.registry().bound().map(|service| service.descriptor()) {
        names.extend(service.names().skip(1).map(|later| (later.to_owned(), service.name.clone())));
    }
    names
}

/// The origin of a node's data folder.
pub(super) struct FolderOrigin {
    disk: String,
    /// The node founded its cluster without data.
    began_empty: bool,
    /// Present from a restore until the first cut after it.
    restored: Option<Timeline>,
}

impl FolderOrigin {
    pub(super) fn read(data: &DataDir) -> Result<Self, StartError> {
        Ok(Self {
            disk: data.identity().store_uuid.clone(),
            began_empty: data.founded_at()?.is_some(),
            restored: DataDir::restore_note(data.path())?.and_then(|note| Timeline::from_stored(note.into())),
        })
    }
}

/// The running archive. It has its own runtime, so that snapshots never delay requests.
pub(super) struct NodeBackups {
    duties: BackupDuties,
    stop: Stop,
    stop_timeout: Duration,
    is_replaceable: bool,
    keeper: JoinHandle<()>,
    heartbeat: Option<JoinHandle<()>>,
    runtime: BackgroundRuntime,
}

impl NodeBackups {
    pub(super) fn start(
        config: &Config,
        engine: &Engine,
        driver: &DriverHandle,
        location: SnapshotLocation,
        unsaved: Unsaved,
        origin: FolderOrigin,
    ) -> Result<Self, StartError> {
        let runtime = runtimes::archive()?;
        let is_replaceable = config.snapshot.restore == StartupRestore::IfEmpty && engine.cluster().node() == FOUNDER;
        let options = ArchiveOptions {
            disk: is_replaceable.then(|| origin.disk.clone()),
            compresses_all: config.snapshot.compress_all,
            stored_names: stored_names(engine),
        };
        let (archive, requests) = Archive::new(location, engine.cluster().clone(), driver.clone(), unsaved, options);
        engine.snapshots().set_archive(archive.clone());
        let stop = Stop::default();
        let keeper = runtime.handle().spawn(archive.clone().keep(requests, stop.clone()));
        let duties = BackupDuties { engine: engine.clone(), archive, disk: origin.disk, restored: origin.restored };
        if duties.restored.is_some() {
            runtime.handle().spawn(duties.clone().save_first_cut(config.data.clone()));
        }
        let interval = Some(config.snapshot.heartbeat.min(HEARTBEAT_INTERVAL_MAX)).filter(|it| !it.is_zero());
        let heartbeat = interval.map(|interval| runtime.handle().spawn(duties.clone().renew_heartbeat(interval)));
        if is_replaceable {
            runtime.handle().spawn(duties.clone().exit_when_replaced(interval.unwrap_or(CHECK_INTERVAL)));
        }
        if origin.began_empty {
            runtime.handle().spawn(duties.clone().report_abandoned());
        }
        Ok(Self {
            duties,
            stop,
            stop_timeout: config.snapshot.stop_timeout,
            is_replaceable,
            keeper,
            heartbeat,
            runtime,
        })
    }

    pub(super) fn saves_last_cut(&self) -> bool {
        self.duties.is_only_member() && !self.stop_timeout.is_zero()
    }

    /// Returns whether a node with an empty disk may restore the last cut, and take over.
    pub(super) fn is_replaceable(&self) -> bool {
        self.is_replaceable
    }

    /// Stops the archive of a node that saves no last cut.
    pub(super) fn stop_early(&self) {
        self.stop.request();
    }

    /// The last cut reports a failure, because it would meet the same one.
    pub(super) async fn save_early_cut(&self) {
        if self.duties.save_cut().await.is_ok() {
            tracing::info!("saved a backup before the wait for steps ends");
        }
    }

    /// Saves the last cut, if any. Call it after the handlers have stopped, and before the drivers stop.
    pub(super) fn finish(self) -> StopOutcome {
        self.runtime.handle().block_on(async {
            let outcome = match self.stop.is_requested() {
                true => StopOutcome::Complete,
                false => self.duties.save_last_cut(self.stop_timeout).await,
            };
            self.stop.request();
            if let Some(heartbeat) = self.heartbeat.filter(|_| self.duties.is_only_member()) {
                heartbeat.abort();
                let end = async { self.duties.archive.repository().await?.end_heartbeat(&self.duties.disk).await };
                let _ = timeout(HEARTBEAT_END_TIMEOUT, end).await;
            }
            // The end of the runtime drops a keeper that is late.
            let _ = timeout(ABANDON_TIME + LAST_UPLOAD_TIMEOUT, self.keeper).await;
            outcome
        })
    }
}

#[derive(Debug, thiserror::Error)]
enum CutFailure {
    #[error(transparent)]
    Store(#[from] SnapshotError),
    #[error("{0}")]
    Upload(String),
    #[error("`snapshot.stop_timeout` has passed")]
    Late,
}

#[derive(Clone)]
struct BackupDuties {
    engine: Engine,
    archive: Archive,
    disk: String,
    restored: Option<Timeline>,
}

impl BackupDuties {
    fn is_only_member(&self) -> bool {
        let cluster = self.engine.cluster();
        let wanted = cluster.wanted();
        let members = wanted.nodes.iter().filter(|(_, row)| row.state() != NodeState::Removed);
        members.map(|(node, _)| *node).eq([cluster.node()])
    }

    /// Runs without `if-empty` too, because the setting of the empty node decides. Larger clusters are never replaced.
    async fn renew_heartbeat(self, interval: Duration) {
        let mut changes = self.engine.cluster().changes();
        loop {
            // A node that has just become the only member would look dead for the rest of an interval.
            while !self.is_only_member() {
                if changes.changed().await.is_err() {
                    return;
                }
            }
            // The archive reports a store that is down.
            if let Ok(repository) = self.archive.repository().await {
                let nonce = random::u128() as u64;
                let heartbeat = Heartbeat { disk: self.disk.clone(), interval_ms: Millis::of(interval), nonce };
                let _ = repository.renew_heartbeat(&heartbeat).await;
            }
            sleep(interval).await;
        }
    }

    async fn record_restore(&self) -> Result<(), SnapshotError> {
        let Some(timeline) = &self.restored else { return Ok(()) };
        self.archive.repository().await?.claim(timeline).await
    }

    async fn save_cut(&self) -> Result<(), CutFailure> {
        self.record_restore().await?;
        let saved = self.engine.snapshots().save(&Vec::from_iter(self.archive.groups())).await;
        let failed = saved.into_iter().find(|saved| !saved.failure.is_empty());
        failed.map_or(Ok(()), |failed| Err(CutFailure::Upload(failed.failure)))
    }

    /// Until this cut, the newest backup holds the history that the restore abandoned.
    async fn save_first_cut(self, data: PathBuf) {
        let mut backoff = Backoff::new(RETRY_PAUSE, CHECK_INTERVAL);
        while let Err(error) = self.save_cut().await {
            tracing::warn!(%error, "the restored cluster has no backup yet");
            sleep(backoff.next_pause()).await;
        }
        if let Err(error) = DataDir::remove_restore_note(&data) {
            tracing::warn!(%error, "the next start repeats the first backup");
        }
    }

    async fn save_last_cut(&self, limit: Duration) -> StopOutcome {
        let begun = clock::wall();
        let outcome = match timeout(limit, self.save_cut()).await {
            Ok(outcome) => outcome,
            // Only the removal of old snapshots is unfinished.
            Err(_) if self.archive.has_saved_since(begun) => Ok(()),
            Err(_) if self.archive.has_logged_until(begun) => {
                tracing::info!("the last cut is unfinished, but the continuous backup has every change");
                return StopOutcome::Complete;
            }
            Err(_) => Err(CutFailure::Late),
        };
        match outcome {
            Ok(()) => {
                tracing::info!("saved the last backup");
                StopOutcome::Complete
            }
            Err(error) => {
                tracing::error!(%error, "the last backup failed, so only the data folder has the newest changes");
                StopOutcome::Unsaved
            }
        }
    }

    async fn exit_when_replaced(self, interval: Duration) {
        loop {
            // The archive reports a store that is down.
            if self.record_restore().await.is_ok()
                && let Ok(repository) = self.archive.repository().await
                && let Err(error @ SnapshotError::Foreign { .. }) = repository.check_disk(&self.disk).await
            {
                let manual = "ops/manual/src/operate/backups.md#restore-at-startup";
                tracing::error!(%error, manual, "exiting, because another node has restored this cluster");
                std::process::exit(EXIT_FATAL);
            }
            sleep(interval).await;
        }
    }

    /// Reports the backups of earlier clusters until they are restored, continued or removed. The founding may have missed
    /// them, because `start-empty` was still set or their volume was not mounted.
    async fn report_abandoned(self) {
        loop {
            if let Ok(found) = self.find_abandoned().await {
                let is_new = self.archive.report_abandoned(found.clone()) != found;
                let Some(clusters) = found else { return };
                if is_new {
                    tracing::warn!(clusters, "this cluster started empty beside earlier backups; see `abide status`");
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn find_abandoned(&self) -> Result<Option<String>, RestoreError> {
        let repository = self.archive.repository().await?;
        // The founding order may not be visible yet.
        let founded_at = Some(self.engine.cluster().wanted().cluster.created_at).filter(|at| *at > 0);
        abandoned_clusters(repository, founded_at.map_or_else(clock::wall, Millis)).await
    }
}
