//! Reports the waits that cannot end by themselves: certain and possible deadlocks, and requests for a limit of 0.
//!
//! A search starts from the keys with a queue, the full limits, and the oldest suspended flows of each handler. It
//! skips a limit with more than 1,000 holders. Such a limit counts as stalled if it has waiters and its first 1,000
//! holders have kept their permits for a minute. A search that reaches its bounds applies that rule to all full limits.
//! The metric does not count stalled limits.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_api::input::quote;
use abide_api::{ProblemKind, ProblemRow, Severity, Time, Why};
use abide_inspect::{self as inspect, Blocked, Deadlock, Reading, WaitGraph, Waiter};
use abide_macros::boxed;
use abide_model::id::{Millis, ObjectId, PartitionId};
use abide_model::permit::{LimitId, LimitRow};
use abide_model::table::Awaiting;
use abide_model::view::{RawView, RowKey};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::Overview;
use super::READ_TIMEOUT;
use crate::clock;
use crate::cluster::Route;
use crate::metrics;
use crate::shutdown::Stop;

/// The time without a change after which a wait can be part of a deadlock, in ms.
const SETTLED_MS: u64 = 1_000;
/// Waiters that one round of a search reads concurrently. It also bounds the work of one query.
const WAITERS_PER_ROUND: usize = 100;
/// Pages of limits that one search reads in each partition.
const LIMIT_PAGES_MAX: usize = 25;
/// The time without a grant after which a limit that was not searched counts as stalled, in ms.
const STALLED_MS: u64 = 60_000;
/// Maximum limits that one search checks for a stall. It takes those with the most waiters.
const STALL_CHECKS_MAX: usize = 32;
/// Maximum links in the `why` of a deadlock.
const LINKS_MAX: usize = 32;
/// The bounds of a search for `/now`, which a client awaits.
const QUICK_SEARCH: SearchBounds = SearchBounds { waiters: 5_000, time: Duration::from_secs(1) };
/// The bounds of a search for the metric.
const FULL_SEARCH: SearchBounds = SearchBounds { waiters: 50_000, time: Duration::from_secs(20) };
/// The pause between two searches for the metric.
const SEARCH_INTERVAL: Duration = Duration::from_secs(30);
/// Time after the start at which a node first searches. By then it usually leads its partitions.
const FIRST_SEARCH_DELAY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
struct SearchBounds {
    waiters: usize,
    time: Duration,
}

pub(super) struct StuckWaits {
    pub(super) deadlocks: Vec<ProblemRow>,
    pub(super) stalled_limits: Vec<ProblemRow>,
    pub(super) closed_limits: Vec<ProblemRow>,
}

impl Overview {
    /// Searches from the limits of `partitions`, and from the keys of `queues`, which are sorted by descending length.
    pub(super) async fn stuck_waits(&self, partitions: Vec<PartitionId>, queues: &[(ObjectId, u64)]) -> StuckWaits {
        self.search_waits(partitions, queues, QUICK_SEARCH).await
    }

    /// Keeps the metrics of deadlocks, overdue turns and duplicates current until `stop` is requested. Also frees the
    /// permits that a restore has left without a holder.
    #[boxed]
    pub async fn watch_waits(self, stop: Stop) {
        let rounds = async {
            metrics::set_deadlocks(0);
            metrics::set_overdue_turns(0);
            metrics::set_duplicates(0);
            sleep(FIRST_SEARCH_DELAY).await;
            let mut swept = BTreeSet::new();
            loop {
                self.sweep_permits(&mut swept).await;
                metrics::set_deadlocks(self.count_deadlocks().await);
                let led = self.led_partitions();
                metrics::set_overdue_turns(self.overdue_turns(&led).await.len());
                if let Some(rows) = self.duplicate_problems(&led).await {
                    metrics::set_duplicates(rows.iter().map(|row| row.count).sum());
                }
                sleep(SEARCH_INTERVAL).await;
            }
        };
        tokio::select! {
            () = stop.requested() => {}
            () = rounds => {}
        }
    }

    /// Counts the deadlocks that block work in the partitions that this node leads.
    #[boxed]
    pub async fn count_deadlocks(&self) -> usize {
        let led = self.led_partitions();
        let mut queues = Vec::new();
        for partition in &led {
            queues.extend(self.tally(*partition).await.unwrap_or_default().queues(usize::MAX));
        }
        self.search_waits(led, &queues, FULL_SEARCH).await.deadlocks.len()
    }

