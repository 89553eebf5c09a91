//! A program on the API that release `80b251e5` added, built against today's `abide`. See `../README.md`.
//!
//! No test calls the functions that only pin signatures, so the compiler generates no code for them.
#![allow(unused, clippy::all, clippy::unwrap_used, reason = "released code stays as it was")]

mod deploys;
mod engine;
mod hidden;
mod objects;
mod patterns;
mod settings;
mod signatures;

const SECOND: std::time::Duration = std::time::Duration::from_secs(1);

/// Stands for a value that a program parses, takes from `Default` or receives from another call.
fn unnamed<T>() -> T {
    unreachable!("no test calls a function that only pins signatures")
}
