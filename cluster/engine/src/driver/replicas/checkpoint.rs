//! Checkpoints: a thread writes and syncs the frozen overlays. The log may be trimmed only afterwards (rule P6).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use abide_model::id::PartitionId;
use abide_partition::Input;
use abide_storage::{Checkpoint, LogWrite, StateStore, StorageError};
use crossbeam_channel::{Receiver, Sender, TryRecvError};
use tokio::time::Instant;

use super::{LocalReplica, Replicas};
use crate::cluster::Cluster;
use crate::driver::fatal::Fatal;
use crate::driver::settings::Writers;

/// Applied commands of a driver's partitions that no checkpoint has begun to write. After a crash each driver replays
/// these and the commands of the checkpoints in flight, which is at most about twice this number.
const REPLAY_COMMANDS_SOFT_MAX: usize = 32_768;

/// Bytes at which a batch of checkpoints ends. A sync of the log waits while the disk writes a batch, and the driver
/// frees a batch's memory in one pass.
const SYNC_BYTES_SOFT_MAX: usize = 1 << 20;

/// Time for the checkpoint thread to report an error after the store has begun to refuse reads.
const REPORT_TIME: Duration = Duration::from_millis(100);

/// Writes checkpoints to the state store, each atomically, and syncs them together.
type WriteOut = Arc<dyn Fn(&[&Checkpoint]) -> Result<(), StorageError> + Send + Sync>;

/// The driver's handle to the checkpoint writer.
pub(super) struct Checkpoints {
    worker: CheckpointWorker,
    done: Receiver<CheckpointReport>,
    write: WriteOut,
}

enum CheckpointWorker {
    Thread { jobs: mpsc::Sender<CheckpointJob>, thread: JoinHandle<()> },
    InPlace { report: Sender<CheckpointReport> },
    Finished,
}

struct CheckpointJob {
    partition: PartitionId,
    generation: u8,
    through: u64,
    checkpoint: Checkpoint,
    started: Instant,
}

pub(crate) struct CheckpointReport {
    partition: PartitionId,
    generation: u8,
    through: u64,
    elapsed: Duration,
    result: Result<(), StorageError>,
}

impl Checkpoints {
    pub(super) fn start(state: Arc<dyn StateStore>, cluster: Cluster, writers: Writers) -> Self {
        // Each partition has at most one job in flight, which bounds both queues.
        let (report, done) = crossbeam_channel::unbounded::<CheckpointReport>();
        let write: WriteOut = Arc::new(move |checkpoints| {
            // No restart reports the erasures of these checkpoints again.
            cluster.unsaved_erasures().map_or(Ok(()), |erasures| erasures.persist())?;
            for checkpoint in checkpoints {
                state.write(checkpoint.writes())?;
            }
            state.sync()
        });
        let worker = match writers {
            Writers::InPlace => CheckpointWorker::InPlace { report },
            Writers::Threads => {
                let (jobs, queue) = mpsc::channel::<CheckpointJob>();
                let run = Arc::clone(&write);
                let thread = std::thread::Builder::new()
                    .name("abide-checkpoint".into())
                    .spawn(move || run_worker(&queue, &report, &run))
                    .expect("the system can start a thread");
                CheckpointWorker::Thread { jobs, thread }
            }
        };
        Self { worker, done, write }
    }

    fn submit(&self, job: CheckpointJob) -> Result<(), Fatal> {
        let taken = match &self.worker {
            CheckpointWorker::Thread { jobs, .. } => jobs.send(job).is_ok(),
            CheckpointWorker::InPlace { report } => {
                write_jobs(vec![job], report, &self.write) != JobsOutcome::DriverGone
            }
            CheckpointWorker::Finished => false,
        };
        if taken { Ok(()) } else { Err(Fatal::CheckpointThread) }
    }

    /// Returns the error of a failed checkpoint if `fatal` is only its consequence, and otherwise `fatal`.
    pub(super) fn root_cause(&self, fatal: Fatal) -> Fatal {
        // A store refuses all reads after a failed write, and the driver may notice that before the report arrives.
        let may_be_consequence = matches!(
            fatal,
            Fatal::CheckpointThread | Fatal::Partition(_) | Fatal::Storage(StorageError::Poisoned { .. })
        );
        if !may_be_consequence {
            return fatal;
        }
        let mut reports = std::iter::from_fn(|| self.done.recv_timeout(REPORT_TIME).ok());
        reports.find_map(|done| done.result.err()).map_or(fatal, Fatal::Storage)
    }

