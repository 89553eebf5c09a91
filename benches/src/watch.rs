//! Measures watches on three nodes: the latency of events, and the memory of a watcher. `members` measures presence.

mod members;
pub(crate) mod watcher;

use std::cell::RefCell;
use std::io::Write as _;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::{Parser, value_parser};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, sleep_until};

use crate::app::now_us;
use crate::load::http1::Connection;
use crate::load::pace::{self, Due};
use crate::nodes::Nodes;
use crate::process::{self, Reading};
use watcher::{EventTally, Watcher};

pub(crate) const NODES: usize = 3;
const PARTITIONS: u32 = 8;
/// Connections for writes, over all nodes.
pub(crate) const WRITERS: usize = 96;
/// The default of `ingress.connections_max`.
const CONNECTIONS_DEFAULT: u32 = 10_000;
/// Idle time before a reading of memory, and the time that the last events have to arrive.
pub(crate) const PAUSE: Duration = Duration::from_secs(2);

/// Prints the rate and the latency of events, and the memory per watcher.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench-watch")]
struct Args {
    /// Watchers, each with its own HTTP/1.1 connection. `ulimit -n` must be higher.
    #[arg(long, default_value_t = 5_000, value_parser = value_parser!(u32).range(1..))]
    watchers: u32,
    /// Watched objects. Each write yields `watchers / objects` events.
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u32).range(1..))]
    objects: u32,
    /// Events per second, over all watchers.
    #[arg(long, default_value_t = 5_000, value_parser = value_parser!(u32).range(1..))]
    events: u32,
    /// Measures presence with this many members, instead of watchers. `ulimit -n` must be more than twice as high.
    #[arg(long, conflicts_with_all = ["watchers", "objects", "events"], value_parser = value_parser!(u32).range(1..))]
    members: Option<u32>,
    /// Objects over which the members are spread.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    rooms: u32,
    /// Values that each member sets per second. With 0, the members only renew their leases.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(..=30))]
    values: u64,
    /// Seconds of writes that are measured.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Seconds of writes before the measurement.
    #[arg(long, default_value_t = 2)]
    warmup: u64,
    /// Node settings after `--`.
    #[arg(last = true)]
    node: Vec<String>,
}

pub fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    ensure!(args.objects <= args.watchers, "`--objects` must not exceed `--watchers`");
    // The watchers of one address may use 9/16 of a node's connections, and each node gets a third of them.
    let mut settings = vec![format!("--ingress.connections_max={}", args.watchers.max(CONNECTIONS_DEFAULT))];
    settings.extend_from_slice(&args.node);
    let nodes = Nodes::start(&std::env::current_exe().context("finding this program")?, NODES, PARTITIONS, &settings)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match args.members {
        Some(count) => LocalSet::new().block_on(&runtime, members::run(&args, count, &nodes)),
        None => LocalSet::new().block_on(&runtime, run(&args, &nodes)),
    }
}

async fn run(args: &Args, nodes: &Nodes) -> anyhow::Result<()> {
    let ingress = |number: usize| nodes.processes[number % NODES].ingress;
    let resident = || nodes.pids().map(process::anonymous_rss_bytes).sum::<u64>() as f64;
    let watchers = args.watchers as usize;
    let objects = args.objects as usize;
    create_objects(ingress(0), objects).await?;
    sleep(PAUSE).await;
    let unwatched = resident();
    let kb_per_watcher = || (resident() - unwatched) / 1e3 / f64::from(args.watchers);

    let tally = Rc::new(RefCell::new(EventTally::new()?));
    let mut tasks = JoinSet::new();
    for number in 0..watchers {
        // The watchers of one object are spread over the nodes as well.
        let object = number % objects;
        let copy = number / objects;
        let watcher = Watcher::open(ingress(object + copy), &format!("/Beacon/k{object}/get")).await;
        tasks.spawn_local(watcher.with_context(|| format!("opening watch {number}"))?.count(Rc::clone(&tally)));
    }
    sleep(PAUSE).await;
    let idle_kb = kb_per_watcher();

    let due = Due::default();
    let written = Rc::new(RefCell::new((0..objects).cycle()));
    for number in 0..WRITERS {
        tasks.spawn_local(write(Connection::open(ingress(number)).await?, due.clone(), Rc::clone(&written)));
    }
    let rate = f64::from(args.events) * f64::from(args.objects) / f64::from(args.watchers);
    let start = Instant::now();
    let warmup = Duration::from_secs(args.warmup);
    let length = Duration::from_secs(args.seconds);
    tally.borrow_mut().from_us = now_us() + warmup.as_micros() as u64;
    tokio::task::spawn_local(due.clone().fill(pace::metronome(rate, start, start + warmup + length)));
    let cpu_us = || [nodes.pids().map(|pid| Reading::of(pid).cpu_us()).sum(), Reading::of(std::process::id()).cpu_us()];
    sleep_until((start + warmup).into()).await;
    let before: [u64; 2] = cpu_us();
    sleep_until((start + warmup + length).into()).await;
    let after = cpu_us();
    sleep(PAUSE).await;
    if let Some(ended) = tasks.try_join_next() {
        ended??;
    }
    ensure!(due.is_empty(), "the nodes cannot take {rate:.0} writes per second; lower `--objects` or `--events`");

    let tally = tally.borrow();
    let mut out = std::io::stdout();
    let [node_cores, own_cores] = [0, 1].map(|side| (after[side] - before[side]) as f64 / 1e6 / length.as_secs_f64());
    writeln!(
        out,
        "| watchers | objects | writes /s | events /s | kB per idle watcher | kB after the load | cores of the nodes | \
         cores of the generator |\n|{}\n\
         | {watchers} | {objects} | {rate:.0} | {:.0} | {idle_kb:.1} | {:.1} | {node_cores:.2} | {own_cores:.2} |\n",
        "---|".repeat(8),
        tally.since_run.len() as f64 / length.as_secs_f64(),
        kb_per_watcher(),
    )?;
    writeln!(out, "| time to the client since | p50 ms | p99 ms | worst ms |\n|---|---|---|---|")?;
    for (since, times) in [("the handler ran", &tally.since_run), ("the write was due", &tally.since_due)] {
        let [p50, p99, worst] = [0.5, 0.99, 1.0].map(|quantile| times.value_at_quantile(quantile) as f64 / 1e3);
        writeln!(out, "| {since} | {p50:.1} | {p99:.1} | {worst:.1} |")?;
    }
    Ok(())
}

/// Creates the objects in advance, so that their memory does not count for the watchers.
pub(crate) async fn create_objects(ingress: SocketAddr, objects: usize) -> anyhow::Result<()> {
    let mut connection = Connection::open(ingress).await?;
    for object in 0..objects {
        connection.call(&format!("/Beacon/k{object}/set"), "0").await?;
    }
    Ok(())
}

/// Sends each write that is due to the next of `objects`. Returns only on an error.
pub(crate) async fn write(
    mut connection: Connection,
    due: Due,
    objects: Rc<RefCell<impl Iterator<Item = usize>>>,
) -> anyhow::Result<()> {
    loop {
        let late = due.next().await.elapsed();
        let object = objects.borrow_mut().next().context("no objects")?;
        connection.call(&format!("/Beacon/k{object}/set"), &(now_us() - late.as_micros() as u64).to_string()).await?;
    }
}
