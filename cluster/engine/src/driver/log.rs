//! The log and its writer thread.
//!
//! The driver submits a batch and waits for the write. Events that arrive meanwhile form the next batch. If the write exceeds
//! [`PATIENCE`], the driver resumes ticking, receiving messages and transferring leaderships. Replicas with a write in flight
//! stay paused. Ownership of the log moves with the batch. A node without peers writes inline.

use std::time::Duration;

use abide_model::id::PartitionId;
use abide_model::limits::WRITE_BYTES_SOFT_MAX;
use abide_storage::{LogBatch, LogStore, LogWrite, StorageError};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use tokio::time::Instant;

use super::{Fatal, Writers};

/// Time the driver waits for a batch before it continues without it. Peers do not notice a pause of less than one tick.
pub(super) const PATIENCE: Duration = super::TICK;

/// Time that a healthy disk may take for each MiB above the usual size of a batch.
const TIME_PER_EXTRA_MIB: Duration = Duration::from_millis(100);

/// The log, and what is being written to it.
pub(super) struct Log<L> {
    /// Absent while the thread has it.
    store: Option<Box<L>>,
    /// The way to the thread, if there is one. It ends when this does.
    jobs: Option<Sender<(Box<L>, LogBatch)>>,
    /// The batch that the thread has.
    writing: Option<Writing>,
    /// The batch that is written, of which the partitions have not heard yet.
    written: Option<Written>,
    done: Receiver<Done<L>>,
}

/// A batch in flight.
struct Writing {
    partitions: Vec<PartitionId>,
    sync: bool,
    commands: usize,
    since: Instant,
    allowance: Duration,
}

/// A batch that is in the log.
pub(super) struct Written {
    pub(super) partitions: Vec<PartitionId>,
    pub(super) sync: bool,
    /// Commands in it that were not in the log before.
    pub(super) commands: usize,
    pub(super) took: Duration,
    /// The part of `took` that the size of the batch does not explain.
    pub(super) delay: Duration,
}

/// The log comes back.
pub(super) struct Done<L> {
    store: Box<L>,
    result: Result<(), StorageError>,
    took: Duration,
}

impl<L: LogStore> Log<L> {
    pub(super) fn start(store: L, writers: Writers) -> Self {
        // One batch at a time.
        let (report, done) = crossbeam_channel::bounded(1);
        let jobs = match writers {
            Writers::InPlace => None,
            Writers::Threads => {
                let (jobs, queue) = crossbeam_channel::bounded(1);
                std::thread::Builder::new()
                    .name("abide-log".into())
                    .spawn(move || work_off(&queue, &report))
                    .expect("the system can start a thread");
                Some(jobs)
            }
        };
        Self { store: Some(Box::new(store)), jobs, writing: None, written: None, done }
    }

