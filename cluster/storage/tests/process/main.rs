//! Tests that start child processes or use most of the file descriptors.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

#[path = "../common/mod.rs"]
mod common;
mod full_disk;
mod kill;
mod kill_state;
mod open_files;
mod volume;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Waits for the other tests, because a child process briefly inherits the locks of stores that they reopen.
fn run_alone() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}
