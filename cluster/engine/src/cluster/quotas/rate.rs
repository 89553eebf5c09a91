//! One node's share of a request rate that holds for the whole cluster.

use abide_model::id::Millis;

const SLOTS: usize = 10;
const SLOT_MS: u64 = 1_000 / SLOTS as u64;

/// A token bucket that holds one second of this node's share.
#[derive(Default)]
pub(super) struct RateShare {
    /// Requests in the last second, including refused ones. The newest slot is first.
    slots: [u32; SLOTS],
    /// The number of the newest slot, counted from the epoch.
    slot: u64,
    /// Requests that the bucket still admits. `None` means full.
    credit: Option<f64>,
    refilled_at: Millis,
    /// The sum of the other nodes' requests in the last second, each capped at the limit.
    pub(super) elsewhere: u32,
}

impl RateShare {
    /// Returns the requests to this node in the last second.
    pub(super) fn requests(&mut self, now: Millis) -> u32 {
        let passed = (now.0 / SLOT_MS).saturating_sub(self.slot);
        self.slot += passed;
        let expired = usize::try_from(passed).map_or(SLOTS, |passed| passed.min(SLOTS));
        self.slots.rotate_right(expired);
        self.slots[..expired].fill(0);
        self.slots.iter().sum()
    }

    /// Counts a request and returns whether it is within `limit`.
    pub(super) fn admit(&mut self, limit: Option<u32>, now: Millis) -> bool {
        let here = self.requests(now) + 1;
        self.slots[0] += 1;
        let Some(limit) = limit else { return true };
        let here = f64::from(here.min(limit));
        let elsewhere = f64::from(self.elsewhere);
        let limit = f64::from(limit);
        // A node may use the rate that the others leave. Under overload, nodes divide the limit in proportion to their
        // requests.
        let share = (limit - elsewhere).max(limit * here / (here + elsewhere));
        let refill = share * now.0.saturating_sub(self.refilled_at.0) as f64 / 1_000.0;
        let credit = self.credit.map_or(f64::MAX, |credit| credit + refill).min(share.max(1.0));
        let is_admitted = credit >= 1.0;
        self.credit = Some(if is_admitted { credit - 1.0 } else { credit });
        self.refilled_at = self.refilled_at.max(now);
        is_admitted
    }

    /// Counts a request even if it exceeds the limit. Later requests are refused until the bucket has refilled.
    pub(super) fn charge(&mut self) {
        self.slots[0] += 1;
        self.credit = self.credit.map(|credit| credit - 1.0);
    }
}
