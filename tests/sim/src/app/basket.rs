//! The types that differ between the two builds. Each change is an ordinary one, so no data or work may be lost.
//!
//! | change in `new` | item |
//! |---|---|
//! | an added field and an added `Map` | `Basket::stamps`, `Basket::stamped` |
//! | a renamed field | `Basket::total` becomes `Basket::sum` |
//! | an added member of a nested struct, an entry and an argument | `Profile::stamps`, `Points::unit`, `Purchase::note` |
//! | a removed read of a collection | `Basket::reserve` |
//! | a renamed handler, and a step behind a gate | `Courier::deliver` becomes `Courier::dispatch` |

pub(crate) mod new;
pub(crate) mod old;

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The key of the only entry of `Basket::points`.
const POINTS_KEY: u8 = 0;
/// A turn adds these points at once, and a flow adds them one by one.
pub(crate) const POINTS_PER_PURCHASE: u64 = 2;
/// The step that only the new build has.
pub(crate) const GATED_STEP: &str = "weigh";
const NAP_MS_MAX: u64 = 800;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Build {
    Old,
    New,
}

impl Build {
    /// Returns the number by which the nodes know the build.
    pub(crate) fn fingerprint(self) -> u64 {
        self as u64 + 1
    }
}

/// The result of a purchase.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Receipt {
    started_on: Build,
    ended_on: Build,
    /// Whether the purchase wrote the data that only the new build knows.
    pub(crate) is_stamped: bool,
}

impl Receipt {
    pub(crate) fn has_changed_builds(self) -> bool {
        self.started_on != self.ended_on
    }
}

/// The state of a basket, as the new build reads it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BasketContents {
    pub(crate) requests: Vec<u64>,
    pub(crate) sum: u64,
    pub(crate) visits: u64,
    pub(crate) points: u64,
    pub(crate) stamped: Vec<u64>,
    pub(crate) stamps: u64,
    pub(crate) profile_stamps: u64,
}

pub(super) fn nap(request: u64) -> Duration {
    Duration::from_millis(request % NAP_MS_MAX)
}
