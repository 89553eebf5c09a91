//! Applies committed entries.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use abide_machine::{Machine, Transition};
use abide_model::codec;
use abide_model::command::{Body, Entry as CommandEntry, Verb};
use abide_model::effect::Effect;
use abide_model::erasure::Erasure;
use abide_model::id::{Millis, PartitionId};
use abide_model::quota::Quotas;
use abide_model::table::{Applied, AppliedRow, Outbox, Table};
use abide_model::view::{View as _, Write, WriteOp};
use raft::eraftpb::{Entry, EntryType};
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use super::Partition;
use crate::recent::token_of;
use crate::shipping::ResendWindow;
use crate::{ChangedRows, ErasedShare, FeedRequest, Output, PartitionError, decode_entry, inputs};

/// Entries between recorded state hashes.
const HASH_EVERY: u64 = 64;
/// Number of recorded state hashes to keep.
const HASH_POINTS: usize = 64;
/// Bytes of writes that are hashed together. One long slice is cheaper than many short ones.
const HASHED_BYTES_MIN: usize = 2 << 10;
/// Capacity in bytes above which the buffers are freed after an entry.
const BUFFER_BYTES_MAX: usize = 32 << 10;

/// Memory that each entry reuses.
#[derive(Default)]
pub(super) struct ApplyBuffers {
    transition: Transition,
    hashed: Vec<u8>,
}

impl ApplyBuffers {
    fn is_large(&self) -> bool {
        let writes = self.transition.writes.capacity() * size_of::<Write>();
        let effects = self.transition.effects.capacity() * size_of::<Effect>();
        writes + effects + self.hashed.capacity() > BUFFER_BYTES_MAX
    }
}

impl Partition {
    pub(super) fn apply(&mut self, entries: Vec<Entry>) -> Result<(), PartitionError> {
        let log = &self.raft.raft.raft_log;
        let durable = log.committed.min(log.persisted);
        for entry in entries {
            assert!(entry.index <= durable, "P1: an entry was applied before it was committed and durable");
            // A restart replays from the applied index, so it must stand for exactly the entries up to it.
            assert_eq!(entry.index, self.applied.index + 1, "P4: an entry was skipped or applied twice");
            self.apply_entry(&entry)?;
            self.finish_leaving();
        }
        self.ship_again()?;
        let keep = self.settings.entry_cache_bytes;
        let applied = self.applied.index;
        self.raft.mut_store().evict(applied, keep);
        Ok(())
    }

    /// Serves the reader of changes to the invocations of [`Partition::inspection_view`]. Returns `None` if it missed
    /// any.
    pub fn feed(&mut self, request: FeedRequest) -> Option<ChangedRows> {
        self.finished.feed.serve(request)
    }

    pub(super) fn tick_shipping(&mut self) -> Result<(), PartitionError> {
        if self.leadership.is_some() {
            self.shipping.tick();
            self.ship_again()?;
        }
        Ok(())
    }

