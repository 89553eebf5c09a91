//! The object `heartbeat`, which a running single node renews, so that no empty node takes its place.

use prost::Message;

use super::Repository;
use crate::{SnapshotError, StoreError, envelope, limits::SMALL_OBJECT_BYTES_MAX};

/// Field numbers are persisted.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Heartbeat {
    /// The id of the node's disk.
    #[prost(string, tag = "1")]
    pub disk: String,
    /// The time until the next renewal.
    #[prost(uint64, tag = "2")]
    pub interval_ms: u64,
    /// Differs in each renewal. Readers watch for a change, because the clocks of two hosts may disagree.
    #[prost(fixed64, tag = "3")]
    pub nonce: u64,
}

impl Repository {
    /// A damaged heartbeat counts as absent, because a running node would have replaced it.
    pub async fn heartbeat(&self) -> Result<Option<Heartbeat>, SnapshotError> {
        match self.store.get(&self.heartbeat_key(), SMALL_OBJECT_BYTES_MAX).await {
            Ok(object) => Ok(envelope::open("heartbeat", object.bytes).ok().map(|(heartbeat, _)| heartbeat)),
            Err(StoreError::NotFound { .. } | StoreError::Corrupt { .. } | StoreError::Unauthentic { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub async fn renew_heartbeat(&self, heartbeat: &Heartbeat) -> Result<(), SnapshotError> {
        self.store.put(&self.heartbeat_key(), envelope::seal(heartbeat).0).await?;
        Ok(())
    }

    /// Removes the heartbeat if `disk` wrote it.
    pub async fn end_heartbeat(&self, disk: &str) -> Result<(), SnapshotError> {
        if self.heartbeat().await?.is_some_and(|heartbeat| heartbeat.disk == disk) {
            self.store.delete(&self.heartbeat_key()).await?;
        }
        Ok(())
    }

    fn heartbeat_key(&self) -> String {
        format!("{}/heartbeat", self.cluster.cluster_id)
    }
}
