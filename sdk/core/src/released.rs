//! The hidden functions that the release `be8915ac` exported with errors of type `String`.

use abide_model::command::StateEdit;
use bytes::Bytes;
use serde::Serialize;

use crate::collection::key;
use crate::executable::Executable;
use crate::fields::Fields;
use crate::state::edit::validate_edit;

/// Checks that `service` can read `stored` after `edit`. New code calls [`validate_edit`].
///
/// # Errors
/// The reason for refusing the edit, with the name of the field.
pub fn check_edit(service: &dyn Executable, stored: &Fields, edit: &StateEdit) -> Result<(), String> {
    validate_edit(service, stored, edit).map_err(|error| error.to_string())
}

/// Returns the stored form of a key.
///
/// # Errors
/// The key does not serialize, or contains a map or a struct with named fields.
pub fn encode_entry_key<K: Serialize + ?Sized>(key: &K) -> Result<Bytes, String> {
    key::encode(key).map_err(|error| error.to_string())
}
