//! Ordinary Rust in handlers, tested against the real engine.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

mod backlogs;
mod batches;
mod blocking_steps;
mod broken_links;
mod callers;
mod cancellations;
mod change_table;
mod changed_entries;
mod changed_flows;
mod changed_names;
mod changed_state;
mod changed_state_events;
mod collections;
mod combined;
mod converted_state;
mod cron_timers;
mod declared_schedules;
mod dependencies;
mod deploy_check;
mod deploys;
mod durable;
mod eager_steps;
mod embedded;
mod ended_flows;
mod erasure;
mod error_values;
mod follower_positions;
mod followers;
mod foreign_futures;
mod handovers;
mod helpers;
mod indexes;
mod inspection;
mod jobs;
mod limits;
mod local_client;
mod middleware;
mod migrated_state;
mod mistakes;
mod names;
mod new_schedules;
mod obstacles;
mod ordered_keys;
mod ownership;
mod permits;
mod presence;
mod private;
mod problems;
mod random_deploys;
mod random_numbers;
mod random_operations;
mod read_back;
mod readme;
mod repeating_timers;
mod retired_schedules;
mod retry_after;
mod reused_keys;
mod rolling;
mod sagas;
mod schedules;
mod serde_attributes;
mod shared_entries;
mod silent_steps;
mod steps;
mod stops;
mod stored_types;
mod timers;
mod trace_context;
mod transactions;
mod unordered;
mod until;
mod values;
mod watches;
mod webhooks;
mod world;

use std::fmt::{Debug, Display};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[track_caller]
fn assert_fails<T: Debug, E: Display>(result: Result<T, E>, expected: &str) {
    let text = result.unwrap_err().to_string();
    assert!(text.contains(expected), "{text}");
}
