//! The threads of the drivers.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Barrier};
use std::thread::JoinHandle;

use abide_engine::driver::{Driver, Fatal};
use abide_partition::PartitionError;
use abide_storage::DataDir;

use super::disk::DataDisk;
use super::{EXIT_FATAL, StartError};

pub(super) struct DriverThreads(Vec<JoinHandle<()>>);

impl DriverThreads {
    /// Starts the threads and waits until all have replayed their logs. The last thread to end unlocks `data`.
    pub(super) fn start(drivers: Vec<Driver>, data: DataDir, disk: DataDisk) -> Result<Self, StartError> {
        let replayed = Arc::new(Barrier::new(drivers.len() + 1));
        let shared = Arc::new((data, disk));
        let mut threads = Vec::with_capacity(drivers.len());
        for (number, mut driver) in drivers.into_iter().enumerate() {
            let replayed = Arc::clone(&replayed);
            let shared = Arc::clone(&shared);
            let run = move || {
                run_or_exit(&mut driver, &replayed, &shared.1);
                // Unlock the directory only after the databases are closed.
                drop(driver);
                drop(shared);
            };
            let thread = std::thread::Builder::new().name(format!("abide-driver-{number}")).spawn(run);
            threads.push(thread.map_err(|source| StartError::System { what: "the thread of a driver", source })?);
        }
        replayed.wait();
        shared.1.clear_suspect();
        Ok(Self(threads))
    }

    pub(super) fn join(self) {
        for thread in self.0 {
            if thread.join().is_err() {
                tracing::error!("a driver panicked; the next start replays the log");
            }
        }
    }
}

fn run_or_exit(driver: &mut Driver, replayed: &Barrier, disk: &DataDisk) {
    let ready = || {
        replayed.wait();
    };
    // The databases are still open here: closing them could wait for the disk that just failed.
    match catch_unwind(AssertUnwindSafe(|| driver.run(ready))) {
        Ok(Ok(())) => {}
        Ok(Err(fatal @ (Fatal::Storage(_) | Fatal::Partition(PartitionError::State { .. })))) => {
            exit_fatally(&disk.record_failure(&fatal.to_string()))
        }
        Ok(Err(fatal)) => exit_fatally(&fatal.to_string()),
        Err(_) => exit_fatally("a driver panicked"),
    }
}

/// Ends the process at once, because the outcome of writes in flight is unknown and nothing may be acknowledged after
/// them.
pub(super) fn exit_fatally(reason: &str) -> ! {
    let manual = "ops/manual/src/reference/errors.md#exit-codes";
    tracing::error!(reason, manual, "exiting after a fatal error; a restart recovers everything that was acknowledged");
    std::process::exit(EXIT_FATAL)
}
