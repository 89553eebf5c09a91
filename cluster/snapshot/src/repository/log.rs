//! The continuous log: segments of committed entries, which a restore replays on a cut.
//!
//! A restore reuses indexes, so each founding of a cluster has a log of its own. Segments are immutable and may overlap,
//! because committed entries are equal on all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};

use super::collect::CLOCK_SKEW_MAX;
use super::{CutIndex, LogGap, Repository, same};
use crate::limits::SEGMENT_BYTES_MAX;
use crate::store::list_all;
use crate::{Depth, Segment, SnapshotError, envelope};

/// Tolerated difference between the times in the names of segments and those of cuts, in ms.
pub const LOG_SKEW_MS: u64 = 30_000;
/// Dates that go back by more than this many ms show the step of a clock. The clocks of healthy nodes differ by less.
pub const CLOCK_STEP_MS_MIN: u64 = 5_000;
/// Time in ms for which a deposed leader may still upload.
const FAILOVER_MS: u64 = 5_000;
/// The search for a partition's last segment goes back this far, unless it must find one.
pub const LOG_SEARCH_DEPTH: Duration = Duration::from_mins(10);
const HOUR_MS: u64 = 60 * 60 * 1_000;

/// The two times in the name of a segment. They are equal unless a clock has stepped back or lags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentTime {
    /// Orders the segments. It is at least the date of each earlier segment and cut, except in the uploads of releases
    /// before 0.1.17.
    pub order: Millis,
    /// The time of day of the upload.
    pub date: Millis,
}

impl SegmentTime {
    /// Returns whether earlier uploads have later dates, so that this date may occur twice.
    #[must_use]
    pub fn is_repeated(self) -> bool {
        self.order > self.date.plus(CLOCK_STEP_MS_MIN)
    }
}

impl From<Millis> for SegmentTime {
    fn from(date: Millis) -> Self {
        Self { order: date, date }
    }
}

/// A listed segment, not yet verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentName {
    pub time: SegmentTime,
    key: String,
}

/// The last entry of one partition in a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogEnd {
    pub index: u64,
    /// See [`crate::LogRun::complete_at`].
    pub complete_at: Millis,
}

impl Repository {
    /// Uploads a segment and returns its size in bytes. `unique` must differ between the uploads of one millisecond.
    pub async fn put_segment(
        &self,
        segment: &Segment,
        time: impl Into<SegmentTime>,
        unique: u64,
    ) -> Result<u64, SnapshotError> {
        let SegmentTime { order, date } = time.into();
        let named = Segment { cluster_id: self.cluster.cluster_id.clone(), ..segment.clone() };
        let (stored, _) = envelope::seal_with(&named, envelope::fast_checksum);
        let bytes = stored.len() as u64;
        let folder = self.hour_folder(segment.founded_at, order.0 / HOUR_MS);
        let suffix = if date == order { String::new() } else { format!("-{:013}", date.0) };
        let key = format!("{folder}{:013}-{unique:016x}{suffix}", order.0);
        self.store.put(&key, stored).await?;
        Ok(bytes)
    }

    /// Reads a segment, and verifies its content and its log.
    pub async fn segment(&self, founded_at: u64, name: &SegmentName) -> Result<Segment, SnapshotError> {
        let object = self.store.get(&name.key, SEGMENT_BYTES_MAX).await?;
        let (segment, _): (Segment, _) = envelope::open_with(&name.key, object.bytes, envelope::fast_checksum)?;
        same(&name.key, "cluster", &segment.cluster_id, &self.cluster.cluster_id)?;
        same(&name.key, "founding", &segment.founded_at, &founded_at)?;
        Ok(segment)
    }

    /// Lists the hours since the epoch in which a log has segments, from the hour of `since` on.
    pub async fn log_hours(&self, founded_at: u64, since: Millis) -> Result<Vec<u64>, SnapshotError> {
        let hours = self.numbered_folders(&self.log_folder(founded_at)).await?;
        Ok(hours.range(since.0 / HOUR_MS..).copied().collect())
    }

