//! Compares the rates of two builds to within a few percent.
//!
//! A shared machine's speed changes by a tenth or more from one second to the next, which hides small differences
//! between whole runs. The builds therefore alternate in short bursts.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Parser as _;
use tokio::task::LocalSet;

use super::rates::CostLoad;
use super::{Args, PARTITIONS, table};
use crate::load::burst::BurstLoad;
use crate::nodes::Nodes;

/// Long enough to include a checkpoint of each build.
const ROW_TIME_MIN: Duration = Duration::from_secs(12);
const ROW_TIME_MAX: Duration = Duration::from_secs(60);
/// The relative margin at which a row ends.
const MARGIN_GOAL: f64 = 0.02;

/// Ratios of pairs of bursts, as logarithms, so that a stall weighs alike in either build.
#[derive(Default)]
struct RatioSamples(Vec<f64>);

impl RatioSamples {
    fn add(&mut self, ratio: f64) {
        self.0.push(ratio.ln());
    }

    fn mean_log(&self) -> f64 {
        self.0.iter().sum::<f64>() / self.0.len() as f64
    }

    /// Returns the geometric mean.
    fn mean(&self) -> f64 {
        self.mean_log().exp()
    }

    /// Returns two standard errors of the mean, as a share of it. Needs at least two samples.
    fn margin(&self) -> f64 {
        let count = self.0.len() as f64;
        let mean = self.mean_log();
        let variance = self.0.iter().map(|sample| (sample - mean).powi(2)).sum::<f64>() / (count - 1.0);
        2.0 * (variance / count).sqrt()
    }
}

pub(super) fn print(args: &Args) -> anyhow::Result<()> {
    let program = args.against.as_ref().context("`ratios` needs --against")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut rows = Vec::new();
    for nodes in args.nodes.iter().copied().map(usize::from) {
        let own = args.start(nodes, PARTITIONS, &[])?;
        let other = Nodes::start(program, nodes, PARTITIONS, &[])?;
        for &load in &args.loads {
            for in_flight in args.callers.iter().filter_map(|callers| load.in_flight(*callers)) {
                let samples = LocalSet::new().block_on(&runtime, async {
                    let own = warm_up(&own, load, in_flight).await?;
                    let other = warm_up(&other, load.baseline(), in_flight).await?;
                    alternate(own, other).await
                })?;
                let mut cells = table::load_label(load, nodes, in_flight);
                cells.push(samples.0.len().to_string());
                cells.push(format!("{:.3} ± {:.3}", samples.mean(), samples.mean() * samples.margin()));
                eprintln!("{}", cells.join(", "));
                rows.push(cells);
            }
        }
    }
    let head = ["load", "nodes", "in flight", "pairs", "this build's rate divided by the other's"];
    Ok(write!(std::io::stdout(), "{}", table::markdown(&head, rows))?)
}

async fn warm_up(cluster: &Nodes, load: CostLoad, in_flight: usize) -> anyhow::Result<BurstLoad> {
    let mut flags = load.flags(in_flight);
    flags.push("--seconds=0.1".to_owned());
    flags.extend((load != CostLoad::Flow).then(|| "--touch".to_owned()));
    cluster.load_without_errors(&flags)?;
    let args = crate::load::args::Args::try_parse_from(["bench-load".to_owned()].into_iter().chain(flags))?;
    let listeners: Vec<_> = cluster.processes.iter().map(|node| node.ingress).collect();
    let mut bursts = BurstLoad::connect(&listeners, &args).await?;
    bursts.run().await?;
    Ok(bursts)
}

/// Measures pairs in both orders, so that the background work of a burst falls on both builds alike.
async fn alternate(mut own: BurstLoad, mut other: BurstLoad) -> anyhow::Result<RatioSamples> {
    let begun = Instant::now();
    let mut samples = RatioSamples::default();
    while begun.elapsed() < ROW_TIME_MIN || (samples.margin() > MARGIN_GOAL && begun.elapsed() < ROW_TIME_MAX) {
        let own_rate = own.run().await?;
        samples.add(own_rate / other.run().await?);
        let other_rate = other.run().await?;
        samples.add(own.run().await? / other_rate);
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opposite_ratios_cancel_and_widen_the_margin() {
        let mut samples = RatioSamples::default();
        samples.add(2.0);
        samples.add(0.5);
        assert!((samples.mean() - 1.0).abs() < 1e-9);
        assert!((samples.margin() - 2.0 * std::f64::consts::LN_2).abs() < 1e-9);
    }
}
