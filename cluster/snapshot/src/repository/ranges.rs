//! The periods in which every moment can be restored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};

use super::{CLOCK_STEP_MS_MIN, CutIndex, LOG_SEARCH_DEPTH, LOG_SKEW_MS, LogEnd, LogGap, Repository, WholeCut};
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
    /// The number of the cut on which it begins.
    pub first_cut: u64,
    pub from: Millis,
    pub until: Millis,
    /// Whether the range reaches the end of its log, so that further uploads extend it.
    pub is_open: bool,
}

impl WholeCut {
    /// Returns whether the log with these `gaps` had started when the cut was taken, and has kept that part.
    #[must_use]
    pub fn is_logged(&self, gaps: &[LogGap]) -> bool {
        gaps.iter().any(|gap| gap.precedes(self)) && gaps.iter().all(|gap| !gap.is_start() || gap.precedes(self))
    }

    /// Returns whether the log with these `gaps` is unbroken from the cut on.
    #[must_use]
    pub fn has_whole_log(&self, gaps: &[LogGap]) -> bool {
        !gaps.is_empty() && gaps.iter().all(|gap| gap.precedes(self))
    }
}

impl Repository {
    /// Returns the restorable periods, oldest first. It reads only the last segments, so it finds no damage.
    pub async fn log_ranges(&self, cuts: &CutIndex) -> Result<Vec<LogRange>, SnapshotError> {
        let mut all = Vec::new();
        for founded_at in self.logs().await? {
            let own = cuts_of(cuts.all_whole(), founded_at);
            all.extend(self.ranges_of(&own, &self.gaps(founded_at).await?).await?);
        }
        Ok(all)
    }

    /// Returns the ranges of one log, given its `cuts` and `gaps`.
    async fn ranges_of(&self, cuts: &[&WholeCut], gaps: &[LogGap]) -> Result<Vec<LogRange>, SnapshotError> {
        let mut ranges = ranges(cuts, gaps);
        let Some(last) = cuts.last().filter(|_| !ranges.is_empty()) else { return Ok(ranges) };
        let ends = self.recent_ends(last.founded_at).await?;
        // A cut may reach the store long before the segments that lead to it.
        let is_reached = |number: u64| cuts.iter().any(|cut| cut.number == number && !cut.is_beyond(&ends));
        ranges.retain(|range| range.is_open || is_reached(range.first_cut));

        if let Some(open) = ranges.last_mut().filter(|range| range.is_open)
            && let Some(first) = cuts.iter().find(|cut| cut.number == open.first_cut)
        {
            // In a young range, a partition without a time has not begun its log.
            let is_young = last.ended_at <= open.from + LOG_START_SPREAD;
            let last_reached = cuts.iter().rfind(|cut| cut.number >= first.number && !cut.is_beyond(&ends));
            let fallback = last_reached.filter(|_| !is_young).map_or(open.from, |cut| cut.ended_at);
            open.until = open.from.max(first.horizon(&ends).unwrap_or(fallback));
        }
        Ok(ranges)
    }

    /// Returns [`Self::log_ranges`] without the cuts that precede all segments, as after a lifecycle rule.
    pub async fn unexpired_ranges(&self, cuts: &CutIndex) -> Result<Vec<LogRange>, SnapshotError> {
        let newest_cut_at = cuts.whole().map(|cut| cut.ended_at).unwrap_or_default();
        let mut unexpired = Vec::new();
        for founded_at in self.logs().await? {
            let own = cuts_of(cuts.all_whole(), founded_at);
            let gaps = self.gaps(founded_at).await?;
            let first = self.first_segment(founded_at).await?.unwrap_or(newest_cut_at.into());
            let has_log = |cut: &WholeCut| {
                let is_after_first = |gap: &LogGap| gap.is_clock_step && first.order <= gap.until;
                let follows_step = gaps.iter().any(|gap| is_after_first(gap) && gap.precedes(cut));
                follows_step || cut.ended_at.max(cut.latest_date_before) + UPLOAD_DELAY_MAX >= first.date
            };
            for range in self.ranges_of(&own, &gaps).await? {
                let is_in_range = |cut: &WholeCut| cut.number >= range.first_cut && cut.ended_at >= range.from;
                let first_cut = own.iter().find(|cut| is_in_range(cut) && has_log(cut));
                if let Some(cut) = first_cut.filter(|cut| range.is_open || cut.ended_at < range.until) {
                    let from = cut.ended_at;
                    unexpired.push(LogRange { first_cut: cut.number, from, until: range.until.max(from), ..range });
                }
            }
        }
        Ok(unexpired)
    }

    /// Returns the numbers of the cuts on which a range begins. No earlier cut can stand in for those.
    pub(super) async fn range_starts(&self, whole: &[WholeCut]) -> Result<BTreeSet<u64>, SnapshotError> {
        let mut starts = BTreeSet::new();
        for founded_at in self.logs().await? {
            let ranges = ranges(&cuts_of(whole, founded_at), &self.gaps(founded_at).await?);
            starts.extend(ranges.iter().map(|range| range.first_cut));
        }
        Ok(starts)
    }

