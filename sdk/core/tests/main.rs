//! Tests of the SDK without an engine.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

extern crate abide_sdk as abide;

mod cancellation;
mod chaos;
mod conversions;
mod defaults;
mod diagnostics;
mod eager;
mod encodings;
mod error_forms;
mod error_replays;
mod failed_flows;
mod flow;
mod foreign;
mod guards;
mod handlers;
mod hash_order;
#[cfg(feature = "http")]
mod http;
mod joins;
mod machine;
mod meanings;
mod non_finite;
mod old_journals;
mod random;
mod settled;
mod stored;
mod unsaved;
mod until;
mod versions;
mod workflow;
