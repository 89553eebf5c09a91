//! Gives each driver its own few handler threads, so that a commit wakes those instead of all.

use std::ops::Range;

use abide_model::id::{PartitionId, PartitionKey};

/// The fewest partitions of a team. Each of three nodes can then lead one, so that no team is idle.
const TEAM_PARTITIONS_MIN: usize = 3;

/// Divides the handler threads into equal *teams*. Each driver uses one team. Two teams share a thread if the numbers
/// do not divide.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ThreadLayout {
    partitions: u32,
    threads: usize,
    /// Divides the number of drivers, so all partitions of a driver have the same team.
    teams: usize,
}

impl ThreadLayout {
    pub(crate) fn new(partitions: u32, drivers: usize, threads: usize) -> Self {
        let teams_max = drivers.min(partitions as usize / TEAM_PARTITIONS_MIN);
        let teams = (1..=teams_max).rfind(|teams| drivers.is_multiple_of(*teams)).unwrap_or(1);
        Self { partitions, threads, teams }
    }

    pub(crate) fn thread_of(self, key: PartitionKey) -> usize {
        // The high bits choose the partition, and the low ones spread it over its team.
        let team = PartitionId::of(key, self.partitions).0 as usize % self.teams;
        let offset = usize::try_from(key.0 % self.threads as u64).expect("below the number of threads, a usize");
        (team * self.threads + offset) / self.teams
    }

    pub(crate) fn threads_of(self, driver: usize) -> Range<usize> {
        let team = driver % self.teams;
        team * self.threads / self.teams..((team + 1) * self.threads).div_ceil(self.teams)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the most threads that one driver wakes, and checks that all threads have the same share of the keys.
    fn threads_per_driver(partitions: u32, drivers: usize, threads: usize) -> usize {
        let layout = ThreadLayout::new(partitions, drivers, threads);
        let mut woken = vec![BTreeSet::new(); drivers];
        let mut keys = vec![0; threads];
        for partition in (0..partitions).map(PartitionId) {
            for offset in 0..threads as u64 {
                let thread = layout.thread_of(PartitionKey(partition.first_key(partitions).0 + offset));
                woken[partition.0 as usize % drivers].insert(thread);
                keys[thread] += 1;
            }
        }
        assert_eq!(keys, vec![partitions; threads]);
        for (driver, woken) in woken.iter().enumerate().filter(|(_, woken)| !woken.is_empty()) {
            assert!(woken.iter().copied().eq(layout.threads_of(driver)), "driver {driver} wakes {woken:?}");
        }
        woken.iter().map(BTreeSet::len).max().unwrap()
    }

    #[test]
    fn driver_on_32_processors_wakes_2_of_16_threads() {
        assert_eq!(threads_per_driver(32, 8, 16), 2);
    }

    #[test]
    fn threads_that_do_not_divide_have_equal_shares() {
        assert_eq!(threads_per_driver(32, 2, 5), 3);
        assert_eq!(threads_per_driver(32, 8, 3), 2);
        assert_eq!(threads_per_driver(32, 8, 1), 1);
    }

    #[test]
    fn drivers_with_few_partitions_share_threads() {
        assert_eq!(threads_per_driver(32, 16, 32), 4);
        assert_eq!(threads_per_driver(8, 8, 16), 8);
        assert_eq!(threads_per_driver(1, 8, 16), 16);
    }
}
