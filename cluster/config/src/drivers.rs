//! The settings `drivers` and `processors`, and the defaults that depend on the number of processors.

use std::num::NonZero;
use std::sync::OnceLock;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Check, Config};

const DRIVERS_MAX: u32 = 64;
const PROCESSORS_MAX: u32 = 4096;
/// Processors from which a node has several drivers and founds clusters with more partitions.
const LARGE_PROCESSORS_MIN: usize = 8;
const PROCESSORS_PER_DRIVER: usize = 4;
/// The most drivers that a node starts unasked. Each then has two partitions of a default cluster.
const AUTOMATIC_DRIVERS_MAX: usize = 16;
pub(super) const PARTITIONS_SMALL: u32 = 8;
const PARTITIONS_LARGE: u32 = 32;

/// Number of threads that run partitions, up to 64. 0 means one below 8 processors, and otherwise one per four
/// processors. The node also starts one HTTP thread and one peer thread per two drivers. The number may change at any
/// restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Drivers(pub u32);

impl Drivers {
    /// Returns the number of drivers on this machine. [`Config::sized_drivers`] also applies the setting `processors`.
    #[must_use]
    pub fn count(self) -> usize {
        self.count_on(processors())
    }

    /// Returns the number of threads for HTTP, and likewise for peers. Each costs a call less than half of a driver's
    /// time.
    #[must_use]
    pub fn workers(self) -> usize {
        self.count().div_ceil(2)
    }

    fn count_on(self, processors: usize) -> usize {
        match self.0 {
            0 if processors < LARGE_PROCESSORS_MIN => 1,
            0 => (processors / PROCESSORS_PER_DRIVER).min(AUTOMATIC_DRIVERS_MAX),
            count => count as usize,
        }
    }

    pub(super) fn check(self, check: Check<'_>) {
        check(self.0 <= DRIVERS_MAX, "drivers", "must be between 0 and 64");
    }
}

/// Number of processors from which the defaults of `partitions`, `drivers` and `handlers.threads` follow, up to 4096. 0
/// means all that the process may use. Set it in a container that has only a share of a large machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Processors(pub u32);

impl Processors {
    /// Returns the setting, or else the number of processors that this process may use.
    #[must_use]
    pub fn count(self) -> usize {
        if self.0 == 0 { processors() } else { self.0 as usize }
    }

    pub(super) fn check(self, check: Check<'_>) {
        check(self.0 <= PROCESSORS_MAX, "processors", "must be between 0 and 4096");
    }
}

impl Config {
    /// Returns `drivers`, with 0 replaced by the number for `processors`.
    #[must_use]
    pub fn sized_drivers(&self) -> Drivers {
        let count = self.drivers.count_on(self.processors.count());
        Drivers(u32::try_from(count).unwrap_or(DRIVERS_MAX))
    }

    /// Returns the number of partitions of a cluster that this node founds.
    #[must_use]
    pub fn founding_partitions(&self) -> u32 {
        match self.required_partitions() {
            None if self.processors.0 > 0 => partitions_on(self.processors.count()),
            _ => self.partitions,
        }
    }
}

/// Returns the number of partitions of a cluster that this machine founds.
pub(super) fn default_partitions() -> u32 {
    partitions_on(processors())
}

fn partitions_on(processors: usize) -> u32 {
    if processors < LARGE_PROCESSORS_MIN { PARTITIONS_SMALL } else { PARTITIONS_LARGE }
}

/// Returns the processors that this process may use. The first reading stays, so that defaults compare equal.
fn processors() -> usize {
    static PROCESSORS: OnceLock<usize> = OnceLock::new();
    *PROCESSORS.get_or_init(|| std::thread::available_parallelism().map_or(1, NonZero::get))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_grow_from_8_processors() {
        let machines = [1, 2, 7, 8, 32, 192];
        assert_eq!(machines.map(|processors| Drivers(0).count_on(processors)), [1, 1, 1, 2, 8, 16]);
        assert_eq!(machines.map(partitions_on), [8, 8, 8, 32, 32, 32]);
        assert_eq!((Drivers(3).count_on(1), Drivers(3).workers(), Drivers(1).workers()), (3, 2, 1));
    }
}
