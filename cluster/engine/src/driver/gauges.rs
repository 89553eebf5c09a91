//! Refreshes the gauges and warns of crowded mailboxes. Read errors are ignored, because the next command reports them.

mod counts;
mod hindered;
mod letters;
mod oldest;
mod pending;
mod permits;
mod postponed;
mod scans;
mod schedules;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use abide_model::effect::Effect;
use abide_model::id::{Millis, NodeId, PartitionId};
use abide_model::table::key::KeyWriter;
use abide_model::table::{LetterBounds, Table as _, TimerKind, Timers};
use abide_model::view::{RawView, View as _};
use abide_partition::Stats;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::periodic::Periodic;
use super::replicas::Replicas;
use super::requests::Requests;
use crate::activity::DriverShare;
use crate::clock;
use crate::cluster::{Cluster, LastStatus, node_of};
use crate::metrics::DriverMetrics;
use permits::PermitCounts;
use scans::{LeaderScans, PartitionTotals};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two slices of a new leader's pass over its invocations.
const SLICE_INTERVAL: Duration = Duration::from_millis(20);
/// Time between two warnings of the same severity for one partition.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const TIMERS_COUNTED_MAX: u64 = 1_000;

pub(super) struct Gauges {
    refresh: Periodic,
    slice: Periodic,
    /// Whether a partition's first pass is incomplete.
    is_passing: bool,
    /// Unless it is set, no partition tracks an invocation, and most effects need no lookup.
    may_track: bool,
    driver: usize,
    hosted: BTreeSet<PartitionId>,
    led: BTreeMap<PartitionId, LeaderScans>,
    permits: BTreeMap<PartitionId, PermitCounts>,
    /// The time of the last warning, by partition and by whether the mailbox was full.
    mailbox_warnings: BTreeMap<(PartitionId, bool), Instant>,
    cluster: Cluster,
    metrics: Arc<DriverMetrics>,
}

impl Gauges {
    pub(super) fn new(cluster: &Cluster, metrics: &Arc<DriverMetrics>, driver: usize, now: Instant) -> Self {
        Self {
            refresh: Periodic::new(REFRESH_INTERVAL, now),
            slice: Periodic::new(SLICE_INTERVAL, now),
            is_passing: false,
            may_track: false,
            driver,
            hosted: BTreeSet::new(),
            led: BTreeMap::new(),
            permits: BTreeMap::new(),
            mailbox_warnings: BTreeMap::new(),
            cluster: cluster.clone(),
            metrics: Arc::clone(metrics),
        }
    }

    pub(super) fn lead(&mut self, id: PartitionId) {
        if id != PartitionId::META {
            self.led.insert(id, LeaderScans::default());
            self.is_passing = true;
        }
    }

    pub(super) fn abandon(&mut self, id: PartitionId) {
        self.led.remove(&id);
    }

    /// Follows the invocations that wait for a permit or keep failing.
    #[inline]
    pub(super) fn observe(&mut self, id: PartitionId, effect: &Effect, replicas: &Replicas) {
        self.may_track |= matches!(effect, Effect::WaitChanged { .. } | Effect::AttemptFailed { .. });
        if self.may_track {
            self.track(id, effect, replicas);
        }
    }

    fn track(&mut self, id: PartitionId, effect: &Effect, replicas: &Replicas) {
        let (Effect::WaitChanged { invocation }
        | Effect::AttemptFailed { invocation, .. }
        | Effect::Appended { invocation, .. }
        | Effect::AttemptStopped { invocation }
        | Effect::Start { invocation }
        | Effect::Abort { invocation, .. }
        | Effect::Completed { invocation, expires_at: None, .. }) = *effect
        else {
            return;
        };
        let Some(LeaderScans { hindered, .. }) = self.led.get_mut(&id) else { return };
        if matches!(effect, Effect::Completed { .. }) {
            hindered.on_completed(invocation);
        } else if matches!(effect, Effect::AttemptFailed { .. }) {
            hindered.on_failure(invocation, clock::now(), replicas.view(id));
        } else if matches!(effect, Effect::WaitChanged { .. }) || hindered.contains(invocation) {
            hindered.on_wait_changed(invocation, replicas.view(id));
        }
    }

    /// Reads one slice. A partition with few invocations needs only one, so the next one follows at once.
    fn continue_passes(&mut self, replicas: &Replicas) {
        self.may_track = true;
        for (id, scans) in &mut self.led {
            scans.hindered.continue_pass(replicas.view(*id));
            if !scans.hindered.is_complete() {
                return;
            }
        }
        self.is_passing = false;
    }

    pub(super) fn refresh(&mut self, replicas: &Replicas, attempts: &Attempts, requests: &mut Requests) {
        let now = Instant::now();
        if self.is_passing && self.slice.take(now) {
            self.continue_passes(replicas);
        }
        if !self.refresh.take(now) {
            return;
        }
        requests.renew_statistics();
        let space = self.cluster.space();
        self.metrics.set_disk_space(space.free, space.reserve);
        self.report_mailboxes(replicas);
        self.report_permits(replicas);
        attempts.set_gauges();
        self.metrics.set_clock(clock::off(), clock::ahead());
        self.hosted.retain(|id| {
            let is_hosted = replicas.get(*id).is_some();
            if !is_hosted {
                self.metrics.clear_replica(*id);
            }
            is_hosted
        });
        let reports = self.cluster.statuses();
        let mut share = DriverShare::default();
        for (id, partition) in replicas.iter() {
            let stats = partition.stats();
            let view = partition.view();
            self.metrics.set_replica(id, &stats);
            self.metrics.set_follower_lag(id, follower_lag(id, &stats, &reports));
            self.metrics.set_timers_due(id, count_due_timers(view, stats.timers_from, clock::now()));
            let letters = view.all::<LetterBounds>().unwrap_or_default();
            let stored = letters.iter().map(|(_, bounds)| bounds.count).sum();
            self.metrics.set_letters(id, stored, letters.iter().map(|(_, bounds)| bounds.dropped).sum());
            let erasures = abide_inspect::unfinished_erasures(view).unwrap_or_default();
            self.metrics.set_erasures(id, erasures.len() as u64);

            self.hosted.insert(id);
            let mut totals = PartitionTotals::default();
            if let Some(scans) = self.led.get_mut(&id) {
                totals = scans.refresh(view, &letters, &mut share.handlers);
                share.counted.extend(scans.hindered.is_complete().then_some(id));
            }
            let pending_ms = totals.pending_since.map_or(0, |since| clock::now().0.saturating_sub(since.0));
            self.metrics.set_pending_age(id, pending_ms / 1_000);
            self.metrics.set_postponed(id, totals.postponed);
            self.metrics.set_invocations(id, &totals.invocations);
        }
        self.may_track = self.led.values().any(|scans| !scans.hindered.is_empty());
        // All drivers share the slots.
        if self.driver == 0 {
            attempts.add_slot_waits(&mut share.handlers);
        }
        requests.activity().publish_unfinished(self.driver, share);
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
