//! Checks that only the active build starts to lead, and that a rollout never returns to old code (invariant I49).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_model::id::PartitionId;
use abide_partition::Partition;
use tokio::time::Instant;

use crate::app::basket::Build;
use crate::model::PartitionModel;
use crate::violation::{Check, Invariant, check};

/// The time after which a fenced leader may activate its own build.
const FENCED_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct BuildChecker {
    /// The machines that have the new build.
    upgraded: BTreeSet<usize>,
    fenced_since: BTreeMap<(usize, PartitionId), Instant>,
    /// The partitions in which two voters have made the switch to the new build.
    switched: BTreeSet<PartitionId>,
    /// The partitions whose leader has been fenced for [`FENCED_TIME_MAX`].
    exempt: BTreeSet<PartitionId>,
}

impl BuildChecker {
    pub(crate) fn build_at(&self, place: usize) -> Build {
        if self.upgraded.contains(&place) { Build::New } else { Build::Old }
    }

    /// Records the build of a machine that has no process.
    pub(crate) fn install(&mut self, place: usize, build: Build) {
        self.upgraded.remove(&place);
        self.upgraded.extend((build == Build::New).then_some(place));
    }

    /// Checks that the model has admitted a leader, and that the leader has named its true build.
    pub(crate) fn check_leader(&self, place: usize, id: PartitionId, term: u64, model: &PartitionModel) -> Check {
        let build = self.build_at(place);
        // A sole voter names no build.
        let named = model.started_terms.get(&term);
        let is_admitted = named.is_some_and(|named| named.is_none_or(|named| named == build.fingerprint()));
        check(is_admitted, Invariant::I49OneBuild, || {
            format!("{id}: machine {place} leads term {term} with {build:?}, but the log has admitted {named:?}")
        })
    }

    /// Checks that the new build stays active. This needs three fixed voters, of which no upgraded one stops
    /// gracefully, because every majority then includes a voter that stays on the new build.
    pub(crate) fn check_direction(
        &mut self,
        place: usize,
        id: PartitionId,
        replica: &Partition,
        model: &PartitionModel,
    ) -> Check {
        if self.fenced_since.get(&(place, id)).is_some_and(|since| since.elapsed() >= FENCED_TIME_MAX) {
            self.exempt.insert(id);
        }
        if replica.is_fenced() {
            self.fenced_since.entry((place, id)).or_insert_with(Instant::now);
        } else {
            self.fenced_since.remove(&(place, id));
        }
        let active = model.active_build.as_ref();
        let new = active.filter(|row| row.build == Build::New.fingerprint());
        if new.is_some_and(|row| row.voters.len() >= 2) {
            self.switched.insert(id);
        }
        let may_be_old = !self.switched.contains(&id) || self.exempt.contains(&id);
        check(new.is_some() || may_be_old, Invariant::I49OneBuild, || {
            format!("{id} has left the new build for {active:?} without a rollback")
        })
    }
}
