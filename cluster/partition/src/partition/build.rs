//! Keeps a leader from starting while another build is active (decision 0044).

use abide_model::active_build::{ActiveBuildRow, NameBuild};
use abide_model::command::{Body, Command, LeaderStart};
use abide_model::level::KEY_WAITS;
use abide_model::table::ActiveBuilds;
use abide_model::view::View as _;

use super::Partition;
use super::election::LeaderPhase;
use crate::{Output, PartitionError};

impl Partition {
    #[must_use]
    pub fn active_build(&self) -> &ActiveBuildRow {
        &self.active_build
    }

    /// Returns whether this node may run code on the replica's state.
    #[must_use]
    pub fn admits_own_build(&self) -> bool {
        self.active_build.admits(self.settings.build)
    }

    /// Returns whether this replica has won its election with another build than the active one. It serves nothing
    /// until it has handed over, or has activated its own build.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.phase == LeaderPhase::Fenced)
    }

    pub(super) fn load_active_build(&mut self) -> Result<(), PartitionError> {
        let partition = self.settings.partition;
        let row =
            self.overlay.get::<ActiveBuilds>(&()).map_err(|source| PartitionError::State { partition, source })?;
        self.active_build = row.unwrap_or_default();
        Ok(())
    }

    pub(super) fn leader_start(&self, term: u64) -> Command {
        let build = (!self.is_alone()).then_some(self.settings.build);
        let started_build = if self.proposals.entry_version() >= KEY_WAITS { self.settings.build } else { 0 };
        Command::new(Body::LeaderStart(LeaderStart { term, build, started_build }))
    }

    /// Adds the build that [`Self::leader_start`] had to omit, if the entries now rise to a `version` that has it.
    pub(super) fn name_build(&mut self, version: u8) {
        let build = self.settings.build;
        if build != 0 && self.proposals.entry_version() < KEY_WAITS && version >= KEY_WAITS {
            self.take_command(Command::new(Body::NameBuild(NameBuild { build })));
        }
    }

    pub(super) fn activate(&mut self, row: ActiveBuildRow) {
        let Some(leadership) = &mut self.leadership else { return };
        let term = leadership.term;
        let starts = leadership.phase == LeaderPhase::Fenced && row.admits(self.settings.build);
        if starts {
            leadership.phase = LeaderPhase::Elected;
        }
        self.take_command(Command::new(Body::Activate(row)));
        if starts {
            self.take_command(self.leader_start(term));
        }
    }

    /// Handles the leader's own `start`, which follows the entries of all earlier terms.
    pub(super) fn on_own_start(&mut self, start: &LeaderStart) {
        let Some(leadership) = self.leadership.as_mut().filter(|leadership| leadership.term == start.term) else {
            return;
        };
        if start.build.is_none_or(|build| self.active_build.admits(build)) {
            leadership.phase = LeaderPhase::Started;
            self.outputs.push_back(Output::Leading { term: start.term });
        } else {
            leadership.phase = LeaderPhase::Fenced;
        }
    }
}
