//! Exports partition snapshots to other nodes and imports theirs, both in the background.
//!
//! Each sending or loading task holds one end of a channel, and the driver polls the other end on every tick. The driver
//! therefore notices when a task ends for any reason, and stops waiting for it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use abide_model::id::{Millis, PartitionId, ReplicaId};
use abide_partition::{Input, Message, SnapshotPoint};
use abide_storage::{Export, GENERATIONS, LogStore, StateStore};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::rule::Rule;
use super::{Driver, Fatal};
use crate::clock;

/// How long an export is kept for the next follower that needs one. It holds back space in the state store and entries of
/// the log.
const EXPORT_TIME: Duration = Duration::from_secs(30);

/// The rows of a partition as of a point of its log.
pub(crate) struct Exported {
    /// The partition.
    pub(crate) partition: PartitionId,
    /// The log position that the rows reflect.
    pub(crate) point: SnapshotPoint,
    /// Log time at that point.
    pub(crate) log_time: Millis,
    /// Chained hash of all writes up to that point.
    pub(crate) state_hash: u64,
    /// The cut for which it was taken; 0 when it is for another node.
    pub(crate) cut: u64,
    /// When it was taken, by the system's clock.
    pub(crate) taken_at: Millis,
    /// The rows, for one reader at a time.
    pub(crate) rows: Mutex<Export>,
    /// Bytes of rows that were read so far, by all readers.
    pub(crate) bytes_read: AtomicU64,
}

impl Exported {
    pub(super) fn new(partition: PartitionId, taken: abide_partition::Exported) -> Self {
        let abide_partition::Exported { point, log_time, state_hash, cut, rows } = taken;
        let (taken_at, rows, bytes_read) = (clock::wall(), Mutex::new(rows), AtomicU64::new(0));
        Self { partition, point, log_time, state_hash, cut, taken_at, rows, bytes_read }
    }
}

/// A snapshot on its way to another node.
pub struct Sending {
    /// The message that goes with the rows.
    pub(crate) message: Message,
    /// The rows.
    pub(crate) exported: Arc<Exported>,
    /// Hears whether it has arrived. Dropped without a word, it has not.
    pub(crate) arrived: oneshot::Sender<bool>,
}

/// Sends a snapshot.
pub(crate) type Sender = Arc<dyn Fn(Sending) + Send + Sync>;

/// Where rows of a snapshot are to be loaded.
pub(crate) struct Load {
    /// The unused generation to load into.
    pub(crate) generation: u8,
    /// The store.
    pub(crate) store: Arc<dyn StateStore>,
    /// Reports that the snapshot's rows are synced. The loading task holds it, and dropping it removes the rows.
    pub(crate) loaded: oneshot::Sender<Loaded>,
}

/// A snapshot whose rows are there.
pub(crate) struct Loaded {
    /// The message that came with it.
    pub(crate) message: Box<Message>,
    /// Hears when the replica has it. Dropped when it is of no use.
    pub(crate) installed: oneshot::Sender<()>,
}

/// Snapshots of other nodes that are being loaded, one for each partition at most.
#[derive(Default)]
pub(super) struct Restores(BTreeMap<PartitionId, Restore>);

struct Restore {
    generation: u8,
    step: Step,
}

enum Step {
    /// A task is writing its rows.
    Loading(oneshot::Receiver<Loaded>),
    /// The replica was asked to install the snapshot and always responds. The sender notifies the loading task.
    Installing(oneshot::Sender<()>),
}

/// Exports of one replica.
#[derive(Default)]
pub(super) struct Exports {
    /// Another node needs one.
    wanted: bool,
    offered: Option<(Arc<Exported>, Instant)>,
    /// Those on their way to other nodes.
    under_way: Vec<UnderWay>,
}

/// A snapshot that a task sends.
struct UnderWay {
    to: u64,
    exported: Arc<Exported>,
    arrived: oneshot::Receiver<bool>,
}

impl Exports {
    /// A follower has nothing to send.
    pub(super) fn clear(&mut self) {
        self.wanted = false;
        self.offered = None;
        self.under_way.clear();
    }

