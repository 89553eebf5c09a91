//! Disk faults: writes with unknown outcome, power loss, and the canaries of both stores.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::command::{Body, ScheduleAction};
use abide_model::table::{
    Claims, Completions, Direction, Entries, Expiries, IndexRows, Letters, LimitQueues, Mailboxes, Objects, Permits,
    Promises, Sequences, Table,
};
use abide_storage::{
    CommitOutcome, LogBatch, LogEntry, LogStore as _, MemLog, MemState, StateStore as _, StateWrite, StorageError,
};
use prost::Message as _;

use crate::canary::Canary;
use crate::consensus::ConsensusChecker;
use crate::history::commands;
use crate::rng::Rng;
use crate::scenario::Scenario;

/// The bytes of partition and generation at the start of every key.
const PREFIX: usize = 2;

pub(super) struct FaultyDisks {
    scenario: Scenario,
    rng: Rng,
    /// Machines whose current process has received a write error.
    failed: BTreeSet<usize>,
    /// Each machine's log batches since its last sync.
    unsynced: BTreeMap<usize, Vec<LogBatch>>,
}

impl FaultyDisks {
    pub(super) fn new(scenario: Scenario) -> Self {
        Self { scenario, rng: Rng::stream(scenario.seed, "disks"), failed: BTreeSet::new(), unsynced: BTreeMap::new() }
    }

    pub(super) fn stop_faults(&mut self) {
        self.scenario.log_failure = 0;
        self.scenario.state_failure = 0;
    }

    pub(super) fn has_failed(&self, place: usize) -> bool {
        self.failed.contains(&place)
    }

    /// A failed write reaches the disk without a sync, so the following crash either keeps or tears it.
    pub(super) fn write_log(
        &mut self,
        place: usize,
        log: &mut MemLog,
        batch: &LogBatch,
        consensus: &mut ConsensusChecker,
    ) -> Result<(), StorageError> {
        let fails = self.rng.chance(self.scenario.log_failure);
        let mut batch = LogBatch { writes: batch.writes.clone(), sync: batch.sync && !fails };
        match self.scenario.canary {
            Some(Canary::SkipFsync) => log.lie_about_sync(true),
            Some(Canary::SendBeforePersist) if place > 0 && self.rng.chance(1_000) => batch.sync = false,
            Some(Canary::CutLog) => {
                for write in &mut batch.writes {
                    write.trim_below = write.hard_state.map(|state| state.commit.saturating_sub(8));
                }
            }
            Some(Canary::FireTwice) => {
                batch.writes.iter_mut().flat_map(|write| &mut write.entries).for_each(repeat_runs)
            }
            _ => {}
        }
        log.commit(&batch)?;
        let unsynced = self.unsynced.entry(place).or_default();
        let syncs = batch.sync;
        unsynced.push(batch);
        if syncs {
            unsynced.drain(..).for_each(|batch| consensus.synced(place, &batch));
        }
        if fails {
            self.failed.insert(place);
            return Err(StorageError::Indeterminate { store: "log", reason: "injected".into() });
        }
        Ok(())
    }