    /// Lists the segments of one hour, oldest first.
    pub async fn segments(&self, founded_at: u64, hour: u64) -> Result<Vec<SegmentName>, SnapshotError> {
        let prefix = self.hour_folder(founded_at, hour);
        let objects = list_all(&*self.store, &prefix, Depth::Children).await?.objects;
        let names = objects.into_iter().filter_map(|object| {
            let (order, rest) = object.key.strip_prefix(&prefix)?.split_once('-')?;
            let date = rest.split_once('-').map_or(order, |(_, date)| date);
            let time = SegmentTime { order: Millis(order.parse().ok()?), date: Millis(date.parse().ok()?) };
            Some(SegmentName { time, key: object.key })
        });
        Ok(names.collect())
    }

    /// Returns the [order](SegmentTime::order) of the newest segment of any founding.
    pub async fn last_upload(&self) -> Result<Option<Millis>, SnapshotError> {
        let Some(founded_at) = self.logs().await?.pop_last() else { return Ok(None) };
        Ok(self.last_segment(founded_at).await?.map(|time| time.order))
    }

    /// Returns the time of the newest segment of a log.
    pub async fn last_segment(&self, founded_at: u64) -> Result<Option<SegmentTime>, SnapshotError> {
        let Some(hour) = self.log_hours(founded_at, Millis(0)).await?.pop() else { return Ok(None) };
        Ok(self.segments(founded_at, hour).await?.last().map(|name| name.time))
    }

    /// Returns the time of the oldest segment of a log.
    pub(super) async fn first_segment(&self, founded_at: u64) -> Result<Option<SegmentTime>, SnapshotError> {
        for hour in self.log_hours(founded_at, Millis(0)).await? {
            if let Some(name) = self.segments(founded_at, hour).await?.first() {
                return Ok(Some(name.time));
            }
        }
        Ok(None)
    }

    /// Returns a clone whose [`Self::log_ends`] takes only indexes from the segments that are dated after `now`. A clock
    /// that was ahead has dated those, and an earlier release may have put later entries before them.
    #[must_use]
    pub fn seen_at(&self, now: Millis) -> Self {
        Self { latest_upload: now.plus(LOG_SKEW_MS), ..self.clone() }
    }

    /// Reads the newest segments until it has found the ends of all `wanted` partitions, or has gone back by `depth`.
    /// It skips damaged segments, so their entries count as missing.
    pub async fn log_ends(
        &self,
        founded_at: u64,
        wanted: &[PartitionId],
        depth: Duration,
    ) -> Result<BTreeMap<PartitionId, LogEnd>, SnapshotError> {
        let mut ends: BTreeMap<PartitionId, LogEnd> = BTreeMap::new();
        // The date of the newest segment that states a time, for each partition.
        let mut stated_at = BTreeMap::new();
        let mut found_at = None;
        let mut newest = None;
        for hour in self.log_hours(founded_at, Millis(0)).await?.into_iter().rev() {
            for name in self.segments(founded_at, hour).await?.iter().rev() {
                let SegmentTime { order, date } = name.time;
                let has_passed = date <= self.latest_upload;
                if !has_passed && ends.len() == wanted.len() {
                    continue;
                }
                // The upload of a deposed leader may be slightly later than that of its successor.
                if found_at.is_some_and(|found_at| order.plus(FAILOVER_MS) < found_at)
                    || (has_passed && order + depth < *newest.get_or_insert(order))
                {
                    return Ok(ends);
                }
                let runs = match self.segment(founded_at, name).await {
                    Err(error) if error.is_about_snapshot() => continue,
                    result => result?.runs,
                };
                for run in runs.iter().filter(|run| wanted.contains(&PartitionId(run.partition))) {
                    let end = ends.entry(PartitionId(run.partition)).or_default();
                    end.index = end.index.max(run.last);
                    let states_time = has_passed && run.complete_at > 0;
                    if states_time && date <= stated_at.entry(run.partition).or_insert(date).plus(CLOCK_STEP_MS_MIN) {
                        end.complete_at = end.complete_at.max(Millis(run.complete_at));
                    }
                }
                // The uploads of a node without a quorum state no time.
                if stated_at.len() == wanted.len() {
                    found_at.get_or_insert(order);
                }
            }
        }
        Ok(ends)
    }