    fn led_partitions(&self) -> Vec<PartitionId> {
        let partitions = (0..self.router.partitions()).map(PartitionId);
        partitions.filter(|partition| self.router.cluster().route(*partition) == Route::Here).collect()
    }

    /// Checks each led partition once, because a restore is always followed by the start of a node.
    async fn sweep_permits(&self, swept: &mut BTreeSet<PartitionId>) {
        for partition in self.led_partitions() {
            if swept.contains(&partition) {
                continue;
            }
            // The next round retries a partition that cannot be read.
            let Ok(released) = self.limits.release_orphaned_permits(partition).await else { continue };
            swept.insert(partition);
            if released > 0 {
                tracing::info!(%partition, released, "released permits whose holders have ended");
            }
        }
    }

    async fn search_waits(
        &self,
        partitions: Vec<PartitionId>,
        queues: &[(ObjectId, u64)],
        bounds: SearchBounds,
    ) -> StuckWaits {
        let settled = Millis(clock::now().0.saturating_sub(SETTLED_MS));
        let suspended = join_all(partitions.iter().map(|id| self.inspect_briefly(*id, inspect::long_suspended))).await;
        let limits: Vec<_> = join_all(partitions.iter().map(|id| self.full_limits(*id))).await.concat();

        // The graph reads the last additions first.
        let mut graph = WaitGraph::default();
        suspended.into_iter().flatten().flatten().for_each(|id| graph.add(Waiter::Invocation(id)));
        queues.iter().rev().for_each(|(object, _)| graph.add(Waiter::Key(object.clone())));
        limits.iter().for_each(|(id, row)| graph.add(Waiter::limit(&id.spec(row))));

        let deadline = Instant::now() + bounds.time;
        for _ in 0..bounds.waiters / WAITERS_PER_ROUND {
            let open = graph.take_open(WAITERS_PER_ROUND);
            if open.is_empty() || Instant::now() >= deadline {
                break;
            }
            let mut by_partition: BTreeMap<PartitionId, Vec<Waiter>> = BTreeMap::new();
            for waiter in open {
                by_partition.entry(self.router.partition_of(waiter.partition_key())).or_default().push(waiter);
            }
            by_partition.retain(|partition, _| self.router.cluster().route(*partition) != Route::NoLeader);
            let reads =
                by_partition.into_iter().map(|(partition, waiters)| self.read_blocked(partition, waiters, settled));
            for (waiter, blocked) in join_all(reads).await.into_iter().flatten() {
                graph.record(waiter, blocked);
            }
        }
        let is_cut_short = graph.has_open();
        let is_undecided = |row: &LimitRow| row.max > 0 && (is_cut_short || row.held as usize > inspect::HOLDERS_MAX);
        let mut undecided: Vec<_> = limits.iter().filter(|(id, row)| !id.is_rate && is_undecided(row)).collect();
        undecided.sort_by_key(|(_, row)| Reverse(row.waiting));
        let checks = undecided.into_iter().take(STALL_CHECKS_MAX).map(|(id, row)| self.stalled_row(id, row));
        StuckWaits {
            deadlocks: graph.deadlocks().into_iter().map(deadlock_row).collect(),
            stalled_limits: join_all(checks).await.into_iter().flatten().collect(),
            closed_limits: closed_rows(&limits),
        }
    }

    /// Reports a full limit whose holders have stopped changing.
    async fn stalled_row(&self, id: &LimitId, row: &LimitRow) -> Option<ProblemRow> {
        let limit = id.clone();
        let read = move |view: &dyn RawView| inspect::latest_grant(view, &limit);
        let granted = self.inspect_briefly(self.router.partition_of(id.partition_key()), read).await??;
        let tenant = if id.tenant.is_empty() { String::new() } else { format!(" --tenant {}", quote(&id.tenant)) };
        (granted.plus(STALLED_MS) <= clock::now()).then(|| ProblemRow {
            kind: ProblemKind::Deadlock,
            severity: Severity::Warning,
            name: id.name.clone(),
            cause: "the limit is full, and its holders have not changed for a minute; the search for a cycle did not \
                    cover them, so check whether they wait for this limit"
                .to_owned(),
            count: row.waiting,
            since: Some(Time(granted)),
            action: Some(format!("abide limits describe {}{tenant}", quote(&id.name))),
            ..ProblemRow::default()
        })
    }

