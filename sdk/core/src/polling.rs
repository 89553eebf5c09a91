//! Tracks the flow that this thread is polling.
//!
//! The encoders of values depend on that flow, and the replay depends on the encoders. They therefore see the replay
//! only as a [`PolledFlow`].

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

use crate::error::journal::ErrorJournal;
use crate::json::ValueType;

thread_local! {
    static CURRENT: RefCell<Option<Rc<dyn PolledFlow>>> = const { RefCell::new(None) };
    static IS_IN_STEP: Cell<bool> = const { Cell::new(false) };
}

/// The part of a replay that the encoders use.
pub(crate) trait PolledFlow: Any {
    /// Returns whether journal entries are left to replay.
    fn is_replaying(&self) -> bool;

    /// Records the type of a value that the flow has encoded as `json`.
    fn add_type(&self, json: &str, value_type: ValueType);

    /// Returns the records of the errors that the flow has decoded.
    fn errors(&self) -> &dyn ErrorJournal;
}

/// Restores the previous flow when dropped, also while a panic unwinds.
pub(crate) struct PollGuard {
    previous: Option<Rc<dyn PolledFlow>>,
}

/// Makes `flow` the current one until the guard is dropped.
pub(crate) fn enter(flow: Rc<dyn PolledFlow>) -> PollGuard {
    PollGuard { previous: CURRENT.replace(Some(flow)) }
}

impl Drop for PollGuard {
    fn drop(&mut self) {
        CURRENT.set(self.previous.take());
    }
}

/// Returns the flow that this thread is polling.
#[inline]
pub(crate) fn current() -> Option<Rc<dyn PolledFlow>> {
    // A flow may be dropped while its thread exits.
    CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
}

/// Runs user code that must not reach the current flow.
pub(crate) fn outside<T>(run: impl FnOnce() -> T) -> T {
    let _guard = PollGuard { previous: CURRENT.take() };
    run()
}

/// Returns whether this thread is polling a flow that has journal entries left to replay.
pub(crate) fn is_replaying() -> bool {
    CURRENT.with_borrow(|flow| flow.as_ref().is_some_and(|flow| flow.is_replaying()))
}

/// Returns whether this thread runs the code of a flow outside of its steps.
pub(crate) fn is_journaling() -> bool {
    CURRENT.with_borrow(Option::is_some) && !is_in_step()
}

/// Reports the type of a value that a replaying flow has encoded as `json`.
pub(crate) fn encoded(json: &str, value_type: ValueType) {
    if let Some(flow) = current() {
        flow.add_type(json, value_type);
    }
}

/// Marks the code of a step until it is dropped.
pub(crate) struct StepScope {
    was_in_step: bool,
}

pub(crate) fn enter_step() -> StepScope {
    StepScope { was_in_step: IS_IN_STEP.replace(true) }
}

impl Drop for StepScope {
    fn drop(&mut self) {
        IS_IN_STEP.set(self.was_in_step);
    }
}

pub(crate) fn is_in_step() -> bool {
    IS_IN_STEP.get()
}