    /// Lists the foundings that have a log.
    pub async fn logs(&self) -> Result<BTreeSet<u64>, SnapshotError> {
        self.numbered_folders(&format!("{}/log/", self.cluster.cluster_id)).await
    }

    /// Removes the segments that are older than `age`, except those that follow the newest whole cut. It lists one hour
    /// at a time, and a later call continues an interrupted one.
    ///
    /// Unless `age` is zero, the newest log keeps its start mark even if it has no segments left.
    pub async fn collect_log(&self, cuts: &CutIndex, age: Duration, now: Millis) -> Result<(), SnapshotError> {
        let Some(newest) = cuts.whole() else { return Ok(()) };
        let since = (now - age).min(newest.created_at);
        let kept = since..=now + CLOCK_SKEW_MAX;
        let first_cut = cuts.all_whole().iter().find(|cut| kept.contains(&cut.created_at)).unwrap_or(newest);
        let start = LogGap::start(since).after_cut(first_cut.number - 1);
        for founded_at in self.logs().await? {
            // The removal may take long, and must spare the marks that nodes write meanwhile.
            let mut gaps = self.gaps(founded_at).await?;
            let hours = self.log_hours(founded_at, Millis(0)).await?;
            let expired = self.find_expired(founded_at, &hours, &kept).await?;
            if let Some(last) = &expired.last {
                // The new start comes first, so that no listed range lacks a segment.
                self.put_gap(founded_at, start).await?;
                for hour in hours.into_iter().take_while(|hour| *hour <= last.time.order.0 / HOUR_MS) {
                    let keys = self.segments(founded_at, hour).await?.into_iter().map(|name| name.key);
                    self.delete(keys.filter(|key| *key <= last.key).collect()).await?;
                }
                let start_key = self.gap_key(founded_at, start);
                gaps.retain(|gap| self.gap_key(founded_at, *gap) != start_key);
                gaps.push(start);
            }
            if expired.has_more || (!age.is_zero() && founded_at >= newest.founded_at) {
                let has_moved = gaps.contains(&start);
                let is_earlier = |gap: &LogGap| gap.cut.map_or(gap.until < since, |cut| cut < first_cut.number);
                gaps.retain(|gap| has_moved && *gap != start && is_earlier(gap));
            }
            self.delete(gaps.into_iter().map(|gap| self.gap_key(founded_at, gap)).collect()).await?;
        }
        Ok(())
    }

    /// Finds the last old segment before the first one with a `kept` date. The date of a clock that was far ahead or
    /// behind thus neither stops the removal nor extends it.
    async fn find_expired(
        &self,
        founded_at: u64,
        hours: &[u64],
        kept: &RangeInclusive<Millis>,
    ) -> Result<ExpiredSegments, SnapshotError> {
        let mut expired = ExpiredSegments::default();
        for hour in hours {
            for name in self.segments(founded_at, *hour).await? {
                let date = name.time.date;
                expired.has_more = date.plus(LOG_SKEW_MS) >= *kept.start();
                if !expired.has_more {
                    expired.last = Some(name);
                } else if date <= *kept.end() {
                    return Ok(expired);
                }
            }
        }
        Ok(expired)
    }

    async fn numbered_folders(&self, prefix: &str) -> Result<BTreeSet<u64>, SnapshotError> {
        let folders = list_all(&*self.store, prefix, Depth::Children).await?.folders;
        Ok(folders.iter().filter_map(|name| name.parse().ok()).collect())
    }

    pub(super) fn log_folder(&self, founded_at: u64) -> String {
        format!("{}/log/{founded_at:013}/", self.cluster.cluster_id)
    }

    fn hour_folder(&self, founded_at: u64, hour: u64) -> String {
        format!("{}{hour:07}/", self.log_folder(founded_at))
    }
}

/// The part of a log that a collection removes.
#[derive(Default)]
struct ExpiredSegments {
    last: Option<SegmentName>,
    /// Whether other segments follow.
    has_more: bool,
}
