//! The object `head`, which records the last restore of a cluster.

use bytes::Bytes;
use prost::Message;

use super::{Repository, same};
use crate::{SnapshotError, StoreError, envelope, limits::SMALL_OBJECT_BYTES_MAX};

/// The history of a cluster since a restore. Field numbers are persisted.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Timeline {
    /// The id of the disk that was restored.
    #[prost(string, tag = "1")]
    pub owner: String,
    /// Counts the restores that led to this timeline.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The cluster's previous id; empty if all restores kept the id.
    #[prost(string, tag = "3")]
    pub parent: String,
    /// The time of the parent's newest snapshot or segment at the restore. A later one shows that the parent kept
    /// running.
    #[prost(uint64, tag = "4")]
    pub parent_saved_at: u64,
    /// Whether the restore left out the parent's deployments. The cluster may then be a trial, so a node does not
    /// prefer it to the parent on its own.
    #[prost(bool, tag = "5")]
    pub lacks_deployments: bool,
    /// The id of the first ancestor. It links relatives even after their parents have left the store.
    #[prost(string, tag = "6")]
    pub origin: String,
    /// The times of day at which the last restores began, oldest first. A first node may have started much later.
    #[prost(uint64, repeated, tag = "7")]
    pub restored_at: Vec<u64>,
}

impl Timeline {
    #[must_use]
    pub fn to_stored(&self) -> Bytes {
        envelope::seal(self).0
    }

    /// Returns `None` if `stored` is damaged.
    #[must_use]
    pub fn from_stored(stored: Bytes) -> Option<Self> {
        envelope::open("head", stored).ok().map(|(timeline, _)| timeline)
    }
}

impl Repository {
    /// Returns `None` for a cluster that was never restored. A damaged head counts as absent, because it must prevent
    /// neither backups nor restores.
    pub async fn timeline(&self) -> Result<Option<Timeline>, SnapshotError> {
        match self.store.get(&self.head_key(), SMALL_OBJECT_BYTES_MAX).await {
            Ok(object) => Ok(Timeline::from_stored(object.bytes)),
            Err(StoreError::NotFound { .. } | StoreError::Corrupt { .. } | StoreError::Unauthentic { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns [`Timeline::origin`], or the cluster's own id if it has no ancestor. A damaged head is an error here.
    pub async fn origin(&self) -> Result<String, SnapshotError> {
        let head: Timeline = match self.store.get(&self.head_key(), SMALL_OBJECT_BYTES_MAX).await {
            Ok(object) => envelope::open(&self.head_key(), object.bytes)?.0,
            Err(StoreError::NotFound { .. }) => Timeline::default(),
            Err(error) => return Err(error.into()),
        };
        Ok(if head.origin.is_empty() { self.cluster.cluster_id.clone() } else { head.origin })
    }

    /// Makes `timeline` the head, unless the head has reached its number. [`Self::check_disk`] reveals the outcome.
    pub async fn claim(&self, timeline: &Timeline) -> Result<(), SnapshotError> {
        let key = self.head_key();
        let stored = timeline.to_stored();
        let written = match self.store.get(&key, SMALL_OBJECT_BYTES_MAX).await {
            Ok(object) => match Timeline::from_stored(object.bytes) {
                Some(head) if head.number >= timeline.number => return Ok(()),
                _ => self.store.put_if_match(&key, stored, &object.tag).await,
            },
            Err(StoreError::NotFound { .. }) => self.store.put_if_absent(&key, stored).await,
            Err(StoreError::Unauthentic { tag, .. }) => self.store.put_if_match(&key, stored, &tag).await,
            Err(StoreError::Corrupt { .. }) => self.store.put(&key, stored).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(_) | Err(StoreError::PreconditionFailed { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails with [`SnapshotError::Foreign`] if the cluster was last restored to another disk than `disk`.
    pub async fn check_disk(&self, disk: &str) -> Result<(), SnapshotError> {
        self.timeline().await?.map_or(Ok(()), |head| same(&self.head_key(), "disk", &head.owner.as_str(), &disk))
    }

    fn head_key(&self) -> String {
        format!("{}/head", self.cluster.cluster_id)
    }
}
