//! Connects the code that `#[handlers]` inserts at every `.await` with the attempt that this thread is polling.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::replay::{ObjectAddress, ObjectHolder, Replay};
use crate::entity::Entity;
use crate::error::journal::ErrorJournal;
use crate::fields::{Fields, StateError};
use crate::json::ValueType;
use crate::polling::{self, PolledFlow, is_in_step};
use crate::state::capture::{capture_write, save};

thread_local! {
    /// The position of the last taken result in the order of reveals.
    static TAKEN: Cell<u64> = const { Cell::new(0) };
}

impl PolledFlow for RefCell<Replay> {
    fn is_replaying(&self) -> bool {
        self.borrow().is_replaying()
    }

    fn add_type(&self, json: &str, value_type: ValueType) {
        self.borrow_mut().add_type(json, value_type);
    }

    fn errors(&self) -> &dyn ErrorJournal {
        self
    }
}

/// Journals the changes of `entity` since the last call, before the operation that is about to be awaited.
///
/// `#[handlers]` does this at every `.await` in the body of an `async fn (&mut self, …)`. Outside of an attempt it does
/// nothing.
pub fn at_await<T: Entity>(entity: &T) {
    hand_over(entity, AwaitOperand::Other, None);
}

/// The operand of an `.await`, as far as its syntax shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwaitOperand {
    /// It may be [`crate::Flow::save`], which returns a refusal of the state.
    Save,
    /// A refusal of the state ends the flow.
    Other,
}

/// Like [`at_await`], in a handler or the named `helper`. Returns whether the attempt has taken the state.
pub fn hand_over<T: Entity>(entity: &T, operand: AwaitOperand, helper: Option<&str>) -> bool {
    hand_over_state(ObjectAddress::of(entity), &|| save(entity), operand, helper)
}

fn hand_over_state(
    object: ObjectAddress,
    save: &dyn Fn() -> Result<Fields, StateError>,
    operand: AwaitOperand,
    helper: Option<&str>,
) -> bool {
    let Some(replay) = current() else { return false };
    replay.borrow_mut().note_await();
    if helper.is_some() && (is_in_step() || !replay.borrow().writes_object(object)) {
        return false;
    }
    let replaying = replay.borrow().is_replaying();
    let _offer = replay.borrow().offer_seen();
    let state = capture_write(replaying, save);
    let mut replay = replay.borrow_mut();
    replay.forget_unseen_save();
    if let Ok((fields, report)) = &state {
        replay.check_borrow(fields);
        if helper.is_some_and(|helper| !replay.commits_in_helper(helper, fields, report)) {
            return false;
        }
    }
    if operand == AwaitOperand::Save && replay.is_saving() {
        replay.stage_save(state);
    } else {
        replay.stage_state(state);
    }
    replay.settle();
    replay.end_commit();
    true
}

/// Records an `.await` of a shared flow or a service, and returns its operand. A later error commits the messages.
#[inline]
pub fn awaited<F>(operand: F) -> F {
    note_await();
    operand
}

fn note_await() {
    if let Some(replay) = current() {
        replay.borrow_mut().note_await();
    }
}

/// Marks an `.await` whose operand borrows the object, until it is dropped.
#[derive(Debug)]
pub struct BorrowGuard {
    later_fields: Option<&'static [&'static str]>,
    outer: Option<ObjectHolder>,
}

/// Records that `borrower` holds the object. The caller may change `later_fields` afterwards, or any field with `None`.
#[must_use]
pub fn begin_borrow(borrower: Option<&'static str>, later_fields: Option<&'static [&'static str]>) -> BorrowGuard {
    let Some(replay) = journaling() else { return BorrowGuard { later_fields, outer: None } };
    let mut replay = replay.borrow_mut();
    if let Some(borrower) = borrower {
        replay.begin_borrow(borrower);
    }
    BorrowGuard { later_fields, outer: replay.replace_holder(borrower.map(ObjectHolder::new)) }
}

impl Drop for BorrowGuard {
    fn drop(&mut self) {
        if let Some(replay) = current() {
            let mut replay = replay.borrow_mut();
            replay.end_borrow(self.later_fields);
            replay.replace_holder(self.outer);
        }
    }
}

/// Marks the body of an `async` helper, until it is dropped.
#[derive(Debug)]
pub struct HelperGuard {
    is_counted: bool,
}

/// Distinguishes a helper from a plain method, which look alike to their caller.
#[must_use]
pub fn enter_helper() -> HelperGuard {
    HelperGuard { is_counted: journaling().is_some_and(|replay| replay.borrow_mut().enter_helper()) }
}

impl Drop for HelperGuard {
    fn drop(&mut self) {
        if self.is_counted
            && let Some(replay) = current()
        {
            replay.borrow_mut().leave_helper();
        }
    }
}

/// Returns the attempt that this thread is polling.
pub(crate) fn current() -> Option<Rc<RefCell<Replay>>> {
    let flow: Rc<dyn Any> = polling::current()?;
    flow.downcast().ok()
}

/// Returns the current attempt, unless this thread runs a step or no flow.
pub(crate) fn journaling() -> Option<Rc<RefCell<Replay>>> {
    current().filter(|_| !is_in_step())
}

/// Records that the code took the result at position `order`.
pub(crate) fn took(order: u64) {
    TAKEN.set(order);
}

/// Returns the position of the result taken last, which decides a race.
pub(crate) fn last_taken() -> u64 {
    TAKEN.get()
}
