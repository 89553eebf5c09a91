//! Predicts the rate of three nodes with 32 processors each, from the CPU time per call on this machine.
//!
//! A kind of thread is saturated at `threads ÷ time per call`. The prediction assumes an even load, batches as large as
//! the measured ones, and no further cost from contention.

use super::table::{BUILDS, markdown};
use super::{CostRow, THREADS, median, thread_costs};

const PROCESSORS: f64 = 32.0;
/// The default number of each of [`THREADS`] on such a node. Storage has at least two workers.
const SCALED: [f64; THREADS.len()] = [8.0, 4.0, 4.0, 16.0, 16.0, 1.0, 2.0];
/// The same for a build with one driver.
const SINGLE: [f64; THREADS.len()] = [1.0, 1.0, 1.0, 16.0, 16.0, 1.0, 2.0];

/// Returns the calls per second that each kind of thread allows, and last those that all processors allow. `costs` are
/// per node, and `sync_us` is the time per call in which one driver waits for its own syncs.
fn limits(mut costs: [f64; THREADS.len()], sync_us: f64, scales: bool) -> Vec<f64> {
    let total: f64 = costs.iter().sum();
    // A driver that shares the log also waits for the sync in flight.
    costs[0] += if scales { 2.0 * sync_us } else { sync_us };
    let threads = if scales { SCALED } else { SINGLE };
    threads.iter().zip(costs).map(|(threads, us)| 1e6 * threads / us).chain([1e6 * PROCESSORS / total]).collect()
}

/// `scales` says for each build whether it can run several drivers. `sync_us` is the duration of a sync on the idle
/// disk.
pub(super) fn table(row: &CostRow, scales: &[bool], sync_us: f64) -> String {
    let mut head = vec!["build"];
    head.extend(THREADS.map(|(kind, _)| kind));
    head.extend(["all processors", "ceiling"]);
    let lines = BUILDS.iter().zip(&row.runs).zip(scales).map(|((build, runs), scales)| {
        let costs = thread_costs(runs).map(|us| us / f64::from(row.nodes));
        let mut limits = limits(costs, sync_us * median(runs.iter().map(|run| run.fsyncs_per_op)), *scales);
        limits.push(limits.iter().copied().fold(f64::INFINITY, f64::min));
        let cell =
            |limit: &f64| if limit.is_finite() { format!("{:.0}", (limit / 1e3).round() * 1e3) } else { "–".into() };
        [(*build).to_owned()].into_iter().chain(limits.iter().map(cell)).collect()
    });
    let title =
        format!("Predicted flows/s on 3 × 32 processors, from {} callers and {sync_us:.0} µs per sync", row.callers);
    format!("{title}:\n\n{}", markdown(&head, lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_count_threads_and_the_wait_for_syncs() {
        let costs = [30.0, 20.0, 10.0, 8.0, 0.0, 2.0, 10.0];
        let (single, scaled) = (limits(costs, 10.0, false), limits(costs, 10.0, true));
        assert_eq!((single[0], single[1], single[7]), (25_000.0, 50_000.0, 400_000.0));
        assert_eq!((scaled[0], scaled[1], scaled[5]), (160_000.0, 200_000.0, 500_000.0));
    }
}
