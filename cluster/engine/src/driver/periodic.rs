//! Deadlines of recurring work.

use std::time::Duration;

use tokio::time::Instant;

/// A deadline that is due at once and then at an interval.
pub(super) struct Periodic {
    next: Instant,
    interval: Duration,
}

impl Periodic {
    pub(super) fn new(interval: Duration, now: Instant) -> Self {
        Self { next: now, interval }
    }

    /// Returns whether the deadline has passed. If so, the next interval starts at `now`.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        let due = now >= self.next;
        if due {
            self.next = now + self.interval;
        }
        due
    }

    pub(super) fn make_due(&mut self) {
        self.next = Instant::now();
    }

    /// Returns whether a whole further interval has passed since the deadline.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.next) >= self.interval
    }

    pub(super) fn remaining(&self) -> Duration {
        self.next.saturating_duration_since(Instant::now())
    }
}
