//! Reports each queue for a key or a permit that has stopped moving. Its size does not matter, so a queue that drains
//! cannot hide another one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use abide_api::input::quote;
use abide_api::{ProblemKind, ProblemRow, Severity, Time};
use abide_inspect::{self as inspect, HeldKey};
use abide_model::id::{InvocationId, Millis, PartitionId, PartitionKey};
use abide_model::permit::{LimitId, LimitRow};
use abide_model::table::Invocations;
use abide_model::view::{RawView, View as _};
use futures_util::future::join_all;

use super::norms::Norms;
use super::{Overview, command, pending_filter};
use crate::activity::HandlerName;
use crate::clock;

/// Fewer invocations may wait behind any holder whose handler is not known to be quick, such as an approval.
const WAITING_MIN: u64 = 3;
/// The keys that are inspected for each handler, and the limits in each partition. They have the longest queues.
const KEYS_MAX: usize = 8;
const LIMITS_MAX: usize = 128;
/// The limits with a standstill whose holders are inspected.
const HOLDERS_MAX: usize = 64;

/// A queue behind a holder.
struct Standstill {
    holder: InvocationId,
    handler: HandlerName,
    since: Millis,
    waiting: u64,
    /// The awaited thing: `key` or `permit`.
    detail: &'static str,
    /// The object or the limit.
    name: String,
    filter: Option<String>,
    action: String,
}

/// Returns whether a holder that has not changed since `since` keeps `waiting` invocations for too long.
fn is_stuck(norms: &Norms, handler: &HandlerName, since: Millis, waiting: u64) -> bool {
    let held_ms = clock::now().0.saturating_sub(since.0);
    let is_always_quick = norms.habits_of(handler).pace.misses == 0;
    let is_unusual = is_always_quick && norms.unusual_ms(handler).is_some_and(|unusual_ms| held_ms > unusual_ms);
    let is_overdue = norms.declared_ms(handler).is_some();
    held_ms > norms.allowance_ms(handler) && (waiting >= WAITING_MIN || is_unusual || is_overdue)
}

impl Overview {
    /// Returns one row for each handler whose invocations hold the keys, and one for those that hold the permits.
    pub(super) async fn standstills(
        &self,
        keys: &[HeldKey],
        limits: &[(LimitId, LimitRow)],
        norms: &Norms,
    ) -> Vec<ProblemRow> {
        let mut found = self.stuck_keys(keys, norms).await;
        found.extend(self.stuck_limits(limits, norms).await);

        let mut groups: BTreeMap<_, Vec<Standstill>> = BTreeMap::new();
        for standstill in found {
            groups.entry((standstill.handler.clone(), standstill.detail)).or_default().push(standstill);
        }
        join_all(groups.into_values().map(|queues| self.standstill_row(queues))).await.into_iter().flatten().collect()
    }

    async fn stuck_keys(&self, keys: &[HeldKey], norms: &Norms) -> Vec<Standstill> {
        let mut suspects: BTreeMap<HandlerName, Vec<&HeldKey>> = BTreeMap::new();
        for key in keys {
            let handler = HandlerName::new(&key.object.service, &key.handler);
            if is_stuck(norms, &handler, key.since.0, key.waiting) {
                suspects.entry(handler).or_default().push(key);
            }
        }

        let mut reads = Vec::new();
        for (handler, mut keys) in suspects {
            keys.sort_by_key(|key| Reverse(key.waiting));
            reads.extend(
                keys.into_iter().take(KEYS_MAX).map(|key| self.stuck_key(key, handler.clone(), norms.patience_ms)),
            );
        }
        join_all(reads).await.into_iter().flatten().collect()
    }

