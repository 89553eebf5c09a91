//! Limits the warnings about each handler, because an outage makes all of its invocations fail alike.

use std::collections::BTreeMap;

use abide_model::id::Millis;
use parking_lot::Mutex;

/// Warnings that one handler may log in each period. The next logged one counts those that were omitted.
const WARNINGS_PER_PERIOD_MAX: u32 = 10;
const PERIOD_MS: u64 = 60_000;

#[derive(Default)]
pub(crate) struct WarningBudget(Mutex<BTreeMap<String, WarningPeriod>>);

#[derive(Default)]
struct WarningPeriod {
    ends_at: Millis,
    logged: u32,
    omitted: u64,
}

impl WarningBudget {
    /// Returns the number of warnings that were omitted since the last one, or `None` if this one must be omitted too.
    /// `topic` must not contain a key or an id, because topics are never forgotten.
    pub(crate) fn admit(&self, topic: String, now: Millis) -> Option<u64> {
        let mut periods = self.0.lock();
        let period = periods.entry(topic).or_default();
        if now >= period.ends_at {
            period.ends_at = now.plus(PERIOD_MS);
            period.logged = 0;
        }
        if period.logged >= WARNINGS_PER_PERIOD_MAX {
            period.omitted += 1;
            return None;
        }
        period.logged += 1;
        Some(std::mem::take(&mut period.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_one_topic_is_counted_and_spares_others() {
        let budget = WarningBudget::default();
        assert_eq!((0..20_000).filter_map(|_| budget.admit("a".into(), Millis(1))).count(), 10);
        assert_eq!(budget.admit("b".into(), Millis(1)), Some(0));
        assert_eq!(budget.admit("a".into(), Millis(1 + PERIOD_MS)), Some(19_990));
    }
}
