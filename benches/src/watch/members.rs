//! Measures presence over HTTP: the time until a value reaches every member of its room, and the growth of the logs.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io::Write as _;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hdrhistogram::Histogram;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::watcher::Watcher;
use super::{Args, NODES, PAUSE};
use crate::app::now_us;
use crate::load::http1::Connection;
use crate::nodes::Nodes;
use crate::process::Reading;
use crate::scrape::Page;

/// Size of a member's read buffer. It holds an event with a hundred values.
const BUFFER_BYTES: usize = 16 << 10;
/// Time in µs after which an idle client renews its lease.
const RENEWAL_US: u64 = 10_000_000;

/// The latencies of all members in µs.
struct ValueTally {
    /// Only the values that were due in this period count.
    measured_us: Range<u64>,
    since_due: Histogram<u64>,
}

/// Any event of `/restate/live`. A heartbeat has none of these fields.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LiveEvent {
    changed: Vec<ChangedMember>,
    left: Vec<IgnoredAny>,
    error: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct ChangedMember {
    /// See [`crate::app::Board`].
    value: (u32, u64),
}

struct SimulatedMember {
    number: u32,
    path: String,
    /// Time between two requests. The member's first value is due at `first_due_us`.
    period_us: u64,
    first_due_us: u64,
    is_idle: bool,
}

pub(super) async fn run(args: &Args, members: u32, nodes: &Nodes) -> anyhow::Result<()> {
    let mut connection = Connection::open(nodes.processes[0].ingress).await?;
    for room in 0..args.rooms {
        connection.call(&format!("/Board/k{room}/create"), "").await?;
    }

    let tally = Rc::new(RefCell::new(ValueTally { measured_us: 0..0, since_due: Histogram::new(3)? }));
    let period_us = 1_000_000_u64.checked_div(args.values).unwrap_or(RENEWAL_US);
    let start_us = now_us();
    let mut tasks = JoinSet::new();
    for number in 0..members {
        let path = format!("/Board/k{}/viewers", number % args.rooms);
        // The members send their requests evenly over each period.
        let first_due_us = start_us - period_us * u64::from(number) / u64::from(members);
        let member = SimulatedMember { number, path, period_us, first_due_us, is_idle: args.values == 0 };

        // The members of one room are spread over the nodes as well.
        let place = (number % args.rooms + number / args.rooms) as usize % NODES;
        let ingress = nodes.processes[place].ingress;
        let events = member.join(ingress).await.with_context(|| format!("joining member {number}"))?;
        tasks.spawn_local(count_values(events, period_us, Rc::clone(&tally)));
        tasks.spawn_local(member.set_values(Connection::open(ingress).await?));
    }
    sleep(PAUSE).await;

    // Reading the metrics blocks the members, so it happens outside of the measured period.
    let entries_before = proposed_entries(nodes)?;
    let warmup = Duration::from_secs(args.warmup);
    let length = Duration::from_secs(args.seconds);
    let from_us = now_us() + warmup.as_micros() as u64;
    tally.borrow_mut().measured_us = from_us..from_us + length.as_micros() as u64;
    let cpu_us = || [nodes.pids().map(|pid| Reading::of(pid).cpu_us()).sum(), Reading::of(std::process::id()).cpu_us()];
    sleep(warmup).await;
    let before: [u64; 2] = cpu_us();
    sleep(length).await;
    let after = cpu_us();
    sleep(PAUSE).await;
    if let Some(ended) = tasks.try_join_next() {
        ended??;
    }
    let entries = proposed_entries(nodes)? - entries_before;

    let tally = tally.borrow();
    let deliveries = tally.since_due.len() as f64 / length.as_secs_f64();
    let [p50, p99, worst] = [0.5, 0.99, 1.0].map(|quantile| tally.since_due.value_at_quantile(quantile) as f64 / 1e3);
    let [node_cores, own_cores] = [0, 1].map(|side| (after[side] - before[side]) as f64 / 1e6 / length.as_secs_f64());
    let Args { rooms, values, .. } = args;
    writeln!(
        std::io::stdout(),
        "| members | rooms | values /s of each | deliveries /s | p50 ms | p99 ms | worst ms | new log entries | \
         cores of the nodes | cores of the generator |\n|{}\n\
         | {members} | {rooms} | {values} | {deliveries:.0} | {p50:.1} | {p99:.1} | {worst:.1} | {entries:.0} | \
         {node_cores:.2} | {own_cores:.2} |",
        "---|".repeat(10),
    )?;
    Ok(())
}

fn proposed_entries(nodes: &Nodes) -> anyhow::Result<f64> {
    let mut entries = 0.0;
    for node in &nodes.processes {
        entries += Page::fetch(node.admin)?.value("abide_log_entries_proposed_total");
    }
    Ok(entries)
}

impl SimulatedMember {
    /// Returns the fields that a join and a `set` share. The due time rises, so it also serves as the sequence.
    fn fields(&self, due_us: u64) -> serde_json::Value {
        let secret = format!("{:016}", self.number);
        json!({ "join": self.path, "secret": secret, "sequence": due_us, "value": [self.number, due_us] })
    }

    /// Returns once the first list of members has arrived.
    async fn join(&self, ingress: SocketAddr) -> anyhow::Result<Watcher> {
        let mut subscription = self.fields(self.first_due_us);
        subscription["id"] = "1".into();
        let body = json!({ "subscriptions": [subscription] }).to_string();
        let request = format!(
            "POST /restate/live HTTP/1.1\r\nhost: localhost\r\naccept: text/event-stream\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );

        let mut events = Watcher::send(ingress, &request, BUFFER_BYTES).await?;
        while next_changes(&mut events).await?.is_empty() {}
        Ok(events)
    }

    /// Sends one request at a time, and skips to the newest value after a slow one. Returns only on an error.
    async fn set_values(self, mut connection: Connection) -> anyhow::Result<()> {
        loop {
            let passed_us = now_us().saturating_sub(self.first_due_us);
            let due_us = self.first_due_us + passed_us - passed_us % self.period_us;
            let body = self.fields(if self.is_idle { self.first_due_us } else { due_us }).to_string();
            let (status, answer) = connection.post("/restate/live/set", &body).await?;
            ensure!(status == 204, "`set` returned status {status}: {}", String::from_utf8_lossy(answer));

            sleep(Duration::from_micros((due_us + self.period_us).saturating_sub(now_us()))).await;
        }
    }
}

/// Records every value that a member receives in `tally`. Returns only on an error.
async fn count_values(mut events: Watcher, period_us: u64, tally: Rc<RefCell<ValueTally>>) -> anyhow::Result<()> {
    let mut newest_us = HashMap::new();
    loop {
        let changed = next_changes(&mut events).await?;
        let now = now_us();
        let mut tally = tally.borrow_mut();
        for ChangedMember { value: (number, due_us) } in changed {
            // A skipped value counts when a later one arrives, so skipping cannot hide a delay.
            let seen_us = newest_us.entry(number).or_insert(due_us);
            while *seen_us < due_us {
                *seen_us += period_us;
                if tally.measured_us.contains(&*seen_us) {
                    tally.since_due.record(now.saturating_sub(*seen_us))?;
                }
            }
        }
    }
}

async fn next_changes(events: &mut Watcher) -> anyhow::Result<Vec<ChangedMember>> {
    let data = events.next_data().await?;
    let event: LiveEvent = serde_json::from_str(data).with_context(|| format!("an unexpected event: {data}"))?;
    ensure!(event.error.is_none() && event.left.is_empty(), "a membership has ended: {data}");
    Ok(event.changed)
}
