//! The figures of a replica for metrics and operators.

use raft::StateRole;

use super::Partition;
use crate::{FollowerProgress, Stats};

impl Partition {
    #[must_use]
    pub fn stats(&self) -> Stats {
        let raft = &self.raft.raft;
        let log = &raft.raft_log;
        let progress = if raft.state == StateRole::Leader { self.progress() } else { Vec::new() };
        Stats {
            term: raft.term,
            leading: self.leading().is_some(),
            leader: self.election.leader(),
            first: self.raft.store().start().index + 1,
            last: log.last_index(),
            committed: log.committed,
            applied: self.applied.index,
            state_hash: self.applied.state_hash,
            log_time: self.machine.log_time(),
            timers_from: self.machine.timers_from(),
            overlay_bytes: self.overlay.bytes(),
            pending: self.proposals.pending(),
            unacknowledged: self.shipping.unacknowledged(),
            members: self.members(),
            progress,
        }
    }

    fn progress(&self) -> Vec<FollowerProgress> {
        let mut all: Vec<FollowerProgress> = self
            .raft
            .raft
            .prs()
            .iter()
            .filter(|(replica, _)| **replica != self.settings.replica)
            .map(|(replica, progress)| FollowerProgress {
                replica: *replica,
                matched: progress.matched,
                active: progress.recent_active || self.election.has_responded(*replica),
                snapshot: progress.state == raft::ProgressState::Snapshot,
            })
            .collect();
        all.sort_unstable_by_key(|progress| progress.replica);
        all
    }
}
