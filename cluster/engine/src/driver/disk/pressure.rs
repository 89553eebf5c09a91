//! Keeps the batches of a busy driver large when threads wait for processors.
//!
//! The kernel prefers a thread that has just slept. After each sync, the driver would therefore overtake the threads
//! that produce its commands, and write many small batches. A yield during the sync lets those threads go first. It
//! returns at once while a processor is free.

/// Commands in a recent batch from which the driver counts as busy.
const BUSY_COMMANDS_MIN: usize = 8;
const YIELDS_PER_SYNC: usize = 3;

#[derive(Default)]
pub(super) struct BatchPressure {
    /// Commands in the largest recent batch. The number falls by a quarter with each later batch.
    peak: usize,
}

impl BatchPressure {
    pub(super) fn record(&mut self, commands: usize) {
        self.peak = commands.max(self.peak * 3 / 4);
    }

    /// Returns how often the driver yields before it waits for a sync.
    pub(super) fn yields(&self) -> usize {
        if self.peak >= BUSY_COMMANDS_MIN { YIELDS_PER_SYNC } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn driver_yields_only_shortly_after_a_large_batch() {
        let mut pressure = BatchPressure::default();
        let is_yielding = [1, 7, 16, 1, 1, 1].map(|commands| {
            pressure.record(commands);
            pressure.yields() > 0
        });
        assert_eq!(is_yielding, [false, false, true, true, true, false]);
    }
}
