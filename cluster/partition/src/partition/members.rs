//! Group membership. Changes happen one at a time and never remove the leader that proposes them. A change of several
//! members uses a joint configuration.

use std::collections::{BTreeSet, VecDeque};

use abide_model::table::AppliedRow;
use raft::StateRole;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry};

use super::Partition;
use crate::recent::RecentResults;
use crate::wire::Members;
use crate::{Output, PartitionError, conf_change};

/// Entries by which a successor may lag. raft-rs sends it the rest during the transfer.
const SUCCESSOR_LAG_ENTRIES: u64 = 256;

/// The progress of an applied change towards the disk. The members themselves are in the applied row (rule P8).
#[derive(Default)]
pub(super) struct Membership {
    /// Whether the commit index of a change must still be synced.
    is_unsaved: bool,
    /// Messages to removed replicas, which wait until the change is saved (rule P14).
    held_for_removed: VecDeque<Output>,
    /// Whether this replica has applied its own removal, but the remaining members may not know of it (rule P15).
    is_leaving: bool,
}

impl Membership {
    /// Returns whether the next write must sync the commit index, and assumes that it will.
    pub(super) fn take_unsaved(&mut self) -> bool {
        std::mem::take(&mut self.is_unsaved)
    }

    /// Takes the messages to non-members out of `outputs`. They carry the commit index, which makes their receivers
    /// delete themselves (rule P14).
    fn hold_messages(&mut self, members: &Members, outputs: &mut VecDeque<Output>) {
        for output in std::mem::take(outputs) {
            if matches!(&output, Output::Send(message) if !members.contains(message.to)) {
                self.held_for_removed.push_back(output);
            } else {
                outputs.push_back(output);
            }
        }
    }

    /// Returns the held messages to `outputs`, because the change is durable.
    pub(super) fn release_messages(&mut self, outputs: &mut VecDeque<Output>) {
        assert!(!self.is_unsaved, "P14: a change was applied during the write that should save it");
        outputs.append(&mut self.held_for_removed);
    }
}

/// Returns the members as of an applied index (rule P8).
pub(super) fn of(applied: &AppliedRow) -> Members {
    Members {
        voters: applied.voters.clone(),
        learners: applied.learners.clone(),
        voters_outgoing: applied.voters_outgoing.clone(),
        learners_next: applied.learners_next.clone(),
        auto_leave: applied.auto_leave,
    }
}

impl Partition {
    /// Returns the members as of the applied index.
    #[must_use]
    pub fn members(&self) -> Members {
        of(&self.applied)
    }

    /// Takes a step towards the given members, if one can be taken now.
    pub(super) fn change_members(
        &mut self,
        voters: &[u64],
        learners: &[u64],
        planned_at: Option<u64>,
    ) -> Result<(), PartitionError> {
        let raft = &self.raft.raft;
        let started = self.leading().is_some();
        // Row B.5: a change while one is pending would be replaced by an empty entry.
        if !started || raft.state != StateRole::Leader || raft.has_pending_conf() || voters.is_empty() {
            return Ok(());
        }
        let members = self.members();
        // Rule P13. `pending_conf_index` is at least the index of the latest change, also under a new leader.
        let is_outdated = planned_at.is_some_and(|index| index < raft.pending_conf_index);
        // A late request without an index must not give a vote to a removed replica either.
        let promotes_stranger = voters.iter().any(|voter| !members.contains(*voter));
        if members.is_joint() || is_outdated || promotes_stranger {
            return Ok(());
        }
        if !voters.contains(&self.settings.replica) {
            // A leader must not remove itself (row B.8), so its successor makes the change.
            let successors: Vec<u64> = voters.iter().copied().filter(|id| members.voters.contains(id)).collect();
            self.hand_over(&successors);
            return Ok(());
        }
        let changes = steps(&members, voters, learners);
        if changes.is_empty() {
            return Ok(());
        }
        let mut change = ConfChangeV2::default();
        if changes.len() > 1 {
            // `finish_change` leaves the joint configuration, under any leader that remains a voter.
            change.set_transition(ConfChangeTransition::Explicit);
        }
        change.changes = changes.into();
        self.propose_change(change)
    }

    fn propose_change(&mut self, change: ConfChangeV2) -> Result<(), PartitionError> {
        match self.raft.propose_conf_change(Vec::new(), change) {
            Ok(()) | Err(raft::Error::ProposalDropped) => Ok(()),
            Err(error) => Err(self.consensus(&error)),
        }
    }

    /// Transfers leadership to a successor that has caught up.
    fn hand_over(&mut self, successors: &[u64]) {
        if let Some(next) = successors.iter().copied().find(|id| self.is_up_to_date(*id)) {
            self.raft.transfer_leader(next);
        }
    }

