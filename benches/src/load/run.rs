//! Starts a node, applies load and builds the report.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use abide::Running;
use abide_node::config::{Config, Parsed};
use anyhow::{Context as _, bail};
use hdrhistogram::Histogram;
use tokio::task::LocalSet;

use super::access::NodeAccess;
use super::args::{Args, Mode, Target};
use super::keys::Keys;
use super::line::{self, Call, Line};
use super::pace::{self, Due};
use super::probe::Sources;
use super::report::{Latency, Report};
use crate::node::{self, NodeProcess};
use crate::process::{self, Device};
use crate::{app, role};

/// Time for calls in flight to finish and for an open loop to catch up.
const DRAIN_TIME: Duration = Duration::from_secs(5);
/// Concurrent callers that visit all keys before the warm-up.
const TOUCHERS: usize = 128;
/// Upper bound of the latency histogram.
const LATENCY_MAX_NS: u64 = 60_000_000_000;

pub(super) fn run(args: &Args) -> anyhow::Result<Report> {
    let connections = args.connections()?;
    let scratch = args.scratch.clone().map_or_else(role::scratch, Ok)?;
    let data = tempfile::Builder::new().prefix("bench-data-").tempdir_in(scratch).context("making a data folder")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let node = Place::open(args, data.path())?;
    let callers = LocalSet::new();
    let report = callers.block_on(&runtime, async {
        let node = node.start(args).await?;
        let device = if args.to.is_some() { None } else { Device::under(data.path()) };
        let report = load(args, connections, &node, device).await;
        node.stop().await;
        report
    });
    drop(callers);
    report
}

enum Place {
    Elsewhere { ingress: SocketAddr, admin: SocketAddr, pid: Option<u32> },
    Own(Vec<String>),
}

impl Place {
    fn open(args: &Args, data: &std::path::Path) -> anyhow::Result<Self> {
        match (args.to, args.admin) {
            (Some(ingress), Some(admin)) if args.mode == Mode::Http => {
                Ok(Self::Elsewhere { ingress, admin, pid: args.pid })
            }
            (Some(_), _) => bail!("a node in this process is always started here: leave --to out"),
            _ => Ok(Self::Own(node::flags(&data.join("node"), args.partitions, &args.node))),
        }
    }

    async fn start(self, args: &Args) -> anyhow::Result<Node> {
        match self {
            Self::Elsewhere { ingress, admin, pid } => Ok(Node::Elsewhere { ingress, admin, pid }),
            Self::Own(flags) if args.mode == Mode::Http => Ok(Node::Process(NodeProcess::start(&flags)?)),
            Self::Own(flags) => {
                let config = match Config::parse(flags.into_iter().map(Into::into), std::iter::empty())? {
                    Parsed::Run(config) => *config,
                    _ => bail!("the settings behind `--` are none"),
                };
                let started = Instant::now();
                let running = app::bind(abide::Server::builder()).config(config).start().await?;
                Ok(Node::Here { running, start: started.elapsed() })
            }
        }
    }
}

#[expect(clippy::large_enum_variant, reason = "one value per run")]
enum Node {
    Elsewhere { ingress: SocketAddr, admin: SocketAddr, pid: Option<u32> },
    Process(NodeProcess),
    Here { running: Running, start: Duration },
}

impl Node {
    fn ingress(&self) -> SocketAddr {
        match self {
            Self::Elsewhere { ingress, .. } => *ingress,
            Self::Process(node) => node.ingress,
            Self::Here { running, .. } => running.ingress(),
        }
    }

    fn admin(&self) -> SocketAddr {
        match self {
            Self::Elsewhere { admin, .. } => *admin,
            Self::Process(node) => node.admin,
            Self::Here { running, .. } => running.admin(),
        }
    }

    fn pid(&self) -> Option<u32> {
        match self {
            Self::Elsewhere { pid, .. } => *pid,
            Self::Process(node) => Some(node.pid()),
            Self::Here { .. } => Some(std::process::id()),
        }
    }

    fn start_time(&self) -> Option<Duration> {
        match self {
            Self::Elsewhere { .. } => None,
            Self::Process(node) => Some(node.start),
            Self::Here { start, .. } => Some(*start),
        }
    }

    /// Opens transports for `count` callers.
    async fn lines(&self, args: &Args, count: usize, connections: usize) -> anyhow::Result<Vec<Line>> {
        let access = NodeAccess::read(args)?;
        let mut lines = Vec::with_capacity(count);
        match self {
            Self::Here { running, .. } => lines.extend((0..count).map(|_| Line::Client(running.client()))),
            _ if args.h2c => {
                for _ in 0..connections {
                    lines.push(Line::Http2(
                        line::open_http2(self.ingress(), &access).await?,
                        access.authorization.clone(),
                    ));
                }
                for number in connections..count {
                    if let Line::Http2(sender, authorization) = &lines[number % connections] {
                        lines.push(Line::Http2(sender.clone(), authorization.clone()));
                    }
                }
            }
            _ => {
                let listeners: Vec<SocketAddr> =
                    [self.ingress()].into_iter().chain(args.also.iter().copied()).collect();
                lines = line::open_http1(&listeners, count, &access).await?;
            }
        }
        Ok(lines)
    }

    async fn stop(self) {
        if let Self::Here { running, .. } = self {
            running.stop().await;
        }
    }
}

