//! Arguments of the load generator.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::bail;
use clap::{Parser, ValueEnum};
use serde::{Deserialize, Serialize};

/// How calls reach the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Through the ingress, from another process.
    Http,
    /// Through the typed client of a node in the generator's own process.
    InProcess,
}

/// The handler to call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// `Counter/{key}/add`: a durable turn.
    Add,
    /// `Counter/{key}/get`: a read.
    Get,
    /// `Flow/echo`: a flow without steps.
    Echo,
    /// `Flow/three`: a flow of three steps.
    Three,
    /// `Counter/{key}/add/send`: a message, whose result is kept.
    Send,
    /// A send delayed by one hour, so that scheduled invocations accumulate.
    Later,
}

/// Loads a node and prints one JSON object. It starts a node of its own unless `--to` names one.
#[derive(Clone, Debug, Parser, Serialize, Deserialize)]
#[command(name = "bench-load")]
pub struct Args {
    /// How calls reach the node.
    #[arg(long, value_enum, default_value = "http")]
    pub mode: Mode,
    /// The handler to call.
    #[arg(long, value_enum, default_value = "add")]
    pub target: Target,
    /// Calls in flight. In an open loop, further calls wait and the wait counts as latency.
    #[arg(long, default_value_t = 64)]
    pub outstanding: usize,
    /// Calls per request. More than 1 uses the batch route; `--outstanding`, `--rate` and latencies then refer to batches.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000), conflicts_with = "h2c")]
    #[serde(default)]
    pub batch: u64,
    /// Open loop: calls per second, evenly spaced. Without it the loop is closed.
    #[arg(long)]
    pub rate: Option<f64>,
    /// Number of keys, chosen uniformly at random. Use 1 for a hot key.
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,
    /// Seed for choosing keys.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Seconds to measure.
    #[arg(long, default_value_t = 3.0)]
    pub seconds: f64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 1.0)]
    pub warmup: f64,
    /// Read every key once before the warm-up, so that the objects are in memory.
    #[arg(long)]
    pub touch: bool,
    /// Before the warm-up, create state for every key from this number upward.
    #[arg(long)]
    pub fill_from: Option<u64>,
    /// HTTP connections. Defaults to one per call in flight for HTTP/1.1, and to one for h2c.
    #[arg(long)]
    pub connections: Option<usize>,
    /// HTTP/2 with prior knowledge instead of HTTP/1.1.
    #[arg(long)]
    pub h2c: bool,
    /// Ingress address of a running node (HTTP).
    #[arg(long, requires = "admin")]
    pub to: Option<SocketAddr>,
    /// Ingress of another node of the same cluster; calls are spread over all (HTTP/1.1). May be repeated.
    #[arg(long, requires = "to", conflicts_with = "h2c")]
    pub also: Vec<SocketAddr>,
    /// Admin address of the running node.
    #[arg(long, requires = "to")]
    pub admin: Option<SocketAddr>,
    /// Process id of the running node, for CPU, memory and disk figures.
    #[arg(long, requires = "to")]
    pub pid: Option<u32>,
    /// Process id of another node of the same cluster, whose counters are added. May be repeated.
    #[arg(long, requires = "pid")]
    #[serde(default)]
    pub also_pid: Vec<u32>,
    /// File with a token for both ports. It is read after the node has started.
    #[arg(long)]
    pub token_file: Option<PathBuf>,
    /// Use TLS on both ports, and trust the authority in this PEM file.
    #[arg(long)]
    pub ca: Option<PathBuf>,
    /// Partitions of the spawned node.
    #[arg(long, default_value_t = 8)]
    pub partitions: u32,
    /// Parent of the spawned node's data folder. Defaults to this program's folder.
    #[arg(long)]
    pub scratch: Option<PathBuf>,
    /// Settings for the spawned node, after `--`.
    #[arg(last = true)]
    pub node: Vec<String>,
}

impl Args {
    /// Returns the number of connections to open, or an error if the flags conflict.
    pub fn connections(&self) -> anyhow::Result<usize> {
        let connections = self.connections.unwrap_or(if self.h2c { 1 } else { self.outstanding });
        if self.outstanding == 0 || connections == 0 || self.keys == 0 {
            bail!("--outstanding, --connections and --keys are at least 1");
        }
        if self.rate.is_some_and(|rate| !(rate > 0.0 && rate <= 1e7)) {
            bail!("--rate is above 0 and at most 10,000,000");
        }
        if !self.h2c && self.mode == Mode::Http && connections != self.outstanding {
            bail!("HTTP/1.1 carries one call a connection: leave --connections out or set it to --outstanding");
        }
        if self.batch > 1 && (self.mode != Mode::Http || matches!(self.target, Target::Send | Target::Later)) {
            bail!("--batch needs --mode http, and a target that is not a send");
        }
        if connections > self.outstanding {
            bail!("{connections} connections cannot all be used by {} calls", self.outstanding);
        }
        Ok(connections)
    }
}
