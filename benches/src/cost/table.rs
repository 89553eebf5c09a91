//! Renders the runs as Markdown tables.

use super::{CostLoad, CostRow, THREADS, median, thread_costs};
use crate::load::report::Report;

pub(super) const BUILDS: [&str; 2] = ["this", "other"];

pub(super) fn markdown(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let lines: String = rows.into_iter().map(|cells| format!("| {} |\n", cells.join(" | "))).collect();
    format!("| {} |\n|{}\n{lines}", head.join(" | "), "---|".repeat(head.len()))
}

fn label(row: &CostRow) -> Vec<String> {
    let load = match row.load {
        CostLoad::Flow => "three-step flow",
        CostLoad::Turn => "durable turn",
        CostLoad::Hot => "hot-key turn",
    };
    vec![load.to_owned(), row.nodes.to_string(), row.callers.to_string()]
}

fn cpu_us(run: &Report) -> f64 {
    run.threads_us_per_op.values().sum()
}

/// Lists the cost of a call in µs, summed over all nodes, and the rate that the busiest kind of thread allows with one
/// thread per node.
pub(super) fn threads(rows: &[CostRow]) -> String {
    let mut head = vec!["load", "nodes", "callers", "build", "/s", "p50 ms", "CPU µs"];
    head.extend(THREADS.map(|(kind, _)| kind));
    head.extend(["switches", "syncs per node", "ceiling of one thread /s"]);
    let line = |row: &CostRow, build: &str, runs: &[Report]| {
        let of = |figure: fn(&Report) -> f64| median(runs.iter().map(figure));
        let costs = thread_costs(runs);
        let mut cells = label(row);
        cells.push(build.to_owned());
        cells.push(format!("{:.0}", of(|run| run.ops_per_second)));
        cells.push(format!("{:.2}", of(|run| run.latency_us.p50 / 1e3)));
        cells.extend([of(cpu_us)].iter().chain(&costs).map(|us| format!("{us:.1}")));
        cells.push(format!("{:.2}", of(|run| run.waits_per_op.unwrap_or(0.0))));
        cells.push(format!("{:.3}", of(|run| run.fsyncs_per_op)));
        cells.push(format!("{:.0}", 1e6 * f64::from(row.nodes) / costs.into_iter().fold(0.0, f64::max)));
        cells
    };
    markdown(
        &head,
        rows.iter().flat_map(|row| BUILDS.iter().zip(&row.runs).map(|(build, runs)| line(row, build, runs))),
    )
}

/// Lists this build's figures as ratios to the other build's: the median of the pairs, and their range.
pub(super) fn ratios(rows: &[CostRow]) -> String {
    let figures: [fn(&Report) -> f64; 3] = [cpu_us, |run| run.latency_us.p50, |run| run.ops_per_second];
    let line = |row: &CostRow| {
        let ratio = |figure: fn(&Report) -> f64| {
            let pairs = row.runs[0].iter().zip(&row.runs[1]).map(|(own, other)| figure(own) / figure(other));
            let (low, high) = pairs.clone().fold((f64::MAX, 0.0_f64), |(low, high), it| (low.min(it), high.max(it)));
            format!("{:.2} ({low:.2}–{high:.2})", median(pairs))
        };
        label(row).into_iter().chain(figures.map(ratio)).collect()
    };
    markdown(&["load", "nodes", "callers", "CPU per call", "p50", "rate"], rows.iter().map(line))
}

/// Lists the peak memory of the largest node, by cluster size and build.
pub(super) fn memory(peaks: &[(u8, Vec<u64>)]) -> String {
    let lines = peaks.iter().flat_map(|(nodes, peaks)| {
        let line =
            |(build, bytes): (&&str, &u64)| vec![nodes.to_string(), (*build).to_owned(), (bytes >> 20).to_string()];
        BUILDS.iter().zip(peaks).map(line).collect::<Vec<_>>()
    });
    markdown(&["nodes", "build", "peak MiB"], lines)
}
