//! Captures cuts for the archive: consistent states of all partitions. `abide_partition` describes the protocol.
//!
//! The node that begins a cut assigns the next number. The number spreads through status reports and messages between partitions.
//! It reaches all partitions of a node at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::id::PartitionId;
use abide_partition::Input;
use abide_storage::{LogStore, StateStore};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Driver, Exported, Fatal};

/// States of partitions that wait to be saved, the newest of each. Clones share them.
#[derive(Clone, Default)]
pub struct Unsaved(Arc<Inner>);

#[derive(Default)]
struct Inner {
    states: Mutex<BTreeMap<PartitionId, Arc<Exported>>>,
    arrived: Notify,
}

impl Unsaved {
    fn states(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Arc<Exported>>> {
        self.0.states.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A state is to be saved. An earlier one of the partition need not be any more.
    pub(super) fn put(&self, state: Arc<Exported>) {
        self.states().insert(state.partition, state);
        self.0.arrived.notify_one();
    }

    /// The next one to be saved.
    pub(crate) fn take(&self) -> Option<Arc<Exported>> {
        self.states().pop_first().map(|(_, state)| state)
    }

    /// It could not be saved now: it waits again, unless there is a newer one.
    pub(crate) fn put_back(&self, state: Arc<Exported>) {
        self.states().entry(state.partition).or_insert(state);
    }

    /// Forgets states for which `keep` does not hold.
    pub(crate) fn retain(&self, mut keep: impl FnMut(&Exported) -> bool) {
        self.states().retain(|_, state| keep(state));
    }

    /// Whether a state of the partition waits.
    pub(crate) fn has(&self, partition: PartitionId) -> bool {
        self.states().contains_key(&partition)
    }

    /// Returns when a state has come since the last time.
    pub(crate) async fn arrived(&self) {
        self.0.arrived.notified().await;
    }
}

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// A cut has begun in a partition that this node leads.
    pub(super) fn cut(&mut self, id: PartitionId) -> Result<(), Fatal> {
        let taken = self.slots.get_mut(&id).and_then(|slot| slot.partition.take_cut());
        let Some(taken) = taken else { return Ok(()) };
        let number = taken.cut;
        if let Some(unsaved) = &self.unsaved {
            unsaved.put(Arc::new(Exported::new(id, taken)));
        }
        self.hear_of_cut(number)
    }

    /// A cut has begun somewhere. All partitions of this node begin it before they take another command: what a client has
    /// seen of one of them, in the new state, it may tell another one.
    pub(super) fn hear_of_cut(&mut self, number: u64) -> Result<(), Fatal> {
        if number <= self.cluster.cut() {
            return Ok(());
        }
        self.cluster.note_cut(number);
        self.chores.status.next = Instant::now();
        for id in self.hosted() {
            self.handle(id, Input::Cut { number })?;
        }
        Ok(())
    }
}