    /// Returns the time through which the last segments of a log have all partitions. It is 0 if one has stated none.
    pub async fn uploaded_until(&self, founded_at: u64) -> Result<Millis, SnapshotError> {
        let ends = self.recent_ends(founded_at).await?;
        let partitions = (0..self.cluster.partitions).map(PartitionId);
        let times = partitions.map(|id| ends.get(&id).map_or(Millis(0), |end| end.complete_at));
        Ok(times.min().unwrap_or_default())
    }

    /// Returns the ends of the partitions that occur in the last segments of a log.
    async fn recent_ends(&self, founded_at: u64) -> Result<BTreeMap<PartitionId, LogEnd>, SnapshotError> {
        let partitions = Vec::from_iter((0..self.cluster.partitions).map(PartitionId));
        self.log_ends(founded_at, &partitions, LOG_SEARCH_DEPTH).await
    }
}

fn cuts_of(whole: &[WholeCut], founded_at: u64) -> Vec<&WholeCut> {
    whole.iter().filter(|cut| cut.founded_at == founded_at).collect()
}

/// Returns the ranges of one log, ordered by time. An open range ends at its start.
fn ranges(cuts: &[&WholeCut], gaps: &[LogGap]) -> Vec<LogRange> {
    let mut ranges: Vec<LogRange> = Vec::new();
    let mut last_end = None;
    for cut in cuts.iter().filter(|cut| cut.is_logged(gaps) && !cut.is_backdated(cuts, gaps)) {
        let from = cut.ended_at;
        let end = cut.range_end(cuts, gaps);
        if last_end == Some(end) || end.is_some_and(|end| end <= from) {
            continue;
        }
        last_end = Some(end);
        // After a clock has stepped back, a restore prefers the later cuts.
        ranges.retain(|earlier| earlier.from < from || end.is_some_and(|end| earlier.from >= end));
        for earlier in ranges.iter_mut().filter(|earlier| earlier.from < from) {
            earlier.until = earlier.until.min(from);
        }
        let until = end.unwrap_or(from);
        ranges.push(LogRange {
            founded_at: cut.founded_at,
            first_cut: cut.number,
            from,
            until,
            is_open: end.is_none(),
        });
    }
    ranges.sort_by_key(|range| range.from);
    ranges
}

impl WholeCut {
    /// Returns the time through which the log has all partitions, or `None` if one has not stated a time lately. A time
    /// from before this cut does not count, because the clock may have stepped since.
    fn horizon(&self, ends: &BTreeMap<PartitionId, LogEnd>) -> Option<Millis> {
        let times = self.snapshots.values().map(|id| {
            let end = ends.get(&id.partition).filter(|end| end.index > id.index);
            end.map_or(Millis(0), |end| end.complete_at)
        });
        times.min().filter(|time| time.0 > 0)
    }

    /// Returns whether the log of a partition is known to end before this cut.
    fn is_beyond(&self, ends: &BTreeMap<PartitionId, LogEnd>) -> bool {
        self.snapshots.values().any(|id| ends.get(&id.partition).is_some_and(|end| end.index < id.index))
    }

    /// Returns the last moment that this cut surely restores, or `None` if none of the `gaps` follows it.
    pub(super) fn range_end(&self, cuts: &[&Self], gaps: &[LogGap]) -> Option<Millis> {
        // If the clock has stepped back beyond this cut, the cuts before the step show how far it had run. The entries
        // around the last one may have been uploaded after the step, with wrong dates.
        let numbers = self.number..=*self.numbers_between(gaps).end();
        let dates = cuts.iter().filter(|other| numbers.contains(&other.number)).map(|other| other.created_at.0);
        let last_date = dates.max().unwrap_or_default();
        // A cut beyond the step's end has its date from another clock, which the log may not have reached.
        let before_step = |gap: &LogGap| Millis(last_date.min(gap.until.0).saturating_sub(LOG_SKEW_MS));

        let end_at =
            |gap: &LogGap| if !gap.is_clock_step || gap.begins_after(self) { gap.from } else { before_step(gap) };
        let ends = gaps.iter().filter(|gap| !gap.precedes(self)).map(end_at);
        // The date of a cut does not prove that the clock has run there, because it may have jumped.
        ends.chain(self.last_reliable_date(gaps)).min()
    }

    /// Returns the date at which a replay from this cut meets a clock's step over `moment`, if it does. The replay would
    /// take that step for the moment itself.
    #[must_use]
    pub fn step_over(&self, moment: Millis, gaps: &[LogGap]) -> Option<Millis> {
        let last_cut = *self.numbers_between(gaps).end();
        let reliable_until = self.last_reliable_date(gaps);
        let start = |step: &LogGap| {
            if step.begins_after(self) {
                Some(step.from)
            } else {
                reliable_until.filter(|_| step.cut == Some(last_cut))
            }
        };

        let steps = gaps.iter().filter(|gap| gap.is_clock_step && !gap.precedes(self) && moment < gap.until);
        steps.filter_map(start).filter(|date| *date < moment).min()
    }

