//! Measures the CPU time of a call by thread, and compares two builds.
//!
//! The same build costs up to three times as much on another machine, and a tenth more a minute later. Both builds
//! therefore keep their nodes running and take turns under the load. Each ratio is the median over these pairs.

mod ceiling;
mod table;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail};
use clap::{Parser, ValueEnum};

use crate::load::report::Report;
use crate::nodes::Nodes;
use crate::role::{self, Role};
use crate::{facts, process};

const PARTITIONS: u32 = 8;
/// Few enough objects to stay in memory.
const KEYS: u64 = 10_000;
/// An object refuses calls once 1,024 wait for it.
const HOT_CALLERS_MAX: usize = 1_000;
const WARMUP_SECONDS: f64 = 0.4;

/// Prints the CPU time per call by thread, and the rate at which each kind of thread is saturated.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench-cost")]
struct Args {
    /// A benchmark program of another build, such as its `bench-node`.
    #[arg(long)]
    against: Option<PathBuf>,
    /// Runs per row and build.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Seconds per run.
    #[arg(long, default_value_t = 1.5)]
    seconds: f64,
    /// Cluster sizes.
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = clap::value_parser!(u8).range(1..))]
    nodes: Vec<u8>,
    /// Numbers of callers. Use 1 for the latency of a call alone.
    #[arg(long, value_delimiter = ',', default_value = "1,96,1536")]
    callers: Vec<usize>,
    #[arg(long, value_delimiter = ',', value_enum, default_value = "flow,turn,hot")]
    loads: Vec<CostLoad>,
    /// Settings for the nodes of this build, after `--`.
    #[arg(last = true)]
    node: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum CostLoad {
    /// A flow of three steps.
    Flow,
    /// A durable turn on a random key.
    Turn,
    /// A durable turn on one key.
    Hot,
}

/// The runs of one load.
struct CostRow {
    load: CostLoad,
    nodes: u8,
    callers: usize,
    /// By build and then by round. This build comes first.
    runs: Vec<Vec<Report>>,
}

pub fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let own = std::env::current_exe().context("finding this program")?;
    let mut builds = vec![(own, args.node.clone())];
    builds.extend(args.against.clone().map(|program| (program, Vec::new())));
    let sync_us = facts::fsync_p50_us(&role::scratch()?)?;
    let (mut rows, mut memory) = (Vec::new(), Vec::new());
    for &nodes in &args.nodes {
        let start = |(program, flags): &(PathBuf, Vec<String>)| Nodes::start(program, nodes.into(), PARTITIONS, flags);
        let clusters = builds.iter().map(start).collect::<anyhow::Result<Vec<_>>>()?;
        for &load in &args.loads {
            for &callers in &args.callers {
                let callers = if load == CostLoad::Hot { callers.min(HOT_CALLERS_MAX) } else { callers };
                eprintln!("{load:?}, {nodes} nodes, {callers} callers");
                rows.push(CostRow { load, nodes, callers, runs: alternate(&clusters, load, callers, &args)? });
            }
        }
        let peak = |cluster: &Nodes| cluster.pids().map(process::peak_rss_bytes).max().unwrap_or(0);
        memory.push((nodes, clusters.iter().map(peak).collect()));
    }
    let mut out = std::io::stdout();
    writeln!(out, "{}\n{}", table::threads(&rows), table::memory(&memory))?;
    if builds.len() > 1 {
        writeln!(out, "{}", table::ratios(&rows))?;
    }
    let clustered_flows = rows.iter().filter(|row| row.load == CostLoad::Flow && row.nodes == 3);
    if let Some(row) = clustered_flows.max_by_key(|row| row.callers) {
        let scales = builds.iter().map(|(program, _)| has_drivers(program)).collect::<anyhow::Result<Vec<_>>>()?;
        writeln!(out, "{}", ceiling::table(row, &scales, sync_us))?;
    }
    Ok(())
}

/// Loads the clusters in turn. The order changes in each round, so that background work of one run falls on both builds
/// alike.
fn alternate(clusters: &[Nodes], load: CostLoad, callers: usize, args: &Args) -> anyhow::Result<Vec<Vec<Report>>> {
    let (target, keys) = match load {
        CostLoad::Flow => ("three", KEYS),
        CostLoad::Turn => ("add", KEYS),
        CostLoad::Hot => ("add", 1),
    };
    let mut runs = vec![Vec::new(); clusters.len()];
    for round in 0..args.rounds as usize {
        for turn in 0..clusters.len() {
            let build = (round + turn) % clusters.len();
            let mut flags = vec![
                format!("--target={target}"),
                format!("--keys={keys}"),
                format!("--outstanding={callers}"),
                format!("--warmup={WARMUP_SECONDS}"),
                format!("--seconds={}", args.seconds),
            ];
            flags.extend((round == 0 && load == CostLoad::Turn).then(|| "--touch".to_owned()));
            let report = clusters[build].load(&flags)?;
            if let Some(error) = &report.first_error {
                bail!("a call failed: {error}");
            }
            runs[build].push(report);
        }
    }
    Ok(runs)
}

/// Returns whether a build can run several drivers.
fn has_drivers(program: &Path) -> anyhow::Result<bool> {
    let mut help = Role::Node.command_of(program);
    let mut child =
        help.arg("--help").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("starting a build")?;
    // A node exits when its standard input closes.
    let _input = child.stdin.take();
    Ok(String::from_utf8_lossy(&child.wait_with_output()?.stdout).contains("\n  drivers = "))
}

pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => 0.0,
        count => f64::midpoint(values[(count - 1) / 2], values[count / 2]),
    }
}

/// The kinds of threads, by the start of their names. All other threads count as the last kind.
const THREADS: [(&str, &str); 7] = [
    ("drivers", "abide-driver"),
    ("HTTP", "abide-doors"),
    ("peers", "abide-peers"),
    ("handlers", "abide-handlers"),
    ("flows", "abide-flows"),
    ("log", "abide-log"),
    ("storage and other", ""),
];

/// Returns the median CPU time per call of each of [`THREADS`], in µs and summed over all nodes.
fn thread_costs(runs: &[Report]) -> [f64; THREADS.len()] {
    let kind_of = |name: &str| THREADS.iter().position(|(_, start)| name.starts_with(start));
    let cost = |run: &Report, kind| {
        run.threads_us_per_op.iter().filter(|(name, _)| kind_of(name) == Some(kind)).fold(0.0, |sum, (_, us)| sum + us)
    };
    std::array::from_fn(|kind| median(runs.iter().map(|run| cost(run, kind))))
}
