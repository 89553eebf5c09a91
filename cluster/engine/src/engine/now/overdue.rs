//! Reports work that takes too long: longer than its handler declares, or far longer than it used to.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_api::{Cause, HandlerNow, ProblemKind, ProblemRow, Severity, Time, Why, span};
use abide_inspect::{self as inspect, Pileup};
use abide_model::id::{Millis, PartitionId};
use abide_model::protocol::REQUESTED_WAIT_METADATA;
use futures_util::future::join_all;

use super::norms::{Norms, onset};
use super::{Overview, command};
use crate::activity::{HandlerName, Streak, UnfinishedReport};
use crate::clock;

/// The handlers without a recent end whose invocations are inspected. Those with the latest end come first.
const SUSPECTS_MAX: usize = 16;
const UNFINISHED: &str = "status=pending,running,suspended,backing-off,paused";

fn row(name: &HandlerName, detail: &str, cause: String, since: Millis, statuses: &str) -> ProblemRow {
    let HandlerName { service, handler } = name;
    let filter = format!("{statuses} service={service} handler={handler}");
    ProblemRow {
        kind: ProblemKind::Overdue,
        severity: Severity::Warning,
        detail: Some(detail.to_owned()),
        name: format!("{service}/{handler}"),
        cause,
        since: Some(Time(since)),
        action: Some(command("list", &filter)),
        service: Some(service.clone()),
        handler: Some(handler.clone()),
        filter: Some(filter),
        ..ProblemRow::default()
    }
}

/// Returns a row for each handler with an invocation beyond its declared time, or with only slow ones.
pub(super) fn rows(reports: &[UnfinishedReport], norms: &Norms) -> Vec<ProblemRow> {
    let mut oldest = BTreeMap::new();
    for report in reports {
        let Some(due) = report.oldest.map(Millis) else { continue };
        let known = oldest.entry(HandlerName::new(&report.service, &report.handler)).or_insert(due);
        *known = due.min(*known);
    }
    let declared_text = |ms| format!("the {} of `overdue_after`", span(Duration::from_millis(ms)));

    let mut rows = BTreeMap::new();
    for (name, habits) in &norms.habits {
        let length = habits.pace.length;
        if !habits.pace.is_incident(norms.now, norms.patience_ms) {
            continue;
        }
        let (detail, cause) = match norms.declared_ms(name) {
            Some(ms) => ("declared", format!("the last {length} calls took longer than {}", declared_text(ms))),
            None => {
                let (slow_ms, usual_ms) = (habits.slow_ms(), habits.usual_ms);
                (
                    "slow",
                    format!("the last {length} calls took over {slow_ms:.0} ms, and earlier ones {usual_ms:.0} ms"),
                )
            }
        };
        rows.insert(name.clone(), row(name, detail, cause, onset(&habits.pace), "result=success"));
    }
    for (name, due) in oldest {
        let Some(ms) = norms.declared_ms(&name).filter(|ms| due.plus(*ms) < clock::now()) else { continue };
        let cause = format!("an invocation has not ended within {}", declared_text(ms));
        let earlier = rows.get(&name).and_then(|slow| slow.since).map(|since| since.0);
        let since = earlier.map_or(due.plus(ms), |earlier| earlier.min(due.plus(ms)));
        let overdue = row(&name, "declared", cause, since, UNFINISHED);
        rows.insert(name, overdue);
    }
    rows.into_values().collect()
}

/// Returns whether a wait ends by itself at a known time, or has a problem of its own if it does not.
fn is_explained(why: &Why) -> bool {
    match why.last().map(|link| &link.cause) {
        Some(Cause::Retry { failure: Some(failure), .. }) => !failure.metadata.contains_key(REQUESTED_WAIT_METADATA),
        Some(Cause::Sleep { .. } | Cause::Start { .. } | Cause::Limit { .. } | Cause::Slot { .. }) | None => true,
        Some(cause) => cause.is_trouble(),
    }
}

impl Overview {
    /// Returns a row for each handler whose invocations used to end soon, and now only pile up.
    pub(super) async fn pileups(
        &self,
        handlers: &[HandlerNow],
        partitions: &[PartitionId],
        norms: &Norms,
    ) -> Vec<ProblemRow> {
        let mut suspects = Vec::new();
        for handler in handlers.iter().filter(|handler| handler.total() > 0) {
            let name = HandlerName::new(&handler.service, &handler.handler);
            let Some(unusual_ms) = norms.unusual_ms(&name) else { continue };
            let ended_at = norms.habits_of(&name).outcomes.latest();
            if ended_at.plus(unusual_ms.max(norms.patience_ms)) <= norms.now {
                suspects.push((ended_at, name, unusual_ms));
            }
        }
        suspects.sort();
        let checks = suspects.iter().rev().take(SUSPECTS_MAX);
        let rows =
            checks.map(|(ended_at, name, unusual_ms)| self.pileup_row(name, *ended_at, *unusual_ms, partitions, norms));
        join_all(rows).await.into_iter().flatten().collect()
    }

    async fn pileup_row(
        &self,
        name: &HandlerName,
        ended_at: Millis,
        unusual_ms: u64,
        partitions: &[PartitionId],
        norms: &Norms,
    ) -> Option<ProblemRow> {
        // The tables have log time, which may be ahead of the time of day.
        let ended_at = ended_at.plus(clock::ahead());
        let reads = partitions.iter().map(|partition| {
            let HandlerName { service, handler } = name.clone();
            self.inspect_briefly(*partition, move |view| inspect::pileup(view, &service, &handler, ended_at))
        });
        let mut all = Pileup::default();
        for Pileup { newer, older } in join_all(reads).await.into_iter().flatten() {
            all.newer.extend(newer);
            all.older += older;
        }

        let now = clock::now();
        all.newer.retain(|(due, _)| due.plus(unusual_ms) <= now);
        let (since, first) = all.newer.iter().copied().min()?;
        let pace = norms.habits_of(name).pace;
        let unfinished = Streak { misses: pace.misses + all.older, length: all.newer.len() as u64, ..pace };
        if now < since.plus(norms.patience_ms) || !unfinished.is_surprising() {
            return None;
        }
        let why = self.inspection.why(first).await.filter(|why| !is_explained(why))?;
        let cause = format!("new invocations no longer end, and the first one {}", why.text);
        Some(row(name, "stalled", cause, since, UNFINISHED))
    }
}
