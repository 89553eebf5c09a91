//! The log and its writer thread.
//!
//! The driver submits a batch and waits for the write. Events that arrive meanwhile form the next batch. If the write exceeds
//! one tick, the driver resumes ticking, receiving messages and transferring leaderships. Replicas with a write in flight
//! stay paused. Ownership of the log moves with the batch. A node without peers writes inline.

use std::time::Duration;

use abide_model::id::PartitionId;
use abide_model::limits::WRITE_BYTES_SOFT_MAX;
use abide_storage::{LogBatch, LogStore, LogWrite, StorageError};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use tokio::time::Instant;

use crate::driver::fatal::Fatal;
use crate::driver::settings::Writers;

/// Time that a healthy disk may take for each MiB above the usual size of a batch.
const TIME_PER_EXTRA_MIB: Duration = Duration::from_millis(100);

pub(super) struct LogWriter<L> {
    /// `None` while the thread owns it.
    store: Option<Box<L>>,
    /// The thread's queue. Dropping it ends the thread.
    jobs: Option<Sender<(Box<L>, LogBatch)>>,
    writing: Option<PendingBatch>,
    /// A written batch that the driver has not taken yet.
    written: Option<WrittenBatch>,
    done: Receiver<WriteReport<L>>,
}

struct PendingBatch {
    partitions: Vec<PartitionId>,
    sync: bool,
    commands: usize,
    since: Instant,
    allowance: Duration,
}

pub(crate) struct WrittenBatch {
    pub(crate) partitions: Vec<PartitionId>,
    pub(super) sync: bool,
    /// The number of newly proposed commands.
    pub(super) commands: usize,
    pub(super) took: Duration,
    /// The part of `took` that the size of the batch does not explain.
    pub(super) delay: Duration,
}

/// Returns the store to the driver, with the result of a write.
pub(crate) struct WriteReport<L> {
    store: Box<L>,
    result: Result<(), StorageError>,
    took: Duration,
}

impl<L: LogStore> LogWriter<L> {
    pub(super) fn start(store: L, writers: Writers) -> Self {
        // One batch at a time.
        let (report, done) = crossbeam_channel::bounded(1);
        let jobs = match writers {
            Writers::InPlace => None,
            Writers::Threads => {
                let (jobs, queue) = crossbeam_channel::bounded(1);
                std::thread::Builder::new()
                    .name("abide-log".into())
                    .spawn(move || run_worker(&queue, &report))
                    .expect("the system can start a thread");
                Some(jobs)
            }
        };
        Self { store: Some(Box::new(store)), jobs, writing: None, written: None, done }
    }

    /// Starts writing a batch. No other batch may be in flight. With `inline`, writes on the calling thread and avoids a wakeup.
    pub(super) fn begin(&mut self, batch: LogBatch, commands: usize, inline: bool) -> Result<(), Fatal> {
        let writing = PendingBatch {
            partitions: batch.writes.iter().map(|write| PartitionId(write.partition)).collect(),
            sync: batch.sync,
            commands,
            since: Instant::now(),
            allowance: allowance(&batch),
        };
        let store = self.store.take().ok_or(Fatal::LogThread)?;
        self.writing = Some(writing);
        match self.jobs.as_ref().filter(|_| !inline) {
            Some(jobs) => jobs.send((store, batch)).map_err(|_| Fatal::LogThread),
            None => {
                let done = write(store, &batch);
                self.take(done)
            }
        }
    }

    /// Takes the store and the result of a write back from the log thread.
    pub(super) fn take(&mut self, done: WriteReport<L>) -> Result<(), Fatal> {
        self.store = Some(done.store);
        done.result?;
        self.written = self.writing.take().map(|writing| WrittenBatch {
            partitions: writing.partitions,
            sync: writing.sync,
            commands: writing.commands,
            took: done.took,
            delay: done.took.saturating_sub(writing.allowance),
        });
        Ok(())
    }

    /// Waits up to `timeout` for the batch in flight, and returns it if it is written.
    pub(super) fn wait(&mut self, timeout: Duration) -> Result<Option<WrittenBatch>, Fatal> {
        if self.writing.is_some() {
            match self.done.recv_timeout(timeout) {
                Ok(done) => self.take(done)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(Fatal::LogThread),
            }
        }
        Ok(self.written.take())
    }

    pub(super) fn done(&self) -> Receiver<WriteReport<L>> {
        self.done.clone()
    }

    /// Returns whether a batch is in flight.
    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Returns the age of the sync in flight, less the time that the size of its batch explains.
    pub(super) fn syncing_for(&self) -> Option<Duration> {
        self.writing
            .as_ref()
            .filter(|writing| writing.sync)
            .map(|writing| writing.since.elapsed().saturating_sub(writing.allowance))
    }

    /// Waits for the batch in flight and returns the log store.
    pub(super) fn store(&mut self) -> Result<&mut L, Fatal> {
        if self.writing.is_some() {
            let done = self.done.recv().map_err(|_| Fatal::LogThread)?;
            self.take(done)?;
        }
        self.store.as_deref_mut().ok_or(Fatal::LogThread)
    }

    /// Writes to one partition's log synchronously, after the batch in flight.
    pub(super) fn commit(&mut self, write: LogWrite) -> Result<(), Fatal> {
        Ok(self.store()?.commit(&LogBatch { writes: vec![write], sync: true })?)
    }
}

