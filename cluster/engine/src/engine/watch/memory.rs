//! Bounds the memory of watches without refusing any.
//!
//! A subscriber remembers only the hash of its last result. Large results wait for their subscribers in one cache, and
//! a subscriber that finds its result evicted evaluates the watch again.
//!
//! The cache keeps up to 128 MiB of results above 4 KiB. While its client reads, an evaluation counts towards the
//! window of a response for at most 1 s.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Total size of the large results of a node, in bytes.
const CACHED_BYTES_MAX: usize = 128 << 20;
/// Size up to which a result is never evicted, in bytes. The limit of watchers bounds such results.
const PINNED_BYTES_MAX: usize = 4 << 10;
/// Evaluations that one response has in flight or unread.
const WINDOW_EVALUATIONS_MAX: usize = 32;
/// Time after which an evaluation leaves its window, so that a slow partition does not block the others.
const WINDOW_PATIENCE: Duration = Duration::from_secs(1);

/// The large results of a node's watches and live queries. Clones share them.
#[derive(Clone, Default)]
pub(in crate::engine) struct ResultCache(Arc<Mutex<CacheLedger>>);

#[derive(Default)]
struct CacheLedger {
    /// The results by their ticket, and so by age.
    slots: BTreeMap<u64, CacheSlot>,
    last_ticket: u64,
    bytes: usize,
}

struct CacheSlot {
    _value: Arc<dyn Send + Sync>,
    bytes: usize,
}

/// A result that stays in memory until this is dropped or the cache evicts it.
pub(in crate::engine) enum CachedResult<T> {
    Pinned(Arc<T>),
    Evictable { value: Weak<T>, cache: ResultCache, ticket: u64 },
}

impl ResultCache {
    /// Evicts the oldest results to make room. It keeps the new one whatever its size.
    pub(in crate::engine) fn insert<T: Send + Sync + 'static>(&self, value: T, bytes: usize) -> CachedResult<T> {
        let value = Arc::new(value);
        if bytes <= PINNED_BYTES_MAX {
            return CachedResult::Pinned(value);
        }
        let mut ledger = self.0.lock();
        ledger.bytes += bytes;
        while ledger.bytes > CACHED_BYTES_MAX
            && let Some((_, oldest)) = ledger.slots.pop_first()
        {
            ledger.bytes -= oldest.bytes;
        }
        ledger.last_ticket += 1;
        let ticket = ledger.last_ticket;
        let cached = CachedResult::Evictable { value: Arc::downgrade(&value), cache: self.clone(), ticket };
        ledger.slots.insert(ticket, CacheSlot { _value: value, bytes });
        cached
    }
}

impl<T> CachedResult<T> {
    pub(in crate::engine) fn get(&self) -> Option<Arc<T>> {
        match self {
            Self::Pinned(value) => Some(Arc::clone(value)),
            Self::Evictable { value, .. } => value.upgrade(),
        }
    }
}

impl<T> Drop for CachedResult<T> {
    fn drop(&mut self) {
        let Self::Evictable { cache, ticket, .. } = self else { return };
        let mut ledger = cache.0.lock();
        if let Some(slot) = ledger.slots.remove(ticket) {
            ledger.bytes -= slot.bytes;
        }
    }
}

/// Limits the evaluations that the subscriptions of one response start before their client reads. Clones share it.
#[derive(Clone)]
pub struct EvaluationWindow(Arc<Semaphore>);

impl Default for EvaluationWindow {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(WINDOW_EVALUATIONS_MAX)))
    }
}

/// Runs `evaluation` once the window has room. A stalled client does not poll this future, so its window stays full.
pub(in crate::engine) async fn within<T>(window: Option<&EvaluationWindow>, evaluation: impl Future<Output = T>) -> T {
    let mut evaluation = pin!(evaluation);
    if let Some(window) = window {
        let _permit = window.0.acquire().await;
        if let Ok(result) = timeout(WINDOW_PATIENCE, &mut evaluation).await {
            return result;
        }
    }
    evaluation.await
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::future::{FutureExt as _, join_all};

    use super::*;

    #[test]
    fn cache_when_full_evicts_only_the_oldest_large_result() {
        let cache = ResultCache::default();
        let half = CACHED_BYTES_MAX / 2;
        let results = [PINNED_BYTES_MAX, half, half, half].map(|bytes| cache.insert((), bytes));
        assert_eq!(results.each_ref().map(|result| result.get().is_some()), [true, false, true, true]);
        drop(results);
        assert_eq!(cache.0.lock().bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn window_of_slow_evaluations_opens_only_for_a_reading_client() {
        let window = EvaluationWindow::default();
        let mut slow = join_all((0..WINDOW_EVALUATIONS_MAX).map(|_| within(Some(&window), pending::<()>())));
        assert!((&mut slow).now_or_never().is_none());
        let quick = || timeout(2 * WINDOW_PATIENCE, within(Some(&window), ready(())));
        assert!(quick().await.is_err());
        assert!((&mut slow).now_or_never().is_none());
        assert!(quick().await.is_ok());
    }
}
