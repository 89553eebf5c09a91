//! Checks that each acknowledged call took effect exactly once.

use anyhow::ensure;

/// The calls of one order. Its handlers return the number of calls that it has applied.
#[derive(Clone, Copy, Default)]
pub(super) struct OrderLedger {
    /// Includes failed calls, because their outcome is unknown.
    sent: u32,
    acknowledged: u32,
}

impl OrderLedger {
    /// Records a new call, and returns its lowest correct result.
    pub(super) fn send(&mut self) -> u32 {
        self.sent += 1;
        self.acknowledged + 1
    }

    pub(super) fn acknowledge(&mut self, lowest: u32, applied: u32) -> anyhow::Result<()> {
        self.acknowledged += 1;
        self.check(lowest, applied)
    }

    pub(super) fn check_read(self, applied: u32) -> anyhow::Result<()> {
        self.check(self.acknowledged, applied)
    }

    pub(super) fn is_used(self) -> bool {
        self.sent > 0
    }

    fn check(self, lowest: u32, applied: u32) -> anyhow::Result<()> {
        ensure!(applied >= lowest, "{lowest} calls were acknowledged, but only {applied} took effect");
        ensure!(applied <= self.sent, "{applied} calls took effect, but only {} were sent", self.sent);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_after_lost_or_repeated_call_is_refused() {
        let mut ledger = OrderLedger::default();
        let first = ledger.send();
        ledger.acknowledge(first, 1).unwrap();
        let second = ledger.send();
        assert_eq!([1, 2, 3].map(|applied| { ledger }.acknowledge(second, applied).is_ok()), [false, true, false]);
    }

    #[test]
    fn read_after_reordered_and_failed_calls_allows_either_outcome() {
        let mut ledger = OrderLedger::default();
        let [first, second, _failed] = [ledger.send(), ledger.send(), ledger.send()];
        ledger.acknowledge(first, 2).unwrap();
        ledger.acknowledge(second, 1).unwrap();
        assert_eq!([1, 2, 3, 4].map(|applied| ledger.check_read(applied).is_ok()), [false, true, true, false]);
    }
}
