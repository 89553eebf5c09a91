//! Stops a flow that relies on a `cx.save()` in a plain method or an `async` block.
//!
//! Such code borrows the object, so the attempt cannot read its changes. The save is harmless if the code returns
//! without another wait, because the changes then commit before any further effect. Otherwise the flow pauses at that
//! wait. An error would not do: the code may ignore it, or undo its work because of it. A paused flow keeps its journal,
//! and continues once the method is a helper.
//!
//! Earlier releases let the flow continue. A flow that has passed such a save without [`GATE`] only gets a warning.

use abide_model::command::Next;
use abide_model::protocol::Failure;

use crate::attempt::replay::mistakes::FlowMistake;
use crate::attempt::replay::{OpId, Replay};

/// Marks a flow whose first save in a borrow was checked.
const GATE: &str = "$abide.checked saves";

/// The innermost code that borrows the object during an `.await`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObjectHolder {
    name: &'static str,
    /// The number of helpers that it is running. They have passed the state, or cannot change it.
    helpers: u32,
    save: Option<UnseenSave>,
}

/// A `cx.save()` that has not received the state.
#[derive(Clone, Copy, Debug)]
struct UnseenSave {
    op: OpId,
    is_replayed: bool,
}

impl ObjectHolder {
    pub(in crate::attempt) fn new(name: &'static str) -> Self {
        Self { name, helpers: 0, save: None }
    }
}

impl Replay {
    /// Returns the previous holder, which the caller restores after its `.await`.
    pub(in crate::attempt) fn replace_holder(&mut self, holder: Option<ObjectHolder>) -> Option<ObjectHolder> {
        std::mem::replace(&mut self.state.holder, holder)
    }

    /// Returns whether the caller must call [`Replay::leave_helper`].
    pub(in crate::attempt) fn enter_helper(&mut self) -> bool {
        let Some(holder) = &mut self.state.holder else { return false };
        holder.helpers += 1;
        true
    }

    pub(in crate::attempt) fn leave_helper(&mut self) {
        if let Some(holder) = &mut self.state.holder {
            holder.helpers = holder.helpers.saturating_sub(1);
        }
    }

    pub(super) fn note_unseen_save(&mut self) {
        let save = UnseenSave { op: self.ops.begun(), is_replayed: self.is_replaying() };
        if let Some(holder) = self.state.holder.as_mut().filter(|holder| holder.helpers == 0) {
            holder.save.get_or_insert(save).op = save.op;
        }
    }

    /// Records that the attempt has received the state, or that the save needed none.
    pub(in crate::attempt) fn forget_unseen_save(&mut self) {
        if let Some(holder) = &mut self.state.holder {
            holder.save = None;
        }
    }

    pub(in crate::attempt::replay) fn has_unseen_save(&self) -> bool {
        self.state.holder.is_some_and(|holder| holder.save.is_some())
    }

    /// Call it for each poll of an operation.
    #[inline]
    pub(in crate::attempt::replay) fn check_unseen_save(&mut self, op: OpId) {
        if let Some(ObjectHolder { name, save: Some(save), .. }) = self.state.holder {
            self.judge_wait(op, name, save);
        }
    }

    #[cold]
    fn judge_wait(&mut self, op: OpId, borrower: &'static str, save: UnseenSave) {
        let is_new_flow = !save.is_replayed || self.recorded_gate(GATE).is_some();
        let is_checked = *self.state.checks_saves.get_or_insert(is_new_flow);
        if is_checked {
            self.open_gate_here(GATE);
        }
        if op == save.op {
            return;
        }
        self.forget_unseen_save();
        // A save between eager steps has a purpose without any change.
        if self.outgoing.has_eager_steps() && !self.ops.has_outstanding() {
            return;
        }
        let mistake = FlowMistake::SaveInBorrow { borrower };
        if is_checked {
            self.fail(Failure::new(500, format!("{mistake}; then resume the flow")), Some(Next::Pause(true)));
        }
        self.report(mistake);
    }
}
