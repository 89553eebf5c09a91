//! Receives the events of flows that the log does not show, and cancels a flow at a chosen await.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use abide_model::id::InvocationId;
use abide_sdk::observer::{AwaitPoint, Observer};

use super::shared::Shared;
use crate::engine::Order;

pub(super) struct FlowObserver {
    shared: Arc<Shared>,
    points: RefCell<BTreeSet<AwaitPoint>>,
    /// The number of the await to cancel at, counted from 1 over all flows.
    cancel_at: Option<usize>,
}

impl FlowObserver {
    pub(super) fn new(shared: Arc<Shared>, cancel_at: Option<usize>) -> Self {
        Self { shared, points: RefCell::default(), cancel_at }
    }

    /// Returns the number of distinct awaits so far.
    pub(super) fn awaits(&self) -> usize {
        self.points.borrow().len()
    }
}

impl Observer for FlowObserver {
    fn dropped(&self, invocation: InvocationId, fields: &[String]) {
        self.shared.trace(|trace| trace.dropped(invocation, fields));
    }

    fn cancels_at(&self, point: AwaitPoint) -> bool {
        let is_new = self.points.borrow_mut().insert(point);
        if !is_new || self.cancel_at != Some(self.awaits()) {
            return false;
        }
        let Some(engine) = self.shared.engine() else { return false };
        // A crash ends this task together with the attempt that waits for it.
        tokio::task::spawn_local(async move { engine.control(point.invocation, Order::Cancel).await });
        true
    }
}
