//! The writes and reads of the log. One write is in flight at a time, and raft-rs continues only once it is durable
//! (rule P1).

use abide_storage::{HardState, LogEntry, LogWrite, Owner};
use raft::{GetEntriesContext, Ready, StateRole};

use super::Partition;
use crate::{Output, PartitionError, raft_log};

/// The requests to the shell's log store.
pub(super) struct LogRequests {
    in_flight: Option<PendingWrite>,
    /// This replica's id, until the log records it as the owner.
    unowned: Option<u64>,
    /// Whether an [`crate::Input::Probe`] waits for its write.
    is_probed: bool,
    /// The context of the fetch in flight.
    fetching: Option<GetEntriesContext>,
}

/// The log write in flight.
pub(super) enum PendingWrite {
    /// The write of a `Ready`, whose processing resumes when the write is durable (rule P1).
    Ready(Box<Ready>),
    /// The write of a `Ready` that installs the snapshot loaded into `generation`.
    Snapshot { ready: Box<Ready>, generation: u8 },
    /// A write that belongs to no `Ready`.
    Rest,
}

impl LogRequests {
    pub(super) fn new(unowned: Option<u64>) -> Self {
        Self { in_flight: None, unowned, is_probed: false, fetching: None }
    }

    pub(super) fn begin_write(&mut self, write: PendingWrite) {
        // `Input::Persisted` does not name its write, so a second one would be reported as durable too early.
        assert!(self.in_flight.is_none(), "P1: a write began while another was in flight");
        self.in_flight = Some(write);
    }

    pub(super) fn request_probe(&mut self) {
        self.is_probed = true;
    }

    /// Returns the owner for the log's first write.
    pub(super) fn take_owner(&mut self) -> Option<Owner> {
        self.unowned.take().map(|replica| Owner { replica, removed: false })
    }
}

impl Partition {
    /// Returns whether a write is in flight. Inputs for raft wait until it is durable.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.log.in_flight.is_some()
    }

    pub(super) fn process_ready(&mut self) -> Result<(), PartitionError> {
        let mut ready = self.raft.ready();
        if let Some(state) = ready.ss() {
            self.change_role(state.raft_state, state.leader_id);
        }
        self.reads.confirm(ready.take_read_states());
        // Only a leader has messages here, and may send them before its write is durable (rule P1).
        let messages = ready.take_messages();
        assert!(
            messages.is_empty() || self.raft.raft.state == StateRole::Leader,
            "P1: a follower sent before its write"
        );
        self.send(messages);
        let sync = ready.must_sync();
        let entries = ready.take_entries();
        if let Some(hard_state) = ready.hs() {
            let hard_state = raft_log::from_raft_hard_state(hard_state);
            assert_keeps_promises(self.raft.store().hard_state(), hard_state);
            self.raft.mut_store().set_hard_state(hard_state);
        }
        if ready.snapshot().get_metadata().index > 0 {
            return self.begin_install(ready);
        }
        self.raft.mut_store().append(&entries);
        let committed = ready.take_committed_entries();
        if sync || !entries.is_empty() {
            let write = LogWrite {
                partition: self.settings.partition.0,
                reset: None,
                owner: self.log.take_owner(),
                entries: entries.iter().map(raft_log::from_raft).collect(),
                hard_state: Some(self.raft.store().hard_state()),
                trim_below: self.take_trim(),
            };
            self.log.begin_write(PendingWrite::Ready(Box::new(ready)));
            // Committed entries are already durable, so their callers need not wait for this write.
            self.apply(committed)?;
            self.outputs.push_back(Output::Persist { write, sync });
            Ok(())
        } else {
            // Only the commit index moved. It can wait for the next write (rules P4, P5).
            self.apply(committed)?;
            self.finish(ready)
        }
    }

    pub(super) fn persisted(&mut self) -> Result<(), PartitionError> {
        match self.log.in_flight.take() {
            Some(PendingWrite::Ready(ready)) => self.finish(*ready),
            Some(PendingWrite::Snapshot { ready, generation }) => self.installed(*ready, generation),
            Some(PendingWrite::Rest) => {
                self.membership.release_messages(&mut self.outputs);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Completes a `Ready` whose write is durable, or that needed none.
    pub(super) fn finish(&mut self, mut ready: Ready) -> Result<(), PartitionError> {
        // Votes and acknowledgements promise that their state survives a crash, so they leave only now (rule P1).
        let messages = ready.take_persisted_messages();
        self.send(messages);
        let mut light = self.raft.advance_append(ready);
        if let Some(commit) = light.commit_index() {
            let mut hard_state = self.raft.store().hard_state();
            hard_state.commit = commit;
            self.raft.mut_store().set_hard_state(hard_state);
        }
        let messages = light.take_messages();
        self.send(messages);
        let committed = light.take_committed_entries();
        self.apply(committed)?;
        self.raft.advance_apply_to(self.applied.index);
        self.reads.release(self.applied.index, &mut self.outputs);
        Ok(())
    }

    /// Issues a write without entries, for a trim, a membership change or a probe.
    ///
    /// The commit index is normally persisted with the next entry. But a restarted replica takes its members from the
    /// entries it knows to be committed, so it could wait for votes from removed members.
    pub(super) fn write_rest(&mut self) {
        let trim_below = self.take_trim();
        let saves_members = self.membership.take_unsaved();
        let is_probe = std::mem::take(&mut self.log.is_probed);
        let sync = saves_members || is_probe;
        if sync || trim_below.is_some() {
            let hard_state = sync.then(|| self.raft.store().hard_state());
            let partition = self.settings.partition.0;
            let write = LogWrite { partition, hard_state, trim_below, ..LogWrite::default() };
            self.log.begin_write(PendingWrite::Rest);
            self.outputs.push_back(Output::Persist { write, sync });
        }
    }

    /// Requests the entries or snapshot that raft-rs could not read.
    pub(super) fn request_missing(&mut self) {
        let missing = self.raft.store().take_missing();
        if missing.snapshot {
            self.outputs.push_back(Output::SnapshotWanted);
        }
        if let Some(fetch) = missing.entries {
            self.log.fetching = Some(fetch.context);
            self.outputs.push_back(Output::Fetch { low: fetch.low, high: fetch.high, max_bytes: fetch.max_bytes });
        }
    }

    pub(super) fn fetched(&mut self, entries: Vec<LogEntry>) {
        let Some(context) = self.log.fetching.take() else { return };
        self.raft.mut_store().set_page(entries);
        self.raft.on_entries_fetched(context);
        // The page serves this request only, because a later append or trim could outdate it.
        self.raft.mut_store().set_page(Vec::new());
    }
}

/// Panics if storing `next` would take back a term or a vote that other replicas may have seen (invariant I10).
fn assert_keeps_promises(stored: HardState, next: HardState) {
    assert!(next.term >= stored.term, "I10: the term decreased from {stored:?} to {next:?}");
    let has_voted = next.term == stored.term && stored.vote != raft::INVALID_ID;
    assert!(!has_voted || next.vote == stored.vote, "I10: the vote changed from {stored:?} to {next:?}");
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTED: HardState = HardState { term: 3, vote: 2, commit: 5 };

    #[test]
    #[should_panic(expected = "I10: the vote changed")]
    fn second_vote_in_a_term_panics() {
        assert_keeps_promises(VOTED, HardState { vote: 1, ..VOTED });
    }

    #[test]
    #[should_panic(expected = "I10: the term decreased")]
    fn lower_term_panics() {
        assert_keeps_promises(VOTED, HardState { term: 2, ..VOTED });
    }
}