    pub(super) fn write_state(
        &mut self,
        place: usize,
        state: &MemState,
        mut batch: Vec<StateWrite>,
    ) -> Result<(), StorageError> {
        match self.scenario.canary {
            Some(Canary::TrimUndurable) => state.lie_about_sync(true),
            Some(Canary::DropTaken) => {
                batch.retain(|(key, _)| !key[PREFIX..].starts_with(&[Sequences::TAG, Direction::Taken as u8]))
            }
            Some(Canary::DropCompletions) => batch.retain(|write| !puts::<Completions>(write)),
            Some(Canary::DropPromises) => batch.retain(|write| !puts::<Promises>(write)),
            Some(Canary::DropExpiries) => batch.retain(|write| !puts::<Expiries>(write)),
            Some(Canary::DropLetters) => batch.retain(|write| !puts::<Letters>(write)),
            Some(Canary::SwapFifo) => swap_neighbours::<Mailboxes>(&mut batch),
            Some(Canary::SwapWaiters) => swap_neighbours::<LimitQueues>(&mut batch),
            Some(Canary::LoseReleases) => {
                batch.retain(|(key, value)| value.is_some() || key.get(PREFIX) != Some(&Permits::TAG))
            }
            Some(Canary::DropEntries) => batch.retain(|write| !puts::<Entries>(write)),
            Some(Canary::KeepClaims) => batch.retain(|write| !deletes::<Claims>(write)),
            Some(Canary::ExpirySkipsIndex) => keep_index_rows_of_removed_carts(&mut batch),
            // The first rows that a joining node stores are those of its snapshots.
            Some(Canary::PartialSnapshot) if place > 0 && state.writes() < 3 => {
                batch.retain(|write| !puts::<Objects>(write))
            }
            _ => {}
        }
        if self.rng.chance(self.scenario.state_failure) {
            self.failed.insert(place);
            state.fail_next_commit(self.rng.pick(&[CommitOutcome::Present, CommitOutcome::Absent]));
        }
        state.write(batch)
    }

    /// Keeps a random prefix of each store's unsynced batches. Returns the number of lost batches.
    pub(super) fn crash(
        &mut self,
        place: usize,
        log: &mut MemLog,
        state: &MemState,
        consensus: &mut ConsensusChecker,
    ) -> u64 {
        let log_kept = self.rng.index(log.unsynced() + 1);
        let state_kept = self.rng.index(state.unsynced() + 1);
        let lost = log.unsynced() - log_kept + state.unsynced() - state_kept;
        for batch in self.unsynced.remove(&place).unwrap_or_default().iter().take(log_kept) {
            consensus.synced(place, batch);
        }
        log.crash(log_kept);
        state.crash(state_kept);
        self.failed.remove(&place);
        lost as u64
    }
}

fn puts<T: Table>((key, value): &StateWrite) -> bool {
    value.is_some() && key.get(PREFIX) == Some(&T::TAG)
}

fn deletes<T: Table>((key, value): &StateWrite) -> bool {
    value.is_none() && key.get(PREFIX) == Some(&T::TAG)
}

fn keep_index_rows_of_removed_carts(batch: &mut Vec<StateWrite>) {
    let removed = batch.iter().filter(|write| deletes::<Objects>(write));
    let objects = removed.filter_map(|(key, _)| Objects::decode_key(&key[PREFIX..]).ok());
    let carts: Vec<_> = objects.filter(|object| object.service == "Cart").collect();
    let is_of_cart = |(key, _): &StateWrite| carts.iter().any(|cart| key.ends_with(cart.key.as_bytes()));
    batch.retain(|write| !(deletes::<IndexRows>(write) && is_of_cart(write)));
}

/// Swaps two adjacent rows of one queue.
fn swap_neighbours<T: Table>(batch: &mut [StateWrite]) {
    // The position is the last eight bytes of the key.
    let queue = |write: &StateWrite| puts::<T>(write).then(|| write.0[..write.0.len() - 8].to_vec());
    let found = batch.windows(2).position(|pair| queue(&pair[0]).is_some() && queue(&pair[0]) == queue(&pair[1]));
    if let Some([first, second]) = found.map(|at| &mut batch[at..at + 2]) {
        std::mem::swap(&mut first.1, &mut second.1);
    }
}

/// Duplicates the runs of every schedule that fires in `entry`.
fn repeat_runs(entry: &mut LogEntry) {
    let Some(mut decoded) = commands(entry) else { return };
    for command in &mut decoded.commands {
        if let Some(Body::Schedule(order)) = &mut command.body
            && let Some(ScheduleAction::Fire(fire)) = &mut order.action
        {
            fire.runs.extend_from_within(..);
        }
    }
    // The first byte is the format version.
    entry.data = [&entry.data[..1], &decoded.encode_to_vec()].concat().into();
}
