//! Linearizable reads: each sees all writes acknowledged before it began.
//!
//! The leader asks a quorum whether it still leads, and the read waits until the commit index of that moment is applied
//! (ReadIndex). Leases are not used: they count ticks, and a stopped process does not tick (row B.10).

use std::collections::{BTreeMap, VecDeque};

use raft::ReadState;

use super::Partition;
use crate::Output;

#[derive(Default)]
pub(super) struct Reads {
    /// Contexts of confirmed reads, by the index they wait for. raft-rs confirms reads in any order (row B.11).
    confirmed: BTreeMap<u64, Vec<u64>>,
}

impl Reads {
    /// Queues the reads for which a quorum has confirmed the leader.
    pub(super) fn confirm(&mut self, states: Vec<ReadState>) {
        for state in states {
            if let Ok(context) = state.request_ctx.as_slice().try_into() {
                self.confirmed.entry(state.index).or_default().push(u64::from_be_bytes(context));
            }
        }
    }

    /// Announces the reads that the tables can answer at the index `applied`.
    pub(super) fn release(&mut self, applied: u64, outputs: &mut VecDeque<Output>) {
        while let Some(first) = self.confirmed.first_entry()
            && *first.key() <= applied
        {
            for context in first.remove() {
                outputs.push_back(Output::ReadReady { context });
            }
        }
    }

    /// Drops all reads without answering them.
    pub(super) fn clear(&mut self) {
        self.confirmed.clear();
    }
}

impl Partition {
    /// raft-rs silently drops reads until the leader commits in its term (row B.6). The shell retries after
    /// [`Output::Leading`].
    pub(super) fn read(&mut self, context: u64) {
        if self.leadership.as_ref().is_some_and(|leadership| !leadership.is_started()) {
            return;
        }
        self.raft.read_index(context.to_be_bytes().to_vec());
    }
}