    /// Starts writing a batch. No other batch may be in flight. With `inline`, writes on the calling thread and avoids a wakeup.
    pub(super) fn begin(&mut self, batch: LogBatch, commands: usize, inline: bool) -> Result<(), Fatal> {
        let writing = Writing {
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
    pub(super) fn take(&mut self, done: Done<L>) -> Result<(), Fatal> {
        self.store = Some(done.store);
        done.result?;
        self.written = self.writing.take().map(|writing| Written {
            partitions: writing.partitions,
            sync: writing.sync,
            commands: writing.commands,
            took: done.took,
            delay: done.took.saturating_sub(writing.allowance),
        });
        Ok(())
    }

    /// Waits up to `patience` for the batch in flight, and returns it if it is written.
    pub(super) fn wait(&mut self, patience: Duration) -> Result<Option<Written>, Fatal> {
        if self.writing.is_some() {
            match self.done.recv_timeout(patience) {
                Ok(done) => self.take(done)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(Fatal::LogThread),
            }
        }
        Ok(self.written.take())
    }

    /// Where the log comes back.
    pub(super) fn done(&self) -> Receiver<Done<L>> {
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

fn work_off<L: LogStore>(queue: &Receiver<(Box<L>, LogBatch)>, report: &Sender<Done<L>>) {
    while let Ok((store, batch)) = queue.recv() {
        if report.send(write(store, &batch)).is_err() {
            return;
        }
    }
}

fn write<L: LogStore>(mut store: Box<L>, batch: &LogBatch) -> Done<L> {
    let started = Instant::now();
    let result = store.commit(batch);
    Done { store, result, took: started.elapsed() }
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
            let mut log = Log::start(MemLog::new(), Writers::Threads);
            log.begin(LogBatch { writes, sync: true }, 1, false).unwrap();
            tokio::time::advance(second).await;
            assert_eq!(log.syncing_for(), Some(counted));
        }
    }

    /// A disk that syncs when it is told to.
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

    fn promise(term: u64) -> LogWrite {
        LogWrite { partition: 3, hard_state: Some(HardState { term, ..HardState::default() }), ..LogWrite::default() }
    }

    #[test]
    fn a_batch_that_hangs_keeps_nobody_and_comes_back_once() {
        let (tell, go) = crossbeam_channel::unbounded();
        let mut log = Log::start(Hanging { log: MemLog::new(), go }, Writers::Threads);
        assert!(log.wait(Duration::ZERO).unwrap().is_none());
        log.begin(LogBatch { writes: vec![promise(1)], sync: true }, 5, false).unwrap();
        assert!(log.wait(Duration::from_millis(10)).unwrap().is_none());
        assert!(log.is_writing() && log.syncing_for().unwrap() >= Duration::from_millis(10));
        tell.send(()).unwrap();
        let written = log.wait(Duration::from_secs(60)).unwrap().unwrap();
        assert_eq!((written.partitions, written.sync, written.commands), (vec![PartitionId(3)], true, 5));
        assert!(written.took >= Duration::from_millis(10) && !log.is_writing() && log.syncing_for().is_none());
        assert!(log.wait(Duration::ZERO).unwrap().is_none());
        assert_eq!(log.store().unwrap().recover(3).unwrap().hard_state.term, 1);
    }

    #[test]
    fn who_needs_the_log_waits_and_the_batch_is_told_of_later() {
        let (tell, go) = crossbeam_channel::unbounded();
        let mut log = Log::start(Hanging { log: MemLog::new(), go }, Writers::Threads);
        log.begin(LogBatch { writes: vec![promise(1)], sync: false }, 0, false).unwrap();
        assert!(log.syncing_for().is_none(), "nothing is synced");
        tell.send(()).unwrap();
        tell.send(()).unwrap();
        log.commit(promise(2)).unwrap();
        assert_eq!(log.store().unwrap().recover(3).unwrap().hard_state.term, 2, "behind what was under way");
        assert!(!log.is_writing());
        assert_eq!(log.wait(Duration::ZERO).unwrap().unwrap().partitions, [PartitionId(3)]);
    }

    #[test]
    fn inline_it_is_done_at_once() {
        let mut log = Log::start(MemLog::new(), Writers::Threads);
        log.begin(LogBatch { writes: vec![promise(1)], sync: true }, 1, true).unwrap();
        assert!(!log.is_writing());
        assert_eq!(log.wait(Duration::ZERO).unwrap().unwrap().commands, 1);
    }

    #[test]
    fn an_error_is_told_and_the_log_is_kept() {
        let mut log = Log::start(MemLog::new(), Writers::Threads);
        let wrong = LogWrite { partition: u32::MAX, ..LogWrite::default() };
        log.begin(LogBatch { writes: vec![wrong], sync: true }, 0, false).unwrap();
        assert!(matches!(log.wait(Duration::from_secs(60)), Err(Fatal::Storage(_))));
        assert!(log.store.is_some(), "closing a database that failed could take for ever");
    }
}
