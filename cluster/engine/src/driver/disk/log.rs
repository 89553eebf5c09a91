//! The log that all drivers of a node share, and its writer thread.
//!
//! A driver submits a batch and waits for the write. Batches that arrive during a sync are merged into the next one, so
//! more drivers need no more syncs, and the store never has two unsynced batches. If the write exceeds one tick, the
//! driver resumes ticking, receiving messages and transferring leaderships. Replicas with a write in flight stay
//! paused.

#[cfg(feature = "testing")]
mod delay;

use std::sync::Arc;
use std::time::Duration;

use abide_model::id::PartitionId;
use abide_storage::{LogBatch, LogStore, LogWrite, StorageError};
use crossbeam_channel::{Receiver, RecvTimeoutError};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::health;
use super::monitor::SyncMonitor;
use super::parking::{self, ParkingReceiver, ParkingSender};
use super::pressure::BatchPressure;
use crate::driver::fatal::Fatal;
use crate::driver::settings::Writers;
use crate::metrics::DriverMetrics;

struct GroupLog {
    /// Held during a sync.
    store: Mutex<Box<dyn LogStore>>,
    monitor: Mutex<SyncMonitor>,
    metrics: Arc<DriverMetrics>,
}

/// One driver's access to the log. The store closes with the last writer, and so does the thread.
pub(crate) struct LogWriter {
    driver: usize,
    log: Arc<GroupLog>,
    /// `None` if there is no thread.
    jobs: Option<ParkingSender<WriteJob>>,
    /// The partitions of the batch in flight.
    writing: Option<Vec<PartitionId>>,
    /// A written batch that the driver has not taken yet.
    written: Option<WrittenBatch>,
    done: ParkingReceiver<WriteReport>,
    pressure: BatchPressure,
    #[cfg(feature = "testing")]
    delay: delay::SyncDelay,
}

struct WriteJob {
    driver: usize,
    /// The thread keeps no reference of its own, because the store must be closed before the data folder is unlocked.
    log: Arc<GroupLog>,
    batch: LogBatch,
    /// The number of newly proposed commands.
    commands: usize,
}

pub(crate) struct WrittenBatch {
    pub(crate) partitions: Vec<PartitionId>,
    /// Whether the sync took long enough to question the disk.
    pub(crate) was_long: bool,
}

