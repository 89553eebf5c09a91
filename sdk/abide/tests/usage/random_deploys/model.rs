//! The values that an object must show. The model knows nothing about fields or JSON.
//!
//! Each amount is another power of two, so a sum shows which requests have run.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PairSide {
    Old,
    New,
}

impl PairSide {
    pub(super) fn other(self) -> Self {
        if self == Self::Old { Self::New } else { Self::Old }
    }
}

/// An object as a handler has seen it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct SeenSums {
    pub(super) side: PairSide,
    pub(super) total: u64,
    /// The sum of the calls that this build has run, if it has a place for it.
    pub(super) own: Option<u64>,
    /// A value that no handler changes.
    pub(super) price: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct ExpectedSums {
    issued: u32,
    total: u64,
    /// The amounts of the stored work whose effect no client has seen yet.
    pending: u64,
    /// Indexed by [`PairSide`].
    own: [u64; 2],
    /// The first price that a client has seen after a write.
    price: Option<u64>,
}

impl ExpectedSums {
    pub(super) fn next_amount(&mut self) -> u64 {
        self.issued += 1;
        1 << (self.issued - 1)
    }

    pub(super) fn next_pending_amount(&mut self) -> u64 {
        let amount = self.next_amount();
        self.pending += amount;
        amount
    }

    pub(super) fn add_call(&mut self, side: PairSide, amount: u64) {
        self.total += amount;
        self.own[side as usize] += amount;
    }

    pub(super) fn has_pending_work(&self) -> bool {
        self.pending != 0
    }

    pub(super) fn has_calls_of_both_builds(&self) -> bool {
        !self.own.contains(&0)
    }

    /// Returns whether `seen` is right. Stored work that it includes must stay in all later values.
    pub(super) fn observe(&mut self, seen: SeenSums) -> bool {
        let is_right = seen.total & !self.pending == self.total
            && seen.own.is_none_or(|own| own == self.own[seen.side as usize])
            && (self.price.is_none() || self.price == seen.price);
        if is_right && seen.total != 0 {
            self.total = seen.total;
            self.pending &= !seen.total;
            self.price = seen.price;
        }
        is_right
    }
}