    /// Returns the limits whose waiters depend on the holders, or on a release of the code.
    async fn full_limits(&self, partition: PartitionId) -> Vec<(LimitId, LimitRow)> {
        let mut full = Vec::new();
        let mut last = None::<RowKey>;
        for _ in 0..LIMIT_PAGES_MAX {
            let read = move |view: &dyn RawView| inspect::limits(view, None, last.as_deref(), usize::MAX);
            let Some(page) = self.inspect_briefly(partition, read).await else { break };
            full.extend(page.items.into_iter().filter(|(_, row)| row.waiting > 0 && row.held >= row.max));
            last = page.next;
            if last.is_none() {
                break;
            }
        }
        full
    }

    /// Returns those of `waiters` that are blocked.
    async fn read_blocked(
        &self,
        partition: PartitionId,
        waiters: Vec<Waiter>,
        settled: Millis,
    ) -> Vec<(Waiter, Blocked)> {
        let unreported = waiters.into_iter().map(|waiter| (waiter, None)).collect();
        let mut readings = self.read_waiters(partition, unreported, settled).await;
        let reports = readings.iter().map(|(waiter, reading)| async move {
            let (Waiter::Invocation(id), Reading::InMemory) = (waiter, reading) else { return None };
            let awaiting = timeout(READ_TIMEOUT, self.inspection.waiting(partition, *id)).await.ok()??;
            Some((waiter.clone(), Some(awaiting)))
        });
        let reported: Vec<_> = join_all(reports).await.into_iter().flatten().collect();
        if !reported.is_empty() {
            readings.extend(self.read_waiters(partition, reported, settled).await);
        }
        let blocked = |(waiter, reading)| match reading {
            Reading::Blocked(blocked) => Some((waiter, blocked)),
            Reading::Free | Reading::InMemory => None,
        };
        readings.into_iter().filter_map(blocked).collect()
    }

    /// Returns nothing if the partition does not respond.
    async fn read_waiters(
        &self,
        partition: PartitionId,
        waiters: Vec<(Waiter, Option<Awaiting>)>,
        settled: Millis,
    ) -> Vec<(Waiter, Reading)> {
        let read = move |view: &dyn RawView| {
            let mut readings = Vec::new();
            for (waiter, reported) in waiters {
                let reading = inspect::read_waiter(view, &waiter, reported.as_ref(), settled)?;
                readings.push((waiter, reading));
            }
            Ok(readings)
        };
        self.inspect_briefly(partition, read).await.unwrap_or_default()
    }
}

fn deadlock_row(deadlock: Deadlock) -> ProblemRow {
    let first = deadlock.links.first().cloned().unwrap_or_default();
    ProblemRow {
        kind: ProblemKind::Deadlock,
        severity: Severity::Bad,
        name: first.target,
        cause: deadlock.sentence(),
        count: deadlock.links.len() as u64,
        since: Some(deadlock.since),
        action: Some(format!("abide inv cancel {}", first.invocation_id)),
        why: Some(Why::new(deadlock.links.into_iter().take(LINKS_MAX).collect())),
        ..ProblemRow::default()
    }
}

/// Returns one row for all tenants of each limit of 0.
fn closed_rows(limits: &[(LimitId, LimitRow)]) -> Vec<ProblemRow> {
    let mut waiting: BTreeMap<&str, u64> = BTreeMap::new();
    for (id, row) in limits.iter().filter(|(_, row)| row.max == 0) {
        *waiting.entry(&id.name).or_default() += row.waiting;
    }
    let row = |(name, count): (&str, u64)| ProblemRow {
        kind: ProblemKind::ClosedLimit,
        severity: Severity::Warning,
        name: name.to_owned(),
        cause: "the limit has 0 permits, so its requests wait until the code raises it".to_owned(),
        count,
        action: Some(format!("abide limits list --name {}", quote(name))),
        ..ProblemRow::default()
    };
    waiting.into_iter().map(row).collect()
}
