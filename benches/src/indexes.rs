//! Measures the cost of indexes for turns, and the latency of their queries.

pub(crate) mod app;
mod backfill;
mod live;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
mod queries;
mod subject;
mod turns;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Parser, ValueEnum, value_parser};
use tokio::task::LocalSet;

use self::subject::{KeyedCall, SubjectNode};
use crate::role::Role;

pub(crate) const PARTITIONS: u32 = 8;

/// Prints each measurement of indexes beside its baseline.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench-indexes")]
struct Args {
    /// Indexed objects.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(20..))]
    objects: u64,
    /// The number of oldest objects that leave the queried range.
    #[arg(long, default_value_t = 1_000_000)]
    churn: u64,
    /// The measurements to run.
    #[arg(long, value_delimiter = ',', value_enum, default_value = "small,large,live")]
    only: Vec<IndexMeasurement>,
    /// The `bench-node` of another build. `small` then also compares turns without indexes.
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
    /// The CPU time of turns among 10,000 objects.
    Small,
    /// A backfill, a query for 20 hits, the CPU time of turns, and the query after the churn.
    Large,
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
    print_header()?;
    for measurement in &args.only {
        match measurement {
            IndexMeasurement::Small => turns::measure_few(args).await?,
            IndexMeasurement::Large => measure_large(args).await?,
            IndexMeasurement::Live => live::measure(args).await?,
        }
    }
    Ok(())
}

/// These measurements share their objects, because creating them takes most of the time.
async fn measure_large(args: &Args) -> anyhow::Result<()> {
    let filled = SubjectNode::with_orders(Role::PlainOrders, args.objects, args).await?;
    args.wait_for_checkpoint().await;
    let [plain, copy] = filled.duplicate(Role::PlainOrders, args)?;
    let indexed = backfill::measure(copy, args).await?;
    let median_us = queries::measure_filled(&indexed, args).await?;
    turns::compare_orders([&indexed, &plain], "changes an index", KeyedCall::TOGGLE, args.objects, args).await?;
    drop(plain);
    queries::measure_churn(indexed, median_us, args).await
}

/// Prints the CPU time of a plain turn beside that of `program`, for other benchmarks.
pub(crate) async fn compare_plain_turns(program: &Path, rounds: u64, settings: &[String]) -> anyhow::Result<()> {
    let args = Args { rounds, node: settings.to_vec(), ..Args::parse_from(["defaults"]) };
    turns::compare_builds("CPU of a plain turn, µs", program, &args).await
}

pub(crate) fn print_row(measure: &str, value: f64, baseline: &str, base: f64) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "| {measure} | {value:.1} | {baseline} | {base:.1} | {:.2} |", value / base)?)
}

pub(crate) fn print_header() -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "| measure | value | baseline | its value | ratio |\n|{}", "---|".repeat(5))?)
}
