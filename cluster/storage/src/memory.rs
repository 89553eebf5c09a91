//! Models of the two stores with the documented semantics of the real ones, for simulation and tests.
//!
//! A handle represents a disk, and clones share it. A simulator keeps one clone, gives another to the node, and calls
//! `crash` or `restart`. The models are deterministic: an argument selects the writes that survive a crash.

mod log;
mod state;

pub use log::MemLog;
pub use state::MemState;

/// The effect of a failed commit. The caller cannot observe it until after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitOutcome {
    Present,
    Absent,
}
