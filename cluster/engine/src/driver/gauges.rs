//! Refreshes the gauges and warns of crowded mailboxes. Read errors are ignored, because the next command reports them.

mod counts;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use abide_model::table::key::KeyWriter;
use abide_model::table::{LetterBounds, Table as _, TimerKind, Timers};
use abide_model::view::View;
use abide_storage::StateStore;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::periodic::Periodic;
use super::replicas::Replicas;
use super::requests::Requests;
use crate::clock;
use crate::cluster::Cluster;
use crate::metrics::DriverMetrics;
use counts::InvocationCounts;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two warnings of the same severity for one partition.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const TIMERS_COUNTED_MAX: u64 = 1_000;

pub(super) struct Gauges {
    refresh: Periodic,
    partitions: u32,
    invocations: BTreeMap<PartitionId, InvocationCounts>,
    /// The time of the last warning, by partition and by whether the mailbox was full.
    mailbox_warnings: BTreeMap<(PartitionId, bool), Instant>,
    cluster: Cluster,
    metrics: Arc<DriverMetrics>,
}

impl Gauges {
    pub(super) fn new(partitions: u32, cluster: &Cluster, metrics: &Arc<DriverMetrics>, now: Instant) -> Self {
        Self {
            refresh: Periodic::new(REFRESH_INTERVAL, now),
            partitions,
            invocations: BTreeMap::new(),
            mailbox_warnings: BTreeMap::new(),
            cluster: cluster.clone(),
            metrics: Arc::clone(metrics),
        }
    }

    pub(super) fn refresh(
        &mut self,
        replicas: &Replicas<impl StateStore>,
        attempts: &Attempts,
        requests: &mut Requests,
    ) {
        if !self.refresh.take(Instant::now()) {
            return;
        }
        requests.renew_flow_samples();
        let space = self.cluster.space();
        self.metrics.set_disk_space(space.free, space.reserve);
        self.report_mailboxes(replicas);
        attempts.set_gauges();
        self.metrics.set_clock(clock::off(), clock::ahead());
        self.invocations.retain(|id, _| replicas.get(*id).is_some());
        for (id, partition) in replicas.iter() {
            let (stats, view) = (partition.stats(), partition.view());
            self.metrics.set_replica(id, &stats);
            self.metrics.set_timers_due(id, count_due_timers(view, stats.timers_from, clock::now()));
            self.metrics.set_letters(id, count_dead_letters(view));
            let counts = self.invocations.entry(id).or_default();
            if stats.leading {
                counts.refresh(view);
            } else {
                *counts = InvocationCounts::default();
            }
            self.metrics.set_invocations(id, &counts.totals());
        }
    }

    /// Counts the crowded mailboxes of each partition that this node leads, and warns of the longest.
    fn report_mailboxes(&mut self, replicas: &Replicas<impl StateStore>) {
        let limit = replicas.quotas().mailbox;
        for id in (0..self.partitions).map(PartitionId) {
            let found = replicas.leads(id).then(|| abide_inspect::crowded_mailboxes(replicas.view(id), limit));
            let crowded = found.and_then(Result::ok).unwrap_or_default();
            let full = crowded.iter().filter(|mailbox| mailbox.is_full()).count();
            self.metrics.set_mailboxes(id, crowded.len() as u64, full as u64);
            let Some(longest) = crowded.iter().max_by_key(|mailbox| mailbox.queued) else { continue };
            let warning = (id, longest.is_full());
            if self.mailbox_warnings.get(&warning).is_some_and(|last| last.elapsed() < WARNING_INTERVAL) {
                continue;
            }
            self.mailbox_warnings.insert(warning, Instant::now());
            let state = if longest.is_full() { "full and refuses clients" } else { "half full" };
            tracing::warn!(
                service = ?longest.service,
                key = ?longest.key,
                queued = longest.queued,
                limit,
                others = crowded.len() - 1,
                "a mailbox is {state}; `abide status` shows the invocation that holds its key"
            );
        }
    }
}

fn count_due_timers(view: &impl View, from: Millis, now: Millis) -> u64 {
    let end = now.plus(1);
    let mut begin = KeyWriter::new(Timers::TAG);
    begin.u64(from.min(end).0);
    let mut to = KeyWriter::new(Timers::TAG);
    to.u64(end.0);
    let mut count = 0;
    let _ = view.scan_bytes::<Timers>(&begin.finish(), &to.finish(), &mut |key, _| {
        count += u64::from(key.kind != TimerKind::Expire);
        if count < TIMERS_COUNTED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    count
}

fn count_dead_letters(view: &impl View) -> u64 {
    let (from, to) = LetterBounds::whole();
    let mut count = 0;
    let _ = view.scan_bytes::<LetterBounds>(&from, &to, &mut |_, bounds| {
        count += bounds.count;
        ControlFlow::Continue(())
    });
    count
}
