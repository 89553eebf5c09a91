//! The continuous log: segments of committed entries, which a restore replays on a cut.
//!
//! A restore reuses indexes, so each founding of a cluster has a log of its own. Segments are immutable and may overlap,
//! because committed entries are equal on all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use bytes::Bytes;

use super::{CutIndex, Repository, same};
use crate::limits::SEGMENT_BYTES_MAX;
use crate::store::list_all;
use crate::{Depth, Segment, SnapshotError, envelope};

/// Tolerated difference between the times in the names of segments and those of cuts, in ms.
pub const LOG_SKEW_MS: u64 = 30_000;
/// Time in ms for which a deposed leader may still upload.
const FAILOVER_MS: u64 = 5_000;
/// The search for a partition's last segment goes back this far, unless it must find one.
pub const LOG_SEARCH_DEPTH: Duration = Duration::from_mins(10);
const HOUR_MS: u64 = 60 * 60 * 1_000;

/// A listed segment, not yet verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentName {
    /// The time of its upload.
    pub time: Millis,
    key: String,
}

/// A period that a log lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogGap {
    /// Only the mark of the log's start has 0.
    pub(super) from: Millis,
    pub(super) until: Millis,
}

impl LogGap {
    /// Marks the start of the log. Earlier cuts then have no log.
    #[must_use]
    pub fn start(time: Millis) -> Self {
        Self { from: Millis(0), until: time }
    }

    /// Records lost entries. Earlier cuts keep their log, even if `from` is unknown.
    #[must_use]
    pub fn lost(from: Millis, until: Millis) -> Self {
        Self { from: from.max(Millis(1)), until }
    }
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
    pub async fn put_segment(&self, segment: &Segment, now: Millis, unique: u64) -> Result<u64, SnapshotError> {
        let named = Segment { cluster_id: self.cluster.cluster_id.clone(), ..segment.clone() };
        let (stored, _) = envelope::seal_with(&named, envelope::fast_checksum);
        let bytes = stored.len() as u64;
        let key = format!("{}{:013}-{unique:016x}", self.hour_folder(segment.founded_at, now.0 / HOUR_MS), now.0);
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
            let time = object.key.strip_prefix(&prefix)?.split_once('-')?.0.parse().ok()?;
            Some(SegmentName { time: Millis(time), key: object.key })
        });
        Ok(names.collect())
    }

    /// Returns the time of the newest segment of any founding.
    pub async fn last_upload(&self) -> Result<Option<Millis>, SnapshotError> {
        let Some(founded_at) = self.logs().await?.pop_last() else { return Ok(None) };
        let Some(hour) = self.log_hours(founded_at, Millis(0)).await?.pop() else { return Ok(None) };
        Ok(self.segments(founded_at, hour).await?.last().map(|name| name.time))
    }

    /// Returns the time of the oldest segment of a log.
    pub(super) async fn first_upload(&self, founded_at: u64) -> Result<Option<Millis>, SnapshotError> {
        for hour in self.log_hours(founded_at, Millis(0)).await? {
            if let Some(name) = self.segments(founded_at, hour).await?.first() {
                return Ok(Some(name.time));
            }
        }
        Ok(None)
    }

    /// Returns a clone whose [`Self::log_ends`] skips the segments that are dated after `now`. A clock that was ahead has
    /// named those, so they would hide the real end.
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
        let mut found_at = None;
        let mut newest = None;
        for hour in self.log_hours(founded_at, Millis(0)).await?.into_iter().rev() {
            for name in
                self.segments(founded_at, hour).await?.iter().rev().filter(|name| name.time <= self.latest_upload)
            {
                // The upload of a deposed leader may be slightly later than that of its successor.
                if found_at.is_some_and(|found_at| name.time.plus(FAILOVER_MS) < found_at)
                    || name.time + depth < *newest.get_or_insert(name.time)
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
                    end.complete_at = end.complete_at.max(Millis(run.complete_at));
                }
                // The uploads of a node without a quorum state no time.
                if ends.len() == wanted.len() && ends.values().all(|end| end.complete_at.0 > 0) {
                    found_at.get_or_insert(name.time);
                }
            }
        }
        Ok(ends)
    }

    /// Records a gap. The name of the object is its only content, so a listing reads all gaps.
    pub async fn put_gap(&self, founded_at: u64, gap: LogGap) -> Result<(), SnapshotError> {
        self.store.put(&self.gap_key(founded_at, gap), Bytes::from_static(b"gap")).await?;
        Ok(())
    }

    pub async fn gaps(&self, founded_at: u64) -> Result<Vec<LogGap>, SnapshotError> {
        let prefix = format!("{}gaps/", self.log_folder(founded_at));
        let objects = list_all(&*self.store, &prefix, Depth::Children).await?.objects;
        let gaps = objects.iter().filter_map(|object| {
            let (from, until) = object.key.strip_prefix(&prefix)?.split_once('-')?;
            Some(LogGap { from: Millis(from.parse().ok()?), until: Millis(until.parse().ok()?) })
        });
        Ok(gaps.collect())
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
        let start = LogGap::start(since);
        for founded_at in self.logs().await? {
            // The removal may take long, and must spare the marks that nodes write meanwhile.
            let mut gaps = self.gaps(founded_at).await?;
            let mut has_segments = false;
            for hour in self.log_hours(founded_at, Millis(0)).await? {
                let names = self.segments(founded_at, hour).await?;
                let count = names.partition_point(|name| name.time.plus(LOG_SKEW_MS) < since);
                has_segments = count < names.len();
                // The new start comes first, so that no listed range lacks a segment.
                if count > 0 && !gaps.contains(&start) {
                    self.put_gap(founded_at, start).await?;
                    gaps.push(start);
                }
                self.delete(names.into_iter().take(count).map(|name| name.key).collect()).await?;
                if has_segments {
                    break;
                }
            }
            if has_segments || (!age.is_zero() && founded_at >= newest.founded_at) {
                let has_moved = gaps.contains(&start);
                gaps.retain(|gap| has_moved && gap.until < since);
            }
            self.delete(gaps.into_iter().map(|gap| self.gap_key(founded_at, gap)).collect()).await?;
        }
        Ok(())
    }

    async fn numbered_folders(&self, prefix: &str) -> Result<BTreeSet<u64>, SnapshotError> {
        let folders = list_all(&*self.store, prefix, Depth::Children).await?.folders;
        Ok(folders.iter().filter_map(|name| name.parse().ok()).collect())
    }

    fn log_folder(&self, founded_at: u64) -> String {
        format!("{}/log/{founded_at:013}/", self.cluster.cluster_id)
    }

    fn hour_folder(&self, founded_at: u64, hour: u64) -> String {
        format!("{}{hour:07}/", self.log_folder(founded_at))
    }

    fn gap_key(&self, founded_at: u64, gap: LogGap) -> String {
        format!("{}gaps/{:013}-{:013}", self.log_folder(founded_at), gap.from.0, gap.until.0)
    }
}