pub(crate) struct WriteReport(Result<SyncTime, StorageError>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncTime {
    /// The sync was fast, or the batch needed none.
    Normal,
    Long,
}

impl GroupLog {
    fn commit(&self, store: &mut dyn LogStore, batch: &LogBatch, commands: usize) -> WriteReport {
        let started = Instant::now();
        self.monitor.lock().begin(batch, started);
        let result = store.commit(batch);
        let ended = Instant::now();
        self.monitor.lock().end(ended);
        self.metrics.synced(commands, ended - started);
        let is_long = batch.sync && ended - started >= health::LONG;
        WriteReport(result.map(|()| if is_long { SyncTime::Long } else { SyncTime::Normal }))
    }
}

impl LogWriter {
    /// Returns a writer for each of `drivers`.
    pub(crate) fn start(
        store: Box<dyn LogStore>,
        drivers: usize,
        writers: Writers,
        metrics: &Arc<DriverMetrics>,
    ) -> Vec<Self> {
        let monitor = Mutex::new(SyncMonitor::new(Instant::now()));
        let log = Arc::new(GroupLog { store: Mutex::new(store), monitor, metrics: Arc::clone(metrics) });
        // Each driver has at most one batch in flight.
        let (reports, done): (Vec<_>, Vec<_>) = (0..drivers).map(|_| parking::bounded(1)).unzip();
        let jobs = (writers == Writers::Threads).then(|| {
            let (jobs, queue) = parking::bounded(drivers);
            std::thread::Builder::new()
                .name("abide-log".into())
                .spawn(move || run_worker(&queue, &reports))
                .expect("the system can start a thread");
            jobs
        });
        let writer = |(driver, done)| {
            let log = Arc::clone(&log);
            let jobs = jobs.clone();
            Self {
                driver,
                log,
                jobs,
                writing: None,
                written: None,
                done,
                pressure: BatchPressure::default(),
                #[cfg(feature = "testing")]
                delay: delay::SyncDelay::default(),
            }
        };
        done.into_iter().enumerate().map(writer).collect()
    }

    /// Starts writing a batch. This driver must have no other in flight. With `inline`, the calling thread writes
    /// unless the log is busy, which avoids a wakeup.
    pub(super) fn begin(&mut self, batch: LogBatch, commands: usize, inline: bool) -> Result<(), Fatal> {
        // Reports do not name their batch, so the report of an earlier one would confirm this one.
        assert!(
            self.writing.is_none() && self.written.is_none(),
            "P1: a batch begins before the previous one is reported"
        );
        self.writing = Some(batch.writes.iter().map(|write| PartitionId(write.partition)).collect());
        self.pressure.record(commands);
        #[cfg(feature = "testing")]
        let Some(batch) = self.hold_if_slow(batch) else { return Ok(()) };
        let report = match &self.jobs {
            None => self.log.commit(self.log.store.lock().as_mut(), &batch, commands),
            // Queued batches go first, or a busy driver could keep the thread from the lock.
            Some(jobs) => match (inline && jobs.is_empty()).then(|| self.log.store.try_lock()).flatten() {
                Some(mut store) => self.log.commit(store.as_mut(), &batch, commands),
                None => {
                    let job = WriteJob { driver: self.driver, log: Arc::clone(&self.log), batch, commands };
                    return jobs.send(job).map_err(|_| Fatal::LogThread);
                }
            },
        };
        self.take(report)
    }

    /// Ends the batch in flight with the report of the log thread.
    pub(super) fn take(&mut self, report: WriteReport) -> Result<(), Fatal> {
        let was_long = report.0? == SyncTime::Long;
        self.written = self.writing.take().map(|partitions| WrittenBatch { partitions, was_long });
        Ok(())
    }

    /// Waits up to `timeout` for the batch in flight, and returns it if it is written.
    pub(super) fn wait(&mut self, timeout: Duration) -> Result<Option<WrittenBatch>, Fatal> {
        if self.writing.is_some() && self.has_thread() {
            if !timeout.is_zero() {
                (0..self.pressure.yields()).for_each(|_| std::thread::yield_now());
            }
            match self.done.recv_timeout(timeout) {
                Ok(done) => self.take(done)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(Fatal::LogThread),
            }
        }
        Ok(self.written.take())
    }

    pub(super) fn done(&self) -> &Receiver<WriteReport> {
        self.done.messages()
    }

    pub(super) fn has_thread(&self) -> bool {
        self.jobs.is_some()
    }

    /// Returns whether this driver has a batch in flight.
    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    pub(super) fn monitor(&self) -> MutexGuard<'_, SyncMonitor> {
        self.log.monitor.lock()
    }

    /// Waits for this driver's batch in flight.
    pub(super) fn finish(&mut self) -> Result<(), Fatal> {
        #[cfg(feature = "testing")]
        self.write_held()?;
        if self.writing.is_some() {
            let done = self.done.recv().map_err(|_| Fatal::LogThread)?;
            self.take(done)?;
        }
        Ok(())
    }

    /// Waits for the writes in flight and locks the log store.
    pub(super) fn store(&mut self) -> Result<MutexGuard<'_, Box<dyn LogStore>>, Fatal> {
        self.finish()?;
        Ok(self.log.store.lock())
    }

    /// Locks the log store, unless this driver has a batch in flight or another driver's takes longer than `timeout`.
    pub(super) fn try_store(&self, timeout: Duration) -> Option<MutexGuard<'_, Box<dyn LogStore>>> {
        if self.is_writing() { None } else { self.log.store.try_lock_for(timeout) }
    }

    /// Writes to one partition's log synchronously, after the batch in flight.
    pub(super) fn commit(&mut self, write: LogWrite) -> Result<(), Fatal> {
        Ok(self.store()?.commit(&LogBatch { writes: vec![write], sync: true })?)
    }
}

