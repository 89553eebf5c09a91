//! Measures the cost of indexes for turns, and the latency of their queries.

pub(crate) mod app;
mod backfill;
mod live;
mod queries;
mod subject;
mod turns;

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum, value_parser};
use tokio::task::LocalSet;

const PARTITIONS: u32 = 8;

/// Prints each measurement of indexes beside its baseline.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench-indexes")]
struct Args {
    /// Indexed objects.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(20..))]
    objects: u64,
    /// The measurements to run.
    #[arg(long, value_delimiter = ',', value_enum, default_value = "churn,unchanged,changed,backfill,live")]
    only: Vec<IndexMeasurement>,
    /// The `bench-node` of another build. `unchanged` then also compares turns without indexes.
    #[arg(long)]
    against: Option<PathBuf>,
    /// Rounds of turns per node, after one round of warm-up.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..))]
    rounds: u64,
    /// Turns per round.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u64).range(1..))]
    calls: u64,
    /// Concurrent callers.
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u16).range(1..=1_000))]
    callers: u16,
    /// Live queries, each with its own object and connection. `ulimit -n` must be higher.
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u16).range(1..=10_000))]
    subscribers: u16,
    /// Writes per second to the objects of the live queries.
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(1..))]
    writes: u32,
    /// Seconds for which those writes are measured.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Seconds to wait for a checkpoint after writing. Keep it above `storage.checkpoint_interval`.
    #[arg(long, default_value_t = 12)]
    settle: u64,
    /// Node settings after `--`.
    #[arg(last = true)]
    node: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum IndexMeasurement {
    /// The CPU time of a turn that changes no indexed field.
    Unchanged,
    /// The CPU time of a turn that moves its object in a counted index.
    Changed,
    /// The latency of a query for 20 hits.
    Query,
    /// Like `query`, and again after all objects have left the range.
    Churn,
    /// The throughput of turns while an index is built.
    Backfill,
    /// The latency of live queries and of watches on three nodes.
    Live,
}

impl Args {
    async fn wait_for_checkpoint(&self) {
        tokio::time::sleep(Duration::from_secs(self.settle)).await;
    }
}

pub fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, run(&args))
}

async fn run(args: &Args) -> anyhow::Result<()> {
    writeln!(std::io::stdout(), "| measure | value | baseline | its value | ratio |\n|{}", "---|".repeat(5))?;
    for measurement in &args.only {
        match measurement {
            IndexMeasurement::Unchanged => turns::measure_unchanged(args).await?,
            IndexMeasurement::Changed => turns::measure_changed(args).await?,
            IndexMeasurement::Query => drop(queries::measure_filled(args).await?),
            IndexMeasurement::Churn => queries::measure_churn(args).await?,
            IndexMeasurement::Backfill => backfill::measure(args).await?,
            IndexMeasurement::Live => live::measure(args).await?,
        }
    }
    Ok(())
}

fn print_row(measure: &str, value: f64, baseline: &str, base: f64) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "| {measure} | {value:.1} | {baseline} | {base:.1} | {:.2} |", value / base)?)
}
