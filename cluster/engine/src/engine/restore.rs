//! An operator's restore of one object to an earlier state.

use abide_model::command::StateEdit;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::image::{RestoreMark, RestoreStep};
use prost::Message as _;

use super::{EditKind, Engine};
use crate::request::{EngineError, Pending};

impl Engine {
    /// Submits a step of a restore. Unlike [`Engine::edit`], it overtakes the waiting invocations.
    ///
    /// # Errors
    /// As for [`Engine::edit`].
    pub fn restore_state(
        &self,
        object: ObjectId,
        edit: &StateEdit,
        step: RestoreStep,
    ) -> Result<(InvocationId, Pending), EngineError> {
        let input = [edit.encode_to_vec(), RestoreMark { step: Some(step) }.encode_to_vec()].concat();
        self.queue_edit(object, input.into(), EditKind::Change)
    }
}
