//! The counts of one handler over time. Only slots with activity take memory.

use std::collections::VecDeque;
use std::time::Duration;

use abide_api::Throughput;
use abide_model::id::Millis;
use serde::{Deserialize, Serialize};

use super::latency::Latencies;

/// The time for which a node keeps statistics.
pub(crate) const HISTORY: Duration = Duration::from_secs(6 * 60 * 60);
pub(crate) const FINE_MS: u64 = 10_000;
const COARSE_MS: u64 = 60_000;
/// The number of fine slots that are kept, and the most slots in a range.
const SLOTS_MAX: u64 = 90;
/// The slot length and the number of slots of each resolution.
const TIERS: [(u64, u64); 2] = [(FINE_MS, SLOTS_MAX), (COARSE_MS, HISTORY.as_secs() * 1_000 / COARSE_MS)];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SlotCounts {
    pub(super) ended: u64,
    pub(super) cancelled: u64,
    pub(super) failed: u64,
    /// The failures that were no faults.
    pub(super) refused: u64,
    /// The refusals of arguments that did not decode. Earlier releases do not send it.
    #[serde(default)]
    pub(super) undecoded: u64,
    pub(super) failed_attempts: u64,
    pub(super) latencies: Latencies,
}

impl SlotCounts {
    pub(crate) fn add(&mut self, other: &Self) {
        self.ended += other.ended;
        self.cancelled += other.cancelled;
        self.failed += other.failed;
        self.refused += other.refused;
        self.undecoded += other.undecoded;
        self.failed_attempts += other.failed_attempts;
        self.latencies.add(&other.latencies);
    }

    pub(super) fn faults(&self) -> u64 {
        self.failed.saturating_sub(self.refused)
    }

    pub(crate) fn sum(slots: &[Self]) -> Self {
        let mut sum = Self::default();
        slots.iter().for_each(|slot| sum.add(slot));
        sum
    }

    pub(crate) fn document(&self) -> Throughput {
        let [p50_ms, p90_ms, p99_ms] = [0.5, 0.9, 0.99].map(|part| self.latencies.quantile_ms(part));
        let Self { ended, cancelled, failed, failed_attempts, .. } = *self;
        Throughput { ended, cancelled, failed, faults: self.faults(), failed_attempts, p50_ms, p90_ms, p99_ms }
    }
}

/// Consecutive slots of equal length.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SlotRange {
    pub(crate) from: u64,
    pub(crate) slot_ms: u64,
    pub(crate) slots: u64,
}

impl SlotRange {
    /// Returns the finest kept slots for `length`. The last one contains `until`, which must not be after `now`.
    pub(crate) fn covering(length: Duration, until: Millis, now: Millis) -> Self {
        let length = Millis::of(length.min(HISTORY)).max(1);
        let is_fine = Millis::of(now - until) + length <= SLOTS_MAX * FINE_MS;
        let slot_ms = if is_fine { FINE_MS } else { length.div_ceil(SLOTS_MAX).next_multiple_of(COARSE_MS) };
        let slots = length.div_ceil(slot_ms);
        // A past range that ends on a boundary excludes the slot that starts there.
        let end = (until.0 + u64::from(until == now)).div_ceil(slot_ms);
        Self { from: end.saturating_sub(slots) * slot_ms, slot_ms, slots }
    }

    pub(crate) fn empty_slots(self) -> Vec<SlotCounts> {
        (0..self.slots.min(SLOTS_MAX)).map(|_| SlotCounts::default()).collect()
    }
}

#[derive(Default)]
pub(super) struct Timeline {
    /// The counts that are not in `tiers` yet, all of the fine slot `open_number`.
    open: SlotCounts,
    open_number: u64,
    /// Slots with their numbers, oldest first.
    tiers: [VecDeque<(u64, SlotCounts)>; 2],
}

impl Timeline {
    pub(super) fn slot(&mut self, now: Millis) -> &mut SlotCounts {
        if now.0 / FINE_MS > self.open_number {
            self.flush();
            self.open_number = now.0 / FINE_MS;
        }
        &mut self.open
    }

    fn flush(&mut self) {
        let open = std::mem::take(&mut self.open);
        if open == SlotCounts::default() {
            return;
        }
        for (tier, (slot_ms, kept)) in self.tiers.iter_mut().zip(TIERS) {
            let number = self.open_number * FINE_MS / slot_ms;
            match tier.back_mut() {
                Some((last, counts)) if *last == number => counts.add(&open),
                _ => tier.push_back((number, open.clone())),
            }
            while tier.pop_front_if(|(oldest, _)| *oldest + kept < number).is_some() {}
        }
    }

    /// Returns the slots of `range`, or `None` if all are empty. The range's clock is `offset` ms ahead of the
    /// timeline's.
    pub(super) fn read(&mut self, range: SlotRange, offset: i64) -> Option<Vec<SlotCounts>> {
        self.flush();
        let tier = usize::from(range.slot_ms >= COARSE_MS);
        let (slot_ms, _) = TIERS[tier];
        let mut slots = None;
        for (number, counts) in &self.tiers[tier] {
            let middle = (number * slot_ms + slot_ms / 2).saturating_add_signed(offset);
            let index = middle.checked_sub(range.from).and_then(|age| age.checked_div(range.slot_ms));
            if let Some(index) = index.filter(|index| *index < range.slots.min(SLOTS_MAX)) {
                slots.get_or_insert_with(|| range.empty_slots())[usize::try_from(index).ok()?].add(counts);
            }
        }
        slots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn day_of_activity_keeps_six_hours_at_every_range() {
        let mut timeline = Timeline::default();
        let now = Millis(86_399_000);
        for second in 0..86_400 {
            timeline.slot(Millis(second * 1_000)).ended += 1;
        }
        let mut ended = |length, until, offset| {
            let slots = timeline.read(SlotRange::covering(length, until, now), offset).unwrap_or_default();
            slots.iter().map(|slot| slot.ended).collect::<Vec<_>>()
        };
        assert_eq!(ended(HOUR / 12, now, 0), [10; 30]);
        assert_eq!(ended(HOUR / 4, now, 0), [10; 90]);
        assert_eq!(ended(HOUR, now, 0), [60; 60]);
        assert_eq!(ended(HISTORY, now, 0), [240; 90]);
        assert_eq!(ended(HOUR / 12, now - HOUR, 0), [60; 5]);
        assert_eq!(ended(HOUR / 60, now, -20_001), [10, 10, 10, 10, 0, 0]);
        assert!(ended(HOUR, now - 7 * HOUR, 0).is_empty());
        assert_eq!(timeline.tiers.each_ref().map(VecDeque::len), [91, 361]);
    }
}
