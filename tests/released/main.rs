//! The code of the releases. It shares a program, because each program would link the whole node.
#![allow(unused, unreachable_pub, missing_docs, clippy::all, clippy::unwrap_used, reason = "released code is frozen")]

extern crate self as samples;

#[path = "3afbe5d/mod.rs"]
mod release_3afbe5d;
#[path = "5a508b6/mod.rs"]
mod release_5a508b6;
#[path = "be1b82d6/mod.rs"]
mod release_be1b82d6;
#[path = "be8915ac/mod.rs"]
mod release_be8915ac;
#[path = "ce7490c0/mod.rs"]
mod release_ce7490c0;

// Frozen files import these modules from the crate's root. Later releases use `super`, so that their names cannot clash.
pub use release_5a508b6::library::*;
use release_be8915ac::{flows, options, turns};

const SECOND: std::time::Duration = std::time::Duration::from_secs(1);

/// Stands for a value that a program parses, takes from `Default` or receives from another call.
fn unnamed<T>() -> T {
    unreachable!("no test calls a function that only pins signatures")
}
