//! The faults that only a node itself can observe. Its status reports them, so that every node lists them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide_model::id::Millis;

use super::Cluster;
use crate::clock;

/// A fault of one node. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Symptom {
    Divergence = 0,
    BackupGap = 1,
    DamagedSnapshot = 2,
    UncheckedSnapshot = 3,
    FillingDisk = 4,
    ScarceDisk = 5,
    ManyOpenFiles = 6,
    UnreadyIndex = 7,
}

impl Symptom {
    /// Returns the time for which it must last before it is reported.
    fn grace(self) -> Duration {
        match self {
            Self::Divergence | Self::BackupGap | Self::DamagedSnapshot => Duration::ZERO,
            Self::ScarceDisk => Duration::from_mins(1),
            Self::ManyOpenFiles => Duration::from_mins(5),
            Self::UncheckedSnapshot | Self::UnreadyIndex => Duration::from_mins(15),
            Self::FillingDisk => Duration::from_mins(30),
        }
    }

    /// Returns the time for which one observation counts. An event that the node has repaired still needs an operator.
    fn memory(self) -> Duration {
        match self {
            Self::Divergence | Self::BackupGap | Self::DamagedSnapshot => Duration::from_hours(1),
            Self::UnreadyIndex => Duration::from_mins(5),
            Self::UncheckedSnapshot | Self::FillingDisk | Self::ScarceDisk | Self::ManyOpenFiles => {
                Duration::from_mins(1)
            }
        }
    }
}

/// The observations of one symptom without a gap, in steady time.
#[derive(Clone, Copy)]
struct Episode {
    first: Millis,
    last: Millis,
}

#[derive(Default)]
pub(super) struct Episodes(Mutex<BTreeMap<Symptom, Episode>>);

impl Episodes {
    fn current(&self, now: Millis) -> MutexGuard<'_, BTreeMap<Symptom, Episode>> {
        let mut episodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        episodes.retain(|symptom, episode| now < episode.last + symptom.memory());
        episodes
    }

    fn observe(&self, symptom: Symptom, now: Millis) {
        self.current(now).entry(symptom).or_insert(Episode { first: now, last: now }).last = now;
    }

    fn ages_ms(&self, now: Millis) -> BTreeMap<i32, u64> {
        let episodes = self.current(now);
        let lasting = episodes.iter().filter(|(symptom, episode)| episode.first + symptom.grace() <= episode.last);
        lasting.map(|(symptom, episode)| (i32::from(*symptom), now.0.saturating_sub(episode.first.0))).collect()
    }
}

impl Cluster {
    /// Records that this node has `symptom` now. A lasting one must be observed more than once a minute.
    pub fn observe(&self, symptom: Symptom) {
        self.0.symptoms.observe(symptom, clock::steady());
    }

    /// Returns the value of [`super::wire::NodeStatus::symptom_ages_ms`].
    pub(crate) fn symptom_ages_ms(&self) -> BTreeMap<i32, u64> {
        self.0.symptoms.ages_ms(clock::steady())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the age in seconds at `now`, after observations at the given seconds.
    fn age(symptom: Symptom, seconds: &[u64], now: u64) -> Option<u64> {
        let episodes = Episodes::default();
        for second in seconds {
            episodes.observe(symptom, Millis(second * 1_000));
        }
        episodes.ages_ms(Millis(now * 1_000)).get(&symptom.into()).map(|ms| ms / 1_000)
    }

    #[test]
    fn event_is_reported_at_once_and_for_an_hour() {
        let ages = [0, 3_599, 3_600].map(|now| age(Symptom::Divergence, &[0], now));
        assert_eq!(ages, [Some(0), Some(3_599), None]);
    }

    #[test]
    fn condition_is_reported_only_if_it_lasts_without_a_gap() {
        assert_eq!(age(Symptom::ScarceDisk, &[0, 30], 70), None);
        assert_eq!(age(Symptom::ScarceDisk, &[0, 30, 60], 70), Some(70));
        assert_eq!(age(Symptom::ScarceDisk, &[0, 30, 90], 90), None);
    }
}
