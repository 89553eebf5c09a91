//! The records of erasures, with which a restore erases the same keys again.

use abide_model::erasure::{Erasure, RECORD_RETENTION_MS};
use abide_model::id::Millis;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message;

use super::collect::CLOCK_SKEW_MAX;
use super::{CutIndex, REQUESTS_MAX, Repository};
use crate::limits::SEGMENT_BYTES_MAX;
use crate::store::list_all;
use crate::{Depth, SnapshotError, StoreError, envelope, pointer::cluster_key};

/// Time in ms after its start within which an erasure reaches all partitions. A state that is older than that may lack
/// it, and a younger one still has its row.
pub const ERASURE_SPREAD_MS: u64 = 24 * 60 * 60 * 1_000;

const _: () = assert!(ERASURE_SPREAD_MS < RECORD_RETENTION_MS);

/// The erasures that one node uploads at a time. Nodes report the same erasure independently. Field numbers are
/// persisted.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasureBatch {
    /// See [`crate::SnapshotMeta::founded_at`].
    #[prost(uint64, tag = "1")]
    pub founded_at: u64,
    #[prost(message, repeated, tag = "2")]
    pub erasures: Vec<Erasure>,
}

impl ErasureBatch {
    #[must_use]
    pub fn to_stored(&self) -> Bytes {
        envelope::seal(self).0
    }

    /// `object` names the batch in errors.
    pub fn from_stored(object: &str, stored: Bytes) -> Result<Self, SnapshotError> {
        Ok(envelope::open(object, stored)?.0)
    }
}

impl Repository {
    /// `unique` must differ between the uploads of one millisecond.
    pub async fn put_erasures(&self, batch: &ErasureBatch, now: Millis, unique: u64) -> Result<(), SnapshotError> {
        self.store.put(&format!("{}{:013}-{unique:016x}", self.erasure_folder(), now.0), batch.to_stored()).await?;
        Ok(())
    }

    /// Reads the batches that a state from `time` may lack.
    ///
    /// # Errors
    /// A damaged batch is an error, because erased data would otherwise return unnoticed.
    pub async fn erasures(&self, time: Millis) -> Result<Vec<ErasureBatch>, SnapshotError> {
        let keys = self.erasure_keys(|uploaded| uploaded.plus(ERASURE_SPREAD_MS) >= time).await?;
        let reads = stream::iter(keys).map(|key| async move {
            ErasureBatch::from_stored(&key, self.store.get(&key, SEGMENT_BYTES_MAX).await?.bytes)
        });
        reads.buffered(REQUESTS_MAX).try_collect().await
    }

    /// Removes the batches that no snapshot precedes. They all stay while the store has the cluster from which this one
    /// was restored, because its snapshots may hold the data.
    pub async fn collect_erasures(&self, cuts: &CutIndex) -> Result<(), SnapshotError> {
        let Some(oldest) = cuts.oldest_of_all() else { return Ok(()) };
        let outdated = self.erasure_keys(|uploaded| uploaded.plus(Millis::of(CLOCK_SKEW_MAX)) < oldest).await?;
        if outdated.is_empty() {
            return Ok(());
        }
        if let Some(head) = self.timeline().await?.filter(|head| !head.parent.is_empty()) {
            match self.store.head(&cluster_key(&head.parent)).await {
                Ok(_) => return Ok(()),
                Err(StoreError::NotFound { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.delete(outdated).await
    }

    async fn erasure_keys(&self, is_wanted: impl Fn(Millis) -> bool) -> Result<Vec<String>, SnapshotError> {
        let prefix = self.erasure_folder();
        let time = |key: &str| Some(Millis(key.strip_prefix(&prefix)?.split_once('-')?.0.parse().ok()?));
        let objects = list_all(&*self.store, &prefix, Depth::Children).await?.objects;
        Ok(objects.into_iter().map(|object| object.key).filter(|key| time(key).is_some_and(&is_wanted)).collect())
    }

    fn erasure_folder(&self) -> String {
        format!("{}/erasures/", self.cluster.cluster_id)
    }
}
