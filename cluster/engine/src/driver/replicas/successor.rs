//! Chooses the voter that takes over from a leader with a slow disk.

use std::time::Duration;

/// Compares two disk delays. Between slow disks it requires a factor of two, so that leadership does not flap.
pub(super) fn is_better(theirs: Duration, own: Duration) -> bool {
    theirs.is_zero() || theirs * 2 <= own
}

/// A voter that might take a leadership over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Successor {
    pub(super) replica: u64,
    /// The last index that it is known to have.
    pub(super) matched: u64,
    /// The disk delay that its node reports.
    pub(super) delay: Duration,
    /// The number of partitions that its node leads.
    pub(super) leads: usize,
}

/// Entries that a successor may lack. Catching up on more would take longer than waiting for the disk.
pub(crate) const BEHIND_MAX: u64 = 1_000;

/// Chooses a successor for a leader whose log ends at `last` and whose disk delay is `own`. Returns `None` if no
/// candidate is better.
pub(super) fn choose(candidates: impl IntoIterator<Item = Successor>, last: u64, own: Duration) -> Option<u64> {
    let fit =
        |candidate: &Successor| is_better(candidate.delay, own) && candidate.matched.saturating_add(BEHIND_MAX) >= last;
    let best = candidates.into_iter().filter(fit).max_by_key(|candidate| {
        (
            candidate.delay.is_zero(),
            candidate.matched,
            std::cmp::Reverse(candidate.leads),
            std::cmp::Reverse(candidate.replica),
        )
    })?;
    Some(best.replica)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_does_not_flap_between_slow_disks() {
        let ms = Duration::from_millis;
        assert!(is_better(ms(0), ms(500)) && is_better(ms(250), ms(500)));
        assert!(!is_better(ms(251), ms(500)) && !is_better(ms(500), ms(500)));
        for (one, other) in [(1, 1), (300, 500), (500, 2_000), (700, 700)] {
            assert!(!(is_better(ms(one), ms(other)) && is_better(ms(other), ms(one))), "{one} and {other}");
        }
    }

    #[test]
    fn healthy_and_current_voter_is_preferred() {
        let ms = Duration::from_millis;
        let candidate = |replica, matched, delay| Successor { replica, matched, delay: ms(delay), leads: 0 };
        let chosen = |candidates: &[Successor]| choose(candidates.iter().copied(), 5_000, ms(600));
        assert_eq!(chosen(&[]), None);
        assert_eq!(chosen(&[candidate(1, 4_990, 0), candidate(2, 5_000, 0)]), Some(2), "longer log");
        assert_eq!(chosen(&[candidate(1, 4_990, 0), candidate(2, 5_000, 100)]), Some(1), "healthy disk");
        assert_eq!(chosen(&[candidate(1, 5_000, 600), candidate(2, 5_000, 700)]), None, "all are slow");
        assert_eq!(chosen(&[candidate(1, 5_000, 600), candidate(2, 5_000, 200)]), Some(2), "much faster disk");
        assert_eq!(chosen(&[candidate(1, 3_000, 0)]), None, "too far behind");
        let busy = Successor { leads: 3, ..candidate(1, 5_000, 0) };
        assert_eq!(chosen(&[busy, candidate(2, 5_000, 0)]), Some(2), "fewer leaderships");
        assert_eq!(chosen(&[candidate(1, 5_000, 0), candidate(2, 5_000, 0)]), Some(1));
    }
}
