//! The records of erasures, with which a restore erases the same keys again.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_model::erasure::{Erasure, RECORD_RETENTION_MS};
use abide_model::id::Millis;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message;

use super::collect::CLOCK_SKEW_MAX;
use super::{CutIndex, REQUESTS_MAX, Repository};
use crate::limits::SEGMENT_BYTES_MAX;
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
    /// The stored name for each later name of a renamed type. The audit log has either, and a restore has no code.
    #[prost(btree_map = "string, string", tag = "3")]
    pub stored_names: BTreeMap<String, String>,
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

/// The position in a listing of the batches.
#[derive(Default)]
struct ErasureCursor {
    token: Option<String>,
    is_finished: bool,
}

impl Repository {
    /// `unique` must differ between the uploads of one millisecond.
    pub async fn put_erasures(&self, batch: &ErasureBatch, now: Millis, unique: u64) -> Result<(), SnapshotError> {
        self.store.put(&format!("{}{:013}-{unique:016x}", self.erasure_folder(), now.0), batch.to_stored()).await?;
        Ok(())
    }

    /// Passes the batches that a state from `time` may lack to `visit`, oldest first.
    ///
    /// # Errors
    /// A damaged batch is an error, because erased data would otherwise return unnoticed.
    pub async fn visit_erasures<E: From<SnapshotError>>(
        &self,
        time: Millis,
        mut visit: impl FnMut(ErasureBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut cursor = ErasureCursor::default();
        while !cursor.is_finished {
            let keys = self.next_erasure_keys(&mut cursor, |uploaded| uploaded.plus(ERASURE_SPREAD_MS) >= time).await?;
            let reads = stream::iter(keys).map(|key| async move {
                ErasureBatch::from_stored(&key, self.store.get(&key, SEGMENT_BYTES_MAX).await?.bytes)
            });
            let mut reads = reads.buffered(REQUESTS_MAX);
            while let Some(batch) = reads.try_next().await? {
                visit(batch)?;
            }
        }
        Ok(())
    }

    /// Removes the batches that no snapshot precedes. They all stay while the store has another cluster that stems from
    /// the same original, because its snapshots may hold the data.
    pub async fn collect_erasures(&self, cuts: &CutIndex) -> Result<(), SnapshotError> {
        let Some(oldest) = cuts.oldest_of_all() else { return Ok(()) };
        let mut cursor = ErasureCursor::default();
        while !cursor.is_finished {
            let outdated = self.next_erasure_keys(&mut cursor, |uploaded| uploaded + CLOCK_SKEW_MAX < oldest).await?;
            if outdated.is_empty() || self.has_parent().await? || self.has_relative().await? {
                break;
            }
            self.delete(outdated).await?;
        }
        Ok(())
    }

    async fn has_parent(&self) -> Result<bool, SnapshotError> {
        let Some(head) = self.timeline().await?.filter(|head| !head.parent.is_empty()) else { return Ok(false) };
        match self.store.head(&cluster_key(&head.parent)).await {
            Ok(_) => Ok(true),
            Err(StoreError::NotFound { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// A damaged cluster is an error. A forbidden one does not count, because credentials may cover only the folder of
    /// this one.
    async fn has_relative(&self) -> Result<bool, SnapshotError> {
        let Some(origin) = if_permitted(self.origin().await)? else { return Ok(false) };
        let clusters = if_permitted(Self::clusters(&*self.store).await)?.unwrap_or_default();
        for (id, _) in clusters.into_iter().filter(|(id, _)| *id != self.cluster.cluster_id) {
            let Some(other) = if_permitted(Self::open(Arc::clone(&self.store), &id).await)? else { continue };
            if if_permitted(other.origin().await)?.as_ref() == Some(&origin) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lists one page, and keeps the batches whose time of upload is wanted.
    async fn next_erasure_keys(
        &self,
        cursor: &mut ErasureCursor,
        is_wanted: impl Fn(Millis) -> bool,
    ) -> Result<Vec<String>, SnapshotError> {
        let prefix = self.erasure_folder();
        let page = self.store.list(&prefix, Depth::Children, cursor.token.as_deref()).await?;
        // A repeated token would loop forever.
        cursor.is_finished = page.next.is_none() || page.next == cursor.token;
        cursor.token = page.next;
        let time = |key: &str| Some(Millis(key.strip_prefix(&prefix)?.split_once('-')?.0.parse().ok()?));
        Ok(page.objects.into_iter().map(|object| object.key).filter(|key| time(key).is_some_and(&is_wanted)).collect())
    }

    fn erasure_folder(&self) -> String {
        format!("{}/erasures/", self.cluster.cluster_id)
    }
}

fn if_permitted<T>(result: Result<T, SnapshotError>) -> Result<Option<T>, SnapshotError> {
    match result {
        Err(SnapshotError::Store(StoreError::Denied { .. })) => Ok(None),
        result => result.map(Some),
    }
}
