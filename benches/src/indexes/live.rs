//! Compares live queries with watches of the same objects, on three nodes.
//!
//! Times count from the run of the handler, so they include the commit.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Args, PARTITIONS, print_row};
use crate::app::now_us;
use crate::load::http1::Connection;
use crate::load::pace::{self, Due};
use crate::nodes::Nodes;
use crate::role::Role;
use crate::watch::watcher::{EventTally, Watcher};
use crate::watch::{NODES, PAUSE, WRITERS, create_objects, write};

const WARMUP: Duration = Duration::from_secs(2);

pub(super) async fn measure(args: &Args) -> anyhow::Result<()> {
    let nodes = Nodes::start_role(Role::IndexedOrders, &std::env::current_exe()?, NODES, PARTITIONS, &args.node)?;
    create_objects(nodes.processes[0].ingress, args.subscribers.into()).await?;
    let watches = time_events(&nodes, args, |object| format!("/Beacon/k{object}/get")).await?;
    let queries = time_events(&nodes, args, |object| format!("/restate/index/Beacon/by_channel?eq=k{object}")).await?;
    let load = format!("{} live queries at {} writes/s", args.subscribers, args.writes);
    for (name, quantile) in [("p50", 0.5), ("p99", 0.99)] {
        let ms = |times: &Histogram<u64>| times.value_at_quantile(quantile) as f64 / 1e3;
        print_row(&format!("{load}, {name} ms from handler to client"), ms(&queries), "watches", ms(&watches))?;
    }
    let rate = |times: &Histogram<u64>| times.len() as f64 / args.seconds as f64;
    print_row(&format!("{load}, events/s"), rate(&queries), "watches", rate(&watches))
}

/// Subscribes to the `path` of each object, and returns the latencies of the events in µs.
async fn time_events(nodes: &Nodes, args: &Args, path: fn(usize) -> String) -> anyhow::Result<Histogram<u64>> {
    let ingress = |number: usize| nodes.processes[number % NODES].ingress;
    let objects = 0..usize::from(args.subscribers);
    let tally = Rc::new(RefCell::new(EventTally::new()?));
    let mut tasks = JoinSet::new();
    for object in objects.clone() {
        tasks.spawn_local(Watcher::open(ingress(object), &path(object)).await?.count(Rc::clone(&tally)));
    }
    let due = Due::default();
    let written = Rc::new(RefCell::new(objects.cycle()));
    for number in 0..WRITERS {
        tasks.spawn_local(write(Connection::open(ingress(number)).await?, due.clone(), Rc::clone(&written)));
    }
    tally.borrow_mut().from_us = now_us() + WARMUP.as_micros() as u64;
    let start = Instant::now();
    let end = start + WARMUP + Duration::from_secs(args.seconds);
    due.clone().fill(pace::metronome(args.writes.into(), start, end)).await;
    sleep(PAUSE).await;
    if let Some(ended) = tasks.try_join_next() {
        ended??;
    }
    ensure!(due.is_empty(), "the nodes cannot take {} writes per second; lower `--writes`", args.writes);
    Ok(tally.borrow().since_run.clone())
}
