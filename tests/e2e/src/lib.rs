//! The end-to-end test harness.
//!
//! A test starts a program from `src/bin` with its own folder and ports ([`Program`], [`Process`]), sends requests
//! ([`http`]) and injects faults. It then compares the node's state with the acknowledgements and with the [`ledger`]
//! that handlers write.
//!
//! Helpers fail the test by panicking when an operation fails or a wait times out.
#![allow(clippy::unwrap_used, reason = "everything here is a test's helper, and a test may panic")]

pub mod balancer;
pub mod browser;
pub mod cli;
pub mod cluster;
pub mod damage;
pub mod events;
pub mod feed;
pub mod files;
pub mod history;
pub mod http;
pub mod ledger;
pub mod linear;
pub mod load;
pub mod look;
pub mod nemesis;
pub mod netns;
pub mod odd;
pub mod played;
pub mod port;
pub mod postgres;
pub mod program;
pub mod provider;
pub mod random;
pub mod ranking;
pub mod shim;
pub mod supervisor;
pub mod table;
pub mod transactions;
pub mod trap;
pub mod verdict;
pub mod wait;
pub mod year;

use std::io::Write as _;
use std::str::FromStr;

pub use browser::Browser;
pub use cli::{Cli, Told};
pub use cluster::Cluster;
pub use http::{Answer, Http, Lost, Sent};
pub use port::free_port;
pub use program::{Ended, Process, Program};

/// Prints a line even if the test passes, for measurements and skip notices.
pub fn report(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Parses an environment variable if it is set. Panics on an invalid value.
#[must_use]
pub fn told<T: FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} cannot be `{text}`")))
}

/// In CI, a missing tool fails a test instead of skipping it.
#[must_use]
pub fn in_ci() -> bool {
    std::env::var("CI").is_ok_and(|ci| ci == "true")
}

/// Reports that a test cannot run here. Panics in CI, which must run every test.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(!in_ci(), "CI may not skip a test: {reason}");
    report(&format!("skipped: {reason}"));
}
