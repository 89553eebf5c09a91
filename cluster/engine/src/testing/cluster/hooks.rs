//! Hooks through which `tests/sim` observes the nodes and injects faults into their disks and frames. Not a stable API.

use std::ops::ControlFlow;
use std::sync::{Arc, PoisonError};

pub use abide_host::containment::KnownHolds;
use abide_model::codec;
use abide_model::command::Command;
use abide_model::effect::Effect;
use abide_model::id::{NodeId, PartitionId};
use abide_partition::{Message, Partition};
pub use abide_sdk::host::observer;
use abide_snapshot::{SnapshotKind, SnapshotMeta};
use abide_storage::{
    ExportedRows, LogBatch, LogEntry, LogStore, MemLog, MemState, RecoveredLog, StateSnapshot, StateStore, StateWrite,
    StorageError,
};
use bytes::Bytes;

use super::network::FRAME_BYTES_MAX;
use crate::cluster::wire::{Frame, Proposal, RaftMessage};
use crate::driver::{Fatal, Unsaved};
use crate::engine::Engine;

/// The default methods describe a cluster without injected faults. `place` is the index of a machine.
pub trait ClusterHooks: Send + Sync {
    fn write_log(&self, _place: usize, log: &mut MemLog, batch: &LogBatch) -> Result<(), StorageError> {
        log.commit(batch)
    }

    fn write_state(&self, _place: usize, state: &MemState, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        state.write(batch)
    }

    /// Decides which unsynced writes survive the end of a process.
    fn crash(&self, _place: usize, log: &mut MemLog, state: &MemState) {
        log.crash(0);
        state.crash(0);
    }

    /// Inspects an outgoing frame. Returns whether it changed `frame`.
    fn send(&self, _place: usize, _to: NodeId, _frame: &mut FrameContents) -> bool {
        false
    }

    fn effect(&self, _place: usize, _effect: &Effect) {}

    /// Called after each pass of a driver, including one that failed.
    fn after_pass(&self, _place: usize, _log: &MemLog, _replicas: &[(PartitionId, &Partition)]) {}

    /// Receives the holds that a node obeys, after each pass of a driver.
    fn holds(&self, _place: usize, _holds: &KnownHolds) {}

    /// Called each time before a machine's handlers are polled.
    fn before_handlers(&self, _place: usize) {}

    /// Receives a state that a leader captured for a cut.
    fn captured(&self, _meta: SnapshotMeta, _rows: ExportedRows) {}

    fn exited(&self, _place: usize, _error: &Fatal) {}
}

/// Returns whether the node reads `partition` from its own replica. Other inspections block a thread, and so virtual time.
pub fn has_replica(engine: &Engine, partition: PartitionId) -> bool {
    engine.reader().reads_locally(partition)
}

pub(super) struct NoHooks;

impl ClusterHooks for NoHooks {}

/// The editable parts of a frame. Messages and commands come with their partition's number.
#[non_exhaustive]
pub struct FrameContents {
    pub messages: Vec<(u32, Message)>,
    pub commands: Vec<(u32, Command)>,
    /// The cut number in the sender's status, or 0 if the frame has no status.
    pub cut: u64,
}

/// The hooks, bound to one machine.
#[derive(Clone)]
pub(super) struct MachineHooks {
    pub(super) hooks: Arc<dyn ClusterHooks>,
    pub(super) place: usize,
}

impl MachineHooks {
    /// Passes a frame to the hooks. Returns `None` if a message would be too large without the compression of
    /// its entries. The simulator's data shrinks to less than half, but a user's data may not shrink at all.
    pub(super) fn edit_frame(&self, to: NodeId, bytes: Bytes) -> Option<Bytes> {
        let mut frame: Frame = codec::decode("a frame", &bytes).expect("this build encoded the frame");
        let mut contents = FrameContents {
            messages: frame.letters.drain(..).filter_map(|it| Some((it.partition, it.message?))).collect(),
            commands: frame.proposals.drain(..).filter_map(|it| Some((it.partition, it.command?))).collect(),
            cut: frame.status.as_ref().map_or(0, |status| status.cut),
        };
        let is_edited = self.hooks.send(self.place, to, &mut contents);
        if contents.messages.iter().any(|(_, message)| message.data_bytes() > FRAME_BYTES_MAX) {
            return None;
        }
        if !is_edited {
            return Some(bytes);
        }

        for (partition, message) in contents.messages {
            frame.letters.push(RaftMessage { partition, message: Some(message) });
        }
        for (partition, command) in contents.commands {
            frame.proposals.push(Proposal { partition, command: Some(command) });
        }
        if let Some(status) = &mut frame.status {
            status.cut = contents.cut;
        }
        Some(codec::encode(&frame))
    }

    /// Passes the captured states of all partitions except meta to the hooks.
    pub(super) fn report_cuts(&self, node: NodeId, unsaved: &Unsaved) {
        for state in std::iter::from_fn(|| unsaved.take()).filter(|state| state.partition != PartitionId::META) {
            let meta = SnapshotMeta {
                kind: SnapshotKind::Partition,
                partition: state.partition,
                index: state.point.index,
                term: state.point.term,
                log_time: state.log_time,
                state_hash: state.state_hash,
                node_id: node.0.into(),
                features: codec::features(),
                created_at: state.taken_at,
                cut: state.cut,
                founded_at: 0,
            };
            let rows = state.rows.lock().unwrap_or_else(PoisonError::into_inner).page(None, usize::MAX);
            self.hooks.captured(meta, rows.expect("an export of an in-memory store is readable"));
        }
    }
}

pub(super) struct HookedLog(pub(super) MemLog, pub(super) MachineHooks);

impl LogStore for HookedLog {
    fn recover(&mut self, partition: u32) -> Result<RecoveredLog, StorageError> {
        self.0.recover(partition)
    }

    fn entries(&self, partition: u32, low: u64, high: u64, max_bytes: u64) -> Result<Vec<LogEntry>, StorageError> {
        self.0.entries(partition, low, high, max_bytes)
    }

    fn commit(&mut self, batch: &LogBatch) -> Result<(), StorageError> {
        self.1.hooks.write_log(self.1.place, &mut self.0, batch)
    }
}

pub struct HookedState(pub(super) MemState, pub(super) MachineHooks);

impl StateStore for HookedState {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.0.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.0.scan(from, to, visit)
    }

    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
        self.0.snapshot()
    }

    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        self.1.hooks.write_state(self.1.place, &self.0, batch)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.0.sync()
    }
}
