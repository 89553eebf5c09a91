//! Keeps a flow from its object once its caller has lost access during `cx.until`.
//!
//! The wait returns 403, and the flow continues, so that it can undo its steps. It still has the `self` that it left,
//! and never loads the later state. It ends with 403 as soon as it needs the object: for a change, a deletion, the
//! entries of a collection or another wait.
//!
//! Its messages since the last await then end with it. A refund must not commit without the change that records it.
//!
//! A refused flow never frees the key again, so [`GATE`] always refers to the last `KeyRelease` of its journal.

use abide_model::command::Next;
use abide_model::protocol::Failure;

use super::Replay;
use crate::fields::Fields;
use crate::state::capture::StateReport;

/// Marks a flow whose caller was refused. A replay cannot derive that, because the function may have changed.
pub(super) const GATE: &str = "$abide.access lost";

/// Lacks the code of a refused request, because that code promises a client that nothing has run.
pub(super) fn lost_access() -> Failure {
    Failure::new(403, "the caller of this flow has lost access to the object while the flow waited in `cx.until`")
}

impl Replay {
    /// Journals the refusal, and cuts the flow's collections off from the store.
    #[cold]
    pub(super) fn withdraw_access(&mut self) {
        self.commit_gate(GATE);
        self.has_lost_access = true;
        for collection in self.state.collections() {
            collection.lock().withhold();
        }
    }

    /// Ends a refused flow if its code has changed `self`, which it now encodes as `fields`.
    #[cold]
    pub(super) fn refuse_changes(&mut self, fields: &Fields, report: &StateReport) {
        let has_changed_entries = report.collections.iter().any(|collection| collection.lock().is_due());
        if has_changed_entries || fields != self.state.seen() {
            self.end_without_access();
        }
    }

    /// Ends a refused flow whose code needs its object.
    #[cold]
    pub(super) fn end_without_access(&mut self) {
        assert!(self.has_lost_access, "only a refused flow ends here");
        let text = "the flow has used its object after its caller lost access in `cx.until`, so its changes and \
                    messages since the last `.await` are dropped: after that 403, send a turn to change the object";
        self.fail(Failure::new(403, text), Some(Next::Fail(true)));
    }
}
