//! Measures rates and CPU time per call, and compares two builds.
//!
//! The same build costs up to three times as much on another machine, and a tenth more a minute later. Both builds
//! therefore keep their nodes running and take turns under the load. Each ratio is the median over these pairs.

use std::io::Write as _;

use anyhow::ensure;
use clap::ValueEnum;

use super::{Args, BATCH_CALLS, PARTITIONS, table};
use crate::load::report::Report;
use crate::nodes::Nodes;

/// Few enough objects to stay in memory.
const KEYS: u64 = 10_000;
/// An object refuses calls once 1,024 wait for it.
const HOT_CALLERS_MAX: usize = 1_000;
const WARMUP_SECONDS: f64 = 0.4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum CostLoad {
    /// A flow of three steps.
    Flow,
    /// A durable turn on a random key.
    Turn,
    /// Such turns in batches of 64, if the callers fill whole batches. The other build runs them singly.
    Batch,
    /// A durable turn on one key, with more than one caller.
    Hot,
}

impl CostLoad {
    /// Returns the calls in flight for a value of `--callers`, or `None` if this load has no such row.
    pub(super) fn in_flight(self, callers: usize) -> Option<usize> {
        match self {
            Self::Flow | Self::Turn => Some(callers),
            Self::Batch => callers.is_multiple_of(BATCH_CALLS).then_some(callers),
            Self::Hot => (callers > 1).then_some(callers.min(HOT_CALLERS_MAX)),
        }
    }

    /// Returns the load of the other build, which may lack the batch route.
    pub(super) fn baseline(self) -> Self {
        if self == Self::Batch { Self::Turn } else { self }
    }

    pub(super) fn flags(self, in_flight: usize) -> Vec<String> {
        let target = if self == Self::Flow { "three" } else { "add" };
        let keys = if self == Self::Hot { 1 } else { KEYS };
        let batch = if self == Self::Batch { BATCH_CALLS } else { 1 };
        vec![
            format!("--target={target}"),
            format!("--keys={keys}"),
            format!("--batch={batch}"),
            format!("--outstanding={}", in_flight / batch),
            format!("--warmup={WARMUP_SECONDS}"),
        ]
    }
}

/// The runs of one load.
pub(super) struct CostRow {
    pub(super) load: CostLoad,
    pub(super) nodes: usize,
    pub(super) in_flight: usize,
    /// By build and then by round. This build comes first.
    pub(super) runs: Vec<Vec<Report>>,
}

/// Prints the tables. Fails afterwards if a call has failed.
pub(super) fn print(args: &Args) -> anyhow::Result<()> {
    let mut out = std::io::stdout();
    let mut rows = Vec::new();
    for &nodes in &args.nodes {
        let mut clusters = vec![args.start(nodes.into(), PARTITIONS, &[])?];
        if let Some(program) = &args.against {
            clusters.push(Nodes::start(program, nodes.into(), PARTITIONS, &[])?);
        }
        for &load in &args.loads {
            for in_flight in args.callers.iter().filter_map(|callers| load.in_flight(*callers)) {
                let runs = alternate(&clusters, load, in_flight, args)?;
                let row = CostRow { load, nodes: nodes.into(), in_flight, runs };
                eprintln!("{}", table::progress(&row));
                rows.push(row);
            }
        }
        writeln!(out, "{}", table::memory(&clusters))?;
    }
    writeln!(out, "This build:\n\n{}", table::threads(&rows, 0))?;
    if args.against.is_some() {
        writeln!(out, "The other build, with single turns in place of batches:\n\n{}", table::threads(&rows, 1))?;
        writeln!(out, "This build divided by the other:\n\n{}", table::ratios(&rows))?;
    }
    let failed = rows.iter().flat_map(|row| &row.runs).flatten().filter(|run| run.first_error.is_some()).count();
    ensure!(failed == 0, "calls failed in {failed} runs, so their rows are invalid");
    Ok(())
}

/// Loads the clusters in turn. The order changes in each round, so that background work of one run falls on both builds
/// alike.
fn alternate(clusters: &[Nodes], load: CostLoad, in_flight: usize, args: &Args) -> anyhow::Result<Vec<Vec<Report>>> {
    let mut runs = vec![Vec::new(); clusters.len()];
    for round in 0..args.rounds as usize {
        for turn in 0..clusters.len() {
            let build = (round + turn) % clusters.len();
            let load = if build == 0 { load } else { load.baseline() };
            let mut flags = load.flags(in_flight);
            flags.push(format!("--seconds={}", args.seconds));
            flags.extend((round == 0 && load != CostLoad::Flow).then(|| "--touch".to_owned()));
            let report = clusters[build].load(&flags)?;
            if let Some(error) = &report.first_error {
                eprintln!("{load:?}, {} build: a call failed: {error}", table::BUILDS[build]);
            }
            runs[build].push(report);
        }
    }
    Ok(runs)
}
