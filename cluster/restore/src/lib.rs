//! Offline conversion between snapshots and data folders.
//!
//! * [`restore`] founds a new cluster from the snapshots of a lost one and reports the losses. It fills an empty folder
//!   with all partitions as node 1, which other nodes then join. It can multiply the number of partitions.
//! * [`resume`] restores a single node under its own id, without an operator.
//! * [`fill`] restores only the tables, into any store.
//! * [`replay`] applies the continuous log to a cut, for restores and for the history of objects.
//! * [`verify`] replays a restorable range, and reports its damage.
//! * [`copy`] creates snapshots from the folder of a stopped node.
//!
//! Partitions are saved separately, so the restored states may date from different times. [`exchange`] reconciles their
//! message numbers and counts the mismatches.
//!
//! Everything asynchronous needs a tokio runtime with its timer.

mod access;
mod applied;
mod candidates;
mod copy;
mod cuts;
mod erasures;
mod error;
pub mod exchange;
mod fill;
mod folder;
mod founding;
mod load;
mod logs;
mod meta;
mod moment;
mod offline;
mod options;
mod permits;
pub mod replay;
mod repository;
mod resume;
mod rewrite;
mod schedules;
mod split;
mod staging;
mod subscriptions;
mod transactions;
mod verify;

pub use access::AccessRestriction;
pub use copy::{Copied, CopiedFolder, CopyOptions, copy};
pub use erasures::{ErasureScope, RepeatedErasures, SavedErasures, UndoneErasures};
pub use error::{PassedOver, RestoreError};
pub use exchange::Gap;
pub use fill::{Filled, Report, Restored, fill};
pub use folder::{RestoreOptions, restore};
pub use founding::check_founding;
pub use meta::SavedDeployment;
pub use moment::Replayed;
pub use options::{AuditRedactor, ErasureDecision, FillOptions, LogUse, ReplayOptions};
pub use repository::{abandoned_clusters, clusters, open_cluster};
pub use resume::{HEARTBEAT_INTERVAL_MAX, resume};
pub use transactions::{RestoredTurn, TransactionRisks};
pub use verify::{CheckedPeriod, verify};
