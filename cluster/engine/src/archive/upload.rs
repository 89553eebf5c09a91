//! Uploads captured states to the store, one at a time.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use abide_model::id::PartitionId;
use abide_model::setting::SNAPSHOT_KEEP;
use abide_snapshot::{Created, CutIndex, PointerMove, Repository, SnapshotError, SnapshotKind, SnapshotMeta};
use abide_storage::paged_rows;
use tokio::time::Instant;

use super::Archive;
use super::keeper::KeeperState;
use crate::clock;
use crate::cluster::Saved;
use crate::cluster::wire::SavedPartition;
use crate::driver::Exported;

/// Bytes of rows that are read at once.
const PAGE_BYTES: usize = 1 << 20;
/// Parts that no snapshot names are removed when they are older: far more than any upload takes, and than the age up to
/// which an upload relies on them ([`abide_snapshot::REUSE_AGE`]).
const GRACE: Duration = Duration::from_hours(24);

const _: () = assert!(GRACE.as_secs() > 8 * abide_snapshot::REUSE_AGE.as_secs());

/// Why a partition was not saved.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotSaved {
    #[error("this node does not lead it (any more)")]
    NotHere,
    #[error("its state was not to be had in time")]
    NoState,
    #[error("the one before failed: {0}")]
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
    /// Saves the states that wait. `None` when there are none, otherwise whether the store has taken them all; those that it
    /// has not go on waiting.
    pub(super) async fn upload_waiting(&self, keeper: &mut KeeperState) -> Option<bool> {
        let (mut down, mut failed, mut any) = (None::<String>, Vec::new(), false);
        let mut advanced = Vec::new();
        while let Some(state) = self.0.unsaved.take() {
            any = true;
            let partition = state.partition;
            let made = match &down {
                Some(reason) => Err(NotSaved::StoreDown(reason.clone())),
                None => self.make(&state).await,
            };
            if made.as_ref().is_ok_and(|created| created.pointer == PointerMove::Moved) {
                // Uploads that are slower than the cuts never leave this loop, so collect when a partition comes round again.
                if advanced.contains(&partition) {
                    self.collect_all(std::mem::take(&mut advanced)).await;
                }
                advanced.push(partition);
            }
            let outcome = made.map(|created| self.outcome(&created)).unwrap_or_else(|error| {
                if let NotSaved::Snapshot(error) = &error
                    && error.is_retryable()
                {
                    // It was tried several times: the others would wait as long for nothing.
                    down = Some(error.to_string());
                }
                if !self.is_overtaken(partition, &error) {
                    failed.push(Arc::clone(&state));
                }
                error.outcome(partition)
            });
            keeper.note(state.cut, outcome);
        }
        let all_saved = failed.is_empty();
        for state in failed {
            self.0.unsaved.put_back(state);
        }
        self.collect_all(advanced).await;
        any.then_some(all_saved)
    }

    /// Takes note that a state was not saved. Whether another leader has saved a later one.
    fn is_overtaken(&self, partition: PartitionId, error: &NotSaved) -> bool {
        // A leader has everything that was ever saved of its log: what is newer in the store is then of another log.
        let is_superseded = matches!(error, NotSaved::Snapshot(SnapshotError::Superseded { .. }));
        let is_overtaken = is_superseded && !self.led().contains(&partition);
        if is_overtaken {
            tracing::info!(%partition, %error, "saved by another leader");
        } else {
            tracing::warn!(%partition, %error, "a snapshot was not made");
            self.0.metrics.failed();
        }
        is_overtaken
    }

    /// Uploads one state.
    async fn make(&self, exported: &Arc<Exported>) -> Result<Created, NotSaved> {
        let started = Instant::now();
        let repository = self.repository().await?;
        let partition = exported.partition;
        let meta = self.meta(exported);
        let state = Arc::clone(exported);
        let rows =
            paged_rows(move |after| state.rows.lock().unwrap_or_else(PoisonError::into_inner).page(after, PAGE_BYTES));
        let created = repository.create(meta, rows).await?;
        let meta = &created.manifest.meta;
        let bytes = created.manifest.stored_bytes();
        self.0.cluster.note_saved(partition, Saved { index: meta.index, created_at: meta.created_at, bytes });
        self.0.metrics.made(started.elapsed(), &created);
        tracing::info!(snapshot = %created.id, bytes, uploaded = created.uploaded_bytes, "a snapshot is made");
        Ok(created)
    }

    fn meta(&self, exported: &Exported) -> SnapshotMeta {
        let Exported { partition, point, log_time, state_hash, cut, taken_at, .. } = exported;
        SnapshotMeta {
            kind: if *partition == PartitionId::META { SnapshotKind::Meta } else { SnapshotKind::Partition },
            partition: *partition,
            index: point.index,
            term: point.term,
            log_time: *log_time,
            state_hash: *state_hash,
            node_id: u64::from(self.0.cluster.node().0),
            features: self.0.cluster.wanted().cluster.features,
            // It is compared with the store's clock and with those of other nodes.
            created_at: *taken_at,
            cut: *cut,
        }
    }

    /// Removes the old snapshots of `partitions`. The next round retries after a failure.
    async fn collect_all(&self, partitions: Vec<PartitionId>) {
        let Some(repository) = self.0.repository.get().filter(|_| !partitions.is_empty()) else { return };
        match repository.cuts().await {
            Ok(cuts) => {
                for partition in partitions {
                    self.collect(repository, &cuts, partition).await;
                }
            }
            Err(error) => tracing::warn!(code = error.code(), %error, "old snapshots were not removed"),
        }
    }

    async fn collect(&self, repository: &Repository, cuts: &CutIndex, partition: PartitionId) {
        let keep = self.0.cluster.wanted().number(&SNAPSHOT_KEEP);
        let keep = usize::try_from(keep).unwrap_or(usize::MAX);
        match repository.collect_with(cuts, partition, keep, GRACE, clock::wall().0).await {
            Ok(collected) => {
                self.0.metrics.removed(collected.removed.len());
                if !collected.damaged.is_empty() {
                    tracing::warn!(%partition, damaged = ?collected.damaged, "there are snapshots that are not sound");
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
