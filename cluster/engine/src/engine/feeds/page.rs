//! Reads a page of a feed from one partition after the other.

use std::time::Duration;

use abide_api::{FEED_START, FeedChange, FeedPage, IndexStatus};
use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::error;
use abide_model::feed::{FeedCursor, FeedItem, FeedItemKind, FeedPosition, FeedScan, FeedScanEnd};
use abide_model::limits::{FEED_PAGE_BYTES_SOFT_MAX, FEED_PAGE_CHANGES_MAX};
use prost::Message as _;
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep_until};

use super::{Feeds, entry_key_json, refused, unknown, unreadable};
use crate::request::EngineError;

/// The longest wait for a change.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time between two reads of a waiting request.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Feeds {
    /// Returns up to `limit` changes after a position. Without any, it waits up to `wait` for one.
    ///
    /// # Errors
    /// [`EngineError::Invalid`] for a bad position or limit. [`Refusal::Invalid`] has the status 404 without a feed,
    /// 409 for a position of another cluster, and 410 if the reader must start a new pass.
    #[boxed]
    pub async fn read(
        &self,
        service: &str,
        after: &str,
        limit: usize,
        wait: Duration,
    ) -> Result<FeedPage, EngineError> {
        if !(1..=FEED_PAGE_CHANGES_MAX).contains(&limit) {
            return Err(EngineError::invalid(format!("the limit must be 1 to {FEED_PAGE_CHANGES_MAX}, not {limit}")));
        }
        let _in_flight = self.readers.try_acquire().map_err(|_| Refusal::Overloaded)?;
        let cursor = self.cursor(service, after)?;
        let deadline = Instant::now() + wait.min(WAIT_MAX);
        loop {
            let page = self.page(cursor.clone(), limit).await?;
            if page.next != after || Instant::now() >= deadline {
                return Ok(page);
            }
            sleep_until(deadline.min(Instant::now() + POLL_INTERVAL)).await;
        }
    }

    fn cursor(&self, service: &str, after: &str) -> Result<FeedCursor, EngineError> {
        let start = FeedCursor {
            origin: self.origin()?,
            service: self.stored_name(service),
            next_partition: 0,
            positions: vec![FeedPosition::default(); self.router.partitions() as usize],
        };
        if after == FEED_START {
            return Ok(start);
        }
        match FeedCursor::parse(after) {
            Some(cursor) if cursor.origin != start.origin => Err(foreign()),
            Some(cursor) if cursor.service == start.service && cursor.positions.len() == start.positions.len() => {
                Ok(cursor)
            }
            _ => Err(EngineError::invalid(format!("the position must be `{FEED_START}` or a `next` of this feed"))),
        }
    }

    async fn page(&self, mut cursor: FeedCursor, limit: usize) -> Result<FeedPage, EngineError> {
        let mut changes = Vec::new();
        let mut bytes = 0;
        let mut caught_up = true;
        for _ in 0..self.router.partitions() {
            if changes.len() >= limit || bytes >= FEED_PAGE_BYTES_SOFT_MAX {
                caught_up = false;
                break;
            }
            let partition = cursor.next_partition;
            let position = &mut cursor.positions[partition as usize];
            let limit = (limit - changes.len()) as u64;
            let scan = FeedScan { partition, service: cursor.service.clone(), after: position.clone(), limit };
            let slice = self.scan_at_leader(&scan).await?;
            match slice.end() {
                FeedScanEnd::Missing => return Err(self.missing(&scan.service).await),
                FeedScanEnd::Expired => return Err(expired()),
                FeedScanEnd::Ahead => return Err(foreign()),
                FeedScanEnd::Full => caught_up = false,
                FeedScanEnd::CaughtUp => {}
            }
            bytes += slice.encoded_len();
            for item in slice.items {
                changes.push(document(item)?);
            }
            *position = slice.next;
            // A position must fit into a URL, so only one partition at a time may add a key to it.
            if position.is_walking() {
                break;
            }
            cursor.next_partition = (partition + 1) % self.router.partitions();
        }
        Ok(FeedPage { changes, next: cursor.to_string(), caught_up })
    }

    async fn missing(&self, service: &str) -> EngineError {
        match self.status(service).await {
            Ok(IndexStatus::Dropping) => unknown(service),
            Ok(_) => {
                let text = format!("some partitions lack the feed of `{service}`: retry, or repeat its creation");
                refused(503, error::FEED_UNAVAILABLE, text)
            }
            Err(error) => error,
        }
    }
}

fn expired() -> EngineError {
    let text = "removals after this position have expired, or the feed was created again: start a new pass";
    refused(410, error::FEED_POSITION_EXPIRED, text)
}

fn foreign() -> EngineError {
    let text = "the position is from another cluster, or from before a restore: check the address, or start a new pass";
    refused(409, error::FEED_POSITION_FOREIGN, text)
}

fn document(item: FeedItem) -> Result<FeedChange, Refusal> {
    let mut change = FeedChange::default();
    match item.kind() {
        FeedItemKind::Object => {
            let state = change.state.insert(Default::default());
            for (name, value) in item.fields {
                if let Ok(json) = serde_json::from_slice(&value) {
                    state.insert(name, json);
                } else {
                    change.binary.insert(name, hexadecimal(&value));
                }
            }
        }
        FeedItemKind::ErasedObject => {
            return Ok(FeedChange { erased: Some(hexadecimal(&item.digest)), removed: true, ..change });
        }
        FeedItemKind::RemovedObject | FeedItemKind::RemovedCollection => change.removed = true,
        FeedItemKind::TrimmedLog => change.first = Some(item.first),
        FeedItemKind::Entry => {
            change.entry = Some(RawValue::from_string(entry_key_json(&item)?).map_err(unreadable)?);
            change.value = item.value.as_deref().map(serde_json::from_slice).transpose().map_err(unreadable)?;
            change.removed = item.value.is_none();
        }
    }
    Ok(FeedChange { key: Some(item.key), collection: item.collection.map(|id| id.to_string()), ..change })
}

fn hexadecimal(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xF]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
