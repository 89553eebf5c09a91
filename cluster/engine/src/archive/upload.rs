//! Uploads captured states to the store, one at a time, and the records of the erasures in them.

use std::sync::Arc;
use std::time::Duration;

use abide_model::id::PartitionId;
use abide_model::setting::{SNAPSHOT_KEEP, SNAPSHOT_RETENTION};
use abide_snapshot::{
    Created, CutIndex, ErasureBatch, PointerMove, Repository, SnapshotError, SnapshotKind, SnapshotMeta,
    SnapshotRetention,
};
use tokio::time::{Instant, sleep};

use super::Archive;
use crate::clock;
use crate::cluster::Saved;
use crate::cluster::wire::{CutUploads, SavedPartition};
use crate::driver::FinishedExport;
use crate::random;

/// Least time from a part's mark to its removal. It far exceeds the duration of an upload and
/// [`abide_snapshot::REUSE_AGE`].
const GRACE: Duration = Duration::from_hours(24);
/// Time for which the states of a cut wait for the log that leads to them. A snapshot without it is better than none.
const LOG_WAIT_MAX: Duration = Duration::from_secs(6);
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(20);

const _: () = assert!(GRACE.as_secs() > 8 * abide_snapshot::REUSE_AGE.as_secs());

#[derive(Debug, thiserror::Error)]
pub(super) enum NotSaved {
    #[error("its leader has changed; try again")]
    NotHere,
    #[error("timed out waiting for the partition's state")]
    NoState,
    #[error("an earlier upload failed: {0}")]
    StoreDown(String),
    #[error("{0} ({code})", code = .0.code())]
    Snapshot(#[from] SnapshotError),
}

impl NotSaved {
    pub(super) fn outcome(&self, partition: PartitionId) -> SavedPartition {
        SavedPartition { partition: partition.0, failure: self.to_string(), ..SavedPartition::default() }
    }
}

impl Archive {
    /// Uploads the queued states and reports each cut and outcome. Failed states stay queued. Returns whether all were
    /// saved, or `None` if the queue was empty.
    pub(super) async fn upload_waiting(&self, mut report: impl FnMut(u64, SavedPartition)) -> Option<bool> {
        let mut down = None::<String>;
        let mut failed = Vec::new();
        let mut any = false;
        let mut advanced = Vec::new();
        let mut log_patience = LOG_WAIT_MAX;
        while let Some(state) = self.0.unsaved.take() {
            any = true;
            let partition = state.partition;
            let made = match &down {
                Some(reason) => Err(NotSaved::StoreDown(reason.clone())),
                None => {
                    self.await_log(&state, &mut log_patience).await;
                    self.upload(&state).await
                }
            };
            if made.as_ref().is_ok_and(|created| created.pointer == PointerMove::Moved) {
                // Uploads that are slower than the cuts never leave this loop, so collect when a partition comes round
                // again.
                if advanced.contains(&partition) {
                    self.collect_all(std::mem::take(&mut advanced)).await;
                }
                advanced.push(partition);
            }
            let outcome = made.map(|created| self.outcome(&created)).unwrap_or_else(|error| {
                if let NotSaved::Snapshot(error) = &error
                    && error.is_retryable()
                {
                    // The upload has used up its retries, so skip the remaining states.
                    down = Some(error.to_string());
                }
                if !self.is_overtaken(partition, &error) {
                    failed.push(Arc::clone(&state));
                }
                error.outcome(partition)
            });
            report(state.cut, outcome);
        }
        let all_saved = failed.is_empty();
        for state in failed {
            self.0.unsaved.put_back(state);
        }
        self.collect_all(advanced).await;
        any.then_some(all_saved)
    }

    /// Waits until the store has the log up to `state`, and takes that time from `patience`.
    ///
    /// An idle cluster uploads no segments. If the snapshot came first, it would show a restore that entries are missing,
    /// but not that they all follow the idle time.
    async fn await_log(&self, state: &FinishedExport, patience: &mut Duration) {
        let cluster = &self.0.cluster;
        let lacks_log = || cluster.unsaved_after(state.partition).is_some_and(|index| index < state.point.index);
        if lacks_log() {
            self.0.log_wanted.notify_one();
        }
        while lacks_log() && !patience.is_zero() {
            sleep(LOG_POLL_INTERVAL).await;
            *patience = patience.saturating_sub(LOG_POLL_INTERVAL);
        }
    }

    /// Logs a failed upload. Returns whether another leader has saved a later state.
    fn is_overtaken(&self, partition: PartitionId, error: &NotSaved) -> bool {
        // A leader has every saved entry of its log. If it finds a newer snapshot, that one belongs to another log.
        let is_superseded = matches!(error, NotSaved::Snapshot(SnapshotError::Superseded { .. }));
        let is_overtaken = is_superseded && !self.led().contains(&partition);
        if is_overtaken {
            tracing::info!(%partition, %error, "saved by another leader");
        } else {
            tracing::warn!(%partition, %error, "snapshot failed");
            self.0.metrics.failed();
        }
        is_overtaken
    }