    /// The replicas whose snapshot has arrived, or will not, since the last time.
    fn take_sent(&mut self) -> Vec<(u64, bool)> {
        let mut sent = Vec::new();
        self.under_way.retain_mut(|UnderWay { to, arrived, .. }| {
            let arrived = match arrived.try_recv() {
                Ok(arrived) => arrived,
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Closed) => false,
            };
            sent.push((*to, arrived));
            false
        });
        sent
    }
}

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// A follower needs the state.
    pub(super) fn want_export(&mut self, id: PartitionId) {
        let always = self.keeps(Rule::StatesAreNew);
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.exports.wanted = always || slot.exports.offered.is_none();
        }
    }

    /// Takes the exports that other nodes need. One that has to wait for a checkpoint is taken later.
    pub(super) fn take_exports(&mut self) -> Result<(), Fatal> {
        for id in self.hosted() {
            if let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.exports.wanted)
                && let Some(taken) = slot.partition.export()?
            {
                let exported = Arc::new(Exported::new(id, taken));
                let point = exported.point.clone();
                slot.exports.wanted = false;
                slot.exports.offered = Some((exported, Instant::now()));
                self.handle(id, Input::Offer(point))?;
            }
        }
        Ok(())
    }

    /// Drops exports that have been idle for too long.
    pub(super) fn expire_exports(&mut self) -> Result<(), Fatal> {
        for id in self.hosted() {
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            let old = slot
                .exports
                .offered
                .as_ref()
                .is_some_and(|(exported, used)| used.elapsed() > EXPORT_TIME && Arc::strong_count(exported) == 1);
            if old {
                slot.exports.offered = None;
                self.handle(id, Input::Withdraw)?;
            }
        }
        Ok(())
    }

    /// Sends what was offered to a follower.
    pub(super) fn send_snapshot(&mut self, id: PartitionId, message: Message) -> Result<(), Fatal> {
        let replica = message.to;
        if let (Some(sender), Some(slot)) = (&self.snapshots, self.slots.get_mut(&id))
            && let Some((exported, used)) = &mut slot.exports.offered
            && Some(&exported.point) == message.snapshot.as_ref()
        {
            *used = Instant::now();
            tracing::info!(partition = %id, to = %ReplicaId::from_u64(replica), "sending a snapshot");
            let (arrived, sent) = oneshot::channel();
            sender(Sending { message, exported: Arc::clone(exported), arrived });
            slot.exports.under_way.push(UnderWay { to: replica, exported: Arc::clone(exported), arrived: sent });
            return Ok(());
        }
        // The offered snapshot is unavailable, so the replica must request a new one.
        if self.slots.get(&id).is_some_and(|slot| slot.exports.offered.is_none()) {
            self.handle(id, Input::Withdraw)?;
        }
        self.handle(id, Input::SnapshotSent { replica, arrived: false })
    }

    /// Looks what became of the snapshots that are being sent and loaded. Called every tick.
    pub(super) fn look_after_snapshots(&mut self) -> Result<(), Fatal> {
        for id in self.hosted() {
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            let read = slot.exports.under_way.iter().map(|it| it.exported.bytes_read.load(Ordering::Relaxed)).max();
            let Some(bytes) = read else { continue };
            let sent = slot.exports.take_sent();
            if self.keeps(Rule::LogsWait) {
                self.handle(id, Input::StateSent { bytes })?;
            }
            for (replica, arrived) in sent {
                self.handle(id, Input::SnapshotSent { replica, arrived })?;
            }
        }
        for id in self.restores.0.keys().copied().collect::<Vec<_>>() {
            self.look_after_restore(id)?;
        }
        Ok(())
    }

    /// Hands a snapshot whose rows are there to its replica, and removes the rows of one that was cut off.
    fn look_after_restore(&mut self, id: PartitionId) -> Result<(), Fatal> {
        let Some(Restore { generation, step: Step::Loading(loaded) }) = self.restores.0.get_mut(&id) else {
            return Ok(());
        };
        let generation = *generation;
        match loaded.try_recv() {
            Ok(Loaded { message, installed }) if self.slots.contains_key(&id) => {
                self.restores.0.insert(id, Restore { generation, step: Step::Installing(installed) });
                self.handle(id, Input::Restore { message, generation })
            }
            Err(TryRecvError::Empty) => Ok(()),
            Err(TryRecvError::Closed) if !self.keeps(Rule::LoadsEnd) => Ok(()),
            Ok(_) | Err(TryRecvError::Closed) => {
                self.discard(id, generation);
                Ok(())
            }
        }
    }

    /// Where the rows of a snapshot for a replica are to be loaded; `None` when they are of no use, or while another one is
    /// being loaded or removed.
    pub(super) fn begin_restore(&mut self, id: PartitionId, replica: ReplicaId) -> Result<Option<Load>, Fatal> {
        // A replica that the quorum needs must catch up, or not even a purge could commit.
        let is_full = id != PartitionId::META
            && self.cluster.space().is_low()
            && self.slots.get(&id).is_none_or(|slot| self.cluster.full_voter(&slot.partition.members()).is_none());
        if is_full || !self.host_replica(id, replica)? || self.restores.0.contains_key(&id) {
            return Ok(None);
        }
        let Some(slot) = self.slots.get(&id) else { return Ok(None) };
        let generation = (slot.partition.generation() + 1) % GENERATIONS;
        if self.sweeper.is_sweeping(id, generation) {
            return Ok(None);
        }
        let (loaded, receiver) = oneshot::channel();
        self.restores.0.insert(id, Restore { generation, step: Step::Loading(receiver) });
        let store: Arc<dyn StateStore> = Arc::clone(&self.state) as Arc<dyn StateStore>;
        Ok(Some(Load { generation, store, loaded }))
    }

    /// A snapshot was installed.
    pub(super) fn restored(&mut self, id: PartitionId, old: u8) {
        if let Some(Restore { step: Step::Installing(installed), .. }) = self.restores.0.remove(&id) {
            // The loading task may have ended.
            let _ = installed.send(());
        }
        self.meta_changed |= id == PartitionId::META;
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.durable = slot.partition.applied_index();
            (slot.last_checkpoint, slot.commands) = (Instant::now(), 0);
            self.cluster.note_applied(id, slot.durable);
        }
        self.note_copy(id);
        self.sweeper.sweep(id, old);
    }

    /// A snapshot that was being loaded is of no use.
    pub(super) fn discard(&mut self, id: PartitionId, generation: u8) {
        self.restores.0.remove(&id);
        self.sweeper.sweep(id, generation);
    }

    /// The replica is gone that was to take a snapshot. One whose rows are still being written is looked after as before.
    pub(super) fn forget_restore(&mut self, id: PartitionId) {
        if let Some(Restore { generation, step: Step::Installing(_) }) = self.restores.0.get(&id) {
            self.discard(id, *generation);
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_storage::{MemState, Overlay};

    use super::*;

    /// A notice that was lost left a follower waiting for a snapshot until leadership changed.
    #[test]
    fn a_task_that_ends_without_a_word_has_not_sent_its_snapshot() {
        let rows = Overlay::new(0, Arc::new(MemState::new())).export().unwrap().unwrap();
        let taken = abide_partition::Exported {
            point: SnapshotPoint::default(),
            log_time: Millis(0),
            state_hash: 0,
            cut: 0,
            rows,
        };
        let exported = Arc::new(Exported::new(PartitionId(0), taken));
        let mut exports = Exports::default();
        let mut tasks: Vec<_> = (1..=3)
            .map(|to| {
                let (task, arrived) = oneshot::channel();
                exports.under_way.push(UnderWay { to, exported: Arc::clone(&exported), arrived });
                task
            })
            .collect();
        assert_eq!(exports.take_sent(), []);
        tasks.remove(0).send(true).unwrap();
        drop(tasks.remove(0));
        assert_eq!(exports.take_sent(), [(1, true), (2, false)]);
        assert_eq!((exports.take_sent(), exports.under_way.len()), (vec![], 1));
    }
}
