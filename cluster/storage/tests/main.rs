//! Tests of the stores and of the data directory.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

mod common;
mod compaction;
mod compression;
mod conformance;
mod damage;
mod data_dir;
mod garbage;
mod journals;
mod long_keys;
mod results;
