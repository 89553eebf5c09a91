//! Passes the refusal of a state to `cx.save()`, so that the flow can handle it.

use abide_model::protocol::Failure;

use crate::attempt::replay::Replay;
use crate::service::{Fields, StateError};
use crate::state::capture::StateReport;
use crate::wire::Encoded;

/// The progress of the latest `cx.save()`.
#[derive(Default)]
pub(super) enum SavePhase {
    #[default]
    Idle,
    /// The code has created the operation, and has not reached an await since.
    Begun,
    Refused(Failure),
}

impl Replay {
    pub(crate) fn begin_save(&mut self) {
        self.state.save = SavePhase::Begun;
    }

    pub(in crate::attempt) fn is_saving(&self) -> bool {
        matches!(self.state.save, SavePhase::Begun)
    }

    /// Returns the refusal of the state, if there was one.
    pub(crate) fn end_save(&mut self) -> Option<Failure> {
        match std::mem::take(&mut self.state.save) {
            SavePhase::Refused(failure) => Some(failure),
            SavePhase::Idle | SavePhase::Begun => None,
        }
    }

    /// Like [`Replay::stage_state`], but a refusal does not end the flow.
    pub(in crate::attempt) fn stage_save(&mut self, mut state: Result<(Fields, StateReport), StateError>) {
        match state.as_mut().ok().and_then(|(fields, report)| self.take_refusal(fields, report)) {
            Some(failure) => self.state.save = SavePhase::Refused(failure),
            None => self.stage_state(state),
        }
    }

    fn take_refusal(&mut self, fields: &Fields, report: &mut StateReport) -> Option<Failure> {
        self.state.excuse(fields, report);
        let of_entries: Vec<_> = report.collections.iter().filter_map(|it| it.lock().take_refusal()).collect();
        of_entries.into_iter().next().or_else(|| {
            let failure = report.refusal(|field| self.allowed_non_finite(field, fields))?;
            let refused = Encoded { loss: Some(failure.message.clone()), ..Encoded::default() };
            self.admit(refused).is_err().then_some(failure)
        })
    }
}
