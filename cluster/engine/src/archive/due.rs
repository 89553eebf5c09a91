//! Decides when the next cut is due.

use abide_model::id::Millis;
use abide_model::setting::SNAPSHOT_INTERVAL;
use abide_placement::Wanted;

use crate::cluster::Saved;

/// Entries behind a snapshot after which the next one is made before its time: what a replay from it would take.
pub(super) const ENTRIES_MAX: u64 = 200_000;

/// The conditions under which a snapshot is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    /// Time between two snapshots in ms; 0 is never by time.
    interval_ms: u64,
}

impl Rules {
    pub(super) fn of(wanted: &Wanted) -> Self {
        Self { interval_ms: wanted.number(&SNAPSHOT_INTERVAL) }
    }

    /// Returns whether a partition applied up to `applied` needs a snapshot. The snapshots of a cut have about the same age, so
    /// the first node to find one due begins the next cut for all nodes.
    pub(super) fn is_due(self, now: Millis, applied: u64, saved: Option<Saved>) -> bool {
        let Some(saved) = saved else { return self.interval_ms > 0 };
        if applied < saved.index {
            // The store takes nothing older than it has. To try it all the time would save the others each time.
            return false;
        }
        if applied > saved.index.saturating_add(ENTRIES_MAX) {
            return true;
        }
        // One from the future was made by a clock that was wrong.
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
    fn a_snapshot_is_due_after_the_interval() {
        let rules = Rules { interval_ms: 1000 };
        assert!(rules.is_due(Millis(5_200), 1, None), "there is none yet");
        assert!(!rules.is_due(Millis(5_999), 1, saved(1, 5_000)));
        assert!(rules.is_due(Millis(6_000), 1, saved(1, 5_000)));
        assert!(!rules.is_due(Millis(5_000), 1, saved(1, 5_010)), "of a clock that is a little ahead");
        assert!(rules.is_due(Millis(9_000), 1, saved(1, 50_000)), "of a clock that was wrong");
    }

    #[test]
    fn what_the_store_would_refuse_is_never_due() {
        let rules = Rules { interval_ms: 1000 };
        assert!(!rules.is_due(Millis(9_000), 6, saved(7, 1_000)), "it has a newer one of the same name");
        assert!(rules.is_due(Millis(9_000), 7, saved(7, 1_000)));
    }

    #[test]
    fn a_long_log_is_due_before_its_time() {
        let rules = Rules { interval_ms: 0 };
        assert!(!rules.is_due(Millis(9_000_000), 1, None));
        assert!(!rules.is_due(Millis(9_000_000), 7 + ENTRIES_MAX, saved(7, 0)));
        assert!(rules.is_due(Millis(9_000_000), 8 + ENTRIES_MAX, saved(7, 0)));
    }
}
