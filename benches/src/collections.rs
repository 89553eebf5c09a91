//! Compares the CPU time per call and the memory of an activation for maps of several sizes.
//!
//! Each size has its own node. The nodes take turns under the load, so a change of the machine's speed affects all
//! sizes alike. Checkpoints and compactions run long after the writes that cause them. Their time is therefore summed
//! over the whole run, and divided among the writes.

mod filled;
mod round;

use std::io::Write;
use std::time::Duration;

use clap::{Parser, value_parser};
use tokio::task::LocalSet;

use crate::cost::median;
use crate::role;
use filled::FilledNode;
use round::{MapCall, RoundShape};

/// Prints the CPU time per insert, overwrite and read, and the memory of an activation, for each size of a map.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench-collections")]
struct Args {
    /// Entries per map.
    #[arg(long, value_delimiter = ',', default_value = "1000,1000000", value_parser = value_parser!(u64).range(10..))]
    sizes: Vec<u64>,
    /// Entries of the `BTreeMap` field that serves as the control for memory. They must fit into one state field.
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1..))]
    control: u64,
    /// Rounds per size and kind of call, after one round of warm-up.
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Calls per round.
    #[arg(long, default_value_t = 5_000, value_parser = value_parser!(u64).range(1..))]
    calls: u64,
    /// Concurrent callers.
    #[arg(long, default_value_t = 32, value_parser = value_parser!(u16).range(1..=1_000))]
    callers: u16,
    /// Restarts per node, each with one measurement of memory.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    restarts: u32,
    /// Seconds to wait for a checkpoint after writing. Keep it above `storage.checkpoint_interval`.
    #[arg(long, default_value_t = 12)]
    settle: u64,
    /// Node settings after `--`.
    #[arg(last = true)]
    node: Vec<String>,
}

/// The CPU time per call of one node, in µs.
#[derive(Clone, Default)]
struct CallCosts {
    /// One value per round, for inserts, overwrites and reads.
    rounds: [Vec<f64>; 3],
    /// The share of the storage threads in each insert and overwrite.
    storage: f64,
}

impl CallCosts {
    fn add_storage(&mut self, storage: f64) {
        self.storage = storage;
        let [inserts, overwrites, _] = &mut self.rounds;
        inserts.iter_mut().chain(overwrites).for_each(|cost| *cost += storage);
    }
}

pub fn main() -> anyhow::Result<()> {
    let mut args = Args::parse();
    args.sizes.sort_unstable();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, run(&args))
}

async fn run(args: &Args) -> anyhow::Result<()> {
    let folder = tempfile::Builder::new().prefix("bench-collections-").tempdir_in(role::scratch()?)?;
    let maps = args.sizes.iter().map(|size| ("Ledger", *size));
    let mut nodes = Vec::new();
    for (number, (service, size)) in maps.chain([("PlainLedger", args.control)]).enumerate() {
        eprintln!("filling a {service} with {size} entries");
        nodes.push(FilledNode::start(&folder.path().join(format!("n{number}")), &args.node, service, size).await?);
    }
    settle(&nodes, args).await?;
    let storage_before: Vec<u64> = nodes.iter().map(FilledNode::storage_ns).collect();
    let mut costs = alternate(&mut nodes[..args.sizes.len()], args).await?;
    settle(&nodes, args).await?;
    // The round of warm-up writes too.
    let writes = 2.0 * f64::from(args.rounds + 1) * args.calls as f64;
    for ((cost, node), before) in costs.iter_mut().zip(&nodes).zip(storage_before) {
        cost.add_storage(node.storage_ns().saturating_sub(before) as f64 / 1e3 / writes);
    }
    let mut out = std::io::stdout();
    print_costs(&mut out, &args.sizes, &costs)?;

    writeln!(out, "\n| field | entries | activation, median KiB | range |\n|---|---|---|---|")?;
    for (number, mut node) in nodes.into_iter().enumerate() {
        let mut growths = Vec::new();
        for _ in 0..args.restarts {
            node = node.restart()?;
            growths.push(node.activation_bytes().await? / 1024.0);
        }
        growths.sort_by(f64::total_cmp);
        let least = growths[0];
        let most = growths[growths.len() - 1];
        let field = if number < args.sizes.len() { "Map" } else { "BTreeMap" };
        writeln!(out, "| `{field}` | {} | {:.0} | {least:.0} to {most:.0} |", node.size, median(growths))?;
    }
    Ok(())
}

fn print_costs(out: &mut impl Write, sizes: &[u64], costs: &[CallCosts]) -> std::io::Result<()> {
    writeln!(
        out,
        "| entries | insert, µs | ratio | overwrite, µs | ratio | read, µs | ratio | storage per write, µs |"
    )?;
    writeln!(out, "|{}", "---|".repeat(8))?;
    for (size, cost) in sizes.iter().zip(costs) {
        write!(out, "| {size} |")?;
        for (rounds, smallest) in cost.rounds.iter().zip(&costs[0].rounds) {
            let mut ratios: Vec<f64> = rounds.iter().zip(smallest).map(|(own, smallest)| own / smallest).collect();
            ratios.sort_by(f64::total_cmp);
            let low = ratios[ratios.len() / 4];
            let high = ratios[ratios.len() * 3 / 4];
            write!(out, " {:.1} | {:.2} ({low:.2}–{high:.2}) |", median(rounds.iter().copied()), median(ratios))?;
        }
        writeln!(out, " {:.1} |", cost.storage)?;
    }
    Ok(())
}

async fn settle(nodes: &[FilledNode], args: &Args) -> anyhow::Result<()> {
    eprintln!("waiting for checkpoints and compactions");
    tokio::time::sleep(Duration::from_secs(args.settle)).await;
    for node in nodes {
        node.wait_for_idle_storage().await?;
    }
    Ok(())
}

async fn alternate(nodes: &mut [FilledNode], args: &Args) -> anyhow::Result<Vec<CallCosts>> {
    let mut costs = vec![CallCosts::default(); nodes.len()];
    for round in 0..=args.rounds {
        eprintln!("round {round} of {}", args.rounds);
        let shape =
            RoundShape { calls: args.calls, callers: args.callers, burst: args.sizes[0] / 10, seed: round.into() };
        for (kind, call) in [MapCall::Insert, MapCall::Overwrite, MapCall::Read].into_iter().enumerate() {
            for turn in 0..nodes.len() {
                let number = (round as usize + turn) % nodes.len();
                let cost = round::measure(&mut nodes[number], call, shape).await?;
                costs[number].rounds[kind].extend((round > 0).then_some(cost));
            }
        }
    }
    Ok(costs)
}
