//! Receives the events of flows that the log does not show, and cancels a flow at a chosen await.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_model::id::InvocationId;
use abide_sdk::host::observer::{AwaitPoint, Observer};

use super::shared::Shared;
use crate::engine::Order;

/// A moment at which a test can cancel a flow.
#[derive(Clone, Copy, Debug)]
pub(super) struct CancelPoint {
    /// The number of the await, counted from 1 over all flows.
    pub(super) number: usize,
    /// The completion id of a call whose callee ends before the flow sees the cancellation.
    pub(super) after_call: Option<u32>,
}

pub(super) struct FlowObserver {
    shared: Arc<Shared>,
    points: RefCell<BTreeSet<AwaitPoint>>,
    /// The number of each flow's latest await, unless a step runs there. A held flow would stop that step.
    latest: RefCell<BTreeMap<InvocationId, usize>>,
    /// The calls that have returned, by flow and completion id, with the number of the await at which they did.
    calls: RefCell<BTreeMap<(InvocationId, u32), Option<usize>>>,
    cancel_at: Option<CancelPoint>,
}

impl FlowObserver {
    pub(super) fn new(shared: Arc<Shared>, cancel_at: Option<CancelPoint>) -> Self {
        Self { shared, points: RefCell::default(), latest: RefCell::default(), calls: RefCell::default(), cancel_at }
    }

    /// Returns a point for each distinct await so far, and then one for each call that has returned.
    pub(super) fn cancel_points(&self) -> Vec<CancelPoint> {
        let awaits = (1..=self.points.borrow().len()).map(|number| CancelPoint { number, after_call: None });
        let calls = self.calls.borrow();
        let calls =
            calls.iter().filter_map(|((_, call), at)| Some(CancelPoint { number: (*at)?, after_call: Some(*call) }));
        awaits.chain(calls).collect()
    }
}

impl Observer for FlowObserver {
    fn mistake(&self, invocation: InvocationId, text: &str) {
        self.shared.trace(|trace| trace.mistake(invocation, text));
    }

    fn cancels_at(&self, point: AwaitPoint) -> bool {
        if !self.points.borrow_mut().insert(point) {
            return false;
        }
        let number = self.points.borrow().len();
        if point.runs_step() {
            self.latest.borrow_mut().remove(&point.invocation);
        } else {
            self.latest.borrow_mut().insert(point.invocation, number);
        }
        if self.cancel_at.is_none_or(|chosen| chosen.number != number) {
            return false;
        }
        let Some(engine) = self.shared.engine() else { return false };
        // A crash ends this task together with the attempt that waits for it.
        tokio::task::spawn_local(async move { engine.control(point.invocation, Order::Cancel).await });
        true
    }

    fn call_returned(&self, invocation: InvocationId, completion: u32) {
        let latest = self.latest.borrow().get(&invocation).copied();
        // A replay reports its calls again.
        self.calls.borrow_mut().entry((invocation, completion)).or_insert(latest);
    }

    fn cancels_after_call(&self) -> Option<u32> {
        self.cancel_at?.after_call
    }
}
