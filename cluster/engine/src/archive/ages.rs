//! Exports the age of the backups. Every node reports every partition, so the age also grows for a partition that has
//! no leader or whose leader does not save.

use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use tokio::time::Instant;

use super::groups;
use crate::clock;
use crate::cluster::wire::RangeStatus;
use crate::cluster::{Cluster, LastStatus};
use crate::metrics::BackupAges;
use crate::shutdown::Stop;

/// Time between two updates of the gauges.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// Updates the gauges until the node stops. They appear once any node of the cluster saves snapshots.
pub async fn export_ages(cluster: Cluster, partitions: u32, stop: Stop) {
    let mut exported = None;
    loop {
        let statuses = cluster.statuses();
        let saves =
            |report: &LastStatus| report.status.backup.as_ref().is_some_and(|backup| backup.saves_since.is_some());
        if exported.is_none()
            && (cluster.backup().saves_since.is_some()
                || statuses.values().any(saves)
                || groups(partitions).any(|id| cluster.saved(id).is_some()))
        {
            exported = Some((BackupAges::new(partitions), clock::wall()));
        }
        if let Some((gauges, since)) = &exported {
            for id in groups(partitions) {
                gauges.set_snapshot(id, age(cluster.saved(id).map_or(*since, |saved| saved.created_at)));
            }
            let coverage = LogCoverage::of(statuses.values(), partitions).unwrap_or_default();
            gauges.set_log(coverage.window, coverage.lag, coverage.reach());
            gauges.set_whole_cut(age(whole_cut_at(statuses.values()).unwrap_or(*since)));
        }
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = stop.requested() => return,
        }
    }
}

/// Returns the time of the newest whole cut that a live node has found in the store.
pub fn whole_cut_at<'a>(statuses: impl Iterator<Item = &'a LastStatus>) -> Option<Millis> {
    let now = Instant::now();
    statuses
        .filter(|report| report.is_alive(now))
        .filter_map(|report| report.status.backup.as_ref()?.whole_cut_at)
        .max()
        .map(Millis)
}

/// The moments that the continuous backup can restore.
#[derive(Clone, Debug, Default)]
pub struct LogCoverage {
    /// The longest window of any node.
    pub window: Duration,
    /// The age of the oldest change that the store may lack.
    pub lag: Duration,
    /// The time for which nodes have had the window.
    pub age: Duration,
    /// Oldest first.
    pub ranges: Vec<RangeStatus>,
}

impl LogCoverage {
    /// Combines the reports of the live nodes. Returns `None` if none has a window.
    pub fn of<'a>(statuses: impl Iterator<Item = &'a LastStatus>, partitions: u32) -> Option<Self> {
        let now = Instant::now();
        let alive = statuses.filter(|report| report.is_alive(now)).filter_map(|report| report.status.backup.as_ref());
        let reports = Vec::from_iter(alive.filter(|report| report.window_ms > 0));
        let window = Duration::from_millis(reports.iter().map(|report| report.window_ms).max()?);
        let current_at = |id: PartitionId| {
            let marks = reports.iter().filter_map(|report| report.log_marks.get(&id.0));
            marks.map(|mark| mark.current_at).filter(|time| clock::has_passed(Millis(*time))).max()
        };
        let current_at = groups(partitions).map(current_at).min().flatten();
        let listing =
            reports.iter().max_by_key(|report| (report.listed_cut, report.whole_cut_at, report.log_ranges.len()))?;
        let mut ranges = listing.log_ranges.clone();
        if let Some(open) = ranges.last_mut().filter(|range| range.is_open) {
            open.until = clock::later_of(Millis(open.until), Millis(current_at.unwrap_or(open.from))).0;
        }
        // A listing may lack a gap until the next whole cut.
        for gap in reports.iter().filter_map(|report| report.last_gap).filter(|gap| gap.cut >= listing.listed_cut) {
            ranges.retain(|range| range.from < gap.from);
            for range in &mut ranges {
                range.until = range.until.min(gap.from);
                range.is_open = false;
            }
        }
        let since = reports.iter().filter_map(|report| report.window_since).min().map_or_else(clock::wall, Millis);
        // Uploaded entries count only once a cut precedes them.
        let whole_cut_at = reports.iter().filter_map(|report| report.whole_cut_at).max();
        let whole_cut_at = whole_cut_at.filter(|time| clock::has_passed(Millis(*time)));
        // An end in the future shows a step back that the store does not know yet, and says nothing about the lag.
        let end = ranges.last().map(|range| range.until).filter(|time| clock::has_passed(Millis(*time)));
        let is_open = ranges.last().is_some_and(|range| range.is_open);
        let current_at = if is_open { end } else { end.max(whole_cut_at) };
        // The newest cut may be dated by a clock that is ahead of the leaders'.
        for range in &mut ranges {
            range.until = range.until.max(range.from);
        }
        Some(Self { window, lag: age(current_at.map_or(since, Millis)), age: age(since), ranges })
    }

    /// Returns the age of the oldest moment from which the log is unbroken.
    fn reach(&self) -> Duration {
        self.ranges.last().filter(|range| range.is_open).map_or(Duration::ZERO, |range| age(Millis(range.from)))
    }
}

pub(super) fn age(time: Millis) -> Duration {
    Duration::from_millis(clock::wall().0.saturating_sub(time.0))
}
