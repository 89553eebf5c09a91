//! Predicts the rate of three-step flows on three large nodes, from measurements on this machine.
//!
//! The conditions are those of Restate's published test. Three local nodes run with the threads and partitions of such
//! machines, and yield two limits:
//!
//! - Waiting, `W`: the callers, divided by the time of a flow's syncs and round trips. The syncs are counted from its
//!   latency under load, while `strace` delays each one.
//! - Working, `C`: the lowest quotient of threads and CPU time per flow, among the pools of threads and their sum.
//!
//! The rate is the lower of the two if work and waiting overlap fully, and `1 / (1/W + 1/C)` if they never do. A driver
//! waits for its own sync, so expect the second figure.
//!
//! The model assumes an even load, processors as fast as this machine's, and no contention for locks. It omits the
//! expiry of journals and the compactions of a large store.

use std::io::Write as _;
use std::time::Duration;

use anyhow::ensure;

use super::Args;
use super::table::{grouped, markdown};
use super::tracer::SyncDelay;
use crate::nodes::Nodes;

const NODES: usize = 3;
const PROCESSORS: usize = 32;
/// The default for that many processors.
const PARTITIONS: u32 = 32;
const CALLERS: f64 = 1_200.0;
const SYNC_US: f64 = 1_000.0;
const ROUND_TRIP_US: f64 = 200.0;
/// One for the caller, and one for each of the four commits.
const ROUND_TRIPS: f64 = 5.0;

/// Two intervals between checkpoints, so that the cost includes the state store.
const COST_SECONDS: u32 = 20;
/// Long enough that CPU time hardly adds to a flow's latency.
const SLOW_SYNC: Duration = Duration::from_millis(40);
/// Enough to keep every driver waiting for the log, and few enough to leave two processors mostly idle.
const SLOW_CALLERS: usize = 192;

/// Threads or processors that share a part of the work. Both numbers are sums over the nodes.
struct WorkerPool {
    name: String,
    workers: usize,
    us_per_flow: f64,
}

impl WorkerPool {
    fn flows_per_second(&self) -> f64 {
        1e6 * self.workers as f64 / self.us_per_flow
    }
}

struct RateModel {
    pools: Vec<WorkerPool>,
    /// The syncs that a flow waits through under load, including those of other calls.
    syncs_in_sequence: f64,
}

impl RateModel {
    fn waiting_us(&self) -> f64 {
        self.syncs_in_sequence * SYNC_US + ROUND_TRIPS * ROUND_TRIP_US
    }

    fn waiting_limit(&self) -> f64 {
        1e6 * CALLERS / self.waiting_us()
    }

    fn working_limit(&self) -> f64 {
        self.pools.iter().map(WorkerPool::flows_per_second).fold(f64::INFINITY, f64::min)
    }

    fn with_overlap(&self) -> f64 {
        self.waiting_limit().min(self.working_limit())
    }

    fn without_overlap(&self) -> f64 {
        (self.waiting_limit().recip() + self.working_limit().recip()).recip()
    }

    fn table(&self) -> String {
        let row =
            |name: &str, basis: String, rate: f64| vec![name.to_owned(), basis, grouped((rate / 1e3).round() * 1e3)];
        let mut rows = vec![row("waiting", format!("{:.1} syncs", self.syncs_in_sequence), self.waiting_limit())];
        for pool in &self.pools {
            let name = format!("{} {}", pool.workers, pool.name);
            rows.push(row(&name, format!("{:.1} µs", pool.us_per_flow), pool.flows_per_second()));
        }
        rows.push(row("**all, with full overlap**", "–".to_owned(), self.with_overlap()));
        rows.push(row("**all, without overlap**", "–".to_owned(), self.without_overlap()));
        markdown(&["limit", "measured per flow", "predicted flows/s"], rows)
    }
}

pub(super) fn print(args: &Args) -> anyhow::Result<()> {
    let settings = [format!("--processors={PROCESSORS}"), "--retention.journal=1d".to_owned()];
    let nodes = args.start(NODES, PARTITIONS, &settings)?;
    let syncs_in_sequence = measure_syncs(&nodes)?;
    let model = RateModel { pools: measure_pools(&nodes)?, syncs_in_sequence };
    let conditions = format!("{NODES} × {PROCESSORS} processors, {CALLERS} callers, syncs of {SYNC_US} µs");
    writeln!(std::io::stdout(), "Predicted for {conditions} and kept journals:\n\n{}", model.table())?;
    Ok(())
}

fn flow_flags(callers: impl std::fmt::Display, seconds: u32) -> [String; 4] {
    ["--target=three".into(), "--warmup=2".into(), format!("--outstanding={callers}"), format!("--seconds={seconds}")]
}

fn measure_syncs(nodes: &Nodes) -> anyhow::Result<f64> {
    let _delay = SyncDelay::start(nodes, SLOW_SYNC)?;
    let report = nodes.load_without_errors(&flow_flags(SLOW_CALLERS, 4))?;
    // The mean includes the log's few writes without a sync, so it may lie below the delay.
    let delay_us = SLOW_SYNC.as_micros() as f64;
    let is_delayed = report.fsync_us >= delay_us / 2.0;
    ensure!(is_delayed, "strace has not delayed the syncs, which took {:.0} µs", report.fsync_us);
    Ok(report.latency_us.mean / report.fsync_us.max(delay_us))
}

/// Returns the pools, the most limiting first.
fn measure_pools(nodes: &Nodes) -> anyhow::Result<Vec<WorkerPool>> {
    let costs = nodes.load_without_errors(&flow_flags(CALLERS, COST_SECONDS))?.threads_us_per_op;
    let us_per_flow = costs.values().sum();
    let mut pools = vec![WorkerPool { name: "processors".to_owned(), workers: NODES * PROCESSORS, us_per_flow }];
    let threads: Vec<_> = nodes.threads().collect();
    for (name, us_per_flow) in costs {
        // A temporary thread may have ended since the load.
        let workers = threads.iter().filter(|thread| thread.pool == name).count().max(NODES);
        pools.push(WorkerPool { name: format!("threads `{name}`"), workers, us_per_flow });
    }
    pools.sort_by(|one, other| one.flows_per_second().total_cmp(&other.flows_per_second()));
    Ok(pools)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn model_with_two_pools_combines_the_wait_with_the_busier_one() {
        let pool = |workers, us_per_flow| WorkerPool { name: String::new(), workers, us_per_flow };
        let model = RateModel { pools: vec![pool(24, 100.0), pool(3, 20.0)], syncs_in_sequence: 11.0 };
        let rates = [model.working_limit(), model.with_overlap(), model.without_overlap()];
        assert_eq!(rates.map(grouped), ["150,000", "100,000", "60,000"]);
    }
}
