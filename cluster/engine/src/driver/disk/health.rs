//! Decides whether this node's disk is fast enough for a leader.
//!
//! A leader answers only after syncing its own log, so its slow disk delays clients even if the followers are fast.
//! This module judges the disk from past sync times and the age of the sync in flight. Callers pass in all times.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | healthy | slow | one sync takes [`STUCK`], or [`LONG_IN_A_ROW`] in a row take [`LONG`] |
//! | slow | recovering | a sync takes less than [`LONG`] |
//! | recovering | slow | a sync takes [`LONG`] |
//! | recovering | healthy | for [`RECOVERY`] none did, and [`QUICK_MIN`] were quick |

use std::collections::VecDeque;
use std::time::Duration;

/// Sync duration at which the disk counts as slow, even before the sync ends. Healthy disks need less than a tenth of
/// it under any load.
pub(super) const STUCK: Duration = Duration::from_millis(500);
/// Age from which the sync in flight counts as hung. Draining attempts miss their timeouts and cancellations for at most
/// this long.
const HUNG: Duration = Duration::from_secs(2);
/// Duration from which a sync counts as long. A request needs several syncs in sequence.
pub(super) const LONG: Duration = Duration::from_millis(200);
/// Consecutive long syncs that make the disk slow. A single stall can affect two.
pub(super) const LONG_IN_A_ROW: u32 = 3;
/// Time without a slow sync before the disk counts as healthy. It outlasts intermittent causes, such as a snapshot or a
/// neighbour's backup, so leadership does not flap.
pub(super) const RECOVERY: Duration = Duration::from_secs(10);
/// Quick syncs required for recovery, because an idle disk proves nothing.
pub(super) const QUICK_MIN: u32 = 3;
/// The number of syncs that determine the reported delay.
const RECENT_SYNCS: usize = 4;

/// Times count from the opening of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskState {
    Healthy,
    Slow { since: Duration },
    Recovering { since: Duration, quick: u32 },
}

/// Tracks the health of a disk from its sync times.
#[derive(Debug)]
pub(super) struct DiskHealth {
    state: DiskState,
    long_in_a_row: u32,
    recent: VecDeque<Duration>,
    /// The age of the sync in flight, if that sync is slow.
    waiting: Duration,
}

impl DiskHealth {
    pub(super) fn new() -> Self {
        Self { state: DiskState::Healthy, long_in_a_row: 0, recent: VecDeque::new(), waiting: Duration::ZERO }
    }

    /// Records a sync that ended at `now`.
    pub(super) fn synced(&mut self, took: Duration, now: Duration) {
        self.waiting = Duration::ZERO;
        if self.recent.len() == RECENT_SYNCS {
            self.recent.pop_front();
        }
        self.recent.push_back(took);
        self.long_in_a_row = if took >= LONG { self.long_in_a_row.saturating_add(1) } else { 0 };
        self.state = match self.state {
            DiskState::Healthy if took >= STUCK || self.long_in_a_row >= LONG_IN_A_ROW => {
                DiskState::Slow { since: now }
            }
            DiskState::Slow { .. } if took < LONG => DiskState::Recovering { since: now, quick: 1 },
            DiskState::Recovering { .. } if took >= LONG => DiskState::Slow { since: now },
            DiskState::Recovering { since, quick } if now.saturating_sub(since) >= RECOVERY && quick >= QUICK_MIN => {
                DiskState::Healthy
            }
            DiskState::Recovering { since, quick } => DiskState::Recovering { since, quick: quick.saturating_add(1) },
            same => same,
        };
    }

    /// Records that the sync in flight has lasted `age` at `now`.
    pub(super) fn waits(&mut self, age: Duration, now: Duration) {
        self.waiting = age;
        self.state = match self.state {
            DiskState::Healthy if age >= STUCK => DiskState::Slow { since: now },
            DiskState::Recovering { .. } if age >= LONG => DiskState::Slow { since: now },
            same => same,
        };
    }

    pub(super) fn state(&self) -> DiskState {
        self.state
    }

    pub(super) fn is_slow(&self) -> bool {
        matches!(self.state, DiskState::Slow { .. })
    }

    pub(super) fn hangs(&self) -> bool {
        self.waiting >= HUNG
    }

    /// Returns the delay to report to peers: the longest recent sync, or zero if the disk is healthy.
    pub(super) fn delay(&self) -> Duration {
        if self.state == DiskState::Healthy {
            return Duration::ZERO;
        }
        let longest = self.recent.iter().copied().chain([self.waiting]).max().unwrap_or_default();
        // Zero would mean healthy.
        longest.max(Duration::from_millis(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_millis(3);

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn slow() -> DiskHealth {
        let mut disk = DiskHealth::new();
        disk.synced(STUCK, secs(1));
        assert_eq!(disk.state(), DiskState::Slow { since: secs(1) });
        disk
    }

    #[test]
    fn single_stall_keeps_the_disk_healthy() {
        let mut disk = DiskHealth::new();
        for _ in 0..10 {
            disk.synced(LONG, secs(1));
            disk.waits(STUCK.saturating_sub(QUICK), secs(1));
            disk.synced(LONG, secs(1));
            disk.synced(QUICK, secs(1));
        }
        assert_eq!((disk.state(), disk.delay()), (DiskState::Healthy, Duration::ZERO));
    }

    #[test]
    fn consecutive_long_syncs_or_a_hanging_one_make_the_disk_slow() {
        let mut disk = DiskHealth::new();
        for _ in 0..LONG_IN_A_ROW {
            assert!(!disk.is_slow());
            disk.synced(LONG, secs(2));
        }
        assert_eq!((disk.state(), disk.delay()), (DiskState::Slow { since: secs(2) }, LONG));
        let mut disk = DiskHealth::new();
        disk.waits(STUCK, secs(3));
        assert_eq!((disk.state(), disk.delay()), (DiskState::Slow { since: secs(3) }, STUCK));
        disk.waits(secs(4), secs(7));
        assert_eq!((disk.state(), disk.delay()), (DiskState::Slow { since: secs(3) }, secs(4)));
        disk.synced(secs(5), secs(8));
        assert_eq!((disk.is_slow(), disk.delay()), (true, secs(5)));
    }

    #[test]
    fn slow_disk_recovers_after_the_recovery_time() {
        let mut disk = slow();
        disk.synced(LONG, secs(2));
        assert!(disk.is_slow(), "not quick enough");
        disk.synced(QUICK, secs(3));
        assert_eq!(disk.state(), DiskState::Recovering { since: secs(3), quick: 1 });
        assert!(!disk.is_slow() && !disk.delay().is_zero(), "it keeps what it leads, and gets no more");
        disk.synced(QUICK, secs(4));
        disk.synced(QUICK, secs(5));
        disk.synced(QUICK, secs(12));
        assert_ne!(disk.state(), DiskState::Healthy);
        disk.synced(QUICK, secs(13));
        assert_eq!((disk.state(), disk.delay()), (DiskState::Healthy, Duration::ZERO));
    }

    #[test]
    fn idle_or_relapsing_disk_stays_unhealthy() {
        let mut disk = slow();
        disk.synced(QUICK, secs(2));
        disk.synced(QUICK, secs(60));
        assert_ne!(disk.state(), DiskState::Healthy, "two syncs say little");
        disk.waits(LONG, secs(61));
        assert_eq!(disk.state(), DiskState::Slow { since: secs(61) });
        disk.synced(QUICK, secs(62));
        disk.synced(LONG, secs(63));
        assert_eq!(disk.state(), DiskState::Slow { since: secs(63) });
    }
}
