//! Cuts: mutually consistent states of all partitions, which are saved together.
//!
//! Each cut has a number. A log entry begins it in one or more partitions. Every message between partitions carries the
//! number of its sender's latest cut. A receiver that sees a higher number than its own begins that cut before it
//! accepts the message. Within a cut, every received message has therefore been sent, and every message in flight is
//! still in its sender's outbox.
//!
//! After K. M. Chandy and L. Lamport, "Distributed Snapshots: Determining Global States of Distributed Systems" (1985);
//! with messages that may overtake each other and are numbered, as T. H. Lai and T. H. Yang, "On Distributed Snapshots"
//! (1987).

use abide_model::command::{Body, Command};
use abide_model::id::Millis;
use abide_model::view::ReadError;
use abide_storage::Export;

use super::Partition;
use crate::{Output, PartitionError, SnapshotPoint};

/// The rows of a partition as of a point of its log.
pub struct Exported {
    /// The log position and members that the rows reflect.
    pub point: SnapshotPoint,
    /// Log time at that point.
    pub log_time: Millis,
    /// Chained hash of all writes up to that point.
    pub state_hash: u64,
    /// The cut of these rows, or 0 for none.
    pub cut: u64,
    pub rows: Export,
}

/// The cut numbers that a replica tracks in addition to the one in its tables.
#[derive(Default)]
pub(super) struct CutTracker {
    /// The highest cut observed.
    known: u64,
    /// The last one that this leadership has proposed.
    proposed: u64,
    /// The rows for the last cut, until the shell takes them.
    exported: Option<Exported>,
}

impl CutTracker {
    pub(super) fn observe(&mut self, number: u64) {
        self.known = self.known.max(number);
    }

    pub(super) fn observe_command(&mut self, command: &Command) {
        match &command.body {
            Some(Body::Deliver(delivery)) => self.observe(delivery.cut),
            Some(Body::OutboxAck(ack)) => self.observe(ack.cut),
            _ => {}
        }
    }

    /// Returns whether an entry is due although there is no command.
    pub(super) fn is_due(&self, begun: u64) -> bool {
        self.known > begun.max(self.proposed)
    }

    /// Returns the cut that the next entry begins, or 0 for none.
    pub(super) fn next(&mut self, begun: u64) -> u64 {
        if self.known <= begun {
            return 0;
        }
        self.proposed = self.known;
        self.known
    }

    /// Forgets the proposed cut, which may be lost because leadership changed or raft-rs rejected the proposal.
    pub(super) fn reset(&mut self) {
        self.proposed = 0;
    }

    pub(super) fn end_leadership(&mut self) {
        self.reset();
        self.exported = None;
    }
}

impl Partition {
    /// Exports the current rows for another thread. Returns `None` while an earlier export waits for its checkpoint.
    ///
    /// # Errors
    /// Any error is fatal for the process.
    pub fn export(&mut self) -> Result<Option<Exported>, PartitionError> {
        let was_sealed = self.overlay.is_sealed();
        let partition = self.settings.partition;
        let rows = self
            .overlay
            .export()
            .map_err(|error| PartitionError::State { partition, source: ReadError(error.to_string()) })?;
        if !was_sealed {
            self.retention.note_seal(self.applied.index);
        }
        Ok(rows.map(|rows| Exported {
            point: self.snapshot_point(),
            log_time: self.machine.log_time(),
            state_hash: self.applied.state_hash,
            cut: 0,
            rows,
        }))
    }

    /// Takes the rows that [`Output::Cut`] announced.
    pub fn take_cut(&mut self) -> Option<Exported> {
        self.cuts.exported.take()
    }

    #[must_use]
    pub fn last_cut(&self) -> u64 {
        self.applied.cut
    }

    /// Begins a cut before an entry is applied that names it.
    pub(super) fn begin_cut(&mut self, number: u64, leads: bool) -> Result<(), PartitionError> {
        if number <= self.applied.cut {
            return Ok(());
        }
        // Only the leader saves. If there is no room for another export, the cut lacks this partition, and the saver
        // requests the next cut.
        if leads && let Some(exported) = self.export()? {
            self.cuts.exported = Some(Exported { cut: number, ..exported });
            self.outputs.push_back(Output::Cut);
        }
        self.applied.cut = number;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cut_is_due_once_and_tags_entries_until_begun() {
        let mut cuts = CutTracker::default();
        assert_eq!((cuts.is_due(0), cuts.next(0)), (false, 0));
        cuts.observe(3);
        assert!(cuts.is_due(2) && !cuts.is_due(3));
        assert_eq!((cuts.next(2), cuts.is_due(2), cuts.next(2)), (3, false, 3));
        cuts.observe(1);
        assert_eq!(cuts.next(3), 0, "it has begun");
        cuts.reset();
        assert!(cuts.is_due(2), "the proposal may be lost");
    }
}
