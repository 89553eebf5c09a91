//! Summarizes current problems and activity across all partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_api::{Cause, CrowdedMailbox, HandlerNow, Now, Time, Trouble, TroubleKind};
use abide_inspect::{self as inspect, Affected, Tally};
use abide_model::id::{InvocationId, ObjectId, PartitionId, PartitionKey};
use abide_model::quota;
use abide_model::view::{RawView, RowKey};
use futures_util::future::{join, join_all};
use tokio::time::Instant;

use super::Engine;
use crate::activity::HandlerActivity;
use crate::cluster::wire::{PeerRequest, PeerResponse};

const CAUSES_MAX: usize = 50;
/// Maximum number of contended keys to inspect.
const QUEUES_MAX: usize = 20;
const ACTIVITY_TIMEOUT: Duration = Duration::from_millis(500);
/// Running time after which the holder of a contended key is reported.
const RUNS_MAX_MS: u64 = 10_000;

impl Engine {
    /// Returns the problems that need an operator and the work in progress.
    pub async fn now(&self) -> Now {
        let partitions = (0..self.partitions()).map(PartitionId);
        let tallies = join_all(partitions.map(|partition| async move { (partition, self.tally(partition).await) }));
        let (found, mailboxes) = join(tallies, self.crowded_mailboxes()).await;
        let (mut tally, mut silent) = (Tally::default(), Vec::new());
        for (partition, counted) in found {
            match counted {
                Some(counted) => tally.merge(counted),
                None => silent.push(partition.to_string()),
            }
        }
        let mut causes = tally.causes();
        causes.truncate(CAUSES_MAX);
        let causes = join_all(causes.into_iter().map(|(cause, affected)| self.trouble(cause, affected))).await;
        let mut troubles: Vec<Trouble> = causes.into_iter().flatten().collect();
        let queues = tally.queues(QUEUES_MAX);
        for held in join_all(queues.into_iter().map(|(object, waiting)| self.held(object, waiting))).await {
            let Some(held) = held else { continue };
            // If the key's holder is already listed, add the waiting count there, so that it appears once.
            let alone = |known: &&mut Trouble| known.count == 1 && known.invocation_id == held.invocation_id;
            match troubles.iter_mut().find(alone) {
                Some(known) => known.waiting = held.waiting,
                None => troubles.push(held),
            }
        }
        let handlers = with_activity(tally.handlers(), self.activity().await);
        Now { at: Time(self.clock()), troubles, handlers, silent, mailboxes, ..Now::default() }
    }

    /// Returns the longest mailboxes that are at least half full, of the partitions that answer.
    async fn crowded_mailboxes(&self) -> Vec<CrowdedMailbox> {
        let limit = self.cluster().wanted().number(&quota::MAILBOX);
        let read =
            |partition| self.inspect(PartitionId(partition), move |view| inspect::crowded_mailboxes(view, limit));
        let mut found: Vec<_> =
            join_all((0..self.partitions()).map(read)).await.into_iter().flatten().flatten().collect();
        found.sort_by_key(|mailbox| std::cmp::Reverse(mailbox.queued));
        found.truncate(QUEUES_MAX);
        found
    }

    /// Collects recent handler statistics from this node and the peers that respond.
    async fn activity(&self) -> Vec<HandlerActivity> {
        let now = Instant::now();
        let alive = self
            .cluster()
            .statuses()
            .into_iter()
            .filter(|(node, report)| *node != self.cluster().node() && report.is_alive(now));
        let requests = alive.map(|(node, _)| self.request(node, PeerRequest::Activity(true), ACTIVITY_TIMEOUT));
        let report = join_all(requests).await.into_iter().filter_map(|report| match report {
            Ok(PeerResponse::Activity(report)) => Some(report.handlers),
            // Older builds do not support this request.
            Ok(_) | Err(_) => None,
        });
        report.flatten().chain(self.driver().activity().report()).collect()
    }

    /// Counts a partition's invocations. Returns `None` if it does not respond or its feature level has no counts.
    async fn tally(&self, partition: PartitionId) -> Option<Tally> {
        let (mut all, mut last) = (Tally::default(), None);
        loop {
            let after: Option<RowKey> = last.take();
            let count = move |view: &dyn RawView| {
                let mut tally = Tally::default();
                let is_listed = inspect::is_listed(view)?;
                let last = tally.add(view, after.as_deref())?;
                Ok(is_listed.then_some((tally, last)))
            };
            let (counted, next) = self.inspect(partition, count).await.ok()??;
            all.merge(counted);
            last = next;
            if last.is_none() {
                return Some(all);
            }
        }
    }

    /// Describes a cause by its oldest invocation. Returns `None` if that invocation has ended meanwhile.
    async fn trouble(&self, cause: inspect::Cause, affected: Affected) -> Option<Trouble> {
        let why = self.why(affected.oldest).await?;
        let status = if cause.kind == TroubleKind::Paused { "paused" } else { "backing-off" };
        let mut filter = format!("status={status} service={} handler={}", cause.service, cause.handler);
        if !cause.failure.is_empty() {
            filter.push_str(&format!(" error=\"{}\"", cause.failure));
        }
        Some(Trouble {
            kind: cause.kind,
            target: why.links.first()?.target.clone(),
            invocation_id: affected.oldest.to_string(),
            why,
            count: affected.count,
            waiting: 0,
            since: affected.since,
            filter,
        })
    }

    /// Reports the invocation that holds a contended key, unless it is likely to release the key soon.
    async fn held(&self, object: ObjectId, waiting: u64) -> Option<Trouble> {
        let partition = PartitionId::of(PartitionKey::of(&object.key), self.partitions());
        let found = object.clone();
        let holder: InvocationId = self.inspect(partition, move |view| inspect::holder(view, &found)).await.ok()??;
        let why = self.why(holder).await?;
        let own = why.links.first()?;
        let soon = |since: Time| self.clock().0.saturating_sub(since.0.0) < RUNS_MAX_MS;
        if matches!(&own.cause, Cause::Code { since } | Cause::Step { since, .. } if soon(*since)) {
            return None;
        }
        let since = self.describe(holder).await.ok()??.modified_at;
        Some(Trouble {
            kind: TroubleKind::Held,
            target: own.target.clone(),
            invocation_id: holder.to_string(),
            why,
            count: 1,
            waiting,
            since,
            filter: format!("status=pending service={} key={}", object.service, quoted(&object.key)),
        })
    }
}

fn with_activity(counted: Vec<HandlerNow>, report: Vec<HandlerActivity>) -> Vec<HandlerNow> {
    let mut all: BTreeMap<(String, String), (HandlerNow, Option<HandlerActivity>)> = BTreeMap::new();
    for handler in counted {
        all.insert((handler.service.clone(), handler.handler.clone()), (handler, None));
    }
    for more in report {
        let name = (more.service.clone(), more.handler.clone());
        let (_, known) = all.entry(name).or_insert_with(|| {
            let (service, handler) = (more.service.clone(), more.handler.clone());
            (HandlerNow { service, handler, ..HandlerNow::default() }, None)
        });
        match known {
            Some(known) => known.add(&more),
            None => *known = Some(more),
        }
    }
    let whole = |(handler, activity): (HandlerNow, Option<HandlerActivity>)| HandlerNow {
        activity: activity.map(HandlerActivity::document),
        ..handler
    };
    all.into_values().map(whole).collect()
}

/// Quotes a value for a filter expression.
fn quoted(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}
