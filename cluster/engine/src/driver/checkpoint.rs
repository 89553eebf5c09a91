//! Checkpoints: a thread writes and syncs the frozen overlays. The log may be trimmed only afterwards (rule P6).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use abide_model::id::PartitionId;
use abide_partition::Input;
use abide_storage::{Checkpoint, LogStore, StateStore, StorageError};
use crossbeam_channel::{Receiver, Sender};
use tokio::time::Instant;

use super::{Driver, Fatal, Slot, Writers};

/// Commands applied between two checkpoints, across all partitions. After a crash a node replays at most twice this number: the
/// commands of the checkpoint in flight and those since it began.
const REPLAY_COMMANDS_SOFT_MAX: usize = 32_768;

/// Time for the checkpoint thread to report an error after the store has begun to refuse reads.
const REPORT_TIME: Duration = Duration::from_millis(100);

/// Writes checkpoints to the state store, each atomically, and syncs them together.
type WriteOut = Arc<dyn Fn(&[&Checkpoint]) -> Result<(), StorageError> + Send + Sync>;

/// The driver's handle to the checkpoint writer.
pub(super) struct Checkpoints {
    way: CheckpointWorker,
    done: Receiver<Done>,
    write: WriteOut,
}

enum CheckpointWorker {
    Thread {
        jobs: Sender<Job>,
        thread: JoinHandle<()>,
    },
    InPlace {
        report: Sender<Done>,
    },
    /// Everything was written out.
    Finished,
}

struct Job {
    partition: PartitionId,
    /// The generation of the rows.
    generation: u8,
    through: u64,
    checkpoint: Checkpoint,
}

/// A checkpoint that was written, or was not.
pub(super) struct Done {
    partition: PartitionId,
    generation: u8,
    through: u64,
    elapsed: Duration,
    result: Result<(), StorageError>,
}

impl Checkpoints {
    /// Begins to write to `state`.
    pub(super) fn start<S: StateStore>(state: Arc<S>, writers: Writers) -> Self {
        // Each partition has at most one job in flight, which bounds both queues.
        let (report, done) = crossbeam_channel::unbounded::<Done>();
        let write: WriteOut = Arc::new(move |checkpoints| {
            for checkpoint in checkpoints {
                state.write(checkpoint.writes())?;
            }
            state.sync()
        });
        let way = match writers {
            Writers::InPlace => CheckpointWorker::InPlace { report },
            Writers::Threads => {
                let (jobs, queue) = crossbeam_channel::unbounded::<Job>();
                let run = Arc::clone(&write);
                let thread = std::thread::Builder::new()
                    .name("abide-checkpoint".into())
                    .spawn(move || work_off(&queue, &report, &run))
                    .expect("the system can start a thread");
                CheckpointWorker::Thread { jobs, thread }
            }
        };
        Self { way, done, write }
    }

    fn submit(&self, job: Job) -> Result<(), Fatal> {
        let taken = match &self.way {
            CheckpointWorker::Thread { jobs, .. } => jobs.send(job).is_ok(),
            CheckpointWorker::InPlace { report } => work(vec![job], report, &self.write).is_some(),
            CheckpointWorker::Finished => false,
        };
        if taken { Ok(()) } else { Err(Fatal::CheckpointThread) }
    }

    /// Returns the error of a failed checkpoint if `fatal` is only its consequence, and otherwise `fatal`.
    pub(super) fn root_cause(&self, fatal: Fatal) -> Fatal {
        if !matches!(
            fatal,
            Fatal::CheckpointThread | Fatal::Partition(_) | Fatal::Storage(StorageError::Poisoned { .. })
        ) {
            return fatal;
        }
        let mut reports = std::iter::from_fn(|| self.done.recv_timeout(REPORT_TIME).ok());
        reports.find_map(|done| done.result.err()).map_or(fatal, Fatal::Storage)
    }

    /// The queue of what is finished.
    pub(super) fn done(&self) -> Receiver<Done> {
        self.done.clone()
    }

