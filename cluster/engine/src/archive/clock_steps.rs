//! Detects the steps of the clock that dates the continuous log.
//!
//! A replay stops at the first entry that is later than its moment. A step back lets dates occur twice, so it ends the
//! restorable range, and the next cut begins another one. A step forward matters only among such repeated dates.

use abide_model::id::Millis;
use abide_snapshot::{CLOCK_STEP_MS_MIN, LogGap, SegmentTime};
use tokio::time::Instant;

/// The time that an upload has, or would have had.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockReading {
    pub(super) time: SegmentTime,
    /// `None` for the last segment in the store, which another process may have uploaded.
    pub(super) read_at: Option<Instant>,
    /// The date through which the store had this node's groups then. After a step, their marks may be from either clock.
    pub(super) uploaded_until: Millis,
}

impl ClockReading {
    /// Returns the last reading that the store shows. A step back may have a mark, but no segment after it.
    pub(super) fn stored(last_segment: SegmentTime, gaps: &[LogGap]) -> Self {
        let follows_segment = |gap: &&LogGap| gap.is_clock_step && gap.until > last_segment.order;
        let step =
            gaps.iter().filter(follows_segment).max_by_key(|gap| gap.cut).filter(|_| !last_segment.is_repeated());
        let time = step.map_or(last_segment, |step| SegmentTime { order: step.until, date: step.from });
        Self { time, read_at: None, uploaded_until: time.date }
    }

    /// Returns the period that the clock has stepped over, if it shows `next` at `now`.
    pub(super) fn step_to(self, next: SegmentTime, now: Instant) -> Option<LogGap> {
        let last = self.time;
        let elapsed = self.read_at.map(|at| now.saturating_duration_since(at)).unwrap_or_default();
        let expected = last.date + elapsed;
        // The lead also grows if another node has uploaded later dates.
        let has_fallen_behind = lead_ms(next) > lead_ms(last) + CLOCK_STEP_MS_MIN;
        if next.date.plus(CLOCK_STEP_MS_MIN) < expected || has_fallen_behind {
            // The step may have directly followed the last reading, or a larger step forward.
            let from = last.date.min(next.date - elapsed);
            return Some(LogGap::clock_step(from, next.order.max(expected)));
        }
        // Downtime counts too, because it looks the same.
        let has_skipped = next.date > expected.plus(CLOCK_STEP_MS_MIN);
        (has_skipped && last.is_repeated()).then(|| LogGap::clock_step(last.date, next.date))
    }
}

fn lead_ms(time: SegmentTime) -> u64 {
    time.order.0.saturating_sub(time.date.0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Takes the order and the date of two uploads in seconds, and the seconds between them if one process made both.
    fn step(last: (u64, u64), elapsed: Option<u64>, next: (u64, u64)) -> Option<(u64, u64)> {
        let time = |(order, date): (u64, u64)| SegmentTime { order: Millis(order * 1_000), date: Millis(date * 1_000) };
        let start = Instant::now();
        let reading = ClockReading { read_at: elapsed.map(|_| start), ..ClockReading::stored(time(last), &[]) };
        let gap = reading.step_to(time(next), start + Duration::from_secs(elapsed.unwrap_or(0)))?;
        Some((gap.from.0 / 1_000, gap.until.0 / 1_000))
    }

    #[test]
    fn steady_clock_with_skew_downtime_or_a_step_forward_leaves_no_gap() {
        assert_eq!(step((100, 100), Some(2), (102, 102)), None);
        assert_eq!(step((100, 100), None, (101, 98)), None);
        assert_eq!(step((100, 100), None, (900, 900)), None);
        assert_eq!(step((100, 100), Some(2), (900, 900)), None);
        assert_eq!(step((900, 100), Some(60), (930, 160)), None);
        assert_eq!(step((900, 100), None, (900, 103)), None);
    }

    #[test]
    fn step_back_in_a_process_an_outage_or_a_failover_is_a_gap() {
        assert_eq!(step((100, 100), Some(2), (101, 42)), Some((40, 102)));
        assert_eq!(step((100, 100), Some(90), (160, 160)), Some((70, 190)));
        assert_eq!(step((100, 100), None, (100, 42)), Some((42, 100)));
        assert_eq!(step((100, 100), Some(2), (500, 102)), Some((100, 500)));
    }

    #[test]
    fn step_forward_and_partly_back_is_a_gap_from_the_last_reading() {
        assert_eq!(step((900, 100), Some(2), (5_000, 500)), Some((100, 5_000)));
    }

    #[test]
    fn restart_after_a_mark_without_a_segment_finds_the_step_forward() {
        let mark = LogGap::clock_step(Millis(40_000), Millis(102_000));
        let step = |last_segment: u64| {
            let reading = ClockReading::stored(Millis(last_segment).into(), &[mark]);
            reading.step_to(Millis(110_000).into(), Instant::now())
        };
        assert_eq!(step(100_000), Some(LogGap::clock_step(Millis(40_000), Millis(110_000))));
        assert_eq!(step(104_000), None);
    }

    #[test]
    fn step_forward_among_repeated_dates_is_a_gap() {
        assert_eq!(step((900, 100), Some(2), (901, 500)), Some((100, 500)));
        assert_eq!(step((900, 100), None, (950, 950)), Some((100, 950)));
        assert_eq!(step((900, 100), None, (900, 160)), Some((100, 160)));
    }
}
