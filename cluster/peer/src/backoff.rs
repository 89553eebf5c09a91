//! Backoff between connection attempts.

use std::time::Duration;

/// Exponential backoff with up to 50 % jitter, so that nodes do not reconnect in step.
pub(crate) struct ReconnectBackoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl ReconnectBackoff {
    pub(crate) fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, next: min }
    }

    pub(crate) fn reset(&mut self) {
        self.next = self.min;
    }

    pub(crate) fn next(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);
        delay.mul_f64(0.5 + fastrand::f64() / 2.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_maximum() {
        let millis = Duration::from_millis;
        let mut backoff = ReconnectBackoff::new(millis(50), millis(300));
        for full in [50, 100, 200, 300, 300] {
            let delay = backoff.next();
            assert!(delay >= millis(full) / 2 && delay <= millis(full), "{delay:?} of {full} ms");
        }
        backoff.reset();
        assert!(backoff.next() <= millis(50));
    }
}
