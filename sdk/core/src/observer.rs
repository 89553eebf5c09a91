//! The hook through which `abide::testing` observes the handlers of its thread.

use std::cell::RefCell;
use std::rc::Rc;

use abide_model::id::InvocationId;

thread_local! {
    static OBSERVER: RefCell<Option<Rc<dyn Observer>>> = const { RefCell::new(None) };
}

/// A point at which a flow waits. It is the same in every attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AwaitPoint {
    /// The flow.
    pub invocation: InvocationId,
    pub(crate) operation: u64,
    /// The number of operations that the flow waits for at once.
    pub(crate) awaited: usize,
    pub(crate) step_running: bool,
}

impl AwaitPoint {
    /// Returns whether the action of a step is pending.
    #[must_use]
    pub fn runs_step(&self) -> bool {
        self.step_running
    }
}

/// A rule for changes of code that the simulator can break to test its own checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeployRule {
    /// A turn keeps the stored fields that its struct lacks.
    KeepsUnknownFields,
    /// A replay reads a recorded value in the current type before it reports a mismatch.
    ComparesInCurrentTypes,
    /// A recorded read of a collection answers only reads at its place in the journal.
    ReadsKeepTheirPlace,
}

/// Receives events that the journal does not show.
pub trait Observer {
    /// The code of a flow would break in a replay. `text` names the cause and the remedy.
    fn mistake(&self, _invocation: InvocationId, _text: &str) {}

    /// A flow waits at `point`. Returning `true` holds it there until it receives a cancellation.
    fn cancels_at(&self, point: AwaitPoint) -> bool;

    /// A flow has received the result of its call with this completion id.
    fn call_returned(&self, _invocation: InvocationId, _completion: u32) {}

    /// Returns the completion id of a call that must return before the held flow sees its cancellation.
    fn cancels_after_call(&self) -> Option<u32> {
        None
    }

    /// Returns whether the handlers of this thread follow `rule`.
    fn keeps(&self, _rule: DeployRule) -> bool {
        true
    }
}

/// Restores the previous observer when dropped.
pub struct ObserverGuard(Option<Rc<dyn Observer>>);

impl Drop for ObserverGuard {
    fn drop(&mut self) {
        OBSERVER.set(self.0.take());
    }
}

/// Installs the observer of this thread.
#[must_use]
pub fn install(observer: Rc<dyn Observer>) -> ObserverGuard {
    ObserverGuard(OBSERVER.replace(Some(observer)))
}

/// Returns whether this thread has an observer.
#[must_use]
pub fn is_installed() -> bool {
    OBSERVER.with_borrow(Option::is_some)
}

/// Returns whether `rule` applies. It always does outside of the simulator.
pub(crate) fn keeps(rule: DeployRule) -> bool {
    current().is_none_or(|observer| observer.keeps(rule))
}

pub(crate) fn current() -> Option<Rc<dyn Observer>> {
    OBSERVER.with_borrow(Clone::clone)
}
