//! Divides each saved partition, the *parent*, into *children*.
//!
//! Partitions are equal ranges of the hash space, so with a whole factor each child has one parent. [`rows`] writes
//! each row of a snapshot to its child, through a [`spool`]. The rows that stay with the parent wait in a scratch
//! generation, until [`messages`] has delivered the parent's outbox.

mod counts;
mod letters;
pub(crate) mod messages;
pub(crate) mod rows;
pub(crate) mod spool;

use std::sync::Arc;

use abide_model::id::{PartitionId, PartitionKey};
use abide_model::limits::PARTITIONS_MAX;
use abide_model::view::ReadError;
use abide_snapshot::Repository;
use abide_storage::{Overlay, StateStore, StorageError, drop_rows};

use self::spool::RowSpool;
use crate::{FillOptions, RestoreError, applied};

/// A parent's id is also that of some child, so its rows need another generation.
const SCRATCH_GENERATION: u8 = 1;
/// Bytes of rows or messages in memory after which they are written.
const BATCH_BYTES_SOFT_MAX: usize = 4 << 20;

/// The numbers of partitions before and after a restore. If they are equal, each partition is its own only child.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionSplit {
    saved: u32,
    pub(crate) restored: u32,
    /// The amount that a division adds to the number of each dead letter.
    letter_shift: u64,
}

impl PartitionSplit {
    pub(crate) fn of(repository: &Repository, options: &FillOptions) -> Result<Self, RestoreError> {
        let saved = repository.cluster().partitions;
        let restored = options.partition_count.unwrap_or(saved);
        if !(saved..=PARTITIONS_MAX).contains(&restored) || !restored.is_multiple_of(saved) {
            return Err(RestoreError::InvalidPartitionCount { saved, wanted: restored });
        }
        let split = Self { saved, restored, letter_shift: applied::numbers_skipped(options.nonce) };
        // The store records one number of partitions for each cluster id.
        if split.divides() && options.cluster_id == repository.cluster().cluster_id {
            return Err(RestoreError::SplitConflict { flag: "--keep-cluster-id" });
        }
        if split.divides() && !options.without.is_empty() {
            return Err(RestoreError::SplitConflict { flag: "--without-partition" });
        }
        Ok(split)
    }

    pub(crate) fn divides(self) -> bool {
        self.restored > self.saved
    }

    pub(crate) fn parents(self) -> impl Iterator<Item = PartitionId> {
        (0..self.saved).map(PartitionId)
    }

    pub(crate) fn children(self, parent: PartitionId) -> impl Iterator<Item = PartitionId> {
        (self.first_child(parent).0..self.first_child(PartitionId(parent.0 + 1)).0).map(PartitionId)
    }

    fn first_child(self, parent: PartitionId) -> PartitionId {
        PartitionId(parent.0 * (self.restored / self.saved))
    }

    fn child_with(self, parent: PartitionId, hash: PartitionKey) -> Result<PartitionId, ReadError> {
        let home = PartitionId::of(hash, self.saved);
        if home != parent {
            return Err(ReadError(format!("a row or message of {parent} belongs to {home}")));
        }
        Ok(PartitionId::of(hash, self.restored))
    }

    /// Returns a view that has the rows whose owner is the parent itself.
    pub(crate) fn parent_view(self, store: &Arc<dyn StateStore>, parent: PartitionId) -> Overlay {
        Overlay::open(parent.0, if self.divides() { SCRATCH_GENERATION } else { 0 }, Arc::clone(store))
    }

    /// Writes the rows that stay with `parent`, and corrects its children's counts.
    ///
    /// These writes are out of key order, so they must wait until the children of all parents are loaded.
    pub(crate) fn complete(
        self,
        store: &Arc<dyn StateStore>,
        parent: PartitionId,
        parent_rows: RowSpool,
    ) -> Result<(), RestoreError> {
        parent_rows.load(&**store, SCRATCH_GENERATION)?;
        self.children(parent).try_for_each(|child| letters::recount(store, child))
    }

    /// Removes the rows of the children of `parent`.
    pub(crate) fn unload(self, store: &dyn StateStore, parent: PartitionId) -> Result<(), StorageError> {
        self.children(parent).try_for_each(|child| drop_rows(store, child.0, 0))
    }

    pub(crate) fn drop_scratch(self, store: &dyn StateStore) -> Result<(), StorageError> {
        self.parents().try_for_each(|parent| drop_rows(store, parent.0, SCRATCH_GENERATION))
    }
}
