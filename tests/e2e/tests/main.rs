//! All tests share one binary, so they link once and run in parallel.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

mod browser;
mod builds;
mod chat_page;
mod checkers;
mod chrono_indexes;
mod clocks;
mod cluster;
mod cluster_code;
mod cluster_command;
mod cluster_divergence;
mod cluster_faults;
mod cluster_finding;
mod cluster_grow;
mod cluster_join;
mod cluster_large;
mod cluster_limits;
mod cluster_move;
mod cluster_promises;
mod cluster_reads;
mod cluster_ready;
mod cluster_refound;
mod cluster_removed;
mod cluster_restart;
mod cluster_stream;
mod cluster_tls;
mod cluster_unique;
mod cluster_upgrade;
mod cluster_waits;
mod cluster_watches;
mod cluster_wipe;
mod cluster_workflow;
mod cluster_year;
mod collections;
mod combined;
mod containment;
mod control;
mod credentials;
mod deployments;
mod desk;
mod drivers;
mod durable_streams;
mod erasure;
mod flow_resume;
mod full_disk;
mod history;
mod http;
mod kill9_bank;
mod limits;
mod logs;
mod operators;
mod order;
mod peer_address;
mod postgres;
mod prometheus;
mod purge;
mod quotas;
mod refusals;
mod released_folders;
mod schedules;
mod security;
mod service_protocol;
mod shutdown;
mod slow_disk;
mod snapshot_restore;
mod sql;
mod supervision;
mod timers;
mod tokens;
mod version;
mod workflow;

/// Returns the executable of an application in `src/bin/e2e-apps`.
fn app(name: &str) -> &'static str {
    e2e::program::link(env!("CARGO_BIN_EXE_e2e-apps"), name).leak()
}