    /// A holder may be old although its queue is new.
    async fn stuck_key(&self, key: &HeldKey, handler: HandlerName, patience_ms: u64) -> Option<Standstill> {
        let object = key.object.clone();
        let partition = self.router.partition_of(PartitionKey::of(&object.key));
        let queued = self.inspect_briefly(partition, move |view| inspect::key_queue_since(view, &object)).await??;
        let since = queued.max(key.since.0);
        let filter = pending_filter(&key.object.service, &key.object.key);
        (since.plus(patience_ms) <= clock::now()).then(|| Standstill {
            holder: key.holder,
            handler,
            since,
            waiting: key.waiting,
            detail: "key",
            name: format!("{}/{}", key.object.service, key.object.key),
            action: command("list", &filter),
            filter: Some(filter),
        })
    }

    /// A rate limit always moves within its period, and a limit of 0 has a problem of its own.
    async fn stuck_limits(&self, limits: &[(LimitId, LimitRow)], norms: &Norms) -> Vec<Standstill> {
        let mut partitions: BTreeMap<PartitionId, Vec<(LimitId, LimitRow)>> = BTreeMap::new();
        for limit in limits.iter().filter(|(id, row)| !id.is_rate && row.max > 0) {
            partitions.entry(self.router.partition_of(limit.0.partition_key())).or_default().push(limit.clone());
        }
        let deadline = Millis(clock::now().0.saturating_sub(norms.patience_ms));
        let reads = partitions.into_iter().map(|(partition, mut limits)| {
            limits.sort_by_key(|(_, row)| Reverse(row.waiting));
            limits.truncate(LIMITS_MAX);
            self.inspect_briefly(partition, move |view: &dyn RawView| {
                let mut still = Vec::new();
                for (id, row) in limits {
                    let standstill = inspect::limit_standstill(view, &id, &row, deadline)?;
                    still.extend(standstill.map(|(since, holder)| (id, row.waiting, since, holder)));
                }
                Ok(still)
            })
        });
        let mut still: Vec<_> = join_all(reads).await.into_iter().flatten().flatten().collect();
        still.sort_by_key(|(_, waiting, ..)| Reverse(*waiting));

        let checks = still.into_iter().take(HOLDERS_MAX).map(|(id, waiting, since, holder)| async move {
            let read = move |view: &dyn RawView| Ok(view.get::<Invocations>(&holder)?.and_then(|row| row.target));
            let target = self.inspect_briefly(self.router.partition(holder), read).await??;
            let handler = HandlerName::new(&target.service, &target.handler);
            let tenant = if id.tenant.is_empty() { String::new() } else { format!(" --tenant {}", quote(&id.tenant)) };
            is_stuck(norms, &handler, since, waiting).then(|| Standstill {
                holder,
                handler,
                since,
                waiting,
                detail: "permit",
                name: format!("limit `{}`", id.name),
                filter: None,
                action: format!("abide limits describe {}{tenant}", quote(&id.name)),
            })
        });
        join_all(checks).await.into_iter().flatten().collect()
    }

    /// Describes the queues by the one that has stood longest. Returns `None` if its holder has ended meanwhile.
    async fn standstill_row(&self, queues: Vec<Standstill>) -> Option<ProblemRow> {
        let count = queues.iter().map(|queue| queue.waiting).sum();
        let others = if queues.len() > 1 { ", like others" } else { "" };
        let Standstill { holder, handler, since, detail, name, filter, action, .. } =
            queues.into_iter().min_by_key(|queue| queue.since)?;
        let why = self.inspection.why(holder).await?;
        let HandlerName { service, handler } = handler;
        Some(ProblemRow {
            kind: ProblemKind::Backlog,
            severity: Severity::Warning,
            detail: Some(detail.to_owned()),
            name: format!("{service}/{handler}"),
            cause: format!("the queue of {name} stands still{others}: {holder} holds a {detail} and {}", why.text),
            count,
            since: Some(Time(since)),
            action: Some(action),
            filter: filter.or_else(|| Some(format!("status=running,suspended service={service} handler={handler}"))),
            service: Some(service),
            handler: Some(handler),
            ..ProblemRow::default()
        })
    }
}
