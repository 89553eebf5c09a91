//! The work of each handler that waits or is stuck, in the partitions that this node leads.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use prost::Message;

use super::signals::HandlerGauges;
use super::{HANDLERS_SOFT_MAX, HandlerName};

/// The pace of a backlog covers this many ms, as it does in the alert `AbideQueueGrowing`.
const PACE_MS: u64 = 240_000;
/// A shorter history, in ms, gives no pace.
const PACE_MS_MIN: u64 = 60_000;
const SAMPLE_INTERVAL_MS: u64 = 10_000;
/// Steady growth is measured in periods of this many ms, as it is in the alert.
const PERIOD_MS: u64 = 150_000;
/// The alert needs three periods of growth, and then waits for about another one.
pub(crate) const GROWTH_PERIODS: usize = 4;
/// The growth of the longest wait covers this many ms.
const WAIT_GROWTH_MS: u64 = 3 * PERIOD_MS;
const HISTORY_MS: u64 = GROWTH_PERIODS as u64 * PERIOD_MS;

pub(crate) type UnfinishedByHandler = BTreeMap<HandlerName, Unfinished>;

/// Counts of one handler's invocations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unfinished {
    pub(crate) waiting_for_key: u64,
    pub(crate) waiting_for_slot: u64,
    pub(crate) waiting_for_permit: u64,
    /// The start of the longest wait.
    pub(crate) since: Option<Millis>,
    pub(crate) failing: u64,
    pub(crate) paused: u64,
    pub(crate) letters: u64,
}

impl Unfinished {
    pub(crate) fn note_wait(&mut self, since: Millis) {
        self.since = Some(self.since.map_or(since, |known| known.min(since)));
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.waiting_for_key += other.waiting_for_key;
        self.waiting_for_slot += other.waiting_for_slot;
        self.waiting_for_permit += other.waiting_for_permit;
        self.failing += other.failing;
        self.paused += other.paused;
        self.letters += other.letters;
        if let Some(since) = other.since {
            self.note_wait(since);
        }
    }

    fn waiting(&self) -> u64 {
        self.waiting_for_key + self.waiting_for_slot + self.waiting_for_permit
    }

    pub(super) fn gauges(&self, now: Millis) -> HandlerGauges {
        HandlerGauges {
            waiting_for_key: self.waiting_for_key,
            waiting_for_slot: self.waiting_for_slot,
            waiting_for_permit: self.waiting_for_permit,
            longest_wait: Duration::from_millis(self.since.map_or(0, |since| now.0.saturating_sub(since.0))),
            failing: self.failing,
            paused: self.paused,
            letters: self.letters,
        }
    }
}

/// The counts of one driver.
#[derive(Default)]
pub(crate) struct DriverShare {
    pub(crate) handlers: UnfinishedByHandler,
    /// The led partitions whose counts are complete.
    pub(crate) counted: Vec<PartitionId>,
}

/// One handler's waiting and failing invocations, as sent between nodes.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UnfinishedReport {
    #[prost(string, tag = "1")]
    pub(crate) service: String,
    #[prost(string, tag = "2")]
    pub(crate) handler: String,
    #[prost(uint64, tag = "3")]
    pub(crate) waiting_for_key: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) waiting_for_slot: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) waiting_for_permit: u64,
    #[prost(uint64, optional, tag = "6")]
    pub(crate) since: Option<u64>,
    /// The change of the backlog per hour. It is unknown for a minute after a leadership has moved.
    #[prost(double, optional, tag = "7")]
    pub(crate) growth_per_hour: Option<f64>,
    #[prost(uint64, tag = "8")]
    pub(crate) failing: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) letters: u64,
    /// The change of the backlog in each of the last [`GROWTH_PERIODS`] periods, the latest first. The time before a
    /// leadership has moved counts as no change.
    #[prost(sint64, repeated, tag = "10")]
    pub(crate) growth_by_period: Vec<i64>,
    /// The value that `since` would have if the longest wait were still as long as [`WAIT_GROWTH_MS`] ago.
    #[prost(uint64, optional, tag = "11")]
    pub(crate) since_without_growth: Option<u64>,
}

/// The counts at one steady time.
struct BacklogSample {
    at: Millis,
    handlers: UnfinishedByHandler,
}

impl BacklogSample {
    fn size(&self, name: &HandlerName) -> u64 {
        self.handlers.get(name).map_or(0, Unfinished::waiting)
    }
}

/// Sums the counts of all drivers.
#[derive(Default)]
pub(super) struct UnfinishedBoard {
    shares: BTreeMap<usize, DriverShare>,
    totals: UnfinishedByHandler,
    /// Oldest first. All cover the same partitions.
    samples: VecDeque<BacklogSample>,
}

impl UnfinishedBoard {
    /// Replaces the share of a driver at the steady time `now`. Returns the totals, with zeros for the handlers that had
    /// counts before.
    pub(super) fn publish(&mut self, driver: usize, share: DriverShare, now: Millis) -> UnfinishedByHandler {
        let known = self.shares.entry(driver).or_default();
        if known.counted != share.counted {
            self.samples.clear();
        }
        *known = share;

        let mut changed = std::mem::take(&mut self.totals);
        changed.values_mut().for_each(|counts| *counts = Unfinished::default());
        for (name, counts) in self.shares.values().flat_map(|share| &share.handlers) {
            self.totals.entry(name.clone()).or_default().add(counts);
        }
        changed.extend(self.totals.clone());

        if self.samples.back().is_none_or(|last| last.at.plus(SAMPLE_INTERVAL_MS) <= now) {
            self.samples.push_back(BacklogSample { at: now, handlers: self.totals.clone() });
            while self.samples.pop_front_if(|oldest| oldest.at.plus(HISTORY_MS) < now).is_some() {}
        }
        changed
    }

