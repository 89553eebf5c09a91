//! Exports partition snapshots to other nodes and imports theirs, both in the background.
//!
//! Each sending or loading task holds one end of a channel, and the driver polls the other end on every tick. The
//! driver therefore notices when a task ends for any reason, and stops waiting for it.

#[cfg(feature = "testing")]
mod faults;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use abide_model::id::{Millis, PartitionId, ReplicaId};
use abide_partition::{Input, Message, SnapshotPoint};
use abide_storage::{Export, GENERATIONS, StateStore};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::Replicas;
use crate::clock;
use crate::driver::fatal::Fatal;

/// Time that an idle export stays available for other followers. It pins rows in the state store and entries in the
/// log.
const EXPORT_TIME: Duration = Duration::from_secs(30);

/// The rows of a partition as of a point of its log.
pub(crate) struct FinishedExport {
    pub(crate) partition: PartitionId,
    /// The log position that the rows reflect.
    pub(crate) point: SnapshotPoint,
    /// Log time at that point.
    pub(crate) log_time: Millis,
    /// Chained hash of all writes up to that point.
    pub(crate) state_hash: u64,
    /// The number of its cut, or 0 for a snapshot for another node.
    pub(crate) cut: u64,
    /// The wall-clock time of the export.
    pub(crate) taken_at: Millis,
    /// The rows, for one reader at a time.
    pub(crate) rows: Mutex<Export>,
    /// Bytes of rows that were read so far, by all readers.
    pub(crate) bytes_read: AtomicU64,
}

impl FinishedExport {
    pub(super) fn new(partition: PartitionId, taken: abide_partition::Exported) -> Self {
        let abide_partition::Exported { point, log_time, state_hash, cut, rows } = taken;
        let taken_at = clock::wall();
        let rows = Mutex::new(rows);
        let bytes_read = AtomicU64::new(0);
        Self { partition, point, log_time, state_hash, cut, taken_at, rows, bytes_read }
    }
}

/// A snapshot to send to another node.
pub struct Sending {
    pub(crate) message: Message,
    pub(crate) exported: Arc<FinishedExport>,
    /// Reports whether the snapshot arrived. Dropping it counts as a failure.
    pub(crate) arrived: oneshot::Sender<bool>,
}

pub(crate) type SnapshotSender = Arc<dyn Fn(Sending) + Send + Sync>;

/// The destination for a snapshot's rows.
pub(crate) struct Load {
    /// The unused generation to load into.
    pub(crate) generation: u8,
    pub(crate) store: Arc<dyn StateStore>,
    /// Reports that the snapshot's rows are synced. The loading task holds it, and dropping it removes the rows.
    pub(crate) loaded: oneshot::Sender<Loaded>,
}

/// A snapshot whose rows are synced.
pub(crate) struct Loaded {
    pub(crate) message: Box<Message>,
    /// Completes when the replica has installed the snapshot. It is dropped on a refusal.
    pub(crate) installed: oneshot::Sender<()>,
}

/// Incoming snapshots, at most one per partition.
#[derive(Default)]
pub(super) struct Restores(BTreeMap<PartitionId, IncomingSnapshot>);

impl Restores {
    pub(super) fn contains(&self, id: PartitionId) -> bool {
        self.0.contains_key(&id)
    }
}

struct IncomingSnapshot {
    generation: u8,
    phase: RestorePhase,
}

enum RestorePhase {
    /// A task is writing its rows.
    Loading(oneshot::Receiver<Loaded>),
    /// The replica was asked to install the snapshot and always responds. The sender notifies the loading task.
    Installing(oneshot::Sender<()>),
}

/// Exports of one replica.
#[derive(Default)]
pub(super) struct Exports {
    /// Whether a follower needs a new export.
    wanted: bool,
    offered: Option<OfferedExport>,
    in_flight: Vec<OutgoingSnapshot>,
}

struct OfferedExport {
    exported: Arc<FinishedExport>,
    used_at: Instant,
}

struct OutgoingSnapshot {
    to: u64,
    exported: Arc<FinishedExport>,
    arrived: oneshot::Receiver<bool>,
}

impl Exports {
    pub(super) fn clear(&mut self) {
        self.wanted = false;
        self.offered = None;
        self.in_flight.clear();
    }

    /// Drops the offered export if it precedes `index`, and returns whether it did.
    pub(super) fn withdraw_before(&mut self, index: u64) -> bool {
        self.offered.take_if(|offered| offered.exported.point.index < index).is_some()
    }

