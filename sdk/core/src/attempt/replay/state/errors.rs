//! Decides what a flow commits when it returns an error.
//!
//! | the flow | its changes and messages |
//! |---|---|
//! | has not awaited anything | are dropped, like those of a turn |
//! | has awaited | commit as after a success, because they may undo a change that is durable |
//! | has not changed the state that `cx.save()` refused | The messages commit, and that state does not. |
//!
//! Earlier releases dropped the changes after the last `.await`, and sent the messages of an early error. A journal that
//! has the end of the flow therefore overrules the table.

use abide_model::collection::{CollectionChange, CollectionId};
use abide_model::protocol::{Code, Failure};

use crate::attempt::replay::Replay;
use crate::attempt::replay::helpers::is_part_of_write;
use crate::collection::handle::{CollectionHandle, take_changes};
use crate::fields::Fields;
use crate::state::capture::StateReport;

/// A copy of everything that a write would have stored.
#[derive(PartialEq)]
pub(super) struct RefusedState {
    fields: Fields,
    entries: Result<Vec<CollectionChange>, Failure>,
}

impl RefusedState {
    pub(super) fn new(fields: &Fields, report: &StateReport) -> Self {
        let mut fields = fields.clone();
        let due: Vec<_> = report.collections.iter().filter_map(CollectionHandle::copy_if_due).collect();
        let entries = take_changes(&due, &mut fields, &mut None, CollectionId::default);
        Self { fields, entries }
    }
}

impl Replay {
    #[inline]
    pub(in crate::attempt) fn note_await(&mut self) {
        self.state.has_awaited = true;
    }

    /// Drops the messages that the flow's error discards. Returns whether the error commits the state.
    pub(in crate::attempt) fn prepare_error(&mut self) -> bool {
        self.drop_passed_acquires();
        match self.journal.code_at(0) {
            None | Some(Code::OUTPUT) if !self.state.has_awaited => {
                self.outgoing.drop_staged_effects();
                return false;
            }
            // The journal has the last messages without a write before them.
            Some(next) if !is_part_of_write(next) => self.settle(),
            _ => {}
        }
        !self.has_failed() && self.journal.code_at(0) != Some(Code::OUTPUT)
    }

    /// Returns whether `cx.save()` has refused exactly this state. The flow has received that refusal, and another write
    /// would replace its error or store a part of the change.
    pub(in crate::attempt) fn has_refused(&self, fields: &Fields, report: &StateReport) -> bool {
        let Some(refused) = &self.state.refused else { return false };
        !self.is_replaying() && **refused == RefusedState::new(fields, report)
    }
}