    async fn upload(&self, exported: &Arc<FinishedExport>) -> Result<Created, NotSaved> {
        let started = Instant::now();
        let repository = self.repository().await?;
        if let Some(disk) = &self.0.options.disk {
            repository.check_disk(disk).await?;
        }
        self.upload_erasures().await?;
        let partition = exported.partition;
        self.0.cluster.raise_segment_order(exported.taken_at);
        let created = self.0.saved_exports.save(repository, self.meta(exported), exported).await?;
        let meta = &created.manifest.meta;
        let bytes = created.manifest.stored_bytes();
        self.0.cluster.note_saved(partition, Saved { index: meta.index, created_at: meta.created_at, bytes });
        let uploads = CutUploads { cut: meta.cut, snapshots: 1, snapshot_bytes: created.uploaded_bytes, log_bytes: 0 };
        self.0.cluster.note_uploads(uploads);
        self.0.metrics.made(started.elapsed(), &created);
        let Created { id, uploaded_bytes, skipped_parts, .. } = &created;
        tracing::info!(snapshot = %id, bytes, uploaded = uploaded_bytes, skipped_parts, "snapshot saved");
        Ok(created)
    }

    /// Uploads the records of erasures. Segments and snapshots wait for this, because a restore refuses a
    /// store that names an erasure without its keys.
    pub(super) async fn upload_erasures(&self) -> Result<(), SnapshotError> {
        let cluster = &self.0.cluster;
        let Some(unsaved) = cluster.unsaved_erasures() else { return Ok(()) };
        let batch = ErasureBatch {
            founded_at: cluster.wanted().cluster.created_at,
            erasures: unsaved.all(),
            stored_names: self.0.options.stored_names.clone(),
        };
        if batch.erasures.is_empty() || batch.founded_at == 0 {
            return Ok(());
        }
        // Retention would remove a record early if its time were from a clock that has stepped back.
        self.repository().await?.put_erasures(&batch, cluster.segment_time().order, random::u64()).await?;
        unsaved.remove(&batch.erasures);
        // The next checkpoint repeats a failed write, and reports its error.
        let _ = unsaved.persist();
        Ok(())
    }

    fn meta(&self, exported: &FinishedExport) -> SnapshotMeta {
        let FinishedExport { partition, point, log_time, state_hash, cut, taken_at, .. } = exported;
        SnapshotMeta {
            kind: if *partition == PartitionId::META { SnapshotKind::Meta } else { SnapshotKind::Partition },
            partition: *partition,
            index: point.index,
            term: point.term,
            log_time: *log_time,
            state_hash: *state_hash,
            node_id: u64::from(self.0.cluster.node().0),
            features: self.0.cluster.level().0,
            // Use the time of day, because the store's clock and other nodes are compared with it.
            created_at: *taken_at,
            cut: *cut,
            founded_at: self.0.cluster.log_name().unwrap_or_default(),
        }
    }

    /// Removes the old snapshots of `partitions`. The next round retries after a failure.
    async fn collect_all(&self, partitions: Vec<PartitionId>) {
        let Some(repository) = self.0.repository.get().filter(|_| !partitions.is_empty()) else { return };
        match repository.cuts().await {
            Ok(cuts) => {
                for partition in &partitions {
                    self.collect(repository, &cuts, *partition).await;
                }
                if partitions.contains(&PartitionId::META) {
                    self.0.meta_saved.notify_one();
                }
            }
            Err(error) => tracing::warn!(code = error.code(), %error, "old snapshots were not removed"),
        }
    }

    /// Removes the old segments and records of erasures after each cut. It runs beside the uploads, because a shorter
    /// window may leave a million objects to delete.
    pub(super) async fn remove_old_log(&self) {
        loop {
            self.0.meta_saved.notified().await;
            if let Err(error) = self.collect_log().await {
                tracing::warn!(code = error.code(), %error, "old segments or records of erasures were not removed");
            }
        }
    }

    async fn collect_log(&self) -> Result<(), SnapshotError> {
        let repository = self.repository().await?;
        let cuts = repository.cuts().await?;
        // The records name erased keys, and a long log takes hours to remove.
        let erasures = repository.collect_erasures(&cuts).await;
        if self.0.cluster.log_name().is_some() {
            repository.collect_log(&cuts, self.0.cluster.log_retention(), cuts.confirmed_time(clock::wall())).await?;
        }
        erasures
    }

    async fn collect(&self, repository: &Repository, cuts: &CutIndex, partition: PartitionId) {
        let wanted = self.0.cluster.wanted();
        let keep = SnapshotRetention {
            newest: usize::try_from(wanted.number(&SNAPSHOT_KEEP)).unwrap_or(usize::MAX),
            age: Duration::from_millis(wanted.number(&SNAPSHOT_RETENTION)),
            log_age: self.0.cluster.log_retention(),
        };
        match repository.collect_with(cuts, partition, keep, GRACE, cuts.confirmed_time(clock::wall()).0).await {
            Ok(collected) => {
                self.0.metrics.removed(collected.removed.len());
                if !collected.damaged.is_empty() {
                    tracing::warn!(%partition, damaged = ?collected.damaged, "found damaged snapshots");
                }
            }
            Err(error) => tracing::warn!(%partition, code = error.code(), %error, "old snapshots were not removed"),
        }
    }

    fn outcome(&self, created: &Created) -> SavedPartition {
        let meta = &created.manifest.meta;
        SavedPartition {
            partition: meta.partition.0,
            failure: String::new(),
            id: created.id.to_string(),
            index: meta.index,
            created_at: meta.created_at.0,
            rows: created.manifest.rows(),
            bytes: created.manifest.stored_bytes(),
            uploaded_bytes: created.uploaded_bytes,
            uploaded_parts: created.uploaded_parts,
            reused_parts: created.reused_parts,
            node: self.0.cluster.node().0,
        }
    }
}
