//! One replica of a partition: raft-rs and the machine as one value without I/O.
//!
//! The shell passes each [`Input`] with the current time and executes each [`Output`] in order. This crate never reads
//! a clock, draws a random number, spawns or waits:
//!
//! ```text
//! partition.handle(Input::Propose(command), now)?;
//! while let Some(output) = partition.poll_output() { /* persist, run, ship */ }
//! partition.handle(Input::Persisted, now)?;     // after the batch is durable; effects come out now
//! ```
//!
//! A leader proposes the pending commands as one entry. Commands that arrive while it is being persisted form the next
//! entry.
//!
//! Comments cite rules by number, such as rule P1. `ops/develop/rules.md` lists them.

mod conf_change;
mod entry;
mod failure;
mod feed;
mod finished;
mod guard;
mod inputs;
mod io;
mod partition;
mod raft_log;
mod recent;
mod recover;
mod replayer;
mod settings;
mod shipping;
mod wire;

pub use entry::{count_commands, decode_entry};
pub use failure::PartitionError;
pub use feed::{ChangedRows, FeedRequest};
pub use guard::Dropped;
pub use io::{ErasedShare, FollowerProgress, Input, Output, Stats};
pub use partition::{Exported, Partition, object_hash};
pub use recent::RecentRequest;
pub use replayer::{AppliedCommand, Replayer};
pub use settings::{Bounds, ELECTION_TICKS, EXPIRY_PAUSE_MS, PartitionSettings, TAIL_BYTES};
pub use wire::{Kind, Members, Message, SnapshotPoint, WireEntry};
