//! Checks raft's safety rules against the synced writes and the messages of all replicas.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::id::{NodeId, ReplicaId};
use abide_partition::{Kind, Members, Message};
use abide_storage::LogBatch;

use crate::violation::{Check, Invariant, check};

#[derive(Default)]
pub(crate) struct ConsensusChecker {
    /// The leader by partition and term.
    leaders: BTreeMap<(u32, u64), u64>,
    /// The chosen candidate by partition, term and voter.
    votes: BTreeMap<(u32, u64, u64), u64>,
    /// By machine and partition.
    synced: BTreeMap<(usize, u32), SyncedLog>,
    places: BTreeMap<u64, usize>,
    lost_nodes: BTreeSet<NodeId>,
}

#[derive(Default)]
struct SyncedLog {
    /// The highest index so far. It ignores truncations, because an acknowledgement may precede them.
    index: u64,
    /// The highest term of an entry so far.
    entry_term: u64,
    /// Terms with the candidates chosen in them.
    votes: BTreeSet<(u64, u64)>,
}

impl ConsensusChecker {
    pub(crate) fn synced(&mut self, place: usize, batch: &LogBatch) {
        for write in &batch.writes {
            let log = self.synced.entry((place, write.partition)).or_default();
            let last = write.entries.last().map(|entry| entry.index).or(write.reset.map(|reset| reset.start.index));
            log.index = log.index.max(last.unwrap_or(0));
            log.entry_term = log.entry_term.max(write.entries.last().map_or(0, |entry| entry.term));
            log.votes.extend(write.hard_state.map(|state| (state.term, state.vote)));
        }
    }

    pub(crate) fn lose(&mut self, node: NodeId) {
        self.lost_nodes.insert(node);
    }

    pub(crate) fn locate(&mut self, replica: u64, place: usize) {
        self.places.insert(replica, place);
    }

    pub(crate) fn leads(&mut self, partition: u32, term: u64, replica: u64) -> Check {
        let known = *self.leaders.entry((partition, term)).or_insert(replica);
        check(known == replica, Invariant::I10LogAgreement, || format!("p{partition} has two leaders in term {term}"))
    }

    /// Returns whether a majority of the voters has synced entries up to `index`.
    pub(crate) fn has_quorum(&self, partition: u32, index: u64, members: &Members) -> bool {
        let logs = members.voters.iter().filter_map(|voter| self.synced.get(&(*self.places.get(voter)?, partition)));
        2 * logs.filter(|log| log.index >= index).count() > members.voters.len()
    }

    pub(crate) fn sent(&mut self, place: usize, partition: u32, message: &Message) -> Check {
        let sender = ReplicaId::from_u64(message.from);
        let term = message.term;
        check(!self.lost_nodes.contains(&sender.node), Invariant::I12Amnesia, || {
            format!("p{partition}: {sender} sent a message after it lost its disks")
        })?;
        let log = self.synced.entry((place, partition)).or_default();
        let candidate = match message.kind() {
            Kind::Append | Kind::Heartbeat => return self.leads(partition, term, message.from),
            Kind::AppendResponse if !message.reject => {
                // A replica that hears two leaders before one write syncs only the entries that the second has left.
                // Its disk is then the same as if it had synced and acknowledged those of the first.
                let is_superseded = log.entry_term > term;
                return check(message.index <= log.index || is_superseded, Invariant::I1NoLostWork, || {
                    format!("p{partition}: {sender} acknowledged entry {} but synced {}", message.index, log.index)
                });
            }
            Kind::Vote => message.from,
            Kind::VoteResponse if !message.reject => message.to,
            _ => return Ok(()),
        };
        // A replica that handles several elections in one write syncs only the last. That term rules out another vote
        // in this one.
        let is_superseded = log.votes.last().is_some_and(|(synced, _)| *synced > term);
        check(is_superseded || log.votes.contains(&(term, candidate)), Invariant::I10LogAgreement, || {
            format!("p{partition}: {sender} sent an unsynced vote in term {term}")
        })?;
        let known = *self.votes.entry((partition, term, message.from)).or_insert(candidate);
        check(known == candidate, Invariant::I10LogAgreement, || {
            format!("p{partition}: {sender} voted twice in term {term}")
        })
    }
}
