//! Tracks the invocations of a led partition that wait for a permit or keep failing.
//!
//! No index lists them, and they may hide among millions of sleeping flows. A new leader thus reads all rows once.
//! After that, it reads only the rows for which the machine has reported a change.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use abide_inspect::{keeps_failing, permit_wait};
use abide_model::id::{InvocationId, Millis};
use abide_model::table::{InvocationRow, Invocations, Table as _};
use abide_model::view::{RawView, View as _};

use crate::activity::{HandlerName, UnfinishedByHandler};
use crate::driver::wait_ages::WaitAges;

/// Rows that one slice of the first pass reads. They take about a millisecond.
const SLICE_ROWS_MAX: usize = 1_024;
/// Changes are collected up to this number, because most waits end before their row is read.
const CHANGED_MAX: usize = 256;

pub(super) struct HinderedInvocations {
    waiting_for_permit: WaitAges,
    failing: WaitAges,
    changed: BTreeSet<InvocationId>,
    /// The key at which the first pass continues.
    next: Option<Vec<u8>>,
}

impl Default for HinderedInvocations {
    fn default() -> Self {
        Self {
            waiting_for_permit: WaitAges::default(),
            failing: WaitAges::default(),
            changed: BTreeSet::new(),
            next: Some(vec![Invocations::TAG]),
        }
    }
}

impl HinderedInvocations {
    pub(super) fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    /// Reads the next slice of the first pass.
    pub(super) fn continue_pass(&mut self, view: &dyn RawView) {
        let Some(from) = self.next.take() else { return };
        let mut left = SLICE_ROWS_MAX;
        // A store that fails to read stops the driver at the next command.
        let _ = view.scan_raw(&from, &[Invocations::TAG + 1], &mut |key, value| {
            if let (Ok(id), Ok(row)) = (Invocations::decode_key(key), Invocations::decode_value(value)) {
                self.classify(id, &row);
            }
            left -= 1;
            if left > 0 {
                return ControlFlow::Continue(());
            }
            self.next = Some([key, &[0]].concat());
            ControlFlow::Break(())
        });
    }

    pub(super) fn on_wait_changed(&mut self, id: InvocationId, view: &dyn RawView) {
        self.changed.insert(id);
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
        for id in std::mem::take(&mut self.changed) {
            let row = view.get::<Invocations>(&id).ok().flatten();
            self.classify(id, &row.unwrap_or_default());
        }
    }

    fn classify(&mut self, id: InvocationId, row: &InvocationRow) {
        let name = || row.target.as_ref().map(|target| HandlerName::new(&target.service, &target.handler));
        match permit_wait(row).and_then(|since| Some((name()?, since))) {
            Some((name, since)) => self.waiting_for_permit.insert(id, name, since),
            None => self.waiting_for_permit.remove(id),
        }
        match keeps_failing(row).then(name).flatten() {
            Some(name) => self.failing.insert(id, name, Millis(0)),
            None => self.failing.remove(id),
        }
    }

    pub(super) fn add_to(&self, handlers: &mut UnfinishedByHandler) {
        for wait in self.waiting_for_permit.handlers() {
            let counts = handlers.entry(wait.name.clone()).or_default();
            counts.waiting_for_permit += wait.count;
            counts.note_wait(wait.since);
        }
        for wait in self.failing.handlers() {
            handlers.entry(wait.name.clone()).or_default().failing += wait.count;
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::Target;
    use abide_model::id::PartitionKey;
    use abide_model::permit::PermitClaim;
    use abide_model::table::{Awaiting, Status};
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
        let mut handlers = UnfinishedByHandler::new();
        hindered.add_to(&mut handlers);
        handlers.into_values().next().unwrap_or_default()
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
