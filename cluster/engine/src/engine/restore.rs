//! An operator's restore of one object to an earlier state.

use abide_host::Refusal;
use abide_model::command::StateEdit;
use abide_model::error::BUILD_TOO_OLD;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::image::{RestoreMark, RestoreStep};
use abide_model::protocol::Failure;
use prost::Message as _;

use super::{EditKind, Engine};
use crate::request::{EngineError, Pending};

impl Engine {
    /// Submits a step of a restore. Unlike [`Engine::edit`], it overtakes the waiting invocations.
    ///
    /// # Errors
    /// As for [`Engine::edit`]; [`EngineError::Refused`] below feature level 14.
    pub fn restore_state(
        &self,
        object: ObjectId,
        edit: &StateEdit,
        step: RestoreStep,
    ) -> Result<(InvocationId, Pending), EngineError> {
        if !self.0.router.host().format().has_state_restores() {
            let text = "some nodes run a build that cannot restore state: upgrade them first";
            return Err(Refusal::Invalid(Failure::coded(409, BUILD_TOO_OLD, text)).into());
        }
        let input = [edit.encode_to_vec(), RestoreMark { step: Some(step) }.encode_to_vec()].concat();
        self.queue_edit(object, input.into(), EditKind::Change)
    }
}