    /// Stops the thread and writes the remaining changes of all partitions.
    pub(super) fn finish(&mut self, open: &mut BTreeMap<PartitionId, LocalReplica>) -> Result<(), Fatal> {
        if let CheckpointWorker::Thread { jobs, thread } =
            std::mem::replace(&mut self.worker, CheckpointWorker::Finished)
        {
            drop(jobs);
            thread.join().map_err(|_| Fatal::CheckpointThread)?;
        }
        for done in self.done.try_iter() {
            done.result?;
        }
        loop {
            let mut rest = Vec::new();
            for local in open.values_mut() {
                // The frozen layer is durable: the thread wrote it (an error returned above), or this loop did.
                local.partition.end_checkpoint();
                rest.extend(local.partition.begin_checkpoint().map(|(checkpoint, _)| checkpoint));
            }
            if rest.is_empty() {
                return Ok(());
            }
            (self.write)(&rest.iter().collect::<Vec<_>>())?;
        }
    }
}

/// Writes queued jobs and reports them once they are durable, until the driver disconnects.
fn run_worker(queue: &mpsc::Receiver<CheckpointJob>, report: &Sender<CheckpointReport>, write: &WriteOut) {
    while let Ok(first) = queue.recv() {
        let mut bytes = first.checkpoint.bytes();
        let mut jobs = vec![first];
        while bytes < SYNC_BYTES_SOFT_MAX
            && let Ok(job) = queue.try_recv()
        {
            bytes += job.checkpoint.bytes();
            jobs.push(job);
        }
        if write_jobs(jobs, report, write) != JobsOutcome::Durable {
            return;
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum JobsOutcome {
    Durable,
    /// The driver has received the error.
    Failed,
    DriverGone,
}

/// Writes `jobs` with one sync, and reports each of them.
fn write_jobs(jobs: Vec<CheckpointJob>, report: &Sender<CheckpointReport>, write: &WriteOut) -> JobsOutcome {
    let mut result = write(&jobs.iter().map(|job| &job.checkpoint).collect::<Vec<_>>());
    let outcome = if result.is_ok() { JobsOutcome::Durable } else { JobsOutcome::Failed };
    for CheckpointJob { partition, generation, through, started, .. } in jobs {
        // An error is reported once; it ends the driver.
        let result = std::mem::replace(&mut result, Ok(()));
        let done = CheckpointReport { partition, generation, through, elapsed: started.elapsed(), result };
        if report.send(done).is_err() {
            return JobsOutcome::DriverGone;
        }
    }
    outcome
}

/// The bytes or the commands of a partition that await a checkpoint.
#[derive(Clone, Copy)]
struct Backlog {
    partition: PartitionId,
    size: usize,
}

/// Returns the partitions with the largest backlogs if all together exceed `limit`.
///
/// Writing all at once would delay requests for longer. It would also write each partition almost twice as often under
/// the same limit, and each checkpoint stores the flows in flight, which the next one deletes.
///
/// The others leave an eighth of `limit` free, so that the checkpoints of small partitions still share a sync.
fn largest_backlogs(backlogs: impl Iterator<Item = Backlog> + Clone, limit: usize) -> BTreeSet<PartitionId> {
    let mut largest = BTreeSet::new();
    let mut remaining: usize = backlogs.clone().map(|backlog| backlog.size).sum();
    if remaining <= limit {
        return largest;
    }
    let mut backlogs: Vec<_> = backlogs.collect();
    backlogs.sort_by_key(|backlog| Reverse(backlog.size));
    for backlog in backlogs {
        if remaining <= limit - limit / 8 {
            break;
        }
        remaining -= backlog.size;
        largest.insert(backlog.partition);
    }
    largest
}

impl Replicas {
    /// Begins the checkpoints that are due by size, length or age, or that an export or a compaction waits for.
    pub(crate) fn begin_checkpoints(&mut self) -> Result<(), Fatal> {
        let open = self.open.iter();
        let bytes =
            open.clone().map(|(&partition, local)| Backlog { partition, size: local.partition.view().active_bytes() });
        let commands = open.map(|(&partition, local)| Backlog { partition, size: local.commands });
        let largest = largest_backlogs(bytes, self.settings.overlay_bytes);
        let longest = largest_backlogs(commands, REPLAY_COMMANDS_SOFT_MAX);

        let now = Instant::now();
        let old_before = now.checked_sub(self.settings.checkpoint_interval);
        for (&id, local) in &mut self.open {
            let is_old = old_before.is_some_and(|limit| local.last_checkpoint < limit);
            let view = local.partition.view();
            let is_wanted =
                local.durable < local.checkpoint_goal && local.checkpoint_goal <= local.partition.applied_index();
            let is_due = largest.contains(&id) || longest.contains(&id) || is_old || is_wanted || view.is_sealed();
            // An overlay has one frozen layer, which the previous checkpoint holds until it is durable.
            if !is_due || view.is_frozen() {
                continue;
            }
            local.last_checkpoint = now;
            local.commands = 0;
            let generation = local.partition.generation();
            if let Some((checkpoint, through)) = local.partition.begin_checkpoint() {
                self.checkpointing.push((id, generation));
                self.checkpoints.submit(CheckpointJob {
                    partition: id,
                    generation,
                    through,
                    checkpoint,
                    started: now,
                })?;
            }
        }
        Ok(())
    }

    /// Returns the channel of the checkpoint thread. Pass its messages to [`Replicas::on_checkpoint`].
    pub(crate) fn checkpoint_reports(&self) -> &Receiver<CheckpointReport> {
        &self.checkpoints.done
    }

    pub(crate) fn poll_checkpoints(&mut self) -> Result<(), Fatal> {
        loop {
            match self.checkpoints.done.try_recv() {
                Ok(done) => self.on_checkpoint(done)?,
                Err(TryRecvError::Empty) => return Ok(()),
                Err(TryRecvError::Disconnected) => return Err(Fatal::CheckpointThread),
            }
        }
    }

    pub(crate) fn root_cause(&self, fatal: Fatal) -> Fatal {
        self.checkpoints.root_cause(fatal)
    }

    /// Panics if `write` would trim entries that a restart needs to rebuild the tables.
    pub(crate) fn assert_trim_is_covered(&self, id: PartitionId, write: &LogWrite) {
        if let Some(first_kept) = write.trim_below {
            let durable = self.open[&id].durable;
            assert!(first_kept <= durable + 1, "P6: {id} trims below {first_kept}, past its checkpoint at {durable}");
        }
    }

    /// Frees the memory of a durable checkpoint and trims the log up to it.
    pub(crate) fn on_checkpoint(&mut self, done: CheckpointReport) -> Result<(), Fatal> {
        let CheckpointReport { partition, generation, through, elapsed, result } = done;
        result?;
        self.checkpointing.retain(|job| *job != (partition, generation));
        self.metrics.checkpointed(elapsed);
        // A snapshot may have replaced this generation, or the replica may have been removed.
        let local = self.open.get_mut(&partition).filter(|local| local.partition.generation() == generation);
        let Some(local) = local else {
            // The checkpoint may have written rows after the generation was swept.
            self.sweeper.sweep(partition, generation);
            return Ok(());
        };
        assert!(through <= local.partition.applied_index(), "P4: the checkpoint of {partition} is ahead of its tables");
        local.partition.end_checkpoint();
        local.durable = local.durable.max(through);
        let through = through.min(self.trim_limit(partition));
        self.handle(partition, Input::Trim { through })
    }
}

#[cfg(test)]
mod tests {
    use abide_model::view::{Write, WriteOp};
    use abide_storage::{MemState, Overlay};

    use super::*;
    use crate::driver::tests::idle_driver;

    #[test]
    fn overlays_above_the_limit_free_an_eighth_from_the_largest() {
        let selected = |sizes: &[usize]| {
            let sizes = (0..).zip(sizes).map(|(id, &size)| Backlog { partition: PartitionId(id), size });
            Vec::from_iter(largest_backlogs(sizes, 80).into_iter().map(|partition| partition.0))
        };
        assert!(selected(&[20, 40, 20]).is_empty());
        assert_eq!(selected(&[20, 41, 20]), [1]);
        assert_eq!(selected(&[90, 1, 80]), [0, 2]);
        assert_eq!(selected(&[1; 81]).len(), 11);
    }

    #[test]
    fn even_load_writes_each_partition_less_often_within_the_limit() {
        const LIMIT: usize = 1_024;
        const ROUNDS: usize = 40;
        for partitions in [8, 32] {
            let mut commands = vec![0; partitions];
            let mut checkpoints = 0;
            for command in 0..ROUNDS * LIMIT {
                commands[command % partitions] += 1;
                let backlogs = (0..).zip(&commands).map(|(id, &size)| Backlog { partition: PartitionId(id), size });
                for partition in largest_backlogs(backlogs, LIMIT) {
                    commands[partition.0 as usize] = 0;
                    checkpoints += 1;
                }
                assert!(commands.iter().sum::<usize>() <= LIMIT);
            }
            // Writing all partitions at the limit would take one checkpoint for each round and partition.
            assert!(checkpoints * 10 <= ROUNDS * partitions * 6, "{checkpoints} for {partitions} partitions");
        }
    }

    #[test]
    fn queued_checkpoints_share_a_sync_up_to_the_limit() {
        let (jobs, queue) = mpsc::channel();
        for (id, bytes) in (0..).zip([1, 1, SYNC_BYTES_SOFT_MAX, SYNC_BYTES_SOFT_MAX, 1, 1]) {
            let mut overlay = Overlay::new(id, Arc::new(MemState::new()));
            overlay.apply([Write { key: [u8::MAX][..].into(), op: WriteOp::Put(vec![1; bytes].into()) }]);
            let checkpoint = overlay.freeze().unwrap();
            jobs.send(CheckpointJob {
                partition: PartitionId(id),
                generation: 0,
                through: 1,
                checkpoint,
                started: Instant::now(),
            })
            .unwrap();
        }
        drop(jobs);
        let (synced, syncs) = mpsc::channel();
        let write: WriteOut = Arc::new(move |checkpoints| {
            synced.send(checkpoints.len()).unwrap();
            Ok(())
        });
        let (report, done) = crossbeam_channel::unbounded();
        run_worker(&queue, &report, &write);
        assert_eq!(Vec::from_iter(syncs.try_iter()), [3, 1, 2]);
        assert_eq!(done.len(), 6);
    }

    /// The number of commands bounds the replay after a crash, however small they are.
    #[test]
    fn many_commands_make_only_their_partition_due() {
        let (mut driver, host) = idle_driver();
        let id = PartitionId(0);
        driver.replicas.begin_checkpoints().unwrap();
        assert!(!driver.replicas.open[&id].partition.view().is_frozen());
        driver.replicas.open.get_mut(&id).unwrap().commands = 1 << 20;
        driver.replicas.open.get_mut(&PartitionId::META).unwrap().commands = 1;
        driver.replicas.begin_checkpoints().unwrap();
        assert!(driver.replicas.open[&id].partition.view().is_frozen());
        assert_eq!([id, PartitionId::META].map(|id| driver.replicas.open[&id].commands), [0, 1]);
        host.stop();
    }

    #[test]
    fn ended_checkpoint_thread_is_reported_with_its_storage_error() {
        let (mut driver, host) = idle_driver();
        let (checkpoint, through) =
            driver.replicas.open.values_mut().next().unwrap().partition.begin_checkpoint().unwrap();
        let full: WriteOut =
            Arc::new(|_| Err(StorageError::Indeterminate { store: "state", reason: "No space left".into() }));
        let (report, done) = crossbeam_channel::unbounded();
        write_jobs(
            vec![CheckpointJob {
                partition: PartitionId(0),
                generation: 0,
                through,
                checkpoint,
                started: Instant::now(),
            }],
            &report,
            &full,
        );
        let checkpoints = Checkpoints { worker: CheckpointWorker::Finished, done, write: full };
        let fatal = checkpoints.root_cause(Fatal::CheckpointThread);
        assert!(fatal.to_string().contains("No space left"), "{fatal}");
        host.stop();
    }
}
