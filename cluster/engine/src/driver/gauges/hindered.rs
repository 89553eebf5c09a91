//! Tracks the invocations of a led partition that wait for a permit or keep failing.
//!
//! No index lists them, and they may hide among millions of sleeping flows. A new leader thus reads all rows once.
//! After that, it reads only the rows for which the machine has reported a change.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_inspect::{keeps_failing, permit_wait};
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{InvocationRow, Invocations, Status, Table as _};
use abide_model::view::{RawView, View as _};

use crate::activity::{HandlerName, UnfinishedByHandler};
use crate::driver::wait_ages::WaitAges;

/// Rows that one slice of the first pass reads. They take about a millisecond.
const SLICE_ROWS_MAX: usize = 1_024;
/// Changes are collected up to this number, because most waits end before their row is read.
const CHANGED_MAX: usize = 256;
/// An attempt that has run for this many ms without a failure no longer counts as failing. It may be in a long step that
/// succeeds, or may have given up the step that failed. `AbideInvocationsRetrying` waits longer than this.
const RECOVERY_MS: u64 = 180_000;

pub(super) struct HinderedInvocations {
    waiting_for_permit: WaitAges,
    /// The longest period of a rate limit for which each handler has waited, in ms.
    limit_periods: BTreeMap<HandlerName, u64>,
    /// The time of each is that of its latest failure, or the end of its pause before a retry.
    failing: WaitAges,
    /// The invocations whose rows are to be read, each with the time of its new failure.
    changed: BTreeMap<InvocationId, Option<Millis>>,
    /// The key at which the first pass continues.
    next: Option<Vec<u8>>,
}

impl Default for HinderedInvocations {
    fn default() -> Self {
        Self {
            waiting_for_permit: WaitAges::default(),
            limit_periods: BTreeMap::new(),
            failing: WaitAges::default(),
            changed: BTreeMap::new(),
            next: Some(vec![Invocations::TAG]),
        }
    }
}

