//! Reports contended keys, grouped by the handler that holds them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use abide_api::{Cause, Now, ProblemKind, ProblemRow, Severity, Time, Trouble, TroubleKind, Why};
use abide_inspect::{self as inspect, HeldKey};
use abide_model::id::{ObjectId, PartitionId, PartitionKey};
use abide_model::protocol::REQUESTED_WAIT_METADATA;
use abide_model::table::StatusKind;
use futures_util::future::join_all;

use super::{Overview, QUEUES_MAX, ROWS_MAX, command, pending_filter, truncated};
use crate::clock;

/// Maximum number of keys whose holders are read. The remaining keys share one row.
const KEYS_MAX: usize = 2_000;
const KEYS_PER_READ: usize = 200;
/// Running time after which the holder of a contended key is reported.
const RUNS_MAX_MS: u64 = 10_000;

/// A key and the number of invocations that wait for it.
type Queue = (ObjectId, u64);

impl Overview {
    /// Adds the problems of `queues`, which are sorted by descending length. Returns their holders.
    pub(super) async fn add_held_keys(&self, now: &mut Now, queues: Vec<Queue>) -> Vec<HeldKey> {
        let (holders, unread) = self.holders(queues).await;
        let mut keys = holders.clone();
        keys.retain(|key| !merge_into_holder(now, key));
        keys.sort_by_key(|key| Reverse(key.waiting));
        let troubles = join_all(keys.iter().take(QUEUES_MAX).map(|key| self.held_trouble(key))).await;
        now.troubles.extend(troubles.into_iter().flatten());

        // Failing holders get their own row, so that they do not hide among those that wait on purpose.
        let mut groups: BTreeMap<_, Vec<HeldKey>> = BTreeMap::new();
        for key in keys {
            let is_sound = !matches!(key.status, StatusKind::BackingOff | StatusKind::Paused);
            groups.entry((is_sound, key.object.service.clone(), key.handler.clone())).or_default().push(key);
        }
        let groups = truncated(now, groups.into_values().collect(), ROWS_MAX);
        let rows = join_all(groups.into_iter().map(|keys| self.held_row(keys))).await;
        now.problems.extend(rows.into_iter().flatten());
        if !unread.is_empty() {
            now.problems.push(ProblemRow {
                kind: ProblemKind::Held,
                severity: Severity::Note,
                name: "other keys".to_owned(),
                cause: "calls are waiting, and the holders of these keys were not inspected".to_owned(),
                count: unread.len() as u64,
                waiting: unread.iter().map(|(_, waiting)| waiting).sum(),
                filter: Some("status=pending".to_owned()),
                ..ProblemRow::default()
            });
        }
        holders
    }

    /// Describes postponed transactions, unless their wait has only just begun.
    pub(super) async fn postponed_row(&self, cause: inspect::Cause, affected: inspect::Affected) -> Option<ProblemRow> {
        if clock::now() < affected.since.0.plus(RUNS_MAX_MS) {
            return None;
        }
        let (_, row) = self.trouble(cause, affected).await?;
        // With `why`, the command and the UI would state that the transaction holds its key.
        Some(ProblemRow { kind: ProblemKind::Held, severity: Severity::Note, why: None, ..row })
    }

    /// Returns the holders, and the queues that were not read.
    async fn holders(&self, mut queues: Vec<Queue>) -> (Vec<HeldKey>, Vec<Queue>) {
        let mut unread = queues.split_off(queues.len().min(KEYS_MAX));
        let mut partitions: BTreeMap<PartitionId, Vec<Queue>> = BTreeMap::new();
        for queue in queues {
            partitions.entry(self.router.partition_of(PartitionKey::of(&queue.0.key))).or_default().push(queue);
        }
        let reads = partitions.into_iter().map(|(partition, mut left)| async move {
            let mut keys = Vec::new();
            while !left.is_empty() {
                let count = left.len().min(KEYS_PER_READ);
                let batch = left[..count].to_vec();
                let read = self.inspect_briefly(partition, move |view| inspect::held_keys(view, batch));
                let Some(found) = read.await else { break };
                keys.extend(found);
                left.drain(..count);
            }
            (keys, left)
        });
        let mut all = Vec::new();
        for (keys, left) in join_all(reads).await {
            all.extend(keys);
            unread.extend(left);
        }
        (all, unread)
    }

    /// Returns the wait chain of a key's holder, unless it is likely to release the key soon.
    async fn why_held(&self, key: &HeldKey) -> Option<Why> {
        let why = self.inspection.why(key.holder).await?;
        let is_recent = |since: Time| clock::now().0.saturating_sub(since.0.0) < RUNS_MAX_MS;
        match why.links.first()?.cause {
            Cause::Code { since } | Cause::Step { since, .. } | Cause::Limit { since, .. } if is_recent(since) => None,
            Cause::Part { since, .. } | Cause::Reservation { since, .. } if is_recent(since) => None,
            Cause::Slot { .. } if is_recent(key.since) => None,
            _ => Some(why),
        }
    }

    async fn held_trouble(&self, key: &HeldKey) -> Option<Trouble> {
        let why = self.why_held(key).await?;
        Some(Trouble {
            kind: TroubleKind::Held,
            target: why.links.first()?.target.clone(),
            invocation_id: key.holder.to_string(),
            why,
            count: 1,
            waiting: key.waiting,
            since: key.since,
            filter: pending_filter(&key.object.service, &key.object.key),
        })
    }

    /// Describes the keys of one handler by the holder that has waited longest.
    async fn held_row(&self, keys: Vec<HeldKey>) -> Option<ProblemRow> {
        let oldest = keys.iter().min_by_key(|key| (key.status == StatusKind::Running, key.since))?;
        let why = self.why_held(oldest).await?;
        let ObjectId { service, key } = &oldest.object;
        let handler = &oldest.handler;
        let (name, filter) = match keys.len() {
            1 => (why.links.first()?.target.clone(), pending_filter(service, key)),
            _ => (format!("{service}/{handler}"), format!("status=pending service={service}")),
        };
        Some(ProblemRow {
            kind: ProblemKind::Held,
            severity: match &why.last()?.cause {
                Cause::Cycle => Severity::Bad,
                Cause::Retry { failure: Some(failure), .. }
                    if failure.metadata.contains_key(REQUESTED_WAIT_METADATA) =>
                {
                    Severity::Note
                }
                cause if cause.is_trouble() => Severity::Warning,
                _ => Severity::Note,
            },
            name,
            cause: format!("holds its key and {}", why.text),
            count: keys.len() as u64,
            since: keys.iter().map(|key| key.since).min(),
            action: Some(command("list", &filter)),
            service: Some(service.clone()),
            handler: Some(handler.clone()),
            filter: Some(filter),
            why: Some(why),
            waiting: keys.iter().map(|key| key.waiting).sum(),
            ..ProblemRow::default()
        })
    }
}

/// Adds the waiting invocations to the holder's own problem, so that it appears once. Returns whether it has one.
fn merge_into_holder(now: &mut Now, key: &HeldKey) -> bool {
    let holder = key.holder.to_string();
    // Both lists begin with the same causes in the same order.
    let mut listed = now.troubles.iter_mut().zip(&mut now.problems);
    let Some((trouble, row)) = listed.find(|(trouble, _)| trouble.count == 1 && trouble.invocation_id == holder) else {
        return false;
    };
    trouble.waiting = key.waiting;
    row.waiting = key.waiting;
    true
}