/// State shared by the callers, which run on one thread.
struct Shared {
    target: Target,
    /// Calls per request.
    batch: u64,
    /// Start of the measured interval.
    from: Instant,
    to: Instant,
    done: Arc<AtomicU64>,
    latency: RefCell<Histogram<u64>>,
    measured: Cell<u64>,
    errors: Cell<u64>,
    first_error: RefCell<Option<String>>,
}

impl Shared {
    fn note(&self, began: Instant, ended: Instant, result: anyhow::Result<()>) {
        if let Err(error) = result {
            if began >= self.from {
                self.errors.set(self.errors.get() + 1);
            }
            self.first_error.borrow_mut().get_or_insert_with(|| format!("{error:#}"));
            return;
        }
        self.done.fetch_add(self.batch, Ordering::Relaxed);
        if (self.from..self.to).contains(&ended) {
            self.measured.set(self.measured.get() + self.batch);
        }
        if began >= self.from {
            self.record(ended - began);
        }
    }

    fn record(&self, latency: Duration) {
        let ns = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.latency.borrow_mut().saturating_record(ns);
    }
}

async fn load(args: &Args, connections: usize, node: &Node, device: Option<Device>) -> anyhow::Result<Report> {
    if let Some(from) = args.fill_from {
        visit(args, node, Target::Add, from).await?;
    }
    if args.touch {
        visit(args, node, Target::Get, 0).await?;
    }
    let lines = node.lines(args, args.outstanding, connections).await?;
    let start = Instant::now();
    let from = start + Duration::from_secs_f64(args.warmup);
    let to = from + Duration::from_secs_f64(args.seconds);
    let shared = Rc::new(Shared {
        target: args.target,
        batch: args.batch,
        from,
        to,
        done: Arc::default(),
        latency: RefCell::new(Histogram::new_with_bounds(100, LATENCY_MAX_NS, 3)?),
        measured: Cell::new(0),
        errors: Cell::new(0),
        first_error: RefCell::default(),
    });
    let sources = Sources {
        done: Arc::clone(&shared.done),
        admin: node.admin(),
        access: NodeAccess::read(args)?,
        node: node.pid(),
        others: args.also_pid.clone(),
        device,
    };
    let watch = sources.watch(from, to);
    let due = args.rate.map(|rate| {
        let due = Due::default();
        tokio::task::spawn_local(due.clone().fill(pace::metronome(rate, start, to)));
        due
    });
    let mut callers = Vec::with_capacity(lines.len());
    for (number, line) in lines.into_iter().enumerate() {
        let keys = Keys::new(args.keys, args.seed, number as u64);
        callers.push(tokio::task::spawn_local(caller(line, keys, Rc::clone(&shared), due.clone())));
    }
    tokio::time::sleep_until(to.into()).await;
    let deadline = tokio::time::Instant::now() + DRAIN_TIME;
    while due.as_ref().is_some_and(|due| !due.is_empty()) && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // Unsent calls have waited at least until now.
    let never_made = due.as_ref().map(Due::take).unwrap_or_default();
    let now = Instant::now();
    never_made.iter().filter(|at| **at >= from).for_each(|at| shared.record(now - *at));
    if due.is_some() {
        // Idle callers receive no further calls.
        tokio::time::sleep(Duration::from_millis(50)).await;
        callers.iter().for_each(tokio::task::JoinHandle::abort);
    }
    for caller in callers {
        let _ = tokio::time::timeout_at(deadline, caller).await;
    }
    let (before, after) = watch.result()?;
    let latency = Latency::of(&shared.latency.borrow());
    let mut report = Report::new(args, if args.mode == Mode::Http { connections } else { 0 }, &before, &after, latency);
    report.ops_per_second = shared.measured.get() as f64 / args.seconds;
    report.errors = shared.errors.get();
    report.first_error = shared.first_error.borrow_mut().take();
    report.never_made = never_made.len() as u64;
    report.start_ms = node.start_time().map(|time| time.as_secs_f64() * 1e3);
    report.peak_rss_bytes = node.pid().map(process::peak_rss_bytes);
    Ok(report)
}

async fn caller(mut line: Line, mut keys: Keys, shared: Rc<Shared>, due: Option<Due>) {
    let mut number = 0;
    let mut calls = Vec::new();
    loop {
        let began = match &due {
            Some(due) => due.next().await,
            None => Instant::now(),
        };
        if due.is_none() && began >= shared.to {
            return;
        }
        calls.clear();
        for _ in 0..shared.batch {
            number += 1;
            calls.push(Call { target: shared.target, key: keys.next(), number });
        }
        let result = line.call_all(&calls).await;
        let failed = result.is_err();
        shared.note(began, Instant::now(), result);
        if failed {
            // Back off so that refusals or a closed connection do not cause a busy loop.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Calls each key once, starting at `from`.
async fn visit(args: &Args, node: &Node, target: Target, from: u64) -> anyhow::Result<()> {
    let next = Rc::new(Cell::new(from));
    let count = TOUCHERS.min(usize::try_from(args.keys).unwrap_or(TOUCHERS));
    let mut touchers = Vec::with_capacity(count);
    for mut line in node.lines(args, count, 1).await? {
        let next = Rc::clone(&next);
        let keys = args.keys;
        touchers.push(tokio::task::spawn_local(async move {
            while next.get() < keys {
                let key = next.replace(next.get() + 1);
                line.call(Call { target, key, number: 0 }).await?;
            }
            anyhow::Ok(())
        }));
    }
    for toucher in touchers {
        toucher.await?.context("calling every key once")?;
    }
    Ok(())
}
