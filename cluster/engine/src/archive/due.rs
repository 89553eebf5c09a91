//! Decides when the next cut is due. A continuous backup may still postpone it.

use std::time::Duration;

use abide_model::id::Millis;

use crate::cluster::Saved;

/// Log entries after a snapshot that make the next one due early.
pub(super) const ENTRIES_MAX: u64 = 200_000;

/// The conditions under which a snapshot is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct DueRules {
    /// Time between snapshots. 0 disables periodic snapshots.
    interval_ms: u64,
}

impl DueRules {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval_ms: Millis::of(interval) }
    }

    /// Returns whether a partition applied up to `applied` needs a snapshot. The snapshots of a cut have about the same
    /// age, so the first node to find one due begins the next cut for all nodes.
    pub(super) fn is_due(self, now: Millis, applied: u64, saved: Option<Saved>) -> bool {
        let Some(saved) = saved else { return self.interval_ms > 0 };
        if applied < saved.index {
            // The store rejects an older snapshot, and every retry would begin a cut for all other partitions.
            return false;
        }
        if applied > saved.index.saturating_add(ENTRIES_MAX) {
            return true;
        }
        // A snapshot from the future was stamped by a wrong clock.
        self.interval_ms > 0 && now.0.abs_diff(saved.created_at.0) >= self.interval_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(index: u64, created_at: u64) -> Option<Saved> {
        Some(Saved { index, created_at: Millis(created_at), bytes: 0 })
    }

    #[test]
    fn snapshot_after_interval_is_due() {
        let rules = DueRules { interval_ms: 1000 };
        assert!(rules.is_due(Millis(5_200), 1, None), "there is none yet");
        assert!(!rules.is_due(Millis(5_999), 1, saved(1, 5_000)));
        assert!(rules.is_due(Millis(6_000), 1, saved(1, 5_000)));
        assert!(!rules.is_due(Millis(5_000), 1, saved(1, 5_010)), "the clock was slightly ahead");
        assert!(rules.is_due(Millis(9_000), 1, saved(1, 50_000)), "the clock was wrong");
    }

    #[test]
    fn snapshot_older_than_stored_is_never_due() {
        let rules = DueRules { interval_ms: 1000 };
        assert!(!rules.is_due(Millis(9_000), 6, saved(7, 1_000)), "the store has a higher index");
        assert!(rules.is_due(Millis(9_000), 7, saved(7, 1_000)));
    }

    #[test]
    fn snapshot_with_long_log_is_due_early() {
        let rules = DueRules { interval_ms: 0 };
        assert!(!rules.is_due(Millis(9_000_000), 1, None));
        assert!(!rules.is_due(Millis(9_000_000), 7 + ENTRIES_MAX, saved(7, 0)));
        assert!(rules.is_due(Millis(9_000_000), 8 + ENTRIES_MAX, saved(7, 0)));
    }
}
