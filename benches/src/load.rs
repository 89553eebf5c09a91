//! The load generator.
//!
//! In a *closed loop*, a fixed number of callers each call again as soon as they have a response. This measures
//! throughput. In an *open loop*, calls are due at a fixed rate. Latency counts from the due time, which avoids
//! coordinated omission.

pub mod args;
pub mod report;

pub(crate) mod access;
mod batch;
pub(crate) mod burst;
pub(crate) mod http1;
pub(crate) mod keys;
mod line;
pub(crate) mod pace;
mod probe;
mod run;

use std::io::Write as _;

use clap::Parser as _;

use args::Args;

/// Runs the load generator. Failed calls appear in the report and do not fail the run.
pub fn main() -> anyhow::Result<()> {
    let report = run::run(&Args::parse())?;
    serde_json::to_writer(std::io::stdout(), &report)?;
    writeln!(std::io::stdout())?;
    Ok(())
}