    /// Returns the oldest sample of the last `ms`.
    fn oldest_within(&self, ms: u64, now: Millis) -> Option<&BacklogSample> {
        self.samples.iter().find(|sample| sample.at.plus(ms) >= now)
    }

    fn growth_by_period(&self, name: &HandlerName, size: u64, now: Millis) -> Vec<i64> {
        let mut growths = Vec::with_capacity(GROWTH_PERIODS);
        let mut at_end = size;
        for period in 1..=GROWTH_PERIODS as u64 {
            let at_start = self.oldest_within(period * PERIOD_MS, now).map_or(at_end, |sample| sample.size(name));
            growths.push(at_end.cast_signed() - at_start.cast_signed());
            at_end = at_start;
        }
        growths
    }

    fn since_without_growth(&self, name: &HandlerName, now: Millis) -> Option<u64> {
        let sample = self.oldest_within(WAIT_GROWTH_MS, now)?;
        let since = sample.handlers.get(name)?.since?;
        Some(since.plus(now.0.saturating_sub(sample.at.0)).0)
    }

    pub(super) fn report(&self, now: Millis) -> Vec<UnfinishedReport> {
        let oldest = self.oldest_within(PACE_MS, now).filter(|oldest| oldest.at.plus(PACE_MS_MIN) <= now);
        let reports = self.totals.iter().take(HANDLERS_SOFT_MAX).map(|(name, counts)| {
            let growth_per_hour = oldest.map(|oldest| {
                let growth = counts.waiting() as f64 - oldest.size(name) as f64;
                growth * 3_600.0 / (now - oldest.at).as_secs_f64()
            });
            UnfinishedReport {
                service: name.service.clone(),
                handler: name.handler.clone(),
                waiting_for_key: counts.waiting_for_key,
                waiting_for_slot: counts.waiting_for_slot,
                waiting_for_permit: counts.waiting_for_permit,
                since: counts.since.map(|since| since.0),
                growth_per_hour,
                failing: counts.failing,
                letters: counts.letters,
                growth_by_period: self.growth_by_period(name, counts.waiting(), now),
                since_without_growth: self.since_without_growth(name, now),
            }
        });
        reports.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(partition: u32, waiting_for_slot: u64, since: u64) -> DriverShare {
        let counts = Unfinished { waiting_for_slot, since: Some(Millis(since)), ..Unfinished::default() };
        DriverShare { handlers: [(HandlerName::new("S", "h"), counts)].into(), counted: vec![PartitionId(partition)] }
    }

    #[test]
    fn board_sums_drivers_and_resets_a_finished_handler_once() {
        let mut board = UnfinishedBoard::default();
        board.publish(0, share(0, 2, 9), Millis(0));
        let totals = board.publish(1, share(1, 3, 7), Millis(0));
        let counts = totals[&HandlerName::new("S", "h")];
        assert_eq!((counts.waiting_for_slot, counts.since), (5, Some(Millis(7))));

        board.publish(0, DriverShare::default(), Millis(0));
        let totals = board.publish(1, DriverShare::default(), Millis(0));
        assert_eq!(totals.into_values().collect::<Vec<_>>(), [Unfinished::default()]);
        assert!(board.publish(1, DriverShare::default(), Millis(0)).is_empty());
    }

    #[test]
    fn pace_covers_four_minutes_of_the_same_partitions() {
        let mut board = UnfinishedBoard::default();
        let mut growth = |second: u64, share| {
            board.publish(0, share, Millis(second * 1_000));
            board.report(Millis(second * 1_000))[0].growth_per_hour
        };
        assert_eq!(growth(0, share(0, 0, 0)), None);
        let paces: Vec<_> = (1..=300).map(|second| growth(second, share(0, 1_000 - second, 0))).collect();
        assert!(paces[59].unwrap() > 0.0, "the burst has only just arrived");
        assert_eq!(paces[299], Some(-3_600.0));
        assert_eq!(growth(301, share(1, 9_000, 0)), None);
    }

    #[test]
    fn growth_covers_ten_minutes_in_periods() {
        let mut board = UnfinishedBoard::default();
        // The backlog grows by one invocation per second, and its longest wait by 0.3 s.
        let mut report_after = |seconds: std::ops::RangeInclusive<u64>| {
            for second in seconds.clone() {
                board.publish(0, share(0, second, second * 700), Millis(second * 1_000));
            }
            board.report(Millis(seconds.end() * 1_000)).remove(0)
        };
        assert_eq!(report_after(0..=200).growth_by_period, [150, 50, 0, 0]);

        let report = report_after(201..=900);
        assert_eq!(report.growth_by_period, [150; GROWTH_PERIODS]);
        assert_eq!(report.since_without_growth.unwrap() - report.since.unwrap(), WAIT_GROWTH_MS * 3 / 10);
        assert_eq!(board.samples.len(), 61);
    }
}
