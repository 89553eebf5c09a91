//! The engine of a node: everything between its listeners and its disks.
//!
//! [`engine::Engine`] is the entry point. Only the driver accesses logs and tables, the host owns the handler threads,
//! and [`transport`] connects to other nodes. This crate opens no ports.

// The macros generate paths that start with `abide`.
#[cfg(any(test, feature = "testing"))]
extern crate abide_sdk as abide;

pub mod activity;
pub mod archive;
pub mod check;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod deployments;
pub mod driver;
pub mod engine;
#[cfg(any(test, feature = "testing"))]
pub mod headless;
pub mod health;
pub mod membership;
pub mod metrics;
pub mod random;
pub mod request;
pub mod schedule;
pub mod shutdown;
pub mod sink;
#[cfg(feature = "testing")]
pub mod testing;
pub mod transport;

mod changes;
mod tasks;

pub use abide_config::{self as config, delay};
