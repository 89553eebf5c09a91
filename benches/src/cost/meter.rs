//! Counts events of running nodes per call.

use std::time::{Duration, Instant};

use super::HANDLER_THREADS;
use super::tracer::SystemCallCounter;
use crate::nodes::Nodes;
use crate::scrape::Page;

const IDLE_TIME: Duration = Duration::from_secs(1);

/// A kind of event. All but syncs are summed over the nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum CountedEvent {
    SyncPerNode,
    Forward,
    HandlerSleep,
    Yield,
    HttpSystemCall,
}

pub(super) struct EventMeter<'a> {
    nodes: &'a Nodes,
    event: CountedEvent,
    idle_per_second: f64,
}

impl<'a> EventMeter<'a> {
    /// Measures the idle nodes first, because heartbeats and timers cause events too.
    pub(super) async fn new(nodes: &'a Nodes, event: CountedEvent) -> anyhow::Result<Self> {
        let meter = Self { nodes, event, idle_per_second: 0.0 };
        let rest = async {
            tokio::time::sleep(IDLE_TIME).await;
            Ok(IDLE_TIME.as_secs_f64())
        };
        let idle_per_second = meter.per_call(rest).await?;
        Ok(Self { idle_per_second, ..meter })
    }

    /// Returns the events during `work`, divided by the number of calls that it returns.
    pub(super) async fn per_call(&self, work: impl Future<Output = anyhow::Result<f64>>) -> anyhow::Result<f64> {
        let finish = self.start()?;
        let started = Instant::now();
        let calls = work.await?;
        let idle = self.idle_per_second * started.elapsed().as_secs_f64();
        Ok((finish()? - idle).max(0.0) / calls)
    }

    fn start(&self) -> anyhow::Result<RunningCount<'a>> {
        let nodes = self.nodes;
        match self.event {
            CountedEvent::SyncPerNode => {
                growth(move || Ok(metric(nodes, "abide_log_fsync_seconds_count")? / nodes.processes.len() as f64))
            }
            CountedEvent::Forward => growth(move || metric(nodes, "abide_peer_asks_total")),
            CountedEvent::HandlerSleep => growth(move || {
                let handlers = nodes.threads().filter(|thread| thread.pool.starts_with(HANDLER_THREADS));
                Ok(handlers.map(|thread| thread.waits as f64).sum())
            }),
            CountedEvent::Yield => {
                let counter = SystemCallCounter::start(nodes)?;
                Ok(Box::new(move || Ok(counter.finish()?.yields)))
            }
            CountedEvent::HttpSystemCall => {
                let counter = SystemCallCounter::start(nodes)?;
                Ok(Box::new(move || Ok(counter.finish()?.of_http)))
            }
        }
    }
}

/// Returns the events since its creation.
type RunningCount<'a> = Box<dyn FnOnce() -> anyhow::Result<f64> + 'a>;

fn growth<'a>(total: impl Fn() -> anyhow::Result<f64> + 'a) -> anyhow::Result<RunningCount<'a>> {
    let before = total()?;
    Ok(Box::new(move || Ok(total()? - before)))
}

fn metric(nodes: &Nodes, name: &str) -> anyhow::Result<f64> {
    nodes.processes.iter().map(|node| Ok(Page::fetch(node.admin)?.value(name))).sum()
}
