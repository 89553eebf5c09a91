//! Snapshots, which replace a prefix of the log with the state at its end (rule P7).
//!
//! The sender's shell offers an export of the tables. The receiver's shell loads the rows into an unused generation,
//! syncs them and passes in the message. One synced log write then resets the log and selects that generation. A crash
//! before this write leaves the old state, and a crash after it leaves the snapshot.

use abide_machine::Machine;
use abide_model::id::Millis;
use abide_model::table::Applied;
use abide_model::view::View as _;
use abide_storage::{LogPosition, LogReset, LogWrite};
use raft::{Ready, SnapshotStatus};

use super::Partition;
use super::persist::PendingWrite;
use crate::finished::FinishedFlows;
use crate::wire::{Kind, Message, SnapshotPoint};
use crate::{Output, PartitionError};

/// The generations of the state store that this replica uses.
pub(super) struct Generations {
    /// The generation of the tables.
    current: u8,
    /// The generation of the snapshot that raft-rs is about to install.
    restoring: Option<u8>,
}

impl Generations {
    pub(super) fn new(current: u8) -> Self {
        Self { current, restoring: None }
    }

    pub(super) fn current(&self) -> u8 {
        self.current
    }

    /// Selects the generation of an installed snapshot, and returns the one that is now unused.
    fn switch_to(&mut self, generation: u8) -> u8 {
        std::mem::replace(&mut self.current, generation)
    }
}

impl Partition {
    /// Returns the point of an export that is taken now.
    #[must_use]
    pub fn snapshot_point(&self) -> SnapshotPoint {
        SnapshotPoint { index: self.applied.index, term: self.applied.term, members: Some(self.members()) }
    }

    pub(super) fn snapshot_sent(&mut self, replica: u64, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raft.report_snapshot(replica, status);
    }

    /// Passes a snapshot to raft-rs, which decides whether to install it.
    pub(super) fn restore(&mut self, message: Message, generation: u8) {
        let point = message.snapshot.clone().unwrap_or_default();
        // A snapshot of committed entries is not installed, but still needs a response. The first acknowledgement may
        // have been lost, and the sender would retry forever.
        let is_known = point.index <= self.raft.raft.raft_log.committed;
        let is_valid = message.kind() == Kind::Snapshot
            && message.to == self.settings.replica
            && message.from != 0
            && message.term > 0
            && generation != self.generations.current
            && point.index > 0
            // raft-rs only compares with the commit index, but a snapshot must not roll back the tables either.
            && (point.index > self.applied.index || is_known)
            && point.has_member(self.settings.replica);
        if is_valid && let Some(message) = message.into_raft() {
            // A refused snapshot is not pending afterwards, which the next check detects.
            drop(self.raft.step(message));
        }
        if self.raft.snap().is_some() {
            self.generations.restoring = Some(generation);
        } else {
            self.outputs.push_back(Output::Discard { generation });
        }
    }

    /// Resets the log for a snapshot that raft-rs accepted.
    pub(super) fn begin_install(&mut self, ready: Ready) -> Result<(), PartitionError> {
        let metadata = ready.snapshot().get_metadata();
        let start = LogPosition { index: metadata.index, term: metadata.term };
        let generation = self.generations.restoring.take().ok_or_else(|| PartitionError::Consensus {
            partition: self.settings.partition,
            reason: "the snapshot to install has no rows".into(),
        })?;
        assert_ne!(generation, self.generations.current, "P7: a snapshot was loaded over the tables in use");
        let mut hard_state = self.raft.store().hard_state();
        hard_state.commit = hard_state.commit.max(start.index);
        let store = self.raft.mut_store();
        store.reset(start);
        store.set_hard_state(hard_state);
        store.offer(None);
        self.retention.cancel_trim();
        let write = LogWrite {
            partition: self.settings.partition.0,
            reset: Some(LogReset { start, generation }),
            owner: self.log.take_owner(),
            hard_state: Some(hard_state),
            ..LogWrite::default()
        };
        self.log.begin_write(PendingWrite::Snapshot { ready: Box::new(ready), generation });
        self.outputs.push_back(Output::Persist { write, sync: true });
        Ok(())
    }

    /// Switches the tables to the snapshot after the log reset is durable.
    pub(super) fn installed(&mut self, ready: Ready, generation: u8) -> Result<(), PartitionError> {
        let partition = self.settings.partition;
        let discard = self.generations.switch_to(generation);
        self.overlay.reopen(partition.0, generation);
        let row = self.overlay.get::<Applied>(&()).map_err(|source| PartitionError::State { partition, source })?;
        let start = self.raft.store().start();
        let applied = row.filter(|row| (row.index, row.term) == (start.index, start.term)).ok_or_else(|| {
            PartitionError::Consensus { partition, reason: format!("the snapshot's rows do not match {start:?}") }
        })?;
        self.machine = Machine::new(partition, self.settings.partitions, &applied);
        self.machine.set_expiry_pause(self.settings.expiry_pause_ms);
        self.machine.load_erasures(&self.overlay).map_err(|source| PartitionError::State { partition, source })?;
        self.now = self.now.max(Millis(applied.log_time));
        self.take_features(applied.entry_version);
        self.applied = applied;
        self.load_active_build()?;
        self.hashes.clear();
        // The skipped entries may have purged these flows or reused their ids.
        self.finished = FinishedFlows::new(self.settings.finished_bytes);
        // The cache lacks the results of the skipped entries, so it starts again at this index.
        if self.recent.take().is_some() {
            self.remember();
        }
        self.remember_results();
        let members = self.members();
        self.raft.mut_store().set_conf_state(members.to_raft());
        self.outputs.push_back(Output::Restored { index: start.index, discard });
        self.outputs.push_back(Output::MembersChanged(members));
        self.finish(ready)
    }
}