    /// Ends the thread and writes what every partition has left.
    pub(super) fn finish<S: StateStore>(&mut self, slots: &mut BTreeMap<PartitionId, Slot<S>>) -> Result<(), Fatal> {
        if let CheckpointWorker::Thread { jobs, thread } = std::mem::replace(&mut self.way, CheckpointWorker::Finished)
        {
            drop(jobs);
            thread.join().map_err(|_| Fatal::CheckpointThread)?;
        }
        for done in self.done.try_iter() {
            done.result?;
        }
        loop {
            let mut rest = Vec::new();
            for slot in slots.values_mut() {
                // The frozen layer is durable: the thread wrote it (an error returned above), or this loop did.
                slot.partition.end_checkpoint();
                rest.extend(slot.partition.begin_checkpoint().map(|(checkpoint, _)| checkpoint));
            }
            if rest.is_empty() {
                return Ok(());
            }
            (self.write)(&rest.iter().collect::<Vec<_>>())?;
        }
    }
}

/// Writes queued jobs and reports them once they are durable, until the driver disconnects.
fn work_off(queue: &Receiver<Job>, report: &Sender<Done>, write: &WriteOut) {
    while let Ok(first) = queue.recv() {
        let mut jobs = vec![first];
        jobs.extend(queue.try_iter());
        if work(jobs, report, write) != Some(true) {
            return;
        }
    }
}

/// Writes and reports `jobs`. Returns whether all are durable, or `None` if the driver has disconnected.
fn work(jobs: Vec<Job>, report: &Sender<Done>, write: &WriteOut) -> Option<bool> {
    let started = Instant::now();
    let mut result = write(&jobs.iter().map(|job| &job.checkpoint).collect::<Vec<_>>());
    let durable = result.is_ok();
    for Job { partition, generation, through, .. } in jobs {
        // An error is reported once; it ends the driver.
        let result = std::mem::replace(&mut result, Ok(()));
        report.send(Done { partition, generation, through, elapsed: started.elapsed(), result }).ok()?;
    }
    Some(durable)
}

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Begins the checkpoints that are due by size, length or age, or because an export holds writes back.
    pub(super) fn begin_checkpoints(&mut self) -> Result<(), Fatal> {
        let total: usize = self.slots.values().map(|slot| slot.partition.view().active_bytes()).sum();
        let length: usize = self.slots.values().map(|slot| slot.commands).sum();
        let by_size = total > self.settings.overlay_bytes || length > REPLAY_COMMANDS_SOFT_MAX;
        let now = Instant::now();
        for id in self.hosted() {
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            let by_age = now.duration_since(slot.last_checkpoint) > self.settings.checkpoint_interval;
            let view = slot.partition.view();
            if !(by_size || by_age || view.is_sealed()) || view.is_frozen() {
                continue;
            }
            (slot.last_checkpoint, slot.commands) = (now, 0);
            let generation = slot.partition.generation();
            if let Some((checkpoint, through)) = slot.partition.begin_checkpoint() {
                self.checkpoints.submit(Job { partition: id, generation, through, checkpoint })?;
            }
        }
        Ok(())
    }

    /// A checkpoint is durable: its memory is free, and the log behind it can go.
    pub(super) fn checkpointed(&mut self, done: Done) -> Result<(), Fatal> {
        let Done { partition, generation, through, elapsed, result } = done;
        result?;
        self.metrics.checkpointed(elapsed);
        // A snapshot may have taken the place of what was written, or the replica may be gone.
        let slot = self.slots.get_mut(&partition).filter(|slot| slot.partition.generation() == generation);
        let Some(slot) = slot else {
            // Its rows may have come after the others were removed.
            self.sweeper.sweep(partition, generation);
            return Ok(());
        };
        slot.partition.end_checkpoint();
        slot.durable = slot.durable.max(through);
        let trimmed = slot.partition.log_start();
        self.metrics.trimmed(through.saturating_sub(trimmed));
        self.handle(partition, Input::Trim { through })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_checkpoint_thread_is_reported_with_its_storage_error() {
        let (mut driver, host, _) = super::super::tests::asked();
        let (checkpoint, through) = driver.slots.values_mut().next().unwrap().partition.begin_checkpoint().unwrap();
        let full: WriteOut =
            Arc::new(|_| Err(StorageError::Indeterminate { store: "state", reason: "No space left".into() }));
        let (report, done) = crossbeam_channel::unbounded();
        work(vec![Job { partition: PartitionId(0), generation: 0, through, checkpoint }], &report, &full);
        let checkpoints = Checkpoints { way: CheckpointWorker::Finished, done, write: full };
        let fatal = checkpoints.root_cause(Fatal::CheckpointThread);
        assert!(fatal.to_string().contains("No space left"), "{fatal}");
        host.stop();
    }
}
