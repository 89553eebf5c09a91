//! Deletes the rows of removed replicas and of replaced, refused or interrupted snapshots.
//!
//! A snapshot must not be loaded into a generation that is being swept, because its rows would be deleted too. Check
//! [`Sweeper::is_sweeping`] first.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use abide_model::id::PartitionId;
use abide_storage::{StateStore, StorageError, Sweep, drop_rows};
use crossbeam_channel::{Receiver, Sender};

use super::Writers;

/// Rows of a partition that belong together.
type Generation = (PartitionId, u8);

/// Removes the rows of unused generations.
pub(super) struct Sweeper {
    way: SweepWorker,
    /// Generations that await removal. A partition has few generations with rows, which bounds this list and the queue.
    doomed: Vec<Generation>,
    gone: Receiver<Generation>,
}

enum SweepWorker {
    /// A thread of its own: there may be gigabytes.
    Thread { jobs: Sender<Generation>, stop: Arc<AtomicBool>, thread: JoinHandle<()> },
    /// The driver itself, at once.
    InPlace { state: Arc<dyn StateStore> },
    /// The sweeper has stopped. The next start removes the remaining rows.
    Finished,
}

impl Sweeper {
    pub(super) fn start(state: Arc<dyn StateStore>, writers: Writers) -> Self {
        let (report, gone) = crossbeam_channel::unbounded();
        let way = match writers {
            Writers::InPlace => SweepWorker::InPlace { state },
            Writers::Threads => {
                let (jobs, queue) = crossbeam_channel::unbounded();
                let stop = Arc::new(AtomicBool::new(false));
                let stopped = Arc::clone(&stop);
                let thread = std::thread::Builder::new()
                    .name("abide-sweep".into())
                    .spawn(move || work_off(&*state, &queue, &report, &stopped))
                    .expect("the system can start a thread");
                SweepWorker::Thread { jobs, stop, thread }
            }
        };
        Self { way, doomed: Vec::new(), gone }
    }

    /// Removes a generation of rows that has no more readers or writers.
    pub(super) fn sweep(&mut self, id: PartitionId, generation: u8) {
        match &self.way {
            SweepWorker::Thread { jobs, .. } => {
                self.doomed.push((id, generation));
                // A thread that has ended has said why.
                let _ = jobs.send((id, generation));
            }
            SweepWorker::InPlace { state } => {
                if let Err(error) = drop_rows(&**state, id.0, generation) {
                    warn_of_rest(id, &error);
                }
            }
            SweepWorker::Finished => {}
        }
    }

    /// Whether a generation still has rows that are to be removed.
    pub(super) fn is_sweeping(&mut self, id: PartitionId, generation: u8) -> bool {
        for gone in self.gone.try_iter() {
            // One that was swept twice is here twice.
            let at = self.doomed.iter().position(|doomed| *doomed == gone);
            at.map(|at| self.doomed.swap_remove(at));
        }
        self.doomed.contains(&(id, generation))
    }

    /// Ends the thread, which must not hold the state longer than the driver does.
    pub(super) fn finish(&mut self) {
        if let SweepWorker::Thread { jobs, stop, thread } = std::mem::replace(&mut self.way, SweepWorker::Finished) {
            stop.store(true, Ordering::Relaxed);
            drop(jobs);
            if thread.join().is_err() {
                tracing::warn!("the thread that removes old rows ended with a panic; they go at the next start");
            }
        }
    }
}

fn work_off(state: &dyn StateStore, queue: &Receiver<Generation>, gone: &Sender<Generation>, stop: &AtomicBool) {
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
                Err(error) => return warn_of_rest(id, &error),
            }
        }
        if gone.send((id, generation)).is_err() {
            return;
        }
    }
}

fn warn_of_rest(id: PartitionId, error: &StorageError) {
    tracing::warn!(partition = %id, %error, "old rows are left for the next start");
}

#[cfg(test)]
pub(super) mod tests {
    use std::ops::ControlFlow;

    use abide_storage::{MemState, StateSnapshot, StateWrite, generations, load_rows};
    use bytes::Bytes;

    use super::*;

    const P1: PartitionId = PartitionId(1);

    /// A store that writes when it is told to.
    pub(in crate::driver) struct Slow {
        pub(in crate::driver) rows: MemState,
        pub(in crate::driver) go: Receiver<()>,
    }

    impl StateStore for Slow {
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
    fn a_generation_is_swept_until_its_last_row_is_gone() {
        let (tell, go) = crossbeam_channel::unbounded();
        let rows = with_rows();
        let mut sweeper = Sweeper::start(Arc::new(Slow { rows: rows.clone(), go }), Writers::Threads);
        sweeper.sweep(P1, 1);
        assert!(sweeper.is_sweeping(P1, 1) && !sweeper.is_sweeping(P1, 2));
        tell.send(()).unwrap();
        while sweeper.is_sweeping(P1, 1) {
            std::thread::yield_now();
        }
        assert_eq!(generations(&rows).unwrap(), [(1, 2)]);
        sweeper.finish();
    }

    #[test]
    fn in_place_it_is_done_at_once() {
        let rows = with_rows();
        let mut sweeper = Sweeper::start(Arc::new(rows.clone()), Writers::InPlace);
        sweeper.sweep(P1, 2);
        assert!(!sweeper.is_sweeping(P1, 2));
        assert_eq!(generations(&rows).unwrap(), [(1, 1)]);
    }
}
