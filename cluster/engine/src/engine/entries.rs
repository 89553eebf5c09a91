//! An operator's edit of single entries of a map or log.

use abide_macros::boxed;
use abide_model::collection::EntryEdit;
use abide_model::command::{StateEdit, StateVersion};
use abide_model::id::{InvocationId, ObjectId};
use prost::Message as _;

use super::{EditKind, Engine};
use crate::request::{EngineError, Pending};

impl Engine {
    /// Queues a change of entries like [`Engine::edit`], if the object's type can read the new ones.
    ///
    /// # Errors
    /// [`EngineError::Invalid`] for an entry that does not fit; [`EngineError::Refused`].
    #[boxed]
    pub async fn edit_entries(
        &self,
        object: ObjectId,
        expected: Option<StateVersion>,
        edit: EntryEdit,
    ) -> Result<(InvocationId, Pending), EngineError> {
        let mut input = StateEdit { expected, ..StateEdit::default() }.encode_to_vec();
        input.extend(edit.encode_to_vec());
        self.0.validator.check_entries(&object, edit).await?;
        self.queue_edit(object, input.into(), EditKind::Change)
    }
}
