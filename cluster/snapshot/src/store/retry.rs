//! Retries store operations with backoff.

use std::{future::Future, sync::Arc, time::Duration};

use abide_model::backoff::Backoff;
use bytes::Bytes;

use crate::{
    StoreError,
    store::{Depth, ObjectInfo, ObjectPage, ObjectStore, StoreFuture, StoredObject, Tag},
};

/// The time that is added to the pause after [`StoreError::Throttled`]. Google allows one change of an object per second.
const THROTTLED_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreRetryPolicy {
    /// Attempts in all, at least 1.
    pub attempts: u32,
    /// Must allow for an 8 MiB part on a slow network.
    pub attempt_timeout: Duration,
    /// Upper bound of the first random pause. It doubles with each attempt.
    pub pause: Duration,
    pub pause_max: Duration,
}

impl Default for StoreRetryPolicy {
    /// Six attempts of up to a minute each, with up to 15 s of pauses, cover short outages. After a longer one, the
    /// caller retries with the next snapshot.
    fn default() -> Self {
        Self {
            attempts: 6,
            attempt_timeout: Duration::from_secs(60),
            pause: Duration::from_millis(500),
            pause_max: Duration::from_secs(8),
        }
    }
}

/// Retries operations whose error [is retryable](StoreError::is_retryable). Needs tokio's timer.
///
/// After a lost response, a conditional write may conflict with itself. It counts as successful if the object has
/// exactly its content.
pub struct RetryingStore {
    store: Arc<dyn ObjectStore>,
    policy: StoreRetryPolicy,
}

impl RetryingStore {
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, policy: StoreRetryPolicy) -> Self {
        Self { store, policy }
    }

    /// Returns the final result, and whether any attempt had an unknown outcome.
    async fn attempts<'a, T>(
        &self,
        action: &'static str,
        key: &str,
        attempt: impl Fn() -> StoreFuture<'a, T>,
    ) -> (Result<T, StoreError>, bool) {
        let mut is_unknown = false;
        let mut number = 1;
        let mut backoff = Backoff::new(self.policy.pause, self.policy.pause_max);
        loop {
            let error = match timed(self.policy.attempt_timeout, action, key, attempt()).await {
                Err(error) if error.is_retryable() => error,
                result => return (result, is_unknown),
            };
            is_unknown = true;
            if number >= self.policy.attempts {
                return (Err(error), is_unknown);
            }
            let mut pause = jittered(backoff.next_pause());
            if matches!(error, StoreError::Throttled { .. }) {
                pause += THROTTLED_PAUSE;
            }
            tracing::debug!(store = %self.store.describe(), %error, number, ?pause, "attempt at the object store failed");
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            number += 1;
        }
    }

    /// Retries a conditional write, and detects the success of an earlier attempt.
    async fn conditional<'a>(
        &self,
        key: &str,
        bytes: &Bytes,
        attempt: impl Fn() -> StoreFuture<'a, Tag>,
    ) -> Result<Tag, StoreError> {
        let (result, is_unknown) = self.attempts("write", key, attempt).await;
        if !is_unknown || !matches!(result, Err(StoreError::PreconditionFailed { .. })) {
            return result;
        }
        let found = self.get(key, bytes.len() as u64).await;
        match found {
            Ok(found) if found.bytes == *bytes => Ok(found.tag),
            // The object is different, larger or missing, so this write did not produce it.
            Ok(_) | Err(StoreError::NotFound { .. } | StoreError::Corrupt { .. }) => result,
            Err(error) => Err(error),
        }
    }
}

impl ObjectStore for RetryingStore {
    fn describe(&self) -> String {
        self.store.describe()
    }

    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreFuture<'a, StoredObject> {
        Box::pin(async move { self.attempts("read", key, || self.store.get(key, bytes_max)).await.0 })
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        Box::pin(async move { self.attempts("write", key, || self.store.put(key, bytes.clone())).await.0 })
    }

    fn put_if_absent<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        Box::pin(async move { self.conditional(key, &bytes, || self.store.put_if_absent(key, bytes.clone())).await })
    }

    fn put_if_match<'a>(&'a self, key: &'a str, bytes: Bytes, tag: &'a Tag) -> StoreFuture<'a, Tag> {
        Box::pin(
            async move { self.conditional(key, &bytes, || self.store.put_if_match(key, bytes.clone(), tag)).await },
        )
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ObjectInfo> {
        Box::pin(async move { self.attempts("inspect", key, || self.store.head(key)).await.0 })
    }

    fn list<'a>(&'a self, prefix: &'a str, depth: Depth, next: Option<&'a str>) -> StoreFuture<'a, ObjectPage> {
        Box::pin(async move { self.attempts("list", prefix, || self.store.list(prefix, depth, next)).await.0 })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move { self.attempts("delete", key, || self.store.delete(key)).await.0 })
    }
}

async fn timed<T>(
    limit: Duration,
    action: &'static str,
    key: &str,
    attempt: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    tokio::time::timeout(limit, attempt).await.unwrap_or_else(|_| {
        let reason = format!("no answer within {limit:?}");
        Err(StoreError::Unavailable { action, key: key.to_owned(), reason })
    })
}

/// Uses full jitter, so that nodes do not retry in step.
fn jittered(whole: Duration) -> Duration {
    // Without randomness, use the full pause.
    let part = getrandom::u32().map_or(1.0, |drawn| f64::from(drawn) / f64::from(u32::MAX));
    whole.mul_f64(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jittered_pauses_differ_and_stay_within_the_whole() {
        let whole = Duration::from_secs(8);
        let drawn: Vec<_> = (0..20).map(|_| jittered(whole)).collect();
        assert!(drawn.iter().all(|pause| *pause <= whole));
        assert!(drawn.iter().any(|pause| *pause != drawn[0]), "they are drawn");
    }
}
