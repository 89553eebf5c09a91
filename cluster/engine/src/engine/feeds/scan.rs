//! Runs the scan of one partition. Every scan is linearizable, so a reader never sees an older state after a newer one.

use std::fmt::Display;
use std::time::Duration;

use abide_host::Refusal;
use abide_model::error;
use abide_model::feed::{FeedItem, FeedScan, FeedSlice};
use abide_model::id::PartitionId;
use abide_model::protocol::Failure;

use super::Feeds;
use crate::cluster::Route;
use crate::cluster::wire::{PeerRequest, PeerResponse};
use crate::request::Freshness;
use crate::tasks;

/// Rows that the driver reads itself. A snapshot for another thread copies the recent writes, which costs it more.
const DRIVER_ROWS_MAX: u64 = 256;
/// Time that another node may take to answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);

impl Feeds {
    pub(super) async fn scan_at_leader(&self, scan: &FeedScan) -> Result<FeedSlice, Refusal> {
        let partition = PartitionId(scan.partition);
        let read = self.router.route_read(partition, |route| {
            let feeds = self.clone();
            let scan = scan.clone();
            Box::pin(async move {
                let Route::There(node) = route else { return feeds.scan_here(scan).await };
                match feeds.router.request_leader(partition, node, PeerRequest::Feed(scan), PEER_TIMEOUT).await? {
                    PeerResponse::Feed(slice) => Ok(slice),
                    _ => Err(Refusal::NotLeader),
                }
            })
        });
        read.await
    }

    pub(in crate::engine) async fn scan_here(&self, scan: FeedScan) -> Result<FeedSlice, Refusal> {
        let partition = PartitionId(scan.partition);
        let short = scan.clone();
        let on_driver = self.reader.read_local(partition, move |view| {
            (short.backlog(view)? <= DRIVER_ROWS_MAX).then(|| short.run(view)).transpose()
        });
        if let Some(slice) = on_driver.await? {
            return Ok(slice);
        }
        let snapshot = self.reader.local_tables(partition, FeedScan::TABLES, Freshness::Linear).await?;
        tasks::blocking(move || scan.run(&snapshot)).await.ok_or(Refusal::ShuttingDown)?.map_err(unreadable)
    }
}

pub(in crate::engine) fn entry_key_json(item: &FeedItem) -> Result<String, Refusal> {
    abide_sdk::__private::entry_key_json(&item.entry_key).ok_or_else(|| unreadable("the key of an entry is malformed"))
}

pub(in crate::engine) fn unreadable(error: impl Display) -> Refusal {
    tracing::error!(%error, "cannot read a feed");
    Refusal::Invalid(Failure::coded(503, error::FEED_UNAVAILABLE, "a node cannot read the feed: see its log"))
}
