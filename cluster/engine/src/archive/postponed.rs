//! Postpones a due cut while the continuous backup has every change, and its log is cheaper than the cut.
//!
//! A cut uploads each part that has a changed row, so an index by random id costs its whole size every time. Once the
//! log since the last cut is as large as the uploads of that cut, the cuts cost about as much as the log.
//!
//! All nodes decide on the same reports, because a cut of one node is a cut of all. Missing reports postpone nothing.

use std::time::Duration;

use abide_model::id::Millis;

use super::Archive;
use super::ages::LogCoverage;
use crate::clock;
use crate::cluster::wire::CutUploads;

/// Stored bytes of the cluster's log from which no cut is postponed. A restore downloads and replays them.
const REPLAY_BYTES_MAX: u64 = 4 << 30;
/// Entries of all groups from which no cut is postponed.
const REPLAY_ENTRIES_MAX: u64 = 10_000_000;
/// Lag of the log from which no cut is postponed. The alert `AbideBackupLag` has the same threshold.
const LOG_LAG_MAX: Duration = Duration::from_secs(60);

/// The latest cut of the cluster, and the log since then.
#[derive(Clone, Copy, Debug)]
struct LatestCut {
    /// The age of the oldest among the groups' newest snapshots.
    age: Duration,
    /// The sum of the nodes' reports. It lacks the snapshots of a node that has restarted.
    uploads: CutUploads,
    /// The partitions and meta.
    groups: u64,
    /// Entries that the snapshots lack.
    entries: u64,
    /// `None` if no unbroken log follows the cut.
    log_lag: Option<Duration>,
}

impl LatestCut {
    fn is_enough(self, age_max: Duration) -> bool {
        let CutUploads { snapshots, snapshot_bytes, log_bytes, .. } = self.uploads;
        let is_restorable = snapshots >= self.groups && self.log_lag.is_some_and(|lag| lag < LOG_LAG_MAX);
        let is_replay_short = log_bytes < REPLAY_BYTES_MAX && self.entries < REPLAY_ENTRIES_MAX;
        is_restorable && is_replay_short && self.age < age_max && log_bytes < snapshot_bytes
    }
}

impl Archive {
    /// Returns whether a cut that is due can wait.
    pub(super) fn postpones_cut(&self) -> bool {
        let Some(age_max) = self.0.cluster.cut_postponement() else { return false };
        self.latest_cut().is_some_and(|latest| latest.is_enough(age_max))
    }

    /// Returns whether cuts may be postponed, and the uploaded log restores every change that was acknowledged before
    /// `time`. The changes since a postponed cut may be too large for the last cut of a stopping node.
    pub fn has_logged_until(&self, time: Millis) -> bool {
        let statuses = self.0.cluster.statuses();
        let coverage = LogCoverage::of(statuses.values(), self.0.target.partitions).unwrap_or_default();
        let is_covered = coverage.ranges.last().is_some_and(|range| range.is_open && Millis(range.until) >= time);
        self.0.cluster.cut_postponement().is_some() && is_covered
    }

    fn latest_cut(&self) -> Option<LatestCut> {
        let cluster = &self.0.cluster;
        let statuses = cluster.statuses();
        let mut uploads = CutUploads { cut: cluster.cut(), ..CutUploads::default() };
        for report in statuses.values().filter_map(|report| report.status.backup.as_ref()?.cut_uploads) {
            uploads.add(report);
        }

        let mut entries = 0;
        let mut age = Duration::ZERO;
        for id in self.groups() {
            let saved = cluster.saved(id)?;
            entries += cluster.applied(id).saturating_sub(saved.index);
            // A snapshot from the future was stamped by a wrong clock.
            age = age.max(Duration::from_millis(clock::wall().0.abs_diff(saved.created_at.0)));
        }

        let coverage = LogCoverage::of(statuses.values(), self.0.target.partitions)?;
        let log_lag = coverage.ranges.last()?.is_open.then_some(coverage.lag);
        Some(LatestCut { age, uploads, groups: self.groups().count() as u64, entries, log_lag })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    fn recent_cut() -> LatestCut {
        let uploads = CutUploads { cut: 5, snapshots: 9, snapshot_bytes: u64::MAX, log_bytes: 100 };
        LatestCut { age: HOUR / 2, uploads, groups: 9, entries: 100, log_lag: Some(Duration::ZERO) }
    }

    #[test]
    fn cut_with_any_limit_reached_is_not_postponed() {
        assert!(recent_cut().is_enough(HOUR));
        let changes: [fn(&mut LatestCut); 7] = [
            |cut| cut.uploads.snapshot_bytes = cut.uploads.log_bytes,
            |cut| cut.uploads.log_bytes = REPLAY_BYTES_MAX,
            |cut| cut.uploads.snapshots -= 1,
            |cut| cut.entries = REPLAY_ENTRIES_MAX,
            |cut| cut.age = HOUR,
            |cut| cut.log_lag = Some(LOG_LAG_MAX),
            |cut| cut.log_lag = None,
        ];
        for (case, change) in changes.into_iter().enumerate() {
            let mut cut = recent_cut();
            change(&mut cut);
            assert!(!cut.is_enough(HOUR), "case {case}");
        }
    }

    #[test]
    fn uploads_of_an_earlier_cut_do_not_count() {
        let report = |cut| CutUploads { cut, snapshots: 1, snapshot_bytes: 10, log_bytes: 100 };
        let mut sum = report(4);
        for cut in [5, 4, 5] {
            sum.add(report(cut));
        }
        assert_eq!(sum, CutUploads { cut: 5, snapshots: 2, snapshot_bytes: 20, log_bytes: 200 });
    }

    /// Models 230 calls a second. Each cut uploads their results, and an index of 0.5 GB.
    #[test]
    fn day_of_calls_uploads_less_than_three_times_its_log() {
        const MINUTE: Duration = Duration::from_mins(1);
        const CALLS_PER_MINUTE: u64 = 230 * 60;
        const INDEX_BYTES: u64 = 500_000_000;
        const LOG_BYTES_PER_CALL: u64 = 1_400;
        const RESULT_BYTES: u64 = 1_700;
        for age_max in [HOUR, 4 * HOUR] {
            let uploads = CutUploads { snapshot_bytes: INDEX_BYTES, log_bytes: 0, ..recent_cut().uploads };
            let mut cut = LatestCut { age: Duration::ZERO, entries: 0, uploads, ..recent_cut() };
            let mut calls = 0;
            let mut snapshot_bytes = 0;
            for _ in 0..24 * 60 {
                calls += CALLS_PER_MINUTE;
                cut.age += MINUTE;
                cut.entries = 3 * calls;
                cut.uploads.log_bytes = calls * LOG_BYTES_PER_CALL;
                if !cut.is_enough(age_max) {
                    cut.uploads.snapshot_bytes = INDEX_BYTES + calls * RESULT_BYTES;
                    snapshot_bytes += cut.uploads.snapshot_bytes;
                    cut.age = Duration::ZERO;
                    calls = 0;
                }
            }
            let log_bytes = 24 * 60 * CALLS_PER_MINUTE * LOG_BYTES_PER_CALL;
            assert!(log_bytes + snapshot_bytes < 3 * log_bytes, "{snapshot_bytes} beside {log_bytes}");
        }
    }
}
