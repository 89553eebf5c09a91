//! Captures cuts for the archive: consistent states of all partitions. `abide_partition` describes the protocol.
//!
//! The node that begins a cut assigns the next number. The number spreads through status reports and messages between
//! partitions. It reaches all partitions of a node at once, because each driver reads the node's number before every
//! proposal.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_model::erasure::KeySelection;
use abide_model::id::PartitionId;
use tokio::sync::Notify;

use super::Peers;
use crate::driver::fatal::Fatal;
use crate::driver::replicas::{FinishedExport, Replicas};

/// The newest state of each partition that awaits its upload. Clones share the queue.
#[derive(Clone, Default)]
pub struct Unsaved(Arc<Inner>);

#[derive(Default)]
struct Inner {
    states: Mutex<BTreeMap<PartitionId, Arc<FinishedExport>>>,
    arrived: Notify,
}

impl Unsaved {
    fn states(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Arc<FinishedExport>>> {
        self.0.states.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a state and replaces the partition's earlier one.
    pub(super) fn put(&self, state: Arc<FinishedExport>) {
        self.states().insert(state.partition, state);
        self.0.arrived.notify_one();
    }

    pub(crate) fn take(&self) -> Option<Arc<FinishedExport>> {
        self.states().pop_first().map(|(_, state)| state)
    }

    /// Requeues a state after a failed upload, unless a newer one has arrived.
    pub(crate) fn put_back(&self, state: Arc<FinishedExport>) {
        self.states().entry(state.partition).or_insert(state);
    }

    pub(crate) fn retain(&self, mut keep: impl FnMut(&FinishedExport) -> bool) {
        self.states().retain(|_, state| keep(state));
    }

    pub(crate) fn has(&self, partition: PartitionId) -> bool {
        self.states().contains_key(&partition)
    }

    /// Waits until a state has arrived since the last call.
    pub(crate) async fn arrived(&self) {
        self.0.arrived.notified().await;
    }
}

impl Peers {
    /// Passes an erasure to the archive, if the node has one.
    pub(crate) fn record_erasure(&self, id: &[u8], keys: &KeySelection) {
        if let Some(erasures) = self.cluster.unsaved_erasures() {
            erasures.add(id, keys);
        }
    }

    /// Passes the state that a local leader captured to the archive.
    pub(crate) fn on_cut(&mut self, id: PartitionId, replicas: &mut Replicas) -> Result<(), Fatal> {
        let Some(state) = replicas.take_cut(id) else { return Ok(()) };
        let number = state.cut;
        if let Some(unsaved) = &self.unsaved {
            unsaved.put(Arc::new(state));
        }
        self.join_cut(number, replicas)
    }

    /// Begins a cut in all local partitions before their next command. Otherwise a client could read one partition
    /// after the cut and write the result to another before it.
    pub(crate) fn join_cut(&mut self, number: u64, replicas: &mut Replicas) -> Result<(), Fatal> {
        if number <= self.cluster.cut() {
            return Ok(());
        }
        self.cluster.note_cut(number);
        self.make_status_due();
        replicas.follow_node()
    }
}
