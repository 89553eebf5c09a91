//! Backoff after failed rounds of uploads.

use std::time::Duration;

use abide_model::backoff::Backoff;
use tokio::time::Instant;

use crate::random;

/// Maximum backoff after the first failure.
const PAUSE: Duration = Duration::from_secs(2);
/// Maximum backoff. It bounds the delay before uploads resume after the store recovers.
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct StoreBackoff {
    pauses: Backoff,
    until: Option<Instant>,
}

impl Default for StoreBackoff {
    fn default() -> Self {
        Self { pauses: Backoff::new(PAUSE, PAUSE_MAX), until: None }
    }
}

impl StoreBackoff {
    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.until.is_none_or(|until| now >= until)
    }

    pub(super) fn succeeded(&mut self) {
        *self = Self::default();
    }

    /// Doubles the backoff. Jitter shortens it by up to half, so nodes do not retry together.
    pub(super) fn failed(&mut self, now: Instant) {
        let half = self.pauses.next_pause() / 2;
        let drawn = random::u64() % (u64::try_from(half.as_millis()).unwrap_or(u64::MAX) + 1);
        self.until = Some(now + half + Duration::from_millis(drawn));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_is_capped_and_resets_on_success() {
        let mut backoff = StoreBackoff::default();
        let now = Instant::now();
        assert!(backoff.is_over(now));
        backoff.failed(now);
        assert!(!backoff.is_over(now + PAUSE / 4) && backoff.is_over(now + PAUSE));
        for _ in 0..100 {
            backoff.failed(now);
        }
        assert!(!backoff.is_over(now + PAUSE_MAX / 4) && backoff.is_over(now + PAUSE_MAX));
        backoff.succeeded();
        assert!(backoff.is_over(now));
    }
}
