//! Refreshes the gauges and warns of crowded mailboxes. Read errors are ignored, because the next command reports them.

mod counts;
mod pending;
mod permits;
mod postponed;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use abide_model::id::{Millis, NodeId, PartitionId};
use abide_model::table::key::KeyWriter;
use abide_model::table::{LetterBounds, LetterBoundsRow, StatusKind, Table as _, TimerKind, Timers};
use abide_model::view::{RawView, View as _};
use abide_partition::Stats;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::periodic::Periodic;
use super::replicas::Replicas;
use super::requests::Requests;
use crate::clock;
use crate::cluster::{Cluster, LastStatus, node_of};
use crate::metrics::DriverMetrics;
use counts::InvocationCounts;
use pending::OldestPending;
use permits::PermitCounts;
use postponed::PostponedCount;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two warnings of the same severity for one partition.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const TIMERS_COUNTED_MAX: u64 = 1_000;

pub(super) struct Gauges {
    refresh: Periodic,
    invocations: BTreeMap<PartitionId, InvocationScans>,
    permits: BTreeMap<PartitionId, PermitCounts>,
    /// The time of the last warning, by partition and by whether the mailbox was full.
    mailbox_warnings: BTreeMap<(PartitionId, bool), Instant>,
    cluster: Cluster,
    metrics: Arc<DriverMetrics>,
}

#[derive(Default)]
struct InvocationScans {
    counts: InvocationCounts,
    pending: OldestPending,
    postponed: PostponedCount,
}

impl Gauges {
    pub(super) fn new(cluster: &Cluster, metrics: &Arc<DriverMetrics>, now: Instant) -> Self {
        Self {
            refresh: Periodic::new(REFRESH_INTERVAL, now),
            invocations: BTreeMap::new(),
            permits: BTreeMap::new(),
            mailbox_warnings: BTreeMap::new(),
            cluster: cluster.clone(),
            metrics: Arc::clone(metrics),
        }
    }

    pub(super) fn refresh(&mut self, replicas: &Replicas, attempts: &Attempts, requests: &mut Requests) {
        if !self.refresh.take(Instant::now()) {
            return;
        }
        requests.renew_flow_samples();
        let space = self.cluster.space();
        self.metrics.set_disk_space(space.free, space.reserve);
        self.report_mailboxes(replicas);
        self.report_permits(replicas);
        attempts.set_gauges();
        self.metrics.set_clock(clock::off(), clock::ahead());
        self.invocations.retain(|id, _| {
            let is_hosted = replicas.get(*id).is_some();
            if !is_hosted {
                self.metrics.clear_replica(*id);
            }
            is_hosted
        });
        let reports = self.cluster.statuses();
        for (id, partition) in replicas.iter() {
            let stats = partition.stats();
            let view = partition.view();
            self.metrics.set_replica(id, &stats);
            self.metrics.set_follower_lag(id, follower_lag(id, &stats, &reports));
            self.metrics.set_timers_due(id, count_due_timers(view, stats.timers_from, clock::now()));
            let letters = count_dead_letters(view);
            self.metrics.set_letters(id, letters.count, letters.dropped);
            let erasures = abide_inspect::unfinished_erasures(view).unwrap_or_default();
            self.metrics.set_erasures(id, erasures.len() as u64);
            let InvocationScans { counts, pending, postponed } = self.invocations.entry(id).or_default();
            if stats.leading {
                counts.refresh(view);
            } else {
                *counts = InvocationCounts::default();
            }
            let totals = counts.totals();
            let has_pending = totals.get(&StatusKind::Queued).is_some_and(|count| *count > 0);
            let since = if has_pending { pending.refresh(view) } else { None };
            self.metrics.set_pending_age(id, since.map_or(0, |since| clock::now().0.saturating_sub(since.0) / 1_000));
            let has_retries = totals.get(&StatusKind::BackingOff).is_some_and(|count| *count > 0);
            self.metrics.set_postponed(id, if has_retries { postponed.refresh(view).unwrap_or_default() } else { 0 });
            self.metrics.set_invocations(id, &totals);
        }
    }

    /// Counts the permits in each partition that this node leads, and resets the gauges of the others.
    fn report_permits(&mut self, replicas: &Replicas) {
        for id in replicas.assigned() {
            let counts = self.permits.entry(id).or_default();
            let totals = if replicas.leads(id) { counts.refresh(replicas.view(id)) } else { counts.reset() };
            for (limit, (held, waiting)) in totals {
                self.metrics.set_permits(id, &limit, held, waiting);
            }
        }
    }

    /// Counts the crowded mailboxes of each partition that this node leads, and warns of the longest.
    fn report_mailboxes(&mut self, replicas: &Replicas) {
        let limit = replicas.quotas().mailbox;
        for id in replicas.assigned() {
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

/// Returns the number of entries that the slowest follower lacks. A new leader counts each follower as empty until it
/// responds, so the follower's last report stands in. Followers of unknown progress are left out.
fn follower_lag(partition: PartitionId, stats: &Stats, reports: &BTreeMap<NodeId, LastStatus>) -> u64 {
    let indexes = stats.progress.iter().filter_map(|follower| {
        if follower.matched > 0 {
            return Some(follower.matched);
        }
        let mut replicas = reports.get(&node_of(follower.replica))?.status.replicas.iter();
        replicas.find(|of| of.partition == partition.0 && of.replica == follower.replica).map(|of| of.committed)
    });
    indexes.min().map_or(0, |slowest| stats.last.saturating_sub(slowest))
}

fn count_due_timers(view: &dyn RawView, from: Millis, now: Millis) -> u64 {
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

fn count_dead_letters(view: &dyn RawView) -> LetterBoundsRow {
    let mut total = LetterBoundsRow::default();
    for (_, bounds) in view.all::<LetterBounds>().unwrap_or_default() {
        total.count += bounds.count;
        total.dropped += bounds.dropped;
    }
    total
}

#[cfg(test)]
mod tests {
    use abide_partition::FollowerProgress;

    use super::*;
    use crate::cluster::wire::{NodeStatus, ReplicaStatus};

    #[test]
    fn follower_lag_after_election_uses_the_last_report() {
        let follower = |replica, matched| FollowerProgress { replica, matched, active: true, snapshot: false };
        let stats = Stats { last: 90_000, progress: vec![follower(2, 89_998), follower(3, 0)], ..Stats::default() };
        let cluster = Cluster::new(NodeId(1));
        assert_eq!(follower_lag(PartitionId(0), &stats, &cluster.statuses()), 2);
        let replicas = vec![ReplicaStatus { replica: 3, committed: 89_990, ..ReplicaStatus::default() }];
        cluster.record_status(NodeId(3), NodeStatus { replicas, ..NodeStatus::default() });
        assert_eq!(follower_lag(PartitionId(0), &stats, &cluster.statuses()), 10);
    }
}