    /// Returns the order from which a replay from this cut to `moment` must ignore the segments. It exists if a clock has
    /// later stepped back before `moment`, because the entries after that step would seem to precede the moment.
    ///
    /// The earlier segments have every change through `moment`, even if an idle partition states an earlier time.
    #[must_use]
    pub fn order_limit(&self, moment: Millis, gaps: &[LogGap]) -> Option<Millis> {
        if self.last_reliable_date(gaps)? < moment {
            return None;
        }
        let later_steps = gaps.iter().filter(|gap| !gap.precedes(self) && gap.from < moment);
        later_steps.filter_map(|step| step.before_step).map(|uploads| uploads.next_order).min()
    }

    /// Returns the date through which the log after this cut was uploaded before the next step of a clock, if one follows.
    fn last_reliable_date(&self, gaps: &[LogGap]) -> Option<Millis> {
        let last_cut = *self.numbers_between(gaps).end();
        let steps = gaps.iter().filter(|gap| gap.cut == Some(last_cut));
        let dates = steps.filter_map(|step| step.before_step).map(|uploads| uploads.reached);

        // Steps share their place among the cuts if no cut lies between them. A later one may start far before this cut.
        let of_own_clock = dates.clone().filter(|date| self.ended_at <= date.plus(LOG_SKEW_MS));
        of_own_clock.min().or_else(|| dates.max())
    }

    /// Returns whether a clock had stepped back when this cut was taken, although no mark of that step precedes it.
    pub(super) fn is_backdated(&self, cuts: &[&Self], gaps: &[LogGap]) -> bool {
        let numbers = *self.numbers_between(gaps).start()..self.number;
        let is_later = |other: &Self| other.ended_at > self.ended_at.plus(CLOCK_STEP_MS_MIN);
        cuts.iter().any(|other| numbers.contains(&other.number) && is_later(other))
    }

    /// Returns the numbers of the cuts that no mark separates from this one.
    fn numbers_between(&self, gaps: &[LogGap]) -> RangeInclusive<u64> {
        let marked = || gaps.iter().filter_map(|gap| gap.cut);
        let first = marked().filter(|number| *number < self.number).max().map_or(0, |number| number + 1);
        first..=marked().filter(|number| *number >= self.number).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::UploadsBeforeStep;

    /// Takes a cut at every tenth millisecond up to 100, and returns each range's start and its end unless it is open.
    fn listed(gaps: &[(u64, u64)]) -> Vec<(u64, Option<u64>)> {
        let cut = |time| WholeCut { created_at: Millis(time), ended_at: Millis(time + 1), ..WholeCut::default() };
        let cuts = Vec::from_iter((10..=100).step_by(10).map(cut));
        let gaps = Vec::from_iter(gaps.iter().map(|gap| LogGap {
            from: Millis(gap.0),
            until: Millis(gap.1),
            ..LogGap::default()
        }));
        let ranges = ranges(&Vec::from_iter(&cuts), &gaps);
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
    fn cut_from_a_clock_that_is_ahead_does_not_extend_a_range() {
        let cut = |number, seconds: u64| {
            let time = Millis(seconds * 1_000);
            WholeCut { number, created_at: time, ended_at: time, ..WholeCut::default() }
        };
        let (first, ahead) = (cut(1, 1_000), cut(2, 5_000));
        let step = LogGap::clock_step(Millis(700_000), Millis(1_100_000)).after_cut(2);
        assert_eq!(first.range_end(&[&first, &ahead], &[step]), Some(Millis(1_100_000 - LOG_SKEW_MS)));
    }

    #[test]
    fn cut_during_a_jump_of_the_clock_neither_extends_a_range_nor_covers_the_skipped_dates() {
        let cut = |number, time| WholeCut { number, created_at: time, ended_at: time, ..WholeCut::default() };
        let (first, ahead) = (cut(1, Millis(1_000_000)), cut(2, Millis(5_000_000)));
        let reached = Some(Millis(1_020_000));
        let with_uploads = |step: LogGap, reached| LogGap {
            before_step: Some(UploadsBeforeStep { reached, next_order: step.until }),
            ..step
        };
        let step = with_uploads(LogGap::clock_step(Millis(700_000), Millis(5_001_000)).after_cut(2), Millis(1_020_000));
        // The clock returns before another cut is taken.
        let back = LogGap::clock_step(Millis(710_000), Millis(5_010_000)).after_cut(2);
        let back = with_uploads(back, back.from);

        for gaps in [&[step][..], &[step, back]] {
            assert_eq!(first.range_end(&[&first, &ahead], gaps), reached);
            assert_eq!(first.step_over(Millis(1_020_000), gaps), None);
            assert_eq!(first.step_over(Millis(3_000_000), gaps), reached);
        }
    }

    #[test]
    fn gap_ends_a_range_until_the_next_cut() {
        assert_eq!(listed(&[(0, 5), (33, 65)]), [(11, Some(33)), (71, None)]);
        assert_eq!(listed(&[(0, 5), (33, 65), (25, 45), (85, 200)]), [(11, Some(25)), (71, Some(85))]);
    }
}
