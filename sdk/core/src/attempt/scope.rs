//! Tracks the attempt that this thread is polling, for the code that `#[handlers]` inserts at every `.await`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::engine::Engine;
use crate::entity::Entity;
use crate::state::capture::{capture, save};

thread_local! {
    static CURRENT: RefCell<Option<Rc<RefCell<Engine>>>> = const { RefCell::new(None) };
    /// Place, in the order of reveals, of the result that was taken last.
    static TAKEN: Cell<u64> = const { Cell::new(0) };
}

/// Restores the previous attempt when dropped, also while a panic unwinds.
pub(crate) struct Scope {
    previous: Option<Rc<RefCell<Engine>>>,
}

/// Makes `engine` the current one until the guard is dropped.
pub(crate) fn enter(engine: &Rc<RefCell<Engine>>) -> Scope {
    Scope { previous: CURRENT.replace(Some(Rc::clone(engine))) }
}

impl Drop for Scope {
    fn drop(&mut self) {
        CURRENT.set(self.previous.take());
    }
}

/// Journals the changes of `entity` since the last call, before the operation that is about to be awaited.
///
/// `#[handlers]` calls it at every `.await` in the body of an `async fn (&mut self, …)`. Outside of an attempt it does
/// nothing.
pub fn at_await<T: Entity>(entity: &T) {
    let Some(engine) = CURRENT.with_borrow(Clone::clone) else { return };
    let replaying = engine.borrow().is_replaying();
    let state = capture(replaying, || save(entity));
    let mut engine = engine.borrow_mut();
    engine.stage_state(state);
    engine.settle();
    engine.saw_all();
}

/// Returns whether this thread is polling a flow that has journal entries left to replay.
pub(crate) fn is_replaying() -> bool {
    CURRENT.with_borrow(|engine| engine.as_ref().is_some_and(|engine| engine.borrow().is_replaying()))
}

/// Marks the end of an `.await` that did not change the object. An error may undo changes made after this point.
pub fn after_await() {
    CURRENT.with_borrow(|engine| engine.iter().for_each(|engine| engine.borrow_mut().saw_all()));
}

/// A result was handed to the code; `order` is its place in the order of reveals.
pub(crate) fn took(order: u64) {
    TAKEN.set(order);
}

/// Returns the position of the result taken last, which decides a race.
pub(crate) fn last_taken() -> u64 {
    TAKEN.get()
}
