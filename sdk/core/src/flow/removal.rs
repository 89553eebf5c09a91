//! The deletion and the erasures of a flow. They take effect with its result.

use abide_model::command::Next;
use abide_model::erasure::{KeySelection, Removal};
use abide_model::error::UNSUPPORTED;
use abide_model::protocol::Failure;

use super::Flow;
use crate::entity::Keyed;
use crate::polling;

impl Flow {
    /// Like [`crate::Turn::delete`], when the flow returns successfully. Until then, the object stays as it is. A
    /// shared flow fails with code 422. So does a flow that deletes or erases inside a step.
    pub fn delete(&self) {
        self.request_removal(|removal| removal.deletes_object = true);
    }

    /// Like [`crate::Turn::erase`], when the flow returns successfully.
    pub fn erase(&self) {
        self.request_removal(|removal| removal.erases_own_key = true);
    }

    /// Like [`crate::Turn::erase_key`], when the flow returns successfully.
    pub fn erase_key<T: Keyed>(&self, key: impl Into<String>) {
        self.request_removal(|removal| removal.erasures.push(KeySelection::key(T::NAME, key)));
    }

    /// Like [`crate::Turn::erase_prefix`], when the flow returns successfully.
    pub fn erase_prefix<T: Keyed>(&self, prefix: impl Into<String>) {
        self.request_removal(|removal| removal.erasures.push(KeySelection::prefix(T::NAME, prefix)));
    }

    fn request_removal(&self, extend: impl FnOnce(&mut Removal)) {
        let mut replay = self.replay.borrow_mut();
        if polling::is_in_step() {
            let text = "a step cannot delete or erase, because a replay skips it: move the call out of `cx.run`";
            replay.fail(Failure::coded(422, UNSUPPORTED, text), Some(Next::Fail(true)));
        } else {
            extend(replay.removal_mut());
        }
    }
}
