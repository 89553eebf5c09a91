//! The simulator's canary in which an old replica answers the scans of a feed.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_host::Refusal;
use abide_model::feed::{FeedScan, FeedScanEnd, FeedSlice};
use abide_model::id::PartitionId;
use abide_storage::TableSnapshot;
use parking_lot::Mutex;

use super::{Feeds, unreadable};
use crate::request::Freshness;

/// The tables from the time when each feed first had a change, by partition and service.
pub(super) type OutdatedReplicas = Arc<Mutex<BTreeMap<(PartitionId, String), TableSnapshot>>>;

impl Feeds {
    pub(super) async fn scan_outdated(&self, scan: FeedScan) -> Result<FeedSlice, Refusal> {
        let partition = PartitionId(scan.partition);
        let current = self.reader.local_tables(partition, FeedScan::TABLES, Freshness::Stale).await?;
        let key = (partition, scan.service.clone());
        let mut replicas = self.outdated.lock();
        let slice = scan.run(replicas.get(&key).unwrap_or(&current)).map_err(unreadable)?;
        if slice.end() == FeedScanEnd::CaughtUp && !slice.items.is_empty() {
            replicas.entry(key).or_insert(current);
        }
        Ok(slice)
    }
}