    /// Ships new messages and retransmits a window of unacknowledged ones. The target accepts messages only in order.
    fn ship_again(&mut self) -> Result<(), PartitionError> {
        let partition = self.settings.partition;
        for (to, first, last) in self.shipping.lost() {
            let shipping = &mut self.shipping;
            let mut window = ResendWindow::new(self.settings.bounds.window);
            let mut shipped = last;
            self.overlay
                .scan::<Outbox>(&(to, first), &(to, last.saturating_add(1)), &mut |(to, seq), message| {
                    let has_room = window.take(&message);
                    shipping.ship_again(to, seq, message);
                    shipped = seq;
                    if has_room { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })
                .map_err(|source| PartitionError::State { partition, source })?;
            shipping.shipped_again(to, shipped);
        }
        let outputs = &mut self.outputs;
        self.shipping.flush(partition, self.applied.cut, |output| outputs.push_back(output));
        Ok(())
    }

    fn apply_entry(&mut self, raft_entry: &Entry) -> Result<(), PartitionError> {
        let partition = self.settings.partition;
        // Effects come only from entries of the own term. `LeaderStart` finds the open work of earlier terms in the
        // tables.
        let leads = self.leadership.as_ref().is_some_and(|leadership| leadership.term == raft_entry.term);
        if raft_entry.get_entry_type() != EntryType::EntryNormal {
            self.apply_change(raft_entry)?;
        }
        let entry = self.commands_of(raft_entry, leads)?;
        // A committed entry proves that its level is in force, even if this node's meta replica lags.
        if let Some(&version) = raft_entry.data.first()
            && !entry.commands.is_empty()
        {
            self.applied.entry_version = self.applied.entry_version.max(version.into());
            if version > self.proposals.entry_version() {
                self.take_features(version.into());
            }
        }
        self.begin_cut(entry.cut, leads)?;
        self.machine.advance_time(Millis(entry.proposed_at));
        self.machine.set_version(raft_entry.data.first().copied().unwrap_or(codec::VERSION));
        self.machine.set_quotas(entry.quotas.unwrap_or(Quotas::IMPLIED));
        // Each hash includes the previous one, so equal hashes at an index imply equal writes up to it (invariant I9).
        let seed = self.applied.state_hash;
        // Most entries fit into one buffer, and a streaming hasher is costly to set up.
        let mut hasher = None;
        let mut buffers = std::mem::take(&mut self.buffers);
        let ApplyBuffers { transition, hashed } = &mut buffers;
        hashed.clear();
        hashed.extend_from_slice(&raft_entry.index.to_be_bytes());
        let commands = entry.commands.len();
        for command in entry.commands {
            match &command.body {
                Some(Body::OutboxAck(ack)) => self.shipping.acknowledged(PartitionId(ack.by), ack.up_to),
                Some(Body::LeaderStart(start)) if leads => self.on_own_start(start),
                Some(Body::Activate(row)) => self.active_build = row.clone(),
                Some(Body::Control(order)) if order.verb() == Verb::Purge => self.applied.last_purge = raft_entry.index,
                _ => {}
            }
            let token = token_of(&command);
            self.machine
                .apply_into(&self.overlay, command, transition)
                .map_err(|source| PartitionError::State { partition, source })?;
            for write in &transition.writes {
                put_hashed(hashed, write);
            }
            if hashed.len() >= HASHED_BYTES_MIN {
                hasher.get_or_insert_with(|| Xxh3::with_seed(seed)).update(hashed);
                hashed.clear();
            }
            self.finished
                .take(&self.overlay, transition, self.machine.log_time())
                .map_err(|source| PartitionError::State { partition, source })?;
            self.finished.feed.record(&transition.writes);
            if let Some(changed) = &mut self.changed {
                super::changes::record(changed, &transition.writes);
                super::changes::record_ended_runs(changed, &transition.effects);
            }
            if leads {
                inputs::attach(&self.overlay, transition, commands)
                    .map_err(|source| PartitionError::State { partition, source })?;
            }
            self.overlay.apply(transition.writes.drain(..));
            if let Some(recent) = &mut self.recent {
                recent.observe(raft_entry.index, token, &transition.effects);
            }
            if !leads {
                if self.observes {
                    let is_observed = |effect: &mut Effect| {
                        matches!(effect, Effect::Notify { .. } | Effect::Appended { .. } | Effect::Abort { .. })
                    };
                    self.outputs.extend(transition.effects.extract_if(.., is_observed).map(Output::Observed));
                }
                transition
                    .effects
                    .retain(|effect| matches!(effect, Effect::ErasureBegan { .. } | Effect::Erased { .. }));
            }
            transition.effects.drain(..).for_each(|effect| self.emit(effect));
        }
        self.applied.state_hash = match &mut hasher {
            Some(hasher) => {
                hasher.update(hashed);
                hasher.digest()
            }
            None => xxh3_64_with_seed(hashed, seed),
        };
        transition.unstored.clear();
        if !buffers.is_large() {
            self.buffers = buffers;
        }
        if leads {
            self.proposals.count_applied(commands);
        }
        self.applied.index = raft_entry.index;
        self.applied.term = raft_entry.term;
        copy_position(&self.machine, &mut self.applied);
        // The position is a row like any other, so a checkpoint stores it atomically with the changes (rule P4).
        self.overlay
            .apply([Write { key: Applied::encode_key(&()), op: WriteOp::Put(Applied::encode_value(&self.applied)) }]);
        if raft_entry.index.is_multiple_of(HASH_EVERY) {
            note(&mut self.hashes, raft_entry.index, self.applied.state_hash);
        }
        self.outputs.push_back(Output::Applied { index: raft_entry.index, commands });
        Ok(())
    }

    /// Returns the commands in an entry.
    fn commands_of(&mut self, raft_entry: &Entry, leads: bool) -> Result<CommandEntry, PartitionError> {
        let malformed = |reason: String| PartitionError::Entry {
            partition: self.settings.partition,
            index: raft_entry.index,
            reason,
        };
        if raft_entry.get_entry_type() != EntryType::EntryNormal || raft_entry.data.is_empty() {
            return Ok(CommandEntry::default());
        }
        // Reuse this leader's own proposal: a different entry at the same index would have another term.
        if leads && let Some(entry) = self.proposals.take_proposed(raft_entry) {
            return Ok(entry);
        }
        decode_entry(&raft_entry.data).map_err(|error| malformed(error.to_string()))
    }

    /// Handles shipping, timer and erasure effects, and outputs the others.
    #[inline]
    fn emit(&mut self, effect: Effect) {
        match effect {
            Effect::Ship { to, seq, message } => self.shipping.ship(to, seq, message),
            Effect::ShipStored { to, first, last } => self.shipping.ship_stored(to, first, last),
            Effect::Acknowledge { to, up_to } => self.shipping.acknowledge(to, up_to),
            Effect::TimerSet { due } => {
                if let Some(leadership) = &mut self.leadership {
                    leadership.next_timer = Some(leadership.next_timer.map_or(due, |next| next.min(due)));
                }
            }
            Effect::ErasureBegan { erasure } => self.outputs.push_back(Output::ErasureBegan(erasure)),
            Effect::Erased { erasure } => {
                let Erasure { id, keys, .. } = *erasure;
                self.finished.erase(&keys);
                let share =
                    ErasedShare { partition: self.settings.partition, id, keys, log_time: self.machine.log_time() };
                self.outputs.push_back(Output::Erased(Box::new(share)));
            }
            other => self.outputs.push_back(Output::Effect(other)),
        }
    }
}

fn note(hashes: &mut VecDeque<(u64, u64)>, index: u64, hash: u64) {
    hashes.push_back((index, hash));
    if hashes.len() > HASH_POINTS {
        hashes.pop_front();
    }
}

/// Copies the numbers that the machine keeps outside of the tables.
#[inline]
pub(crate) fn copy_position(machine: &Machine, applied: &mut AppliedRow) {
    applied.log_time = machine.log_time().0;
    applied.leader_term = machine.leader_term();
    applied.last_incarnation = machine.last_incarnation();
    applied.forgotten_version = machine.forgotten_version();
    applied.listed = machine.listed();
}

/// Appends `write` to the input of the state hash.
#[inline]
pub(crate) fn put_hashed(hashed: &mut Vec<u8>, write: &Write) {
    hashed.extend_from_slice(&(write.key.len() as u64).to_be_bytes());
    write.key.append_to(hashed);
    match &write.op {
        WriteOp::Put(value) | WriteOp::Insert(value) => {
            hashed.extend_from_slice(&(value.len() as u64 + 1).to_be_bytes());
            hashed.extend_from_slice(value);
        }
        WriteOp::Delete => hashed.extend_from_slice(&[0; 8]),
    }
}