fn run_worker(queue: &ParkingReceiver<WriteJob>, reports: &[ParkingSender<WriteReport>]) {
    let mut others = Vec::new();
    while let Ok(WriteJob { driver, log, mut batch, mut commands }) = queue.recv() {
        let mut store = log.store.lock();
        // The writes are distinct, because each partition has one driver.
        for mut job in queue.messages().try_iter() {
            batch.writes.append(&mut job.batch.writes);
            batch.sync |= job.batch.sync;
            commands += job.commands;
            others.push(job.driver);
        }
        let report = log.commit(store.as_mut(), &batch, commands);
        // A driver may close the data folder as soon as it has its report, so release the store first.
        drop(store);
        drop(log);
        // A driver that has ended needs no report.
        for other in others.drain(..) {
            let result = report.0.as_ref().copied().map_err(|_| StorageError::Poisoned { store: "log" });
            let _ = reports[other].send(WriteReport(result));
        }
        let _ = reports[driver].send(report);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_storage::{HardState, LogEntry, MemLog, RecoveredLog};
    use crossbeam_channel::Sender;

    const LONG_ENOUGH: Duration = Duration::from_secs(60);

    /// A log that announces the partitions of each commit, and then blocks until the test releases it.
    struct Hanging {
        log: MemLog,
        begun: Sender<Vec<u32>>,
        go: Receiver<()>,
    }

    impl LogStore for Hanging {
        fn recover(&mut self, partition: u32) -> Result<RecoveredLog, StorageError> {
            self.log.recover(partition)
        }

        fn entries(&self, partition: u32, low: u64, high: u64, max_bytes: u64) -> Result<Vec<LogEntry>, StorageError> {
            self.log.entries(partition, low, high, max_bytes)
        }

        fn commit(&mut self, batch: &LogBatch) -> Result<(), StorageError> {
            let _ = self.begun.send(batch.writes.iter().map(|write| write.partition).collect());
            let _ = self.go.recv();
            self.log.commit(batch)
        }
    }

    fn hanging<const N: usize>() -> ([LogWriter; N], Receiver<Vec<u32>>, Sender<()>) {
        let (begun, commits) = crossbeam_channel::unbounded();
        let (release, go) = crossbeam_channel::unbounded();
        let store = Hanging { log: MemLog::new(), begun, go };
        let writers = LogWriter::start(Box::new(store), N, Writers::Threads, &Arc::new(DriverMetrics::new(1)));
        (writers.try_into().ok().unwrap(), commits, release)
    }

    fn vote(partition: u32, term: u64) -> LogBatch {
        let hard_state = Some(HardState { term, ..HardState::default() });
        LogBatch { writes: vec![LogWrite { partition, hard_state, ..LogWrite::default() }], sync: true }
    }

    #[test]
    fn hanging_batch_times_out_and_is_reported_once() {
        let ([mut log], _, release) = hanging();
        assert!(log.wait(Duration::ZERO).unwrap().is_none());
        log.begin(vote(3, 1), 5, false).unwrap();
        assert!(log.wait(Duration::from_millis(10)).unwrap().is_none() && log.is_writing());
        release.send(()).unwrap();
        assert_eq!(log.wait(LONG_ENOUGH).unwrap().unwrap().partitions, [PartitionId(3)]);
        assert!(!log.is_writing() && log.wait(Duration::ZERO).unwrap().is_none());
        assert_eq!(log.store().unwrap().recover(3).unwrap().hard_state.term, 1);
    }

    #[test]
    fn batches_during_a_sync_share_the_next_one_and_are_reported_after_it() {
        let ([mut first, mut second, mut third], commits, release) = hanging();
        first.begin(vote(0, 1), 1, false).unwrap();
        assert_eq!(commits.recv().unwrap(), [0]);
        second.begin(vote(1, 1), 1, true).unwrap();
        assert!(third.try_store(Duration::from_millis(1)).is_none(), "a read must not wait for a hanging disk");
        third.begin(vote(2, 1), 1, true).unwrap();
        release.send(()).unwrap();
        assert_eq!(commits.recv().unwrap(), [1, 2]);
        assert_eq!(first.wait(LONG_ENOUGH).unwrap().unwrap().partitions, [PartitionId(0)]);
        assert!(second.wait(Duration::ZERO).unwrap().is_none() && third.wait(Duration::ZERO).unwrap().is_none());
        release.send(()).unwrap();
        assert_eq!(second.wait(LONG_ENOUGH).unwrap().unwrap().partitions, [PartitionId(1)]);
        assert_eq!(third.wait(LONG_ENOUGH).unwrap().unwrap().partitions, [PartitionId(2)]);
    }

    #[test]
    fn failed_commit_stops_every_driver_in_it() {
        let ([mut first, mut second, mut third], commits, release) = hanging();
        first.begin(vote(0, 1), 1, false).unwrap();
        commits.recv().unwrap();
        second.begin(vote(u32::MAX, 1), 1, false).unwrap();
        third.begin(vote(2, 1), 1, false).unwrap();
        drop(release);
        assert!(first.wait(LONG_ENOUGH).is_ok());
        assert!(matches!(second.wait(LONG_ENOUGH), Err(Fatal::Storage(_))));
        assert!(matches!(third.wait(LONG_ENOUGH), Err(Fatal::Storage(StorageError::Poisoned { .. }))));
    }

    #[test]
    fn commit_waits_for_the_batch_in_flight_and_keeps_its_report() {
        let ([mut log], _, release) = hanging();
        log.begin(LogBatch { sync: false, ..vote(3, 1) }, 0, false).unwrap();
        drop(release);
        log.commit(vote(3, 2).writes.remove(0)).unwrap();
        assert_eq!(log.store().unwrap().recover(3).unwrap().hard_state.term, 2, "the commit follows the batch");
        assert!(!log.is_writing());
        assert_eq!(log.wait(Duration::ZERO).unwrap().unwrap().partitions, [PartitionId(3)]);
    }

    #[test]
    fn inline_write_completes_immediately() {
        let ([mut log], _, _) = hanging();
        log.begin(vote(3, 1), 1, true).unwrap();
        assert!(!log.is_writing() && log.wait(Duration::ZERO).unwrap().is_some());
    }
}
