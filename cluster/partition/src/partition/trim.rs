//! Checkpoints, and the trimming of the log that they allow (rules P4, P6).

use abide_storage::Checkpoint;
use raft::StateRole;

use super::Partition;

/// Maximum entries trimmed per write, so that other partitions do not stall.
const TRIM_ENTRIES_MAX: u64 = 16_384;

/// The positions that decide how much of the log stays.
#[derive(Default)]
pub(super) struct LogRetention {
    /// The index up to which the shell allows trimming, until the log is trimmed that far.
    allowed: Option<u64>,
    /// The index up to which no entry stays for followers.
    required: u64,
    /// The most bytes sent from any one export.
    state_sent: u64,
    /// The index that the sealed writes of the overlay reach.
    sealed_at: u64,
    /// The index that the checkpoint in flight reaches.
    writing: Option<u64>,
    /// The index of the last checkpoint that has ended.
    checkpointed: u64,
}

impl LogRetention {
    /// `checkpointed` is the applied index that the state store holds.
    pub(super) fn new(checkpointed: u64) -> Self {
        Self { checkpointed, ..Self::default() }
    }

    pub(super) fn require_trim(&mut self, through: u64) {
        self.required = self.required.max(through);
        self.allow_trim(through);
    }

    pub(super) fn allow_trim(&mut self, through: u64) {
        self.allowed = self.allowed.max(Some(through));
    }

    /// Drops the pending trim, because a snapshot replaces the log.
    pub(super) fn cancel_trim(&mut self) {
        self.allowed = None;
    }

    pub(super) fn note_state_sent(&mut self, bytes: u64) {
        self.state_sent = self.state_sent.max(bytes);
    }

    /// Records that an export has sealed the overlay's writes up to `index`.
    pub(super) fn note_seal(&mut self, index: u64) {
        self.sealed_at = index;
    }

    pub(super) fn end_leadership(&mut self) {
        self.state_sent = 0;
    }
}

impl Partition {
    /// Freezes the overlay and returns its writes with the index they reach. See [`abide_storage::Overlay::freeze`].
    pub fn begin_checkpoint(&mut self) -> Option<(Checkpoint, u64)> {
        // A sealed layer is written alone, so its checkpoint ends at the export and not at the applied index.
        let index = if self.overlay.is_sealed() { self.retention.sealed_at } else { self.applied.index };
        let checkpoint = self.overlay.freeze()?;
        self.retention.writing = Some(index);
        Some((checkpoint, index))
    }

    /// Drops the frozen writes once the state store has them.
    pub fn end_checkpoint(&mut self) {
        self.overlay.checkpointed();
        if let Some(index) = self.retention.writing.take() {
            self.retention.checkpointed = index;
        }
    }

    /// Trims the log in memory, and returns the index below which the next write may drop entries.
    pub(super) fn take_trim(&mut self) -> Option<u64> {
        let allowed = self.retention.allowed.take()?;
        let start = self.raft.store().start().index;
        let unneeded = self.needed_by_others().max(self.retention.required);
        let through = allowed.min(self.applied.index).min(unneeded).min(start + TRIM_ENTRIES_MAX);
        if through < allowed {
            // A later write trims the rest.
            self.retention.allowed = Some(allowed);
        }
        if through <= start {
            return None;
        }
        // After a crash, the entries after the checkpoint are the only copy of their changes.
        assert!(through <= self.retention.checkpointed, "P6: the log was trimmed past the last checkpoint");
        self.raft.mut_store().trim(through);
        Some(through + 1)
    }

    /// Returns the last index that no other replica will need soon. A tail stays for replicas that return or follow
    /// another leader. So do all entries that active followers lack, including those after a snapshot in flight.
    /// Trimming these would cause an endless series of snapshots.
    ///
    /// The retained log is limited to the size of the state sent plus the usual tail. A follower that lags further
    /// would never catch up.
    fn needed_by_others(&self) -> u64 {
        if self.is_alone() && self.applied.learners.is_empty() {
            return u64::MAX;
        }
        let log = self.raft.store();
        let tail = self.raft.raft.raft_log.last_index().saturating_sub(self.settings.tail_entries);
        let most = log.tail_of(self.settings.tail_bytes_max.saturating_add(self.retention.state_sent));
        let others = self.raft.raft.prs().iter().filter(|(replica, _)| **replica != self.settings.replica);
        // Only a leader updates the progress. Elsewhere, a replica that has joined stays active at index 0.
        let is_leader = self.raft.raft.state == StateRole::Leader;
        let active = others.filter(|(_, progress)| is_leader && progress.recent_active);
        let slowest = active.map(|(_, progress)| needed_by(progress, log.start().index)).min().unwrap_or(u64::MAX);
        let offered = log.offered().map_or(u64::MAX, |point| point.index);
        slowest.min(offered).max(most).min(tail)
    }
}

/// Returns the last index that a follower does not need. A follower before `log_start` resumes after its snapshot.
fn needed_by(progress: &raft::Progress, log_start: u64) -> u64 {
    if progress.matched >= log_start {
        progress.matched
    } else {
        progress.pending_snapshot.max(progress.next_idx.saturating_sub(1))
    }
}
