//! Reports the waits that cannot end by themselves: certain and possible deadlocks, and requests for a limit of 0.
//!
//! A search starts from the keys with a queue, the full limits, and the oldest suspended flows of each handler. It
//! skips a limit with more than 1,000 holders. Such a limit counts as stalled if it has waiters and its first 1,000
//! holders have kept their permits for a minute. A search that reaches its bounds applies that rule to all full limits.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use abide_api::input::quote;
use abide_api::{ProblemKind, ProblemRow, Severity, Time, Why};
use abide_inspect::{self as inspect, Blocked, Deadlock, Reading, WaitGraph, Waiter};
use abide_model::id::{Millis, ObjectId, PartitionId};
use abide_model::permit::{LimitId, LimitRow};
use abide_model::table::Awaiting;
use abide_model::view::{RawView, RowKey};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use super::Overview;
use super::READ_TIMEOUT;
use crate::clock;
use crate::cluster::Route;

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
/// The bounds of a search, which a client awaits.
const WAITERS_MAX: usize = 5_000;
const SEARCH_TIME: Duration = Duration::from_secs(1);

pub(super) struct StuckWaits {
    pub(super) deadlocks: Vec<ProblemRow>,
    pub(super) stalled_limits: Vec<ProblemRow>,
    pub(super) closed_limits: Vec<ProblemRow>,
    /// The limits that have waiters and no free permit.
    pub(super) full_limits: Vec<(LimitId, LimitRow)>,
}

impl Overview {
    /// Searches from the limits of `partitions`, and from the keys of `queues`, which are sorted by descending length.
    pub(super) async fn stuck_waits(&self, partitions: Vec<PartitionId>, queues: &[(ObjectId, u64)]) -> StuckWaits {
        let settled = Millis(clock::now().0.saturating_sub(SETTLED_MS));
        let suspended = join_all(partitions.iter().map(|id| self.inspect_briefly(*id, inspect::long_suspended))).await;
        let limits: Vec<_> = join_all(partitions.iter().map(|id| self.full_limits(*id))).await.concat();

        // The graph reads the last additions first.
        let mut graph = WaitGraph::default();
        suspended.into_iter().flatten().flatten().for_each(|id| graph.add(Waiter::Invocation(id)));
        queues.iter().rev().for_each(|(object, _)| graph.add(Waiter::Key(object.clone())));
        limits.iter().for_each(|(id, row)| graph.add(Waiter::limit(&id.spec(row))));

        let deadline = Instant::now() + SEARCH_TIME;
        for _ in 0..WAITERS_MAX / WAITERS_PER_ROUND {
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
            full_limits: limits,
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
            detail: Some("possible".to_owned()),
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
    let service = first.target.split_once('/').map(|(service, _)| service.to_owned());
    let handler = first.target.rsplit_once('/').map(|(_, handler)| handler.to_owned());
    ProblemRow {
        kind: ProblemKind::Deadlock,
        severity: Severity::Bad,
        name: first.target,
        cause: deadlock.sentence(),
        count: deadlock.links.len() as u64,
        since: Some(deadlock.since),
        action: Some(format!("abide inv cancel {}", first.invocation_id)),
        service,
        handler,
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
