//! Pauses between retries and polls.

use std::time::Duration;

/// A pause that doubles with each use, up to a maximum. The caller adds any jitter, so simulations stay deterministic.
#[derive(Clone, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    #[must_use]
    pub fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, next: min }
    }

    pub fn reset(&mut self) {
        self.next = self.min;
    }

    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_until_reset_doubles_up_to_maximum() {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(300));
        assert_eq!([(); 5].map(|()| backoff.next_pause().as_millis()), [50, 100, 200, 300, 300]);
        backoff.reset();
        assert_eq!(backoff.next_pause().as_millis(), 50);
    }
}
