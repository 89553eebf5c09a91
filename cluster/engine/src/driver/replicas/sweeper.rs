//! Deletes the rows of removed replicas and of replaced, refused or interrupted snapshots.
//!
//! A snapshot must not be loaded into a generation that is being swept, because its rows would be deleted too. Check
//! [`Sweeper::is_sweeping`] first.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use abide_model::id::PartitionId;
use abide_storage::{StateStore, StorageError, Sweep, drop_rows};
use crossbeam_channel::{Receiver, Sender};

use crate::driver::settings::Writers;

type Generation = (PartitionId, u8);

/// Removes the rows of unused generations.
pub(super) struct Sweeper {
    worker: SweepWorker,
    /// Generations that await removal. A partition has few generations with rows, which bounds this list and the queue.
    pending: Vec<Generation>,
    gone: Receiver<Generation>,
    failure: Receiver<StorageError>,
}

enum SweepWorker {
    /// A generation can hold gigabytes, so it is removed in the background.
    Thread {
        jobs: mpsc::Sender<Generation>,
        stop: Arc<AtomicBool>,
        thread: JoinHandle<()>,
    },
    InPlace {
        state: Arc<dyn StateStore>,
        failed: Sender<StorageError>,
    },
    /// The sweeper has stopped. The next start removes the remaining rows.
    Finished,
}

impl Sweeper {
    pub(super) fn start(state: Arc<dyn StateStore>, writers: Writers) -> Self {
        let (report, gone) = crossbeam_channel::unbounded();
        let (failed, failure) = crossbeam_channel::bounded(1);
        let worker = match writers {
            Writers::InPlace => SweepWorker::InPlace { state, failed },
            Writers::Threads => {
                let (jobs, queue) = mpsc::channel();
                let stop = Arc::new(AtomicBool::new(false));
                let stopped = Arc::clone(&stop);
                let thread = std::thread::Builder::new()
                    .name("abide-sweep".into())
                    .spawn(move || run_worker(&*state, &queue, &report, &failed, &stopped))
                    .expect("the system can start a thread");
                SweepWorker::Thread { jobs, stop, thread }
            }
        };
        Self { worker, pending: Vec::new(), gone, failure }
    }

    /// Removes a generation of rows that has no more readers or writers.
    pub(super) fn sweep(&mut self, id: PartitionId, generation: u8) {
        match &self.worker {
            SweepWorker::Thread { jobs, .. } => {
                self.pending.push((id, generation));
                // A thread that stopped has logged its error.
                let _ = jobs.send((id, generation));
            }
            SweepWorker::InPlace { state, failed } => {
                if let Err(error) = drop_rows(&**state, id.0, generation) {
                    report_error(id, error, failed);
                }
            }
            SweepWorker::Finished => {}
        }
    }

    /// Returns an error if a sweep found that the store refuses all work. This also covers failed snapshot loads, which
    /// end in a sweep. A node that only waits for snapshots would not notice the failure otherwise.
    pub(super) fn check_store(&self) -> Result<(), StorageError> {
        self.failure.try_recv().map_or(Ok(()), Err)
    }

    pub(super) fn is_sweeping(&mut self, id: PartitionId, generation: u8) -> bool {
        self.take_reports();
        self.pending.contains(&(id, generation))
    }

    pub(super) fn is_sweeping_any(&mut self, id: PartitionId) -> bool {
        self.take_reports();
        self.pending.iter().any(|(partition, _)| *partition == id)
    }

    fn take_reports(&mut self) {
        for gone in self.gone.try_iter() {
            // A generation that is swept twice is listed twice.
            let at = self.pending.iter().position(|pending| *pending == gone);
            at.map(|at| self.pending.swap_remove(at));
        }
    }

    /// Ends the thread, which must not hold the state longer than the driver does.
    pub(super) fn finish(&mut self) {
        if let SweepWorker::Thread { jobs, stop, thread } = std::mem::replace(&mut self.worker, SweepWorker::Finished) {
            stop.store(true, Ordering::Relaxed);
            drop(jobs);
            if thread.join().is_err() {
                tracing::warn!("the sweep thread panicked; the next start removes the remaining rows");
            }
        }
    }
}

fn run_worker(
    state: &dyn StateStore,
    queue: &mpsc::Receiver<Generation>,
    gone: &Sender<Generation>,
    failed: &Sender<StorageError>,
    stop: &AtomicBool,
) {
    while let Ok((id, generation)) = queue.recv() {
        let mut sweep = Sweep::new(id.0, generation);
        loop {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            match sweep.step(state) {
                Ok(true) => {}
                Ok(false) => break,
                // A store that has failed takes no more writes.
                Err(error) => return report_error(id, error, failed),
            }
        }
        if gone.send((id, generation)).is_err() {
            return;
        }
    }
}

fn report_error(id: PartitionId, error: StorageError, failed: &Sender<StorageError>) {
    tracing::warn!(partition = %id, %error, "cannot remove old rows; the next start retries");
    if matches!(error, StorageError::Indeterminate { .. } | StorageError::Poisoned { .. }) {
        // The first error is enough to stop the driver.
        let _ = failed.try_send(error);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::ops::ControlFlow;

    use abide_storage::{MemState, StateSnapshot, StateWrite, generations, load_rows};
    use bytes::Bytes;

    use super::*;

    const P1: PartitionId = PartitionId(1);

    /// A store whose writes block until the test releases them.
    pub(in crate::driver) struct GatedState {
        pub(in crate::driver) rows: MemState,
        pub(in crate::driver) go: Receiver<()>,
    }

    impl StateStore for GatedState {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
            self.rows.get(key)
        }

        fn scan(
            &self,
            from: &[u8],
            to: &[u8],
            visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
        ) -> Result<(), StorageError> {
            self.rows.scan(from, to, visit)
        }

        fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
            self.rows.snapshot()
        }

        fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
            let _ = self.go.recv();
            self.rows.write(batch)
        }

        fn sync(&self) -> Result<(), StorageError> {
            self.rows.sync()
        }
    }

    fn with_rows() -> MemState {
        let rows = MemState::new();
        for generation in [1, 2] {
            load_rows(&rows, P1.0, generation, [(Bytes::from_static(b"a"), Bytes::new())]).unwrap();
        }
        rows
    }

    #[test]
    fn generation_counts_as_sweeping_until_its_last_row_is_removed() {
        let (release, go) = crossbeam_channel::unbounded();
        let rows = with_rows();
        let mut sweeper = Sweeper::start(Arc::new(GatedState { rows: rows.clone(), go }), Writers::Threads);
        sweeper.sweep(P1, 1);
        assert!(sweeper.is_sweeping(P1, 1) && !sweeper.is_sweeping(P1, 2));
        release.send(()).unwrap();
        while sweeper.is_sweeping(P1, 1) {
            std::thread::yield_now();
        }
        assert_eq!(generations(&rows).unwrap(), [(1, 2)]);
        sweeper.finish();
    }

    #[test]
    fn sweep_in_place_completes_immediately() {
        let rows = with_rows();
        let mut sweeper = Sweeper::start(Arc::new(rows.clone()), Writers::InPlace);
        sweeper.sweep(P1, 2);
        assert!(!sweeper.is_sweeping(P1, 2));
        assert_eq!(generations(&rows).unwrap(), [(1, 1)]);
    }
}
