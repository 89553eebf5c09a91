//! Compares three replicated nodes with one node on the same cores.
//!
//! Each row starts fresh nodes. Load is spread evenly, so two thirds of the calls are forwarded. CPU per call is a
//! node's time in `/proc` divided by all completed calls. Each node leads about a third of the partitions and writes
//! all of them.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Parser;
use serde_json::{Value, json};

use crate::facts::{self, Machine};
use crate::load::report::Report;
use crate::nodes::Nodes;
use crate::process::Reading;
use crate::role;
use crate::scrape::Page;

const PARTITIONS: u32 = 8;

/// Compares a cluster of three nodes with one node.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench-cluster")]
struct Args {
    /// Seconds per row.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Runs per row. The median is reported.
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Writes all figures as JSON.
    #[arg(long)]
    out: Option<PathBuf>,
}

struct Row {
    name: &'static str,
    target: &'static str,
    outstanding: usize,
    keys: u64,
}

const ROWS: [Row; 5] = [
    Row { name: "turn, alone", target: "add", outstanding: 1, keys: 20_000 },
    Row { name: "turn, 256", target: "add", outstanding: 256, keys: 20_000 },
    Row { name: "three-step flow, alone", target: "three", outstanding: 1, keys: 20_000 },
    Row { name: "three-step flow, 256", target: "three", outstanding: 256, keys: 20_000 },
    Row { name: "read, 256", target: "get", outstanding: 256, keys: 20_000 },
];

struct Found {
    report: Report,
    /// CPU of each node per call, in µs.
    cpu_us: Vec<f64>,
    /// Syncs of all logs per call.
    fsyncs: f64,
}

pub fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let scratch = role::scratch()?;
    let mut lines = vec![
        "| load | nodes | /s | p50 ms | p90 ms | p99 ms | CPU per node per call, µs | syncs per call, all nodes | errors |".to_owned(),
        "|---|---|---|---|---|---|---|---|---|".to_owned(),
    ];
    let mut figures = Vec::new();
    for row in &ROWS {
        for nodes in [1, 3] {
            let mut found = Vec::new();
            for _ in 0..args.runs.max(1) {
                found.push(run(row, nodes, args.seconds)?);
            }
            found.sort_by(|a, b| a.report.ops_per_second.total_cmp(&b.report.ops_per_second));
            let median = found.swap_remove(found.len() / 2);
            let line = line(row, nodes, &median);
            eprintln!("{line}");
            figures.push(json!({
                "load": row.name, "nodes": nodes, "report": &median.report,
                "cpu_us_per_node_per_call": &median.cpu_us, "fsyncs_per_call": median.fsyncs,
            }));
            lines.push(line);
        }
    }
    writeln!(std::io::stdout(), "{}", lines.join("\n"))?;
    if let Some(out) = &args.out {
        let facts: Value = json!({
            "machine": Machine::here(), "fsync_p50_us": facts::fsync_p50_us(&scratch)?, "rows": figures,
        });
        fs::write(out, format!("{facts:#}\n")).with_context(|| format!("writing {}", out.display()))?;
    }
    Ok(())
}

fn line(row: &Row, nodes: usize, found: &Found) -> String {
    let Found { report, cpu_us, fsyncs } = found;
    let latency = report.latency_us;
    let cpu: Vec<String> = cpu_us.iter().map(|us| format!("{us:.1}")).collect();
    format!(
        "| {} | {nodes} | {:.0} | {:.2} | {:.2} | {:.2} | {} | {fsyncs:.3} | {} |",
        row.name,
        report.ops_per_second,
        latency.p50 / 1e3,
        latency.p90 / 1e3,
        latency.p99 / 1e3,
        cpu.join(" / "),
        report.errors,
    )
}

fn run(row: &Row, count: usize, seconds: f64) -> anyhow::Result<Found> {
    let program = std::env::current_exe().context("finding this program")?;
    let nodes = Nodes::start(&program, count, PARTITIONS, &[])?;
    // Warm up.
    load(row, &nodes, 2.0)?;
    let before = look(&nodes)?;
    let report = load(row, &nodes, seconds)?;
    let after = look(&nodes)?;
    let calls = (report.ops_per_second * seconds).max(1.0);
    let cpu =
        |(before, after): (&(Reading, Page), &(Reading, Page))| (after.0.cpu_us() - before.0.cpu_us()) as f64 / calls;
    let syncs = |(before, after): (&(Reading, Page), &(Reading, Page))| {
        after.1.since(&before.1, "abide_log_fsync_seconds_count")
    };
    let cpu_us = before.iter().zip(&after).map(cpu).collect();
    let fsyncs = before.iter().zip(&after).map(syncs).sum::<f64>() / calls;
    Ok(Found { report, cpu_us, fsyncs })
}

fn look(nodes: &Nodes) -> anyhow::Result<Vec<(Reading, Page)>> {
    nodes.processes.iter().map(|node| Ok((Reading::of(node.pid()), Page::fetch(node.admin)?))).collect()
}

fn load(row: &Row, nodes: &Nodes, seconds: f64) -> anyhow::Result<Report> {
    let Row { target, outstanding, keys, .. } = row;
    let flags = format!("--target={target} --outstanding={outstanding} --keys={keys} --warmup=0 --seconds={seconds}");
    nodes.load(&flags.split(' ').map(str::to_owned).collect::<Vec<_>>())
}