    fn is_up_to_date(&self, replica: u64) -> bool {
        let last = self.raft.raft.raft_log.last_index();
        let progress = self.raft.raft.prs().get(replica);
        // A replica that has acknowledged nothing has no state, even if the log is short.
        let near = |matched: u64| matched > 0 && matched + SUCCESSOR_LAG_ENTRIES > last;
        progress.is_some_and(|progress| progress.recent_active && near(progress.matched))
    }

    pub(super) fn apply_change(&mut self, entry: &Entry) -> Result<(), PartitionError> {
        let change = conf_change::decode(entry.get_entry_type(), &entry.data).map_err(|error| {
            PartitionError::Entry { partition: self.settings.partition, index: entry.index, reason: error.to_string() }
        })?;
        let state = self.raft.apply_conf_change(&change).map_err(|error| self.consensus(&error))?;
        let members = Members::from_raft(&state);
        let raft = &mut self.raft.raft;
        if raft.state == StateRole::Leader && !members.contains(self.settings.replica) {
            // An earlier leader proposed this removal. raft-rs would keep the role of a leader that cannot propose
            // (row B.8).
            raft.become_follower(raft.term, raft::INVALID_ID);
            self.drop_leadership();
        }
        self.raft.mut_store().set_conf_state(state);
        self.membership.is_unsaved = true;
        if self.leadership.is_some() {
            self.membership.hold_messages(&members, &mut self.outputs);
        }
        self.set_members(members);
        Ok(())
    }

    fn set_members(&mut self, members: Members) {
        // A replica that replays the whole log sees changes from before it joined.
        let belonged = self.members().contains(self.settings.replica);
        self.applied.voters.clone_from(&members.voters);
        self.applied.learners.clone_from(&members.learners);
        self.applied.voters_outgoing.clone_from(&members.voters_outgoing);
        self.applied.learners_next.clone_from(&members.learners_next);
        self.applied.auto_leave = members.auto_leave;
        self.remember_results();
        self.membership.is_leaving |= belonged && !members.contains(self.settings.replica);
        self.outputs.push_back(Output::MembersChanged(members));
    }

    /// Ends a removed replica once a leader that stays has committed the entry that was just applied (rule P15).
    ///
    /// A leader can inherit and commit its own removal. The other voters may never hear of that commit, and then need
    /// its vote.
    pub(super) fn finish_leaving(&mut self) {
        let raft = &self.raft.raft;
        if self.membership.is_leaving && self.applied.term == raft.term && self.members().contains(raft.leader_id) {
            self.membership.is_leaving = false;
            self.outputs.push_back(Output::Removed);
        }
    }

    /// Starts caching results of plain calls once another replica could take over.
    pub(super) fn remember_results(&mut self) {
        if !self.is_alone() || !self.applied.learners.is_empty() {
            self.remember();
        }
    }

    /// Starts caching results of plain calls, so that retries can be answered. A group of several replicas does this
    /// automatically.
    pub fn remember(&mut self) {
        if self.recent.is_none() {
            self.recent = Some(RecentResults::since(self.applied.index));
        }
    }

    /// Leaves a joint configuration. Runs on every tick until it succeeds.
    pub(super) fn finish_change(&mut self) -> Result<(), PartitionError> {
        let leads = self.leading().is_some();
        if !leads || self.applied.voters_outgoing.is_empty() || self.raft.raft.has_pending_conf() {
            return Ok(());
        }
        if self.is_voter() {
            return self.propose_change(ConfChangeV2::default());
        }
        let successors = self.applied.voters.clone();
        self.hand_over(&successors);
        Ok(())
    }
}

/// Returns the changes that turn `members` into `voters` and `learners`.
fn steps(members: &Members, voters: &[u64], learners: &[u64]) -> Vec<ConfChangeSingle> {
    let requested: BTreeSet<u64> = voters.iter().chain(learners).copied().collect();
    let mut changes = Vec::new();
    let mut change = |kind: ConfChangeType, node_id: u64| {
        let mut single = ConfChangeSingle { node_id, ..ConfChangeSingle::default() };
        single.set_change_type(kind);
        changes.push(single);
    };
    for voter in voters.iter().filter(|id| !members.voters.contains(id)) {
        change(ConfChangeType::AddNode, *voter);
    }
    for learner in learners.iter().filter(|id| !members.learners.contains(id) && !voters.contains(id)) {
        change(ConfChangeType::AddLearnerNode, *learner);
    }
    for gone in members.all().into_iter().filter(|id| !requested.contains(id)) {
        change(ConfChangeType::RemoveNode, gone);
    }
    changes
}
