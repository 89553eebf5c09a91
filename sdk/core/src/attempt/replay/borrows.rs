//! Reports a plain method or an `async` block that waits while it cannot commit its changes.
//!
//! Steps and calls end soon, so a change counts only around a *long wait*: a signal, awakeable, promise or sleep.
//! The attempt cannot read an object that such code borrows, so it uses two kinds of evidence:
//!
//! | evidence | time of the report |
//! |---|---|
//! | A collection has changes. The attempt shares its handle. | the long wait |
//! | A field has changed, and the callers do not name it afterwards. | the next `.await` that sees the state |
//!
//! A helper passes the state before it waits, which ends the borrow without a report.

use super::mistakes::FlowMistake;
use super::state::writes::changed_fields;
use super::{OpId, Replay};
use crate::collection::handle::CollectionHandle;
use crate::fields::Fields;

pub(super) struct ObjectBorrow {
    borrower: &'static str,
    has_waited_long: bool,
    has_returned: bool,
    /// The fields that its callers may have changed since it returned.
    later_fields: Vec<&'static str>,
}

impl Replay {
    pub(in crate::attempt) fn begin_borrow(&mut self, borrower: &'static str) {
        self.object_borrow =
            Some(ObjectBorrow { borrower, has_waited_long: false, has_returned: false, later_fields: Vec::new() });
    }

    /// Records the return to one caller, which may change any field if `later_fields` is `None`.
    pub(in crate::attempt) fn end_borrow(&mut self, later_fields: Option<&[&'static str]>) {
        match (&mut self.object_borrow, later_fields) {
            (Some(borrow), Some(later_fields)) if borrow.has_waited_long => {
                borrow.has_returned = true;
                borrow.later_fields.extend(later_fields);
            }
            _ => self.object_borrow = None,
        }
    }

    pub(super) fn check_wait_in_borrow(&mut self, op: OpId) {
        let Some(borrow) = self.object_borrow.as_mut().filter(|borrow| !borrow.has_returned) else { return };
        let is_long = self.ops.is_long_wait(op);
        borrow.has_waited_long |= is_long;
        let borrower = borrow.borrower;
        let changed = self.state.collections().iter().map(CollectionHandle::lock).find(|it| is_long && it.is_due());
        let Some(field) = changed.and_then(|state| state.field.clone()) else { return };
        self.object_borrow = None;
        self.report(FlowMistake::ChangeInBorrow { borrower, field });
    }

    /// Reports a change in `fields` that only the latest borrower can have made.
    #[inline]
    pub(in crate::attempt) fn check_borrow(&mut self, fields: &Fields) {
        if let Some(borrow) = self.object_borrow.take().filter(|borrow| borrow.has_returned)
            && let Some(field) = self.field_changed_by(&borrow, fields)
        {
            self.report(FlowMistake::ChangeInBorrow { borrower: borrow.borrower, field });
        }
    }

    fn field_changed_by(&self, borrow: &ObjectBorrow, fields: &Fields) -> Option<String> {
        // serde may store such a field under any other name.
        if borrow.later_fields.iter().any(|field| !fields.contains_key(*field)) {
            return None;
        }
        let is_collection =
            |field: &String| self.state.collections().iter().any(|it| it.lock().field.as_ref() == Some(field));
        let mut changed = changed_fields(self.state.seen(), fields, None).into_iter();
        changed.find(|field| !borrow.later_fields.contains(&field.as_str()) && !is_collection(field))
    }
}
