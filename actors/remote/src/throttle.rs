//! Adapts the number of concurrent requests to a function that Lambda throttles.

use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until, timeout};

/// Maximum concurrent requests of one node to one function.
const REQUESTS_MAX: usize = 10_000;
/// The wait after a throttled request without `Retry-After`.
const DEFAULT_WAIT: Duration = Duration::from_millis(500);
/// A longer `Retry-After` is shortened, so that a request is repeated within the default abort timeout.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// The limit stays low for this time after a wait. Each successful request then raises it by one, and so does each
/// request that has waited this long for a slot.
const RECOVERY_TIME: Duration = Duration::from_secs(5);
/// Minimum time between two warnings about one function.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Throttle {
    slots: Semaphore,
    state: Mutex<ThrottleState>,
}

struct ThrottleState {
    /// The number of slots, free or taken.
    limit: usize,
    /// No request starts before this time.
    resume_at: Option<Instant>,
    warned_at: Option<Instant>,
}

/// The right to send one request.
pub(crate) struct RequestSlot<'a> {
    throttle: &'a Throttle,
    permit: SemaphorePermit<'a>,
}

impl Default for Throttle {
    fn default() -> Self {
        let state = ThrottleState { limit: REQUESTS_MAX, resume_at: None, warned_at: None };
        Self { slots: Semaphore::new(REQUESTS_MAX), state: Mutex::new(state) }
    }
}

impl Throttle {
    fn state(&self) -> MutexGuard<'_, ThrottleState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn waits_until(&self) -> Option<Instant> {
        self.state().resume_at.filter(|at| *at > Instant::now())
    }

    fn raise_if_recovered(&self) {
        let mut state = self.state();
        if state.limit < REQUESTS_MAX && state.resume_at.is_none_or(|at| at.elapsed() >= RECOVERY_TIME) {
            state.limit += 1;
            self.slots.add_permits(1);
        }
    }

    /// Waits for a slot, in order of arrival, and for the end of the latest `Retry-After`.
    pub(crate) async fn admit(&self) -> RequestSlot<'_> {
        let mut acquire = pin!(self.slots.acquire());
        let permit = loop {
            match timeout(RECOVERY_TIME, &mut acquire).await {
                Ok(permit) => break permit.expect("the semaphore is never closed"),
                // The running requests may take minutes or fail, and would then keep the limit low.
                Err(_) => self.raise_if_recovered(),
            }
        };
        while let Some(at) = self.waits_until() {
            sleep_until(at).await;
        }
        RequestSlot { throttle: self, permit }
    }
}

impl RequestSlot<'_> {
    pub(crate) fn succeeded(self) {
        self.throttle.raise_if_recovered();
    }

    /// Lowers the limit to the number of other running requests, or to one.
    pub(crate) fn throttled(self, arn: &str, retry_after: Option<Duration>) {
        let now = Instant::now();
        let wait = retry_after.unwrap_or_default().clamp(DEFAULT_WAIT, WAIT_MAX);
        let mut state = self.throttle.state();
        state.resume_at = state.resume_at.max(Some(now + wait));
        state.limit -= self.throttle.slots.forget_permits(REQUESTS_MAX);
        if state.limit > 1 {
            state.limit -= 1;
            self.permit.forget();
        }
        if state.warned_at.is_none_or(|at| now - at >= WARNING_INTERVAL) {
            state.warned_at = Some(now);
            tracing::warn!(arn, ?wait, "Lambda throttles a function, so its requests wait; raise its concurrency");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn throttled_request_delays_all_and_lowers_the_limit_until_recovery() {
        let throttle = Throttle::default();
        let running = throttle.admit().await;
        let start = Instant::now();
        throttle.admit().await.throttled("f", Some(Duration::from_secs(20)));
        running.succeeded();
        let only = throttle.admit().await;
        assert_eq!(start.elapsed(), Duration::from_secs(20));
        assert!(throttle.admit().now_or_never().is_none());

        only.throttled("f", None);
        let last = throttle.admit().await;
        sleep(RECOVERY_TIME).await;
        last.succeeded();
        assert_eq!(throttle.slots.available_permits(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn long_request_after_throttling_blocks_others_only_until_recovery() {
        let throttle = Throttle::default();
        throttle.admit().await.throttled("f", None);
        let _long = throttle.admit().await;
        assert!(timeout(2 * RECOVERY_TIME, throttle.admit()).await.is_ok());
    }
}
