//! Measures the cost of a call in time and in counts, and predicts the rate of large machines from it.

mod counts;
mod meter;
mod prediction;
mod rates;
mod ratios;
mod sdks;
mod table;
mod tracer;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Parser, ValueEnum};

use crate::nodes::Nodes;
use rates::CostLoad;

const PARTITIONS: u32 = 8;
const BATCH_CALLS: usize = 64;

// The starts of the names of a node's threads.
const HTTP_THREADS: &str = "abide-doors";
const HANDLER_THREADS: &str = "abide-handlers";
const LOG_THREADS: &str = "abide-log";

/// Prints the cost of a call as Markdown tables.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench-cost")]
struct Args {
    #[arg(value_enum, default_value = "rates")]
    part: CostPart,
    /// A benchmark program of another build, such as its `bench-node`, with which `rates` and `ratios` alternate.
    #[arg(long)]
    against: Option<PathBuf>,
    /// Runs per row and build.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Seconds per run.
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Cluster sizes.
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = clap::value_parser!(u8).range(1..))]
    nodes: Vec<u8>,
    /// Numbers of callers. Use 1 for the latency of a call alone.
    #[arg(long, value_delimiter = ',', default_value = "1,96,1536")]
    callers: Vec<usize>,
    #[arg(long, value_delimiter = ',', value_enum, default_value = "flow,turn,batch,hot")]
    loads: Vec<CostLoad>,
    /// A build of `samples/services/rust` for `counts`. Defaults to that of `ops/ci/sdks.sh`.
    #[arg(long)]
    service: Option<PathBuf>,
    /// Settings for the nodes of this build, after `--`.
    #[arg(last = true)]
    node: Vec<String>,
}

impl Args {
    /// Starts a cluster of this build.
    fn start(&self, nodes: usize, partitions: u32, settings: &[String]) -> anyhow::Result<Nodes> {
        let program = std::env::current_exe().context("finding this program")?;
        Nodes::start(&program, nodes, partitions, &[settings, &self.node].concat())
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum CostPart {
    /// Rates, latencies and CPU time by thread.
    Rates,
    /// The rates as ratios to those of `--against`, with their margins of error.
    Ratios,
    /// Syncs, forwards, sleeps and system calls. Needs `perf`, and the repository as the current folder.
    Counts,
    /// The predicted rate of flows on three nodes with 32 processors each. Needs `strace`.
    Prediction,
}

pub fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    match args.part {
        CostPart::Rates => rates::print(&args),
        CostPart::Ratios => ratios::print(&args),
        CostPart::Counts => counts::print(&args),
        CostPart::Prediction => prediction::print(&args),
    }
}

pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => 0.0,
        count => f64::midpoint(values[(count - 1) / 2], values[count / 2]),
    }
}