    pub(super) fn is_sending_before(&self, index: u64) -> bool {
        self.in_flight.iter().any(|snapshot| snapshot.exported.point.index < index)
    }

    /// Removes the finished transfers. Returns each receiver and whether its snapshot arrived.
    fn take_sent(&mut self) -> Vec<(u64, bool)> {
        let mut sent = Vec::new();
        self.in_flight.retain_mut(|OutgoingSnapshot { to, arrived, .. }| {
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

impl Replicas {
    pub(crate) fn request_export(&mut self, id: PartitionId) {
        if let Some(local) = self.open.get_mut(&id) {
            local.exports.wanted = true;
        }
    }

    /// Takes the requested exports. An export that must wait for a checkpoint stays requested.
    pub(crate) fn take_exports(&mut self) -> Result<(), Fatal> {
        for (&id, local) in &mut self.open {
            if local.exports.wanted
                && let Some(taken) = local.partition.export()?
            {
                let exported = Arc::new(FinishedExport::new(id, taken));
                let point = exported.point.clone();
                local.exports.wanted = false;
                local.exports.offered = Some(OfferedExport { exported, used_at: Instant::now() });
                local.handle(Input::Offer(point))?;
            }
        }
        Ok(())
    }

    /// Takes the state that a replica captured for a cut.
    pub(crate) fn take_cut(&mut self, id: PartitionId) -> Option<FinishedExport> {
        Some(FinishedExport::new(id, self.open.get_mut(&id)?.partition.take_cut()?))
    }

    /// Drops exports that have been idle for too long.
    pub(crate) fn expire_exports(&mut self) -> Result<(), Fatal> {
        for local in self.open.values_mut() {
            let is_idle = local.exports.offered.as_ref().is_some_and(|offered| {
                // Each transfer holds a reference, and a large one may outlast the time.
                let is_being_sent = Arc::strong_count(&offered.exported) > 1;
                !is_being_sent && offered.used_at.elapsed() > EXPORT_TIME
            });
            if is_idle {
                local.exports.offered = None;
                local.handle(Input::Withdraw)?;
            }
        }
        Ok(())
    }

    /// Sends the offered export to a follower.
    pub(crate) fn send_snapshot(&mut self, id: PartitionId, message: Message) -> Result<(), Fatal> {
        let replica = message.to;
        if let (Some(sender), Some(local)) = (&self.snapshot_sender, self.open.get_mut(&id))
            && let Some(OfferedExport { exported, used_at }) = &mut local.exports.offered
            && Some(&exported.point) == message.snapshot.as_ref()
        {
            *used_at = Instant::now();
            tracing::info!(partition = %id, to = %ReplicaId::from_u64(replica), "sending a snapshot");
            let (arrived, sent) = oneshot::channel();
            sender(Sending { message, exported: Arc::clone(exported), arrived });
            local.exports.in_flight.push(OutgoingSnapshot {
                to: replica,
                exported: Arc::clone(exported),
                arrived: sent,
            });
            return Ok(());
        }
        // The offered snapshot is unavailable, so the replica must request a new one.
        if self.open.get(&id).is_some_and(|local| local.exports.offered.is_none()) {
            self.handle(id, Input::Withdraw)?;
        }
        self.handle(id, Input::SnapshotSent { replica, arrived: false })
    }

    /// Checks the tasks that send and load snapshots.
    pub(crate) fn poll_snapshots(&mut self) -> Result<(), Fatal> {
        for local in self.open.values_mut() {
            let read = local.exports.in_flight.iter().map(|it| it.exported.bytes_read.load(Ordering::Relaxed)).max();
            let Some(bytes) = read else { continue };
            let sent = local.exports.take_sent();
            local.handle(Input::StateSent { bytes })?;
            for (replica, arrived) in sent {
                local.handle(Input::SnapshotSent { replica, arrived })?;
            }
        }
        for id in self.restores.0.keys().copied().collect::<Vec<_>>() {
            self.poll_restore(id)?;
        }
        Ok(self.sweeper.check_store()?)
    }

    /// Passes a loaded snapshot to its replica, or sweeps the rows of an interrupted load.
    fn poll_restore(&mut self, id: PartitionId) -> Result<(), Fatal> {
        let Some(IncomingSnapshot { generation, phase: RestorePhase::Loading(loaded) }) = self.restores.0.get_mut(&id)
        else {
            return Ok(());
        };
        let generation = *generation;
        match loaded.try_recv() {
            Ok(Loaded { message, installed }) if self.open.contains_key(&id) => {
                self.restores.0.insert(id, IncomingSnapshot { generation, phase: RestorePhase::Installing(installed) });
                self.handle(id, Input::Restore { message, generation })
            }
            Err(TryRecvError::Empty) => Ok(()),
            Ok(_) | Err(TryRecvError::Closed) => {
                self.discard(id, generation);
                Ok(())
            }
        }
    }

    pub(crate) fn has_room_for_snapshot(&self, id: PartitionId) -> bool {
        // A replica that the quorum needs must catch up, or not even a purge could commit.
        id == PartitionId::META
            || !self.cluster.space().is_low()
            || self.get(id).is_some_and(|partition| self.cluster.full_voter(&partition.members()).is_some())
    }

    /// Returns the destination for a snapshot's rows, or `None` while another snapshot is being loaded or swept.
    pub(crate) fn begin_restore(&mut self, id: PartitionId) -> Option<Load> {
        let generation = (self.get(id)?.generation() + 1) % GENERATIONS;
        if self.restores.0.contains_key(&id) || self.sweeper.is_sweeping(id, generation) {
            return None;
        }
        let (loaded, receiver) = oneshot::channel();
        self.restores.0.insert(id, IncomingSnapshot { generation, phase: RestorePhase::Loading(receiver) });
        let store = Arc::clone(&self.state);
        Some(Load { generation, store, loaded })
    }

    /// Completes the installation of a snapshot and sweeps the `old` generation.
    pub(crate) fn on_restored(&mut self, id: PartitionId, index: u64, old: u8) {
        tracing::info!(partition = %id, index, "snapshot installed");
        if let Some(IncomingSnapshot { phase: RestorePhase::Installing(installed), .. }) = self.restores.0.remove(&id) {
            // The loading task may have ended.
            let _ = installed.send(());
        }
        self.meta_changed |= id == PartitionId::META;
        if let Some(local) = self.open.get_mut(&id) {
            local.durable = local.partition.applied_index();
            local.last_checkpoint = Instant::now();
            local.commands = 0;
            self.cluster.note_applied(id, local.durable);
        }
        self.cluster.watched().reset(id);
        self.note_copy(id);
        self.sweep_unused(id, old);
    }

    pub(crate) fn on_snapshot_refused(&mut self, id: PartitionId, generation: u8) {
        tracing::warn!(partition = %id, "snapshot discarded: the replica is ahead of it or not among its members");
        self.discard(id, generation);
    }

    fn discard(&mut self, id: PartitionId, generation: u8) {
        self.restores.0.remove(&id);
        self.sweep_unused(id, generation);
    }

    fn sweep_unused(&mut self, id: PartitionId, generation: u8) {
        let is_in_use = self.get(id).is_some_and(|partition| partition.generation() == generation);
        assert!(!is_in_use, "P7: a sweep would delete the current tables of {id}");
        self.sweeper.sweep(id, generation);
    }

    /// Discards the snapshot that a removed replica was installing. A load in progress is discarded when it ends.
    pub(super) fn cancel_install(&mut self, id: PartitionId) {
        if let Some(IncomingSnapshot { generation, phase: RestorePhase::Installing(_) }) = self.restores.0.get(&id) {
            self.discard(id, *generation);
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_storage::{MemState, Overlay};

    use super::*;

    /// A follower would otherwise wait for its snapshot until the leader changes.
    #[test]
    fn dropped_sending_task_counts_as_a_failure() {
        let rows = Overlay::new(0, Arc::new(MemState::new())).export().unwrap().unwrap();
        let taken = abide_partition::Exported {
            point: SnapshotPoint::default(),
            log_time: Millis(0),
            state_hash: 0,
            cut: 0,
            rows,
        };
        let exported = Arc::new(FinishedExport::new(PartitionId(0), taken));
        let mut exports = Exports::default();
        let mut tasks: Vec<_> = (1..=3)
            .map(|to| {
                let (task, arrived) = oneshot::channel();
                exports.in_flight.push(OutgoingSnapshot { to, exported: Arc::clone(&exported), arrived });
                task
            })
            .collect();
        assert_eq!(exports.take_sent(), []);
        tasks.remove(0).send(true).unwrap();
        drop(tasks.remove(0));
        assert_eq!(exports.take_sent(), [(1, true), (2, false)]);
        assert_eq!((exports.take_sent(), exports.in_flight.len()), (vec![], 1));
    }
}
