//! Renders the runs as Markdown tables.

use super::rates::{CostLoad, CostRow};
use super::{HANDLER_THREADS, HTTP_THREADS, LOG_THREADS, median};
use crate::load::report::Report;
use crate::nodes::Nodes;
use crate::process;

pub(super) const BUILDS: [&str; 2] = ["this", "other"];

/// The kinds of threads, by the start of their names. All other threads count as the last kind.
const THREADS: [(&str, &str); 7] = [
    ("drivers", "abide-driver"),
    ("HTTP", HTTP_THREADS),
    ("peers", "abide-peers"),
    ("handlers", HANDLER_THREADS),
    ("flows", "abide-flows"),
    ("log", LOG_THREADS),
    ("other", ""),
];

/// Returns the median CPU time per call of each of [`THREADS`], in µs and summed over all nodes.
fn thread_costs(runs: &[Report]) -> [f64; THREADS.len()] {
    let kind_of = |name: &str| THREADS.iter().position(|(_, start)| name.starts_with(start));
    let cost = |run: &Report, kind| {
        run.threads_us_per_op.iter().filter(|(name, _)| kind_of(name) == Some(kind)).fold(0.0, |sum, (_, us)| sum + us)
    };
    std::array::from_fn(|kind| median(runs.iter().map(|run| cost(run, kind))))
}

/// Rounds a positive number, and separates its thousands by commas.
pub(super) fn grouped(number: f64) -> String {
    let mut text = format!("{number:.0}");
    for position in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(position, ',');
    }
    text
}

pub(super) fn markdown(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let lines: String = rows.into_iter().map(|cells| format!("| {} |\n", cells.join(" | "))).collect();
    format!("| {} |\n|{}\n{lines}", head.join(" | "), "---|".repeat(head.len()))
}

fn label(row: &CostRow) -> Vec<String> {
    load_label(row.load, row.nodes, row.in_flight)
}

pub(super) fn load_label(load: CostLoad, nodes: usize, in_flight: usize) -> Vec<String> {
    let load = match load {
        CostLoad::Flow => "three-step flow",
        CostLoad::Turn => "durable turn",
        CostLoad::Batch => "turn in a batch",
        CostLoad::Hot => "hot-key turn",
    };
    vec![load.to_owned(), nodes.to_string(), grouped(in_flight as f64)]
}

fn cpu_us(run: &Report) -> f64 {
    run.threads_us_per_op.values().sum()
}

fn rate(runs: &[Report]) -> String {
    grouped(median(runs.iter().map(|run| run.ops_per_second)))
}

pub(super) fn progress(row: &CostRow) -> String {
    let rates: Vec<String> = row.runs.iter().map(|runs| rate(runs)).collect();
    format!("{}: {} /s", label(row).join(", "), rates.join(" against "))
}

/// Lists the cost of a call for one of [`BUILDS`], in µs and summed over all nodes.
pub(super) fn threads(rows: &[CostRow], build: usize) -> String {
    let mut head = vec!["load", "nodes", "in flight", "/s", "p50 ms", "CPU µs"];
    head.extend(THREADS.map(|(kind, _)| kind));
    let line = |row: &CostRow| {
        let runs = &row.runs[build];
        let mut cells = label(row);
        cells.push(rate(runs));
        cells.push(format!("{:.2}", median(runs.iter().map(|run| run.latency_us.p50 / 1e3))));
        cells.push(grouped(median(runs.iter().map(cpu_us))));
        cells.extend(thread_costs(runs).map(grouped));
        cells
    };
    markdown(&head, rows.iter().map(line))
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
    markdown(&["load", "nodes", "in flight", "CPU per call", "p50", "rate"], rows.iter().map(line))
}

/// Lists the peak memory of each build's largest node.
pub(super) fn memory(clusters: &[Nodes]) -> String {
    let lines = BUILDS.iter().zip(clusters).map(|(build, nodes)| {
        let bytes = nodes.pids().map(process::peak_rss_bytes).max().unwrap_or(0);
        vec![nodes.processes.len().to_string(), (*build).to_owned(), (bytes >> 20).to_string()]
    });
    markdown(&["nodes", "build", "peak MiB"], lines)
}
