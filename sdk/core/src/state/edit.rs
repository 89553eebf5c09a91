//! Validates an operator's edit with the type of the object.

use abide_model::collection::CollectionId;
use abide_model::command::StateEdit;
use bytes::Bytes;
use serde_json::Value;

use super::layout::is_record;
use super::loading::reload;
use super::read_back::is_same_state;
use super::readers::{READERS, needs_other_code};
use crate::collection::inline::has_same_keys;
use crate::executable::Executable;
use crate::fields::{Fields, StateError, StateLayout};
use crate::json::dropped::FOREIGN_VALUES;
use crate::json::is_same;

/// Most members of one field that are tested for being unknown. Each test decodes the state twice.
const PROBES_MAX: usize = 32;

/// The reason for refusing an edit.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum StateEditError {
    #[error(
        "duplicate field `{other}`: `{field}` is another name of it, and only one may be stored; set only one of them, \
         or run `abide state migrate` first"
    )]
    DuplicateField { field: String, other: String },
    #[error("field `{field}` cannot refer to another collection; give its entries, or remove the field")]
    OtherCollection { field: String },
    #[error("field `{field}` must keep the keys and the lengths of lists in its `rest`")]
    ChangedRest { field: String },
    #[error("{}", .0.with_value())]
    Unreadable(StateError),
    #[error("state of `{object}`, field `{field}`: expected a finite number")]
    NotFinite { object: String, field: String },
    #[error("`{object}` has no field `{path}`")]
    UnknownField { object: String, path: String },
}

/// Checks that `service` can read `stored` after `edit`, and uses every value that the edit sets. Runs user code.
///
/// Faults in fields that the edit does not change are ignored, so an operator can repair one field at a time.
///
/// # Errors
/// The reason for refusing the edit, with the name of the field.
pub fn validate_edit(service: &dyn Executable, stored: &Fields, edit: &StateEdit) -> Result<(), StateEditError> {
    let mut fields = if edit.replace { Fields::new() } else { stored.clone() };
    for change in &edit.changes {
        match &change.value {
            Some(value) => fields.insert(change.field.clone(), value.clone()),
            None => fields.remove(&change.field),
        };
    }
    let mut changed = fields.clone();
    changed.retain(|field, value| stored.get(field) != Some(value));
    let layout = service.instantiate(&Fields::new()).map_or(StateLayout::UNKNOWN, |instance| instance.layout());
    for (field, value) in &changed {
        if let Some(other) = layout.other_name(&fields, field) {
            return Err(StateEditError::DuplicateField { field: field.clone(), other: other.to_owned() });
        }
        let referred = CollectionId::referred_by(value);
        if referred.is_some() && referred != stored.get(field).and_then(|stored| CollectionId::referred_by(stored)) {
            return Err(StateEditError::OtherCollection { field: field.clone() });
        }
        if referred.is_some() && stored.get(field).is_some_and(|stored| !has_same_keys(stored, value)) {
            return Err(StateEditError::ChangedRest { field: field.clone() });
        }
    }
    // This code cannot judge the values of another build. A field of the wrong type stays repairable.
    if !changed.is_empty()
        && fields.get(READERS).is_some_and(|record| stored.get(READERS) == Some(record))
        && let Some(error) = reload(service, stored).err().filter(|it| needs_other_code(it) && it.found.is_none())
    {
        return Err(StateEditError::Unreadable(error));
    }
    let (read, report) = loop {
        match reload(service, &fields) {
            Ok(reloaded) => break reloaded,
            Err(StateError { field: Some(field), .. })
                if !changed.contains_key(&field) && fields.contains_key(&field) =>
            {
                fields.remove(&field);
            }
            Err(_) if changed.is_empty() && reload(service, stored).is_err() => return Ok(()),
            Err(error) => return Err(StateEditError::Unreadable(error)),
        }
    };
    let object = &service.descriptor().name;
    for (field, value) in changed.iter().filter(|(field, _)| !is_record(field)) {
        if report.non_finite(field) > 0 {
            return Err(StateEditError::NotFinite { object: object.clone(), field: field.clone() });
        }
        if layout.migrate.is_some() && is_overwritten(service, &fields, &read, field) {
            let reason = "`migrate` would overwrite the value; run `abide state migrate` first".to_owned();
            let error = StateError { object: object.clone(), field: Some(field.clone()), found: None, reason };
            return Err(StateEditError::Unreadable(error));
        }
        if let Some(pointer) = unknown_member(service, &fields, &read, field, value, stored.get(field)) {
            let path = format!("{field}{}", pointer.replace('/', "."));
            return Err(StateEditError::UnknownField { object: object.clone(), path });
        }
    }
    Ok(())
}

/// Returns whether `field` loads as another value than its own, and would do so with any value.
fn is_overwritten(service: &dyn Executable, fields: &Fields, read: &Fields, field: &str) -> bool {
    let Some(read) = read.get(field) else { return false };
    let has_no_effect = |foreign: &'static str| {
        let mut fields = fields.clone();
        fields.insert(field.to_owned(), foreign.into());
        reload(service, &fields).is_ok_and(|(other, _)| other.get(field).is_some_and(|other| is_same(other, read)))
    };
    !is_same(&fields[field], read) && FOREIGN_VALUES.into_iter().all(has_no_effect)
}

/// Returns the JSON pointer of a part of `value` that the type ignores; an empty one for the whole field.
///
/// A name that is missing in `read` may still be an alias, be migrated, or be skipped when empty. It is unknown only if
/// values of other types in its place change nothing.
fn unknown_member(
    service: &dyn Executable,
    fields: &Fields,
    read: &Fields,
    field: &str,
    value: &Bytes,
    stored: Option<&Bytes>,
) -> Option<String> {
    let decode = |json: &Bytes| serde_json::from_slice::<Value>(json).ok();
    let given = decode(value)?;
    let mut missing = Vec::new();
    find_missing(&given, read.get(field).and_then(decode).as_ref(), String::new(), &mut missing);
    // A member that another build stored may stay.
    let stored = stored.and_then(decode).unwrap_or_default();
    missing.retain(|pointer| pointer.is_empty() || stored.pointer(pointer) != given.pointer(pointer));
    missing.into_iter().find(|pointer| {
        [Value::from(true), Value::from("?")].into_iter().all(|probe| {
            let mut probed = given.clone();
            let mut fields = fields.clone();
            let Some(member) = probed.pointer_mut(pointer) else { return false };
            *member = probe;
            fields.insert(field.to_owned(), probed.to_string().into());
            reload(service, &fields).is_ok_and(|(other, _)| is_same_state(&other, read))
        })
    })
}

/// Collects the pointers of the parts of `given` that `read` lacks.
fn find_missing(given: &Value, read: Option<&Value>, pointer: String, missing: &mut Vec<String>) {
    match (given, read) {
        _ if missing.len() == PROBES_MAX => {}
        (_, None) => missing.push(pointer),
        (Value::Object(given), Some(Value::Object(read))) => {
            for (name, member) in given {
                let escaped = name.replace('~', "~0").replace('/', "~1");
                find_missing(member, read.get(name), format!("{pointer}/{escaped}"), missing);
            }
        }
        (Value::Array(given), Some(Value::Array(read))) => {
            for (index, (given, read)) in given.iter().zip(read).enumerate() {
                find_missing(given, Some(read), format!("{pointer}/{index}"), missing);
            }
        }
        _ => {}
    }
}
