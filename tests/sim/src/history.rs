//! The committed logs of all groups, their state hashes, and the model that interprets them.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_model::command::Entry;
use abide_model::effect::Effect;
use abide_model::id::{Millis, PartitionId};
use abide_partition::{Input, Partition, PartitionSettings};
use abide_storage::{EntryKind, HardState, LogEntry, LogPosition, MemState, Overlay, RecoveredLog};

use crate::model::Model;
use crate::rng::fold;
use crate::violation::{Check, Invariant, check, stopped};

/// The first replica of every group.
pub(crate) const FOUNDER: u64 = 1;
/// A replica that is a member of no group.
const OBSERVER: u64 = 1_000;

pub(crate) struct CommitHistory {
    pub(crate) model: Model,
    pub(crate) feeds_model: bool,
    pub(crate) partition_count: u32,
    /// A hash of all entries in the order of their commits.
    pub(crate) trace_hash: u64,
    logs: BTreeMap<PartitionId, Vec<LogEntry>>,
    hashes: BTreeMap<(PartitionId, u64), u64>,
}

impl CommitHistory {
    pub(crate) fn new(partition_count: u32) -> Self {
        let model = Model::new(partition_count);
        Self {
            model,
            feeds_model: true,
            partition_count,
            trace_hash: 0,
            logs: BTreeMap::new(),
            hashes: BTreeMap::new(),
        }
    }

    pub(crate) fn entries(&self, id: PartitionId) -> &[LogEntry] {
        self.logs.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn last_index(&self, id: PartitionId) -> u64 {
        self.entries(id).len() as u64
    }

    /// Records that a replica applied `entry`.
    pub(crate) fn applied(&mut self, id: PartitionId, entry: &LogEntry) -> Check {
        let log = self.logs.entry(id).or_default();
        let index = entry.index;
        if let Some(known) = log.get(index as usize - 1) {
            return check(known == entry, Invariant::I10LogAgreement, || {
                format!("{id}: committed entry {index} of term {} was replaced in term {}", known.term, entry.term)
            });
        }
        check(log.len() as u64 + 1 == index, Invariant::I10LogAgreement, || {
            format!("{id}: entry {index} was committed after entry {}", log.len())
        })?;
        log.push(entry.clone());
        self.trace_hash = fold(self.trace_hash, &entry.data);
        let Some(entry) = commands(entry).filter(|_| id != PartitionId::META) else { return Ok(()) };
        tracing::debug!(partition = %id, index, ?entry, "committed");
        if self.feeds_model { self.model.apply(id.0, entry) } else { Ok(()) }
    }

    pub(crate) fn check_hash(&mut self, id: PartitionId, index: u64, hash: u64) -> Check {
        let known = *self.hashes.entry((id, index)).or_insert(hash);
        check(known == hash, Invariant::I9Determinism, || {
            format!("{id}: index {index} has the hashes {known:016x} and {hash:016x}")
        })
    }

    /// Checks that a leader's effect follows from committed entries. No correct clock shows more than `latest`.
    pub(crate) fn check_effect(&self, effect: &Effect, latest: Millis) -> Check {
        match effect {
            Effect::Accepted { invocation, .. } => self.model.check_accepted(*invocation),
            Effect::Completed { invocation, outcome, .. } => self.model.check_outcome(*invocation, outcome),
            Effect::TimerFired { due, at } => check(due <= at && *due <= latest, Invariant::I13Timers, || {
                format!("a timer due at {due} fired at log time {at}, with clocks up to {latest}")
            }),
            _ => Ok(()),
        }
    }

    /// Applies the log up to `index` to empty tables, and checks the resulting hash.
    pub(crate) fn replay(&mut self, id: PartitionId, index: u64) -> Check<Partition> {
        let entries: Vec<_> = self.entries(id).iter().take_while(|entry| entry.index <= index).cloned().collect();
        let hard_state = HardState { term: entries.last().map_or(0, |entry| entry.term), vote: FOUNDER, commit: index };
        let log = RecoveredLog { start: LogPosition::default(), hard_state, entries, ..RecoveredLog::default() };
        let single = PartitionSettings::single(id, self.partition_count);
        let settings = PartitionSettings { replica: OBSERVER, bootstrap_voters: vec![FOUNDER], ..single };
        let mut replica =
            Partition::open(settings, log, Overlay::new(id.0, Arc::new(MemState::new()))).map_err(stopped)?;
        replica.handle(Input::Tick, Millis(0)).map_err(stopped)?;
        while replica.poll_output().map_err(stopped)?.is_some() {}
        let stats = replica.stats();
        check(stats.applied == index, Invariant::I9Determinism, || {
            format!("{id}: a replay applied {} of {index} entries", stats.applied)
        })?;
        self.check_hash(id, index, stats.state_hash)?;
        Ok(replica)
    }
}

/// Decodes an entry. Returns `None` for raft's own entries.
pub(crate) fn commands(entry: &LogEntry) -> Option<Entry> {
    (entry.kind == EntryKind::Normal && !entry.data.is_empty())
        .then(|| abide_partition::decode_entry(&entry.data).expect("this build encoded the entry"))
}

#[cfg(test)]
mod tests;
