//! Lists and counts the keys of a service in one order across all partitions.

use std::time::Duration;

use abide_inspect::{self as inspect, Page};
use abide_macros::boxed;
use abide_model::id::PartitionId;
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::Inspection;
use crate::request::EngineError;

/// Marks the cursors of this list. Those of [`Inspection::keys`] start with a partition.
const CURSOR: &str = "k.";
/// Time after which a partition stops skipping objects without state.
const SKIP_TIME: Duration = Duration::from_secs(2);
/// Counting stops above this number of keys, because it reads every key.
const COUNT_MAX: usize = 10_000;

/// The number of a service's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyCount {
    pub keys: u64,
    /// Whether counting stopped early, so that more keys may exist.
    pub is_lower_bound: bool,
}

impl Inspection {
    /// Returns up to `limit` keys that have state and start with `prefix`, in byte order.
    #[boxed]
    pub async fn sorted_keys(
        &self,
        service: &str,
        prefix: &str,
        limit: usize,
        cursor: Option<&str>,
    ) -> Result<Page<String, String>, EngineError> {
        let after = cursor.and_then(|cursor| cursor.strip_prefix(CURSOR));
        if cursor.is_some() && after.is_none() {
            return self.keys(service, prefix, limit, cursor).await;
        }
        let page = self.keys_after(service, prefix, limit, after).await?;
        Ok(Page { items: page.items, next: page.next.map(|key| format!("{CURSOR}{key}")) })
    }

    /// Like [`Self::sorted_keys`], with a plain key as the cursor.
    pub(in crate::engine) async fn keys_after(
        &self,
        service: &str,
        prefix: &str,
        limit: usize,
        after: Option<&str>,
    ) -> Result<Page<String, String>, EngineError> {
        let limit = limit.max(1);
        let read = |partition| self.keys_of(partition, service, prefix, after.map(str::to_owned), limit + 1);
        let pages = try_join_all((0..self.router.partitions()).map(read)).await?;
        // The order is known only up to the first key at which a partition stopped.
        let mut end = pages.iter().filter_map(|page| page.next.clone()).min();
        let mut items: Vec<_> = pages.into_iter().flat_map(|page| page.items).collect();
        items.retain(|key| end.as_ref().is_none_or(|end| key <= end));
        items.sort_unstable();
        if items.len() > limit {
            items.truncate(limit);
            end = items.last().cloned();
        }
        Ok(Page { items, next: end })
    }

    /// Returns the number of keys that [`Self::sorted_keys`] lists.
    #[boxed]
    pub async fn count_keys(&self, service: &str, prefix: &str) -> Result<KeyCount, EngineError> {
        let mut open: Vec<_> = (0..self.router.partitions()).map(|partition| (partition, None)).collect();
        let mut count = 0;
        let begun = Instant::now();
        while !open.is_empty() && count <= COUNT_MAX && begun.elapsed() < SKIP_TIME {
            let limit = (COUNT_MAX - count) / open.len() + 1;
            let reads = open.into_iter().map(|(partition, after)| async move {
                self.keys_of(partition, service, prefix, after, limit).await.map(|page| (partition, page))
            });
            let pages = try_join_all(reads).await?;
            count += pages.iter().map(|(_, page)| page.items.len()).sum::<usize>();
            open =
                pages.into_iter().filter(|(_, page)| page.next.is_some()).map(|(at, page)| (at, page.next)).collect();
        }
        let is_lower_bound = !open.is_empty();
        let keys = if is_lower_bound { count.min(COUNT_MAX) } else { count };
        Ok(KeyCount { keys: keys as u64, is_lower_bound })
    }

    async fn keys_of(
        &self,
        partition: u32,
        service: &str,
        prefix: &str,
        mut after: Option<String>,
        limit: usize,
    ) -> Result<Page<String, String>, EngineError> {
        let mut items = Vec::new();
        let begun = Instant::now();
        loop {
            let found = self.read_keys(PartitionId(partition), service, prefix, after, limit - items.len()).await?;
            items.extend(found.items);
            if found.next.is_none() || items.len() >= limit || begun.elapsed() >= SKIP_TIME {
                return Ok(Page { items, next: found.next });
            }
            after = found.next;
        }
    }

    /// Makes one bounded read of a partition. It can return fewer than `limit` keys although more follow.
    pub(super) async fn read_keys(
        &self,
        partition: PartitionId,
        service: &str,
        prefix: &str,
        after: Option<String>,
        limit: usize,
    ) -> Result<Page<String, String>, EngineError> {
        let is_read = |object: &abide_model::id::ObjectId| object.service == service && object.key.starts_with(prefix);
        let service = service.to_owned();
        let prefix = prefix.to_owned();
        let read = self.reader.inspect_state(partition, is_read, move |view| {
            inspect::keys(view, &service, &prefix, after.as_deref(), limit)
        });
        let (items, next) = read.await?;
        Ok(Page { items, next })
    }
}
