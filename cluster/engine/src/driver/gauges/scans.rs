//! The counts of one partition while this node leads it.

use std::collections::BTreeMap;

use abide_model::id::Millis;
use abide_model::table::{LetterBoundsRow, StatusKind};
use abide_model::view::RawView;

use super::counts::InvocationCounts;
use super::hindered::HinderedInvocations;
use super::letters::LetterCounts;
use super::oldest::{OldestStarted, STARTED};
use super::pending::OldestPending;
use super::postponed::PostponedCount;
use super::schedules::ScheduleRuns;
use crate::activity::UnfinishedByHandler;
use crate::clock;

#[derive(Default)]
pub(super) struct LeaderScans {
    pub(super) hindered: HinderedInvocations,
    counts: InvocationCounts,
    pending: OldestPending,
    postponed: PostponedCount,
    letters: LetterCounts,
    started: OldestStarted,
    schedules: ScheduleRuns,
}

/// The sums of all handlers.
#[derive(Default)]
pub(super) struct PartitionTotals {
    pub(super) invocations: BTreeMap<StatusKind, u64>,
    /// The start of the longest wait for a key.
    pub(super) pending_since: Option<Millis>,
    pub(super) postponed: u64,
}

impl LeaderScans {
    /// Continues the scans, and adds their results to `handlers`.
    pub(super) fn refresh(
        &mut self,
        view: &dyn RawView,
        letters: &[(String, LetterBoundsRow)],
        handlers: &mut UnfinishedByHandler,
    ) -> PartitionTotals {
        self.counts.refresh(view);
        let pending = self.counts.by_handler(StatusKind::Queued);
        let ages =
            if pending.is_empty() { BTreeMap::new() } else { self.pending.refresh(view, pending.keys().copied()) };
        for (name, count) in pending {
            let counts = handlers.entry(name.clone()).or_default();
            counts.waiting_for_key += count;
            counts.total += count;
            if let Some(since) = ages.get(name) {
                counts.note_wait(*since);
                counts.note_due(*since);
            }
        }
        for (name, count) in self.counts.by_handler(StatusKind::Paused) {
            handlers.entry(name.clone()).or_default().paused += count;
        }
        for (name, count) in STARTED.into_iter().flat_map(|status| self.counts.by_handler(status)) {
            handlers.entry(name.clone()).or_default().total += count;
        }
        self.started.refresh(view, handlers);
        self.schedules.refresh(view, handlers);

        self.hindered.read_changed(view);
        self.hindered.add_to(handlers, clock::now());
        self.letters.refresh(view, letters);
        self.letters.add_to(handlers);

        let invocations = self.counts.totals();
        let has_retries = invocations.get(&StatusKind::BackingOff).is_some_and(|count| *count > 0);
        let postponed = if has_retries { self.postponed.refresh(view).unwrap_or_default() } else { 0 };
        PartitionTotals { invocations, pending_since: ages.into_values().min(), postponed }
    }
}