impl HinderedInvocations {
    pub(super) fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.waiting_for_permit.is_empty() && self.failing.is_empty()
    }

    /// Reads the next slice of the first pass.
    pub(super) fn continue_pass(&mut self, view: &dyn RawView) {
        let Some(from) = self.next.take() else { return };
        let mut left = SLICE_ROWS_MAX;
        // A store that fails to read stops the driver at the next command.
        let _ = view.scan_raw(&from, &[Invocations::TAG + 1], &mut |key, value| {
            if let (Ok(id), Ok(row)) = (Invocations::decode_key(key), Invocations::decode_value(value)) {
                self.classify(id, &row, None);
            }
            left -= 1;
            if left > 0 {
                return ControlFlow::Continue(());
            }
            self.next = Some([key, &[0]].concat());
            ControlFlow::Break(())
        });
    }

    pub(super) fn on_failure(&mut self, id: InvocationId, now: Millis, view: &dyn RawView) {
        self.changed.insert(id, Some(now));
        self.on_wait_changed(id, view);
    }

    pub(super) fn on_wait_changed(&mut self, id: InvocationId, view: &dyn RawView) {
        self.changed.entry(id).or_default();
        if self.changed.len() >= CHANGED_MAX {
            self.read_changed(view);
        }
    }

    #[inline]
    pub(super) fn contains(&self, id: InvocationId) -> bool {
        self.waiting_for_permit.contains(id) || self.failing.contains(id)
    }

    #[inline]
    pub(super) fn on_completed(&mut self, id: InvocationId) {
        self.changed.remove(&id);
        self.waiting_for_permit.remove(id);
        self.failing.remove(id);
    }

    pub(super) fn read_changed(&mut self, view: &dyn RawView) {
        for (id, failed_at) in std::mem::take(&mut self.changed) {
            let row = view.get::<Invocations>(&id).ok().flatten();
            self.classify(id, &row.unwrap_or_default(), failed_at);
        }
    }

    fn classify(&mut self, id: InvocationId, row: &InvocationRow, failed_at: Option<Millis>) {
        let name = || row.target.as_ref().map(|target| HandlerName::new(&target.service, &target.handler));
        match permit_wait(row).and_then(|since| Some((name()?, since))) {
            Some((name, since)) => {
                let periods = row.permits.iter().filter(|claim| !claim.granted).map(|claim| claim.request.limit.per_ms);
                let period_ms = periods.max().unwrap_or_default();
                if period_ms > self.limit_periods.get(&name).copied().unwrap_or_default() {
                    self.limit_periods.insert(name.clone(), period_ms);
                }
                self.waiting_for_permit.insert(id, name, since);
            }
            None => self.waiting_for_permit.remove(id),
        }
        let failed_at = match row.status {
            Some(Status::BackingOff(due)) => Some(Millis(due)),
            _ => failed_at.or_else(|| self.failing.since(id)),
        };
        match failed_at.filter(|_| keeps_failing(row)).and_then(|at| Some((name()?, at))) {
            Some((name, at)) => self.failing.insert(id, name, at),
            None => self.failing.remove(id),
        }
    }

    pub(super) fn add_to(&self, handlers: &mut UnfinishedByHandler, now: Millis) {
        for wait in self.waiting_for_permit.handlers() {
            let counts = handlers.entry(wait.name.clone()).or_default();
            counts.waiting_for_permit += wait.count;
            counts.note_wait(wait.since);
            let period_ms = self.limit_periods.get(wait.name).copied().unwrap_or_default();
            counts.limit_period_ms = counts.limit_period_ms.max(period_ms);
        }
        for wait in self.failing.handlers() {
            let recovered = wait.count_before(Millis(now.0.saturating_sub(RECOVERY_MS)));
            handlers.entry(wait.name.clone()).or_default().failing += wait.count - recovered;
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::Target;
    use abide_model::id::PartitionKey;
    use abide_model::permit::PermitClaim;
    use abide_model::table::{Awaiting, Empty};
    use abide_model::testing::CountingView;

    use super::*;
    use crate::activity::Unfinished;

    fn id(number: u64) -> InvocationId {
        InvocationId { partition_key: PartitionKey(number), unique: 1 }
    }

    fn flow(waits_since: Option<u64>) -> InvocationRow {
        InvocationRow {
            target: Some(Target { service: "S".into(), handler: "h".into(), ..Target::default() }),
            status: Some(Status::Suspended(Awaiting::default())),
            permits: waits_since.map(|since| PermitClaim { since, ..PermitClaim::default() }).into_iter().collect(),
            ..InvocationRow::default()
        }
    }

    fn counts(hindered: &HinderedInvocations) -> Unfinished {
        counts_at(hindered, 0)
    }

    fn counts_at(hindered: &HinderedInvocations, now: u64) -> Unfinished {
        let mut handlers = UnfinishedByHandler::new();
        hindered.add_to(&mut handlers, Millis(now));
        handlers.into_values().next().unwrap_or_default()
    }

    #[test]
    fn running_attempt_counts_as_failing_only_after_a_recent_failure() {
        let mut view = CountingView::default();
        let running = InvocationRow { status: Some(Status::Running(Empty {})), failures: 3, ..flow(None) };
        view.rows.put::<Invocations>(&id(1), &running);
        let mut hindered = HinderedInvocations::default();
        hindered.continue_pass(&view);
        assert_eq!(counts(&hindered).failing, 0);

        hindered.on_failure(id(1), Millis(1_000), &view);
        hindered.read_changed(&view);
        hindered.on_wait_changed(id(1), &view);
        hindered.read_changed(&view);
        assert_eq!(counts_at(&hindered, 1_000 + RECOVERY_MS).failing, 1);
        assert_eq!(counts_at(&hindered, 1_001 + RECOVERY_MS).failing, 0);

        let backing_off = InvocationRow { status: Some(Status::BackingOff(9 * RECOVERY_MS)), ..running };
        view.rows.put::<Invocations>(&id(1), &backing_off);
        hindered.on_wait_changed(id(1), &view);
        hindered.read_changed(&view);
        assert_eq!(counts_at(&hindered, 8 * RECOVERY_MS).failing, 1);
    }

    #[test]
    fn waiters_among_sleepers_are_found_in_slices_and_then_cost_no_scan() {
        let mut view = CountingView::default();
        for number in 1..=5_000 {
            view.rows.put::<Invocations>(&id(number), &flow((number % 1_000 == 0).then_some(number)));
        }
        let mut hindered = HinderedInvocations::default();
        while !hindered.is_complete() {
            hindered.continue_pass(&view);
            assert!(view.take_visited() <= SLICE_ROWS_MAX);
        }
        assert_eq!((counts(&hindered).waiting_for_permit, counts(&hindered).since), (5, Some(Millis(1_000))));
        hindered.continue_pass(&view);
        assert_eq!(view.take_visited(), 0);

        let retrying = InvocationRow { status: Some(Status::BackingOff(1)), failures: 3, ..flow(None) };
        view.rows.put::<Invocations>(&id(1_000), &retrying);
        hindered.on_wait_changed(id(1_000), &view);
        hindered.on_completed(id(2_000));
        hindered.read_changed(&view);
        let expected =
            Unfinished { waiting_for_permit: 3, since: Some(Millis(3_000)), failing: 1, ..Unfinished::default() };
        assert_eq!(counts(&hindered), expected);
    }
}
