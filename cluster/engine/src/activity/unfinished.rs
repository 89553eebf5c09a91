//! The work of each handler that waits or is stuck, in the partitions that this node leads.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use prost::Message;

use super::signals::{HandlerGauges, RUN_RESULTS};
use super::{HANDLERS_SOFT_MAX, HandlerName};

/// Steady growth is measured in this many periods. Each lasts half of `handlers.problem_after`.
pub(crate) const GROWTH_PERIODS: usize = 3;
const SAMPLES_PER_PERIOD: u64 = 15;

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
    /// The longest period of a rate limit for which invocations have waited, in ms.
    pub(crate) limit_period_ms: u64,
    /// All invocations that are due and have not ended.
    pub(crate) total: u64,
    /// The earliest known due time among them.
    pub(crate) oldest: Option<Millis>,
    /// The runs of the handler's schedules: started, skipped and failed.
    pub(crate) scheduled_runs: [u64; RUN_RESULTS.len()],
}

impl Unfinished {
    pub(crate) fn note_due(&mut self, due: Millis) {
        self.oldest = Some(self.oldest.map_or(due, |known| known.min(due)));
    }

    pub(crate) fn add_runs(&mut self, runs: [u64; RUN_RESULTS.len()]) {
        for (sum, more) in self.scheduled_runs.iter_mut().zip(runs) {
            *sum += more;
        }
    }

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
        self.limit_period_ms = self.limit_period_ms.max(other.limit_period_ms);
        self.total += other.total;
        self.add_runs(other.scheduled_runs);
        if let Some(due) = other.oldest {
            self.note_due(due);
        }
        if let Some(since) = other.since {
            self.note_wait(since);
        }
    }

    fn waiting(&self) -> u64 {
        self.waiting_for_key + self.waiting_for_slot + self.waiting_for_permit
    }

    pub(super) fn gauges(&self, now: Millis) -> HandlerGauges {
        let age = |time: Option<Millis>| Duration::from_millis(time.map_or(0, |time| now.0.saturating_sub(time.0)));
        HandlerGauges {
            unfinished: self.total,
            oldest_age: age(self.oldest),
            scheduled_runs: self.scheduled_runs,
            waiting_for_key: self.waiting_for_key,
            waiting_for_slot: self.waiting_for_slot,
            waiting_for_permit: self.waiting_for_permit,
            longest_wait: age(self.since),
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
    // Earlier releases send the tag 7.
    #[prost(uint64, tag = "8")]
    pub(crate) failing: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) letters: u64,
    /// The change of the backlog in each of the last [`GROWTH_PERIODS`] periods, the latest first. The time before a
    /// leadership has moved counts as no change.
    #[prost(sint64, repeated, tag = "10")]
    pub(crate) growth_by_period: Vec<i64>,
    /// The value that `since` would have if the longest wait were still as long as before those periods.
    #[prost(uint64, optional, tag = "11")]
    pub(crate) since_without_growth: Option<u64>,
    #[prost(uint64, tag = "12")]
    pub(crate) limit_period_ms: u64,
    #[prost(uint64, optional, tag = "13")]
    pub(crate) oldest: Option<u64>,
    /// The time since the queue for slots last became shorter, if this node has seen that.
    #[prost(uint64, optional, tag = "14")]
    pub(crate) slots_still_ms: Option<u64>,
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
    /// The steady time at which each current queue for slots last became shorter.
    slots_moved_at: BTreeMap<HandlerName, Millis>,
}

impl UnfinishedBoard {
    /// Replaces the share of a driver at the steady time `now`. Returns the totals, with zeros for the handlers that had
    /// counts before.
    pub(super) fn publish(
        &mut self,
        driver: usize,
        share: DriverShare,
        now: Millis,
        patience_ms: u64,
    ) -> UnfinishedByHandler {
        let known = self.shares.entry(driver).or_default();
        let has_same_partitions = known.counted == share.counted;
        if !has_same_partitions {
            self.samples.clear();
        }
        *known = share;

        let mut changed = std::mem::take(&mut self.totals);
        for (name, counts) in self.shares.values().flat_map(|share| &share.handlers) {
            self.totals.entry(name.clone()).or_default().add(counts);
        }
        for (name, before) in &mut changed {
            match self.totals.get(name).map_or(0, |counts| counts.waiting_for_slot) {
                0 => drop(self.slots_moved_at.remove(name)),
                waiting if waiting < before.waiting_for_slot && has_same_partitions => {
                    self.slots_moved_at.insert(name.clone(), now);
                }
                _ => {}
            }
            *before = Unfinished::default();
        }
        changed.extend(self.totals.clone());

        let period_ms = patience_ms / 2;
        if self.samples.back().is_none_or(|last| last.at.plus(period_ms / SAMPLES_PER_PERIOD) <= now) {
            self.samples.push_back(BacklogSample { at: now, handlers: self.totals.clone() });
            while self.samples.pop_front_if(|oldest| oldest.at.plus(GROWTH_PERIODS as u64 * period_ms) < now).is_some()
            {
            }
        }
        changed
    }

