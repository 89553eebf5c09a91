//! Measures one node as its object count grows tenfold per step.
//!
//! Each step adds objects, runs turns, kills and restarts the node, and reads cold objects. All steps share one data
//! folder.

use std::io::Write as _;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context as _, bail};
use clap::Parser;

use crate::load::report::Report;
use crate::node::{self, NodeProcess};
use crate::process;
use crate::role::{self, Role};

/// Objects in the first step, and the working set of later steps.
const FIRST: u64 = 10_000;
const OUTSTANDING: &str = "256";

/// Measures a node with a growing number of objects.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench-growth")]
struct Args {
    /// Objects in the last step.
    #[arg(long, default_value_t = 1_000_000)]
    objects: u64,
    /// Seconds per measurement.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Node settings after `--`.
    #[arg(last = true)]
    node: Vec<String>,
}

pub fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let folder = tempfile::Builder::new().prefix("bench-growth-").tempdir_in(role::scratch()?)?;
    let data = folder.path().join("node");
    let flags = node::flags(&data, 8, &args.node);
    let mut out = std::io::stdout();
    writeln!(
        out,
        "| objects | filled /s | turns on {FIRST} keys /s | p99 ms | turns on all /s | p99 ms | worst ms | peak MiB | disk MiB | \
         start after a kill ms | cold reads /s | p99 ms | peak MiB |\n|{}",
        "---|".repeat(13)
    )?;
    let mut filled = 0;
    let mut objects = FIRST;
    while objects <= args.objects {
        let node = NodeProcess::start(&flags)?;
        let begun = Instant::now();
        load(&node, "add", objects, 0.1, &["--fill-from", &filled.to_string()])?;
        let rate = (objects - filled) as f64 / begun.elapsed().as_secs_f64();
        filled = objects;
        let few = load(&node, "add", FIRST, args.seconds, &[])?;
        let all = load(&node, "add", objects, args.seconds, &[])?;
        let peak = process::peak_rss_bytes(node.pid());
        let disk = process::disk_bytes(&data)?;
        // Dropping kills the process.
        drop(node);
        let node = NodeProcess::start(&flags)?;
        let cold = load(&node, "get", objects, args.seconds, &[])?;
        writeln!(
            out,
            "| {objects} | {rate:.0} | {:.0} | {:.1} | {:.0} | {:.1} | {:.0} | {} | {} | {} | {:.0} | {:.1} | {} |",
            few.ops_per_second,
            few.latency_us.p99 / 1e3,
            all.ops_per_second,
            all.latency_us.p99 / 1e3,
            all.latency_us.max / 1e3,
            peak >> 20,
            disk >> 20,
            node.start.as_millis(),
            cold.ops_per_second,
            cold.latency_us.p99 / 1e3,
            process::peak_rss_bytes(node.pid()) >> 20,
        )?;
        objects *= 10;
    }
    Ok(())
}

fn load(node: &NodeProcess, target: &str, keys: u64, seconds: f64, more: &[&str]) -> anyhow::Result<Report> {
    let mut command = Role::Load.command()?;
    command.args(["--target", target, "--outstanding", OUTSTANDING, "--warmup", "0"]);
    command.args(["--keys", &keys.to_string(), "--seconds", &seconds.to_string()]);
    command.args(["--to", &node.ingress.to_string(), "--admin", &node.admin.to_string()]);
    command.args(["--pid", &node.pid().to_string()]).args(more);
    let output = command.stderr(Stdio::inherit()).output().context("running the load generator")?;
    if !output.status.success() {
        bail!("the load generator ended with {}", output.status);
    }
    let report: Report = serde_json::from_slice(&output.stdout)?;
    match report.first_error {
        Some(error) => bail!("a call failed: {error}"),
        None => Ok(report),
    }
}