/// Returns the extra time for a batch with large entries. Without it, each leader would judge its disk slow and hand over before the
/// entry commits, and the next leader would repeat the step.
fn allowance(batch: &LogBatch) -> Duration {
    let bytes: usize = batch.writes.iter().flat_map(|write| &write.entries).map(|entry| entry.data.len()).sum();
    let extra_mib = bytes.saturating_sub(WRITE_BYTES_SOFT_MAX) >> 20;
    TIME_PER_EXTRA_MIB * u32::try_from(extra_mib).unwrap_or(u32::MAX)
}

fn run_worker<L: LogStore>(queue: &Receiver<(Box<L>, LogBatch)>, report: &Sender<WriteReport<L>>) {
    while let Ok((store, batch)) = queue.recv() {
        if report.send(write(store, &batch)).is_err() {
            return;
        }
    }
}

fn write<L: LogStore>(mut store: Box<L>, batch: &LogBatch) -> WriteReport<L> {
    let started = Instant::now();
    let result = store.commit(batch);
    WriteReport { store, result, took: started.elapsed() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_storage::{HardState, LogEntry, MemLog, RecoveredLog};

    #[tokio::test(start_paused = true)]
    async fn large_batch_does_not_count_as_a_slow_sync() {
        let second = Duration::from_secs(1);
        for (bytes, counted) in [(WRITE_BYTES_SOFT_MAX, second), (32 << 20, Duration::ZERO)] {
            let entry =
                LogEntry { index: 1, term: 1, kind: abide_storage::EntryKind::Normal, data: vec![0; bytes].into() };
            let writes = vec![LogWrite { entries: vec![entry], ..LogWrite::default() }];
            let mut log = LogWriter::start(MemLog::new(), Writers::Threads);
            log.begin(LogBatch { writes, sync: true }, 1, false).unwrap();
            tokio::time::advance(second).await;
            assert_eq!(log.syncing_for(), Some(counted));
        }
    }

    /// A log whose commits block until the test releases them.
    struct Hanging {
        log: MemLog,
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
            let _ = self.go.recv();
            self.log.commit(batch)
        }
    }

    fn vote(term: u64) -> LogWrite {
        LogWrite { partition: 3, hard_state: Some(HardState { term, ..HardState::default() }), ..LogWrite::default() }
    }

    #[test]
    fn hanging_batch_times_out_and_is_reported_once() {
        let (release, go) = crossbeam_channel::unbounded();
        let mut log = LogWriter::start(Hanging { log: MemLog::new(), go }, Writers::Threads);
        assert!(log.wait(Duration::ZERO).unwrap().is_none());
        log.begin(LogBatch { writes: vec![vote(1)], sync: true }, 5, false).unwrap();
        assert!(log.wait(Duration::from_millis(10)).unwrap().is_none());
        assert!(log.is_writing() && log.syncing_for().unwrap() >= Duration::from_millis(10));
        release.send(()).unwrap();
        let written = log.wait(Duration::from_secs(60)).unwrap().unwrap();
        assert_eq!((written.partitions, written.sync, written.commands), (vec![PartitionId(3)], true, 5));
        assert!(written.took >= Duration::from_millis(10) && !log.is_writing() && log.syncing_for().is_none());
        assert!(log.wait(Duration::ZERO).unwrap().is_none());
        assert_eq!(log.store().unwrap().recover(3).unwrap().hard_state.term, 1);
    }

    #[test]
    fn commit_waits_for_the_batch_in_flight_and_keeps_its_report() {
        let (release, go) = crossbeam_channel::unbounded();
        let mut log = LogWriter::start(Hanging { log: MemLog::new(), go }, Writers::Threads);
        log.begin(LogBatch { writes: vec![vote(1)], sync: false }, 0, false).unwrap();
        assert!(log.syncing_for().is_none(), "nothing is synced");
        release.send(()).unwrap();
        release.send(()).unwrap();
        log.commit(vote(2)).unwrap();
        assert_eq!(log.store().unwrap().recover(3).unwrap().hard_state.term, 2, "the commit follows the batch");
        assert!(!log.is_writing());
        assert_eq!(log.wait(Duration::ZERO).unwrap().unwrap().partitions, [PartitionId(3)]);
    }

    #[test]
    fn inline_write_completes_immediately() {
        let mut log = LogWriter::start(MemLog::new(), Writers::Threads);
        log.begin(LogBatch { writes: vec![vote(1)], sync: true }, 1, true).unwrap();
        assert!(!log.is_writing());
        assert_eq!(log.wait(Duration::ZERO).unwrap().unwrap().commands, 1);
    }

    #[test]
    fn failed_write_is_reported_and_keeps_the_store() {
        let mut log = LogWriter::start(MemLog::new(), Writers::Threads);
        let wrong = LogWrite { partition: u32::MAX, ..LogWrite::default() };
        log.begin(LogBatch { writes: vec![wrong], sync: true }, 0, false).unwrap();
        assert!(matches!(log.wait(Duration::from_secs(60)), Err(Fatal::Storage(_))));
        assert!(log.store.is_some(), "closing a failed database can block");
    }
}
