//! Keeps a flow from its object once its caller has lost access during `cx.until`.
//!
//! The wait returns 403, and the flow continues, so that it can undo its steps. It still has the `self` that it left,
//! and never loads the later state.
//!
//! | afterwards, the flow | result |
//! |---|---|
//! | changes `self`, or deletes or erases its object | The change is dropped, and `cx.save()` returns 403. |
//! | needs stored entries of a collection | It ends, because they now belong to the next owner. |
//! | waits in `cx.until` again | It ends, because a loop around the wait would hold the key for ever. |
//!
//! A refused flow never frees the key again, so [`GATE`] always refers to the last `KeyRelease` of its journal.

use abide_model::command::Next;
use abide_model::protocol::Failure;

use super::Replay;

/// Marks a flow whose caller was refused. A replay cannot derive that, because the function may have changed.
pub(super) const GATE: &str = "$abide.access lost";

/// Lacks the code of a refused request, because that code promises a client that nothing has run.
pub(super) fn lost_access() -> Failure {
    Failure::new(403, "the caller of this flow has lost access to the object while the flow waited in `cx.until`")
}

impl Replay {
    #[inline]
    pub(in crate::attempt) fn has_lost_access(&self) -> bool {
        self.has_lost_access
    }

    /// Journals the refusal, and cuts the flow's collections off from the store.
    #[cold]
    pub(super) fn withdraw_access(&mut self) {
        self.commit_gate(GATE);
        self.has_lost_access = true;
        for collection in self.state.collections() {
            collection.lock().withhold();
        }
    }

    /// Ends a refused flow whose code needs its object. The messages that it has sent so far may undo its steps, so they
    /// commit.
    #[cold]
    pub(super) fn end_without_access(&mut self) {
        assert!(self.has_lost_access, "only a refused flow ends here");
        self.settle();
        self.fail(lost_access(), Some(Next::Fail(true)));
    }
}
