//! The periods in which every moment can be restored.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};

use super::{CutIndex, LOG_SEARCH_DEPTH, LogGap, Repository, WholeCut};
use crate::SnapshotError;

/// The time within which all leaders begin a new log.
const LOG_START_SPREAD: Duration = Duration::from_secs(30);
/// The time after a cut within which a node uploads a segment. Even an idle cluster does, because a cut is an entry.
const UPLOAD_DELAY_MAX: Duration = Duration::from_secs(5);

/// A period that begins with a whole cut and has an unbroken log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// Names the log; see [`crate::SnapshotMeta::founded_at`].
    pub founded_at: u64,
    pub from: Millis,
    pub until: Millis,
    /// Whether the range reaches the end of its log, so that further uploads extend it.
    pub is_open: bool,
}

impl WholeCut {
    /// Returns whether the log with these `gaps` had started when the cut was taken, and has kept that part.
    #[must_use]
    pub fn is_logged(&self, gaps: &[LogGap]) -> bool {
        let is_earlier = |gap: &LogGap| gap.until <= self.created_at;
        gaps.iter().any(is_earlier) && gaps.iter().all(|gap| gap.from.0 > 0 || is_earlier(gap))
    }

    /// Returns whether the log with these `gaps` is unbroken from the cut on.
    #[must_use]
    pub fn has_whole_log(&self, gaps: &[LogGap]) -> bool {
        !gaps.is_empty() && gaps.iter().all(|gap| gap.until <= self.created_at)
    }
}

impl Repository {
    /// Returns the restorable periods, oldest first. It reads only the last segments, so it finds no damage.
    pub async fn log_ranges(&self, cuts: &CutIndex) -> Result<Vec<LogRange>, SnapshotError> {
        let mut all = Vec::new();
        for founded_at in self.logs().await? {
            let own = cuts.all_whole().iter().filter(|cut| cut.founded_at == founded_at);
            let last_cut_at = own.clone().map(|cut| cut.ended_at).max().unwrap_or_default();
            let mut ranges = ranges(own, &self.gaps(founded_at).await?);
            if let Some(open) = ranges.last_mut().filter(|range| range.is_open) {
                // In a young range, a partition without a time has not begun its log.
                let is_young = last_cut_at <= open.from + LOG_START_SPREAD;
                let fallback = if is_young { open.from } else { last_cut_at };
                open.until = open.from.max(self.horizon(founded_at).await?.unwrap_or(fallback));
            }
            all.extend(ranges);
        }
        Ok(all)
    }

    /// Returns [`Self::log_ranges`] without the cuts that precede all segments, as after a lifecycle rule.
    pub async fn unexpired_ranges(&self, cuts: &CutIndex) -> Result<Vec<LogRange>, SnapshotError> {
        let newest_cut_at = cuts.whole().map(|cut| cut.ended_at).unwrap_or_default();
        let mut unexpired = Vec::new();
        for range in self.log_ranges(cuts).await? {
            let first_upload = self.first_upload(range.founded_at).await?.unwrap_or(newest_cut_at);
            let earliest = range.from.max(first_upload - UPLOAD_DELAY_MAX);
            let own = cuts.all_whole().iter().filter(|cut| cut.founded_at == range.founded_at);
            let from = own.map(|cut| cut.ended_at).filter(|time| *time >= earliest).min();
            if let Some(from) = from.filter(|from| range.is_open || *from < range.until) {
                unexpired.push(LogRange { from, until: range.until.max(from), ..range });
            }
        }
        Ok(unexpired)
    }

    /// Returns the numbers of the cuts on which a range begins. No earlier cut can stand in for those.
    pub(super) async fn range_starts(&self, whole: &[WholeCut]) -> Result<BTreeSet<u64>, SnapshotError> {
        let mut starts = BTreeSet::new();
        for founded_at in self.logs().await? {
            let own = whole.iter().filter(|cut| cut.founded_at == founded_at);
            let ranges = ranges(own.clone(), &self.gaps(founded_at).await?);
            starts
                .extend(own.filter(|cut| ranges.iter().any(|range| range.from == cut.ended_at)).map(|cut| cut.number));
        }
        Ok(starts)
    }

    /// Returns the time through which the log has all partitions, or `None` if one has not stated a time lately.
    async fn horizon(&self, founded_at: u64) -> Result<Option<Millis>, SnapshotError> {
        let partitions = Vec::from_iter((0..self.cluster.partitions).map(PartitionId));
        let ends = self.log_ends(founded_at, &partitions, LOG_SEARCH_DEPTH).await?;
        let times = partitions.iter().map(|id| ends.get(id).map_or(Millis(0), |end| end.complete_at));
        Ok(times.min().filter(|time| time.0 > 0))
    }
}

/// Returns the ranges of one log. An open range ends at its start.
fn ranges<'a>(cuts: impl Iterator<Item = &'a WholeCut>, gaps: &[LogGap]) -> Vec<LogRange> {
    let mut ranges: Vec<LogRange> = Vec::new();
    for cut in cuts.filter(|cut| cut.is_logged(gaps)) {
        let from = cut.ended_at;
        let end = gaps.iter().filter(|gap| gap.until > cut.created_at).map(|gap| gap.from).min();
        let is_covered = ranges.last().is_some_and(|last| last.is_open || last.until >= from);
        if !is_covered && end.is_none_or(|end| end > from) {
            let until = end.unwrap_or(from);
            ranges.push(LogRange { founded_at: cut.founded_at, from, until, is_open: end.is_none() });
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes a cut at every tenth millisecond up to 100, and returns each range's start and its end unless it is open.
    fn listed(gaps: &[(u64, u64)]) -> Vec<(u64, Option<u64>)> {
        let cut = |time| WholeCut { created_at: Millis(time), ended_at: Millis(time + 1), ..WholeCut::default() };
        let cuts = Vec::from_iter((10..=100).step_by(10).map(cut));
        let gaps = Vec::from_iter(gaps.iter().map(|gap| LogGap { from: Millis(gap.0), until: Millis(gap.1) }));
        let ranges = ranges(cuts.iter(), &gaps);
        ranges.iter().map(|range| (range.from.0, (!range.is_open).then_some(range.until.0))).collect()
    }

    #[test]
    fn range_begins_at_the_first_cut_after_the_last_start() {
        assert_eq!(listed(&[]), []);
        assert_eq!(listed(&[(0, 15)]), [(21, None)]);
        assert_eq!(listed(&[(0, 15), (0, 42)]), [(51, None)]);
        assert_eq!(listed(&[(0, 101)]), []);
    }

    #[test]
    fn log_with_a_later_gap_or_without_a_start_is_not_whole() {
        let cut = WholeCut { created_at: Millis(50), ..WholeCut::default() };
        let start = LogGap::start(Millis(5));
        assert!(cut.has_whole_log(&[start, LogGap::lost(Millis(20), Millis(50))]));
        assert!(!cut.has_whole_log(&[start, LogGap::lost(Millis(20), Millis(51))]));
        assert!(!cut.has_whole_log(&[]));
    }

    #[test]
    fn gap_ends_a_range_until_the_next_cut() {
        assert_eq!(listed(&[(0, 5), (33, 65)]), [(11, Some(33)), (71, None)]);
        assert_eq!(listed(&[(0, 5), (33, 65), (25, 45), (85, 200)]), [(11, Some(25)), (71, Some(85))]);
    }
}
