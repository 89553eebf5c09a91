//! The types by which an entity describes its stored fields. `state` has the rules that load and store them.

pub use abide_model::table::Fields;

use crate::redact::{hides_values, without_value};

/// An error from encoding or decoding an object's state. Its text omits the stored value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("state of `{object}`{}: {}", in_field(.field), without_value(.reason))]
pub struct StateError {
    /// Name of the object type.
    pub object: String,
    /// The field that caused the error, if known.
    pub field: Option<String>,
    /// The stored value, truncated.
    pub found: Option<String>,
    /// A description of the problem.
    pub reason: String,
}

fn in_field(field: &Option<String>) -> String {
    field.as_ref().map(|field| format!(", field `{field}`")).unwrap_or_default()
}

impl StateError {
    /// Returns the text with the stored value, for users who may read the state.
    #[doc(hidden)]
    #[must_use]
    pub fn with_value(&self) -> String {
        if hides_values() {
            return self.to_string();
        }
        let found = self.found.as_ref().map(|found| format!("; found `{found}`")).unwrap_or_default();
        format!("state of `{}`{}: {}{found}", self.object, in_field(&self.field), self.reason)
    }

    /// Sets the name of the object type.
    #[must_use]
    pub fn of(self, name: &str) -> Self {
        Self { object: name.to_owned(), ..self }
    }
}

/// The stored names of a struct's fields, as `#[object]` reads them from its attributes.
#[derive(Clone, Copy, Debug)]
pub struct StateLayout {
    /// The fields whose names are known.
    pub fields: &'static [FieldNames],
    /// Whether the struct reads no other names. A flattened field or a conversion may read any.
    pub is_complete: bool,
    /// Whether each field loads from its own JSON alone.
    pub has_separate_fields: bool,
    /// The option `removed`.
    pub removed: &'static [&'static str],
    /// The option `migrate`.
    pub migrate: Option<fn(&mut Fields)>,
    /// Decodes and encodes the struct without the function of `bind_prepared`, which may be costly or read entries.
    pub reload: Option<Reload>,
}

impl StateLayout {
    /// The layout of a type that implements `Entity` by hand.
    pub const UNKNOWN: Self =
        Self { fields: &[], is_complete: false, has_separate_fields: false, removed: &[], migrate: None, reload: None };
}

pub(crate) type Reload = fn(&Fields) -> Result<Fields, StateError>;

/// The names of one field.
#[derive(Clone, Copy, Debug)]
pub struct FieldNames {
    /// The name that the struct writes.
    pub name: &'static str,
    /// The other names that it reads.
    pub aliases: &'static [&'static str],
}
