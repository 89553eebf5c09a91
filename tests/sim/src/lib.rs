//! A deterministic simulator that runs whole nodes on one thread in virtual time.
//! See `ops/develop/simulator.md` for usage and invariants.
//!
//! [`abide::testing::cluster`] provides the nodes. This crate provides the workload, the faults and the checks.
//!
//! | module | contents |
//! |---|---|
//! | `run`, `progress` | the phases of a run: storm, calm and audit; the time limit of the calm |
//! | `scenario`, `canary` | the parameters that a seed selects, and deliberate bugs |
//! | `app` | the handlers |
//! | `clients`, `workload`, `operator` | tallied requests; payments, reads and random flows; orders |
//! | `watchers`, `books`, `queries` | clients of watches, collections and indexes, with their checks |
//! | `rooms` | the visitors of the crate `promises`, beside the ordinary workload |
//! | `projections` | faulty sinks, with their checks |
//! | `transactions` | transfers, unique values and erasures, with the check of strict serializability |
//! | `storm`, `membership` | faults of processes, links and clocks; lost disks and changes of members |
//! | `lasting` | one slow disk or broken link, with the check of progress while it lasts |
//! | `pauses` | pauses and resumes handlers, with its checks |
//! | `deploys` | switches between two builds of the handlers, with its checks |
//! | `moves`, `reruns`, `builds` | planned moves, graceful restarts and rollouts; checks of repeated steps and of the active build |
//! | `monitor` | hooks that observe the nodes and inject faults into disks and frames |
//! | `history`, `consensus`, `steps`, `holders` | checks of committed entries, of raft messages, of running steps and of limits |
//! | `model` | the reference interpreter of committed entries |
//! | `mixed` | runs the workload and the checker of the crate `promises` without the model, and restores a random moment |
//! | `clock_steps` | steps the clocks under a continuous backup, and restores the moments that the status claims |
//! | `audit` | the final checks |
//! | `backup` | uploads the run's cuts to a faulty object store and restores them |
//! | `recording` | writes the committed logs of a run to a file, for the replay by later builds |

mod app;
mod audit;
mod backup;
mod books;
mod builds;
mod canary;
mod clients;
mod clock_steps;
mod consensus;
mod counts;
mod deploys;
mod eager;
mod history;
mod holders;
mod lasting;
mod membership;
mod mixed;
mod model;
mod monitor;
mod moves;
mod operator;
mod pauses;
mod progress;
mod projections;
mod queries;
mod recording;
mod reruns;
mod rng;
mod rooms;
mod run;
mod scenario;
mod steps;
mod storm;
mod transactions;
mod violation;
mod watchers;
mod workload;

pub use canary::Canary;
pub use clock_steps::run_clock_steps;
pub use counts::EventCounts;
pub use mixed::run_mixed;
pub use recording::record;
pub use run::{
    SeedReport, aim, has_transactions, run, run_lasting, run_planned, run_with_drivers, run_with_key_waits,
    run_with_rooms,
};
pub use violation::{Invariant, Violation};
