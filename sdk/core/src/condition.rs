//! The condition of a waiting flow, in a form that other handlers can evaluate.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use abide_model::key_wait::WaitId;

use crate::polling;

/// Returns `None` for an object of another type, as after a deploy in a test.
type Predicate = dyn Fn(&dyn Any) -> Option<bool> + Send + Sync;

/// The condition of [`crate::Flow::until`].
#[derive(Clone)]
pub struct WaitCondition(Arc<Predicate>);

impl WaitCondition {
    pub(crate) fn new<T: 'static>(condition: impl Fn(&T) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(move |object| object.downcast_ref().map(&condition)))
    }

    /// Returns a condition that also holds if `other` does.
    pub(crate) fn or(self, other: impl Fn(&dyn Any) -> Option<bool> + Send + Sync + 'static) -> Self {
        let Self(own) = self;
        Self(Arc::new(move |object: &dyn Any| Some(other(object)? || own(object)?)))
    }

    /// Evaluates it for its own flow.
    pub(crate) fn holds(&self, object: &dyn Any) -> bool {
        (self.0)(object).expect("a condition has the type of its flow's object")
    }
}

/// Returns the waits whose conditions are false on `object`. Runs user code.
///
/// A condition that panics is not listed. Its own flow then evaluates it, and gets the panic.
#[must_use]
pub fn false_waits(conditions: &[(WaitId, WaitCondition)], object: &dyn Any) -> Vec<WaitId> {
    // As in a step, a collection must not cache its reads, because the flow that has `object` does not journal them.
    let _unjournaled = polling::enter_step();
    let mut waits = Vec::new();
    for (wait, WaitCondition(condition)) in conditions {
        let evaluate = AssertUnwindSafe(|| polling::outside(|| condition(object)));
        if matches!(catch_unwind(evaluate), Ok(Some(false))) {
            waits.push(*wait);
        }
    }
    waits
}
