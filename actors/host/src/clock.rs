//! The only file of the crate that reads the wall clock.

use std::time::{SystemTime, UNIX_EPOCH};

use abide_model::id::Millis;
use abide_sdk::host::Clock;

pub(crate) fn system() -> Millis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Millis(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// The source of the time that handlers see.
pub(crate) struct NodeClock(pub(crate) fn() -> Millis);

impl Clock for NodeClock {
    fn now(&self) -> Millis {
        (self.0)()
    }
}
