//! Counts the syncs, forwards, sleeps and system calls of a call.
//!
//! These counts need real processes and depend on their scheduling, so no test can assert them.

use std::io::Write as _;

use anyhow::ensure;

use super::meter::{CountedEvent, EventMeter};
use super::sdks::{SdkProcess, ServiceSdk};
use super::table::markdown;
use super::{Args, BATCH_CALLS, PARTITIONS};
use crate::load::http1::Connection;
use crate::nodes::Nodes;

const WARMUP_CALLS: usize = 30;
const COUNTED_CALLS: usize = 120;
const KEYS: usize = 20;

/// The calls of one caller, which uses the nodes in turn.
#[derive(Clone, Copy)]
struct LoneCall {
    name: &'static str,
    /// `KEY` stands for one of [`KEYS`] keys.
    path: &'static str,
    body: &'static str,
}

const TURN: LoneCall = LoneCall { name: "turn", path: "/Counter/KEY/add", body: "1" };
const FLOW: LoneCall = LoneCall { name: "three steps", path: "/Flow/three", body: "1" };
const NATIVE_CALLS: [LoneCall; 3] =
    [TURN, FLOW, LoneCall { name: "three eager steps", path: "/Flow/eager", body: "1" }];
const SDK_CALLS: [LoneCall; 4] = [
    LoneCall { name: "three steps", path: "/Parcel/ship", body: r#""a lamp""# },
    LoneCall { name: "read and write state", path: "/Cashback/KEY/spend", body: "1" },
    LoneCall { name: "read and write state as a turn", path: "/Points/KEY/add", body: "1" },
    LoneCall { name: "shared handler as a turn", path: "/Points/KEY/total", body: "" },
];

impl LoneCall {
    async fn count(self, nodes: &Nodes, meter: &EventMeter<'_>) -> anyhow::Result<f64> {
        let mut connections = Vec::new();
        for node in &nodes.processes {
            connections.push(Connection::open(node.ingress).await?);
        }
        self.repeat(&mut connections, WARMUP_CALLS).await?;
        meter.per_call(self.repeat(&mut connections, COUNTED_CALLS)).await
    }

    async fn count_event(self, nodes: &Nodes, event: CountedEvent) -> anyhow::Result<f64> {
        self.count(nodes, &EventMeter::new(nodes, event).await?).await
    }

    async fn repeat(self, connections: &mut [Connection], calls: usize) -> anyhow::Result<f64> {
        for number in 0..calls {
            let path = self.path.replace("KEY", &format!("k{}", number % KEYS));
            connections.rotate_left(1);
            connections[0].call(&path, self.body).await?;
        }
        Ok(calls as f64)
    }
}

/// Counts `event` during a run of the load generator, whose requests hold `batch` calls.
async fn under_load(nodes: &Nodes, event: CountedEvent, flags: &[&str], batch: usize) -> anyhow::Result<f64> {
    let mut flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
    flags.extend([format!("--batch={batch}"), "--warmup=0".to_owned(), "--seconds=2".to_owned()]);
    let meter = EventMeter::new(nodes, event).await?;
    // The first run activates the objects, and lets the nodes report their load to each other.
    nodes.load_without_errors(&flags)?;
    meter.per_call(async { Ok(nodes.load_without_errors(&flags)?.latency_us.count as f64 * batch as f64) }).await
}

/// A row for each count, with a cell for each cluster size.
#[derive(Default)]
struct CountTable {
    rows: Vec<Vec<String>>,
    failures: usize,
}

impl CountTable {
    /// Records a failure instead of returning it, so that a missing tool costs only its own rows.
    fn add(&mut self, name: &str, count: anyhow::Result<f64>) {
        let cell = match count {
            Ok(count) => format!("{count:.2}"),
            Err(error) => {
                eprintln!("{name}: {error:#}");
                self.failures += 1;
                "failed".to_owned()
            }
        };
        match self.rows.iter_mut().find(|row| row[0] == name) {
            Some(row) => row.push(cell),
            None => self.rows.push(vec![name.to_owned(), cell]),
        }
    }

    async fn add_syncs(&mut self, nodes: &Nodes, args: &Args) -> anyhow::Result<()> {
        let meter = EventMeter::new(nodes, CountedEvent::SyncPerNode).await?;
        for call in NATIVE_CALLS {
            self.add(&format!("syncs per node: native, {}", call.name), call.count(nodes, &meter).await);
        }
        for sdk in ServiceSdk::ALL {
            let process = SdkProcess::deploy(sdk, nodes.processes[0].admin, args).await;
            for call in SDK_CALLS {
                let count = match &process {
                    Ok(_) => call.count(nodes, &meter).await,
                    Err(error) => Err(anyhow::anyhow!("{error:#}")),
                };
                self.add(&format!("syncs per node: {sdk:?} SDK, {}", call.name), count);
            }
        }
        Ok(())
    }

    async fn add_hops(&mut self, nodes: &Nodes) {
        self.add("`sched_yield`: turn", TURN.count_event(nodes, CountedEvent::Yield).await);
        self.add("sleeps of handler threads: three steps", FLOW.count_event(nodes, CountedEvent::HandlerSleep).await);
        self.add("forwards: turn", TURN.count_event(nodes, CountedEvent::Forward).await);
        self.add("forwards: three steps", FLOW.count_event(nodes, CountedEvent::Forward).await);
        let forwards = under_load(nodes, CountedEvent::Forward, &["--target=three", "--outstanding=255"], 1).await;
        self.add("forwards: three steps, 255 callers", forwards);
        let turns = ["--target=add", "--keys=10000", "--outstanding=24"];
        let system_calls = under_load(nodes, CountedEvent::HttpSystemCall, &turns, BATCH_CALLS).await;
        self.add(&format!("system calls of HTTP threads: turn, 24 batches of {BATCH_CALLS}"), system_calls);
    }
}

/// Prints the table. Fails afterwards if a count is missing.
pub(super) fn print(args: &Args) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut table = CountTable::default();
    let mut head = vec!["count per call".to_owned()];
    for &size in &args.nodes {
        let nodes = args.start(size.into(), PARTITIONS, &[])?;
        runtime.block_on(table.add_syncs(&nodes, args))?;
        runtime.block_on(table.add_hops(&nodes));
        head.push(format!("cluster of {size}"));
    }
    let head: Vec<&str> = head.iter().map(String::as_str).collect();
    writeln!(std::io::stdout(), "{}", markdown(&head, table.rows))?;
    ensure!(table.failures == 0, "{} counts are missing", table.failures);
    Ok(())
}
