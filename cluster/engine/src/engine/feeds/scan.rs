//! Runs the scan of one partition. A scan is linearizable or continues on its predecessor's snapshot, so a reader never
//! sees an older state after a newer one.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_model::error;
use abide_model::feed::{FeedItem, FeedScan, FeedScanEnd, FeedSlice};
use abide_model::id::PartitionId;
use abide_model::protocol::Failure;
use abide_storage::TableSnapshot;
use tokio::time::Instant;

use super::Feeds;
use crate::cluster::wire::{PeerRequest, PeerResponse};
use crate::engine::read::LeaderRead;
use crate::request::Freshness;
use crate::tasks;

/// Rows that the driver reads itself. A snapshot for another thread copies the recent writes, which costs it more.
const DRIVER_ROWS_MAX: u64 = 256;
/// Time for which further scans may use a snapshot. It keeps replaced rows in memory and on disk.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(1);

/// A snapshot that serves the pages of a backlog, so that the driver need not take one for each.
pub(in crate::engine) struct BacklogSnapshot {
    tables: Arc<TableSnapshot>,
    taken_at: Instant,
}

impl BacklogSnapshot {
    /// Leaves the snapshot in `kept` if it has more changes.
    async fn scan(self, scan: FeedScan, kept: &mut Option<Self>) -> Result<FeedSlice, Refusal> {
        let tables = Arc::clone(&self.tables);
        let slice = tasks::blocking(move || scan.run(&*tables)).await.ok_or(Refusal::ShuttingDown)?;
        let slice = slice.map_err(unreadable)?;
        *kept = (slice.end() == FeedScanEnd::Full).then_some(self);
        Ok(slice)
    }
}

impl LeaderRead for FeedScan {
    type Output = FeedSlice;
    const TIMEOUT: Duration = Duration::from_secs(30);
    const REQUEST: fn(Self) -> PeerRequest = PeerRequest::Feed;

    fn output(response: PeerResponse) -> Option<FeedSlice> {
        if let PeerResponse::Feed(slice) = response { Some(slice) } else { None }
    }
}

impl Feeds {
    pub(super) async fn scan_at_leader(&self, scan: &FeedScan) -> Result<FeedSlice, Refusal> {
        let partition = PartitionId(scan.partition);
        let feeds = self.clone();
        self.reader.at_leader(partition, scan.clone(), |scan| async move { feeds.scan_here(scan).await }).await
    }

    pub(in crate::engine) async fn scan_here(&self, scan: FeedScan) -> Result<FeedSlice, Refusal> {
        let mut parts = self.reader.read_local(PartitionId(scan.partition), abide_inspect::unapplied_parts).await?;
        parts.retain(|part| part.object.service == scan.service);
        self.reader.await_decisions(parts).await?;
        self.continue_scan(scan, &mut None).await
    }

    /// `kept` must be empty, or come from the call that returned the scan's position.
    pub(in crate::engine) async fn continue_scan(
        &self,
        scan: FeedScan,
        kept: &mut Option<BacklogSnapshot>,
    ) -> Result<FeedSlice, Refusal> {
        #[cfg(feature = "testing")]
        if self.router.has_stale_feeds() {
            return self.scan_outdated(scan).await;
        }
        if let Some(snapshot) = kept.take().filter(|snapshot| snapshot.taken_at.elapsed() < SNAPSHOT_AGE_MAX) {
            let mut slice = snapshot.scan(scan, kept).await?;
            // Only a new read can show that the reader has caught up.
            slice.set_end(FeedScanEnd::Full);
            return Ok(slice);
        }
        let partition = PartitionId(scan.partition);
        let short = scan.clone();
        let on_driver = self.reader.read_local(partition, move |view| {
            (short.backlog(view)? <= DRIVER_ROWS_MAX).then(|| short.run(view)).transpose()
        });
        if let Some(slice) = on_driver.await? {
            return Ok(slice);
        }
        let tables = self.reader.local_tables(partition, FeedScan::TABLES, Freshness::Linear).await?;
        BacklogSnapshot { tables: Arc::new(tables), taken_at: Instant::now() }.scan(scan, kept).await
    }
}

pub(in crate::engine) fn entry_key_json(item: &FeedItem) -> Result<String, Refusal> {
    abide_sdk::__private::entry_key_json(&item.entry_key).ok_or_else(|| unreadable("the key of an entry is malformed"))
}

pub(in crate::engine) fn unreadable(error: impl Display) -> Refusal {
    tracing::error!(%error, "cannot read a feed");
    Refusal::Invalid(Failure::coded(503, error::FEED_UNAVAILABLE, "a node cannot read the feed: see its log"))
}