    pub(super) fn has_counted(&self, partition: PartitionId) -> bool {
        self.shares.values().any(|share| share.counted.contains(&partition))
    }

    /// Returns the oldest sample of the last `ms`.
    fn oldest_within(&self, ms: u64, now: Millis) -> Option<&BacklogSample> {
        self.samples.iter().find(|sample| sample.at.plus(ms) >= now)
    }

    fn growth_by_period(&self, name: &HandlerName, size: u64, now: Millis, period_ms: u64) -> Vec<i64> {
        let mut growths = Vec::with_capacity(GROWTH_PERIODS);
        let mut at_end = size;
        for period in 1..=GROWTH_PERIODS as u64 {
            let at_start = self.oldest_within(period * period_ms, now).map_or(at_end, |sample| sample.size(name));
            growths.push(at_end.cast_signed() - at_start.cast_signed());
            at_end = at_start;
        }
        growths
    }

    fn since_without_growth(&self, name: &HandlerName, now: Millis, period_ms: u64) -> Option<u64> {
        let sample = self.oldest_within(GROWTH_PERIODS as u64 * period_ms, now)?;
        let since = sample.handlers.get(name)?.since?;
        Some(since.plus(now.0.saturating_sub(sample.at.0)).0)
    }

    pub(super) fn report(&self, now: Millis, patience_ms: u64) -> Vec<UnfinishedReport> {
        let period_ms = patience_ms / 2;
        let reports = self.totals.iter().take(HANDLERS_SOFT_MAX).map(|(name, counts)| UnfinishedReport {
            service: name.service.clone(),
            handler: name.handler.clone(),
            waiting_for_key: counts.waiting_for_key,
            waiting_for_slot: counts.waiting_for_slot,
            waiting_for_permit: counts.waiting_for_permit,
            since: counts.since.map(|since| since.0),
            failing: counts.failing,
            letters: counts.letters,
            growth_by_period: self.growth_by_period(name, counts.waiting(), now, period_ms),
            since_without_growth: self.since_without_growth(name, now, period_ms),
            limit_period_ms: counts.limit_period_ms,
            oldest: counts.oldest.map(|due| due.0),
            slots_still_ms: self.slots_moved_at.get(name).map(|moved_at| now.0.saturating_sub(moved_at.0)),
        });
        reports.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE_MS: u64 = 300_000;

    fn share(partition: u32, waiting_for_slot: u64, since: u64) -> DriverShare {
        let counts = Unfinished { waiting_for_slot, since: Some(Millis(since)), ..Unfinished::default() };
        DriverShare { handlers: [(HandlerName::new("S", "h"), counts)].into(), counted: vec![PartitionId(partition)] }
    }

    #[test]
    fn board_sums_drivers_and_resets_a_finished_handler_once() {
        let mut board = UnfinishedBoard::default();
        let mut publish = |driver, share| board.publish(driver, share, Millis(0), PATIENCE_MS);
        publish(0, share(0, 2, 9));
        let counts = publish(1, share(1, 3, 7))[&HandlerName::new("S", "h")];
        assert_eq!((counts.waiting_for_slot, counts.since), (5, Some(Millis(7))));

        publish(0, DriverShare::default());
        let totals = publish(1, DriverShare::default());
        assert_eq!(totals.into_values().collect::<Vec<_>>(), [Unfinished::default()]);
        assert!(publish(1, DriverShare::default()).is_empty());
    }

    #[test]
    fn queue_for_slots_moves_only_if_it_shrinks_in_the_same_partitions() {
        let mut board = UnfinishedBoard::default();
        let mut still_ms = |now, share| {
            board.publish(0, share, Millis(now), PATIENCE_MS);
            board.report(Millis(now), PATIENCE_MS)[0].slots_still_ms
        };
        assert_eq!(still_ms(0, share(0, 9, 0)), None);
        assert_eq!(still_ms(10, share(1, 8, 0)), None);
        assert_eq!(still_ms(20, share(1, 7, 0)), Some(0));
        assert_eq!(still_ms(50, share(1, 9, 0)), Some(30));
    }

    #[test]
    fn growth_covers_three_periods() {
        let mut board = UnfinishedBoard::default();
        // The backlog grows by one invocation per second, and its longest wait by 0.3 s.
        let mut report_after = |seconds: std::ops::RangeInclusive<u64>| {
            for second in seconds.clone() {
                board.publish(0, share(0, second, second * 700), Millis(second * 1_000), PATIENCE_MS);
            }
            board.report(Millis(seconds.end() * 1_000), PATIENCE_MS).remove(0)
        };
        assert_eq!(report_after(0..=200).growth_by_period, [150, 50, 0]);

        let report = report_after(201..=900);
        assert_eq!(report.growth_by_period, [150; GROWTH_PERIODS]);
        assert_eq!(report.since_without_growth.unwrap() - report.since.unwrap(), 135_000);
        assert_eq!(board.samples.len(), 46);
    }
}
