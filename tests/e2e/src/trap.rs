//! Bugs that a test places in the running application `faulty`.
//!
//! An armed trap is a file beside the [`ledger`], so it applies to all nodes and outlives their processes.

use std::fs;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::sync::{Barrier, Mutex};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::ledger::{self, LEDGER};
use crate::wait;

/// If this environment variable is set, the process ignores all traps.
pub const FIXED: &str = "E2E_FIXED";
/// It exceeds the smallest `handlers.stuck_after`.
const SLOW_TIME: Duration = Duration::from_millis(1_500);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The growth per [`POLL_INTERVAL`].
const GROWTH_STEP_BYTES: usize = 2 << 20;
const GROWTH_BYTES_MAX: usize = 320 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Bug {
    Overflow,
    Abort,
    Exit,
    DoublePanic,
    FailedAllocation,
    /// Fills memory until the [`crate::supervisor`] kills the process.
    OomKill,
    Deadlock,
    Slow,
    /// Blocks until the test disarms the trap or changes its bug.
    Gate,
    AbortInThread,
}

/// A kind of user code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Turn,
    Keyless,
    Read,
    /// Between two steps.
    Flow,
    Step,
    Authorize,
    /// The `authorize` function of an index.
    Index,
    Migrate,
    /// `Deserialize` of an argument.
    Argument,
    /// `Deserialize` of the state.
    State,
    Serialize,
    Default,
    Drop,
}

#[derive(Clone)]
pub struct Trap {
    ledger: PathBuf,
    name: String,
}

impl Trap {
    #[must_use]
    pub fn new(ledger: &Path, place: Place, key: &str) -> Self {
        Self { ledger: ledger.to_owned(), name: format!("{place:?}-{key}") }
    }

    pub fn arm(&self, bug: Bug) {
        // A handler must never read half of the file.
        let draft = self.file().with_extension("draft");
        fs::write(&draft, serde_json::to_vec(&bug).unwrap()).unwrap();
        fs::rename(draft, self.file()).unwrap();
    }

    pub fn disarm(&self) {
        let _ = fs::remove_file(self.file());
    }

    /// Returns the process id of each run of the bug.
    #[must_use]
    pub fn hits(&self) -> Vec<u32> {
        ledger::read(&self.ledger, &self.name).iter().map(|id| id.parse().unwrap()).collect()
    }

    pub async fn wait_for_hits(&self, count: usize) {
        wait::until(&format!("{} has {count} hits", self.name), || async {
            let hits = self.hits();
            if hits.len() >= count { Ok(()) } else { Err(hits) }
        })
        .await;
    }

    fn file(&self) -> PathBuf {
        self.ledger.with_file_name(format!("trap-{}", self.name))
    }

    fn bug(&self) -> Option<Bug> {
        serde_json::from_slice(&fs::read(self.file()).ok()?).ok()
    }
}

/// Runs the bug that the test has armed for `place` and `key`, if there is one.
pub fn pass(place: Place, key: &str) {
    let Some(ledger) = std::env::var_os(LEDGER) else { return };
    let trap = Trap::new(Path::new(&ledger), place, key);
    if std::env::var_os(FIXED).is_some() || trap.bug().is_none() {
        return;
    }
    ledger::note(&format!("{} {}", trap.name, std::process::id())).unwrap();
    let begun = Instant::now();
    while let Some(bug) = trap.bug() {
        match bug {
            Bug::Overflow => recurse(&[0; 512]),
            Bug::Abort => std::process::abort(),
            Bug::Exit => std::process::exit(3),
            Bug::DoublePanic => panic_twice(),
            Bug::FailedAllocation => drop(black_box(Vec::<u8>::with_capacity(usize::MAX / 4))),
            Bug::OomKill => fill_memory(),
            Bug::Deadlock => deadlock(),
            Bug::Slow if begun.elapsed() >= SLOW_TIME => return,
            Bug::Slow | Bug::Gate => std::thread::sleep(POLL_INTERVAL),
            Bug::AbortInThread => return abort_when_disarmed(trap),
        }
    }
}

fn recurse(outer: &[u8; 512]) {
    let frame = black_box(*outer);
    if frame[0] == 0 {
        recurse(&frame);
    }
    black_box(&frame);
}

fn panic_twice() {
    struct Cleanup(Mutex<()>);

    impl Drop for Cleanup {
        fn drop(&mut self) {
            drop(self.0.lock().expect("the first panic has poisoned the lock"));
        }
    }

    // The default hook would spend seconds on the backtrace of a debug build.
    std::panic::set_hook(Box::new(|_| ()));
    let cleanup = Cleanup(Mutex::new(()));
    let _guard = cleanup.0.lock();
    panic!("the first panic");
}

fn fill_memory() {
    let mut blocks = Vec::new();
    while blocks.len() * GROWTH_STEP_BYTES < GROWTH_BYTES_MAX {
        blocks.push(black_box(vec![1_u8; GROWTH_STEP_BYTES]));
        std::thread::sleep(POLL_INTERVAL);
    }
    deadlock();
}

fn deadlock() {
    Barrier::new(2).wait();
}

/// The wait lets the handler return first, so that the node has no suspect.
fn abort_when_disarmed(trap: Trap) {
    std::thread::spawn(move || {
        while trap.bug().is_some() {
            std::thread::sleep(POLL_INTERVAL);
        }
        std::process::abort();
    });
}
