//! Decodes stored fields into the struct of an object.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::capture::{ExaminedField, StateReport, capture, with_report};
use super::{State, decode_fields};
use crate::entity::Entity;
use crate::executable::Executable;
use crate::fields::{Fields, StateError, StateLayout};
use crate::json::Structure;
use crate::polling;
use crate::shape::Shape;

/// Decodes an object's state.
///
/// # Errors
/// [`StateError`] when the stored fields do not fit, or need newer code.
pub fn load<T: Entity + State>(fields: &Fields) -> Result<T, StateError> {
    if T::__LAYOUT.reads_directly(fields) {
        match decode_fields(fields) {
            Err(_) if !T::__LAYOUT.is_complete => {}
            loaded => return loaded.map_err(|error| error.of(T::NAME)),
        }
    }
    let mut loaded = None;
    let mut decode = |fields: &Fields| decode_fields(fields).map(|entity| loaded = Some(entity));
    decode_view(&T::__LAYOUT, fields, || T::default().save(), &mut decode).map_err(|error| error.of(T::NAME))?;
    Ok(loaded.unwrap_or_default())
}

/// Passes `stored` to `decode` under the names of `layout`. It is not generic, so that all object types share its code.
///
/// Serde applies no default to a flattened field. This function therefore supplies missing members, and succeeds
/// without a decoded value for a new key.
fn decode_view(
    layout: &StateLayout,
    stored: &Fields,
    save_default: fn() -> Result<Fields, StateError>,
    decode: &mut dyn FnMut(&Fields) -> Result<(), StateError>,
) -> Result<(), StateError> {
    let defaults = || capture(false, save_default).map(|(fields, _)| fields);
    let mut view = layout.view(stored, &defaults)?;
    view.readers.admit(layout, &view, &defaults)?;
    loop {
        let Err(error) = decode(&view.fields) else { return Ok(()) };
        if error.field.is_some() {
            return Err(view.readers.explain(error));
        }
        if view.fields.is_empty() {
            return Ok(());
        }
        let mut missing = defaults()?;
        let is_needed = |name: &str| stored.is_empty() || error.reason == format!("missing field `{name}`");
        missing.retain(|name, _| !view.fields.contains_key(name) && is_needed(name));
        if missing.is_empty() {
            return Err(error);
        }
        view.fields.extend(missing);
    }
}

impl StateLayout {
    pub(super) fn shape_of_field(&self, service: &dyn Executable, name: &str) -> Shape {
        match (service.outline().and_then(|outline| outline.state), self.field(name)) {
            (Some(state), Some(field)) => polling::outside(|| state.member_shape(field.name)),
            (Some(state), None) => polling::outside(|| state.shape()).member(name).clone(),
            (None, _) => Shape::Opaque,
        }
    }

    /// Returns the structure of the field `name` after `json` has taken its place in `fields`. It is empty after an error.
    pub(super) fn structure_of_field(
        &self,
        service: &dyn Executable,
        fields: &Fields,
        name: &str,
        json: &str,
    ) -> Structure {
        let mut fields = fields.clone();
        fields.insert(name.to_owned(), json.to_owned().into());
        let request = Box::new(ExaminedField { name: name.to_owned(), structure: Structure::default() });
        let saved = guarded(service, || {
            with_report(|report| report.examined = Some(request));
            self.recode(service, &fields)
        });
        saved.ok().and_then(|(_, report)| report.examined).map(|field| field.structure).unwrap_or_default()
    }

    /// Returns the encoding of the field `name` after `json` has taken its place in `fields`.
    pub(super) fn recode_field(
        &self,
        service: &dyn Executable,
        fields: &Fields,
        name: &str,
        json: &str,
    ) -> Option<String> {
        let mut fields = fields.clone();
        fields.insert(name.to_owned(), json.to_owned().into());
        String::from_utf8(self.load_and_save(service, &fields).ok()?.remove(name)?.into()).ok()
    }

    /// Returns `fields` as the struct of `service` encodes them. Runs user code.
    ///
    /// # Errors
    /// [`StateError`] when the code cannot read the state, or panics.
    pub fn load_and_save(&self, service: &dyn Executable, fields: &Fields) -> Result<Fields, StateError> {
        self.load_and_report(service, fields).map(|(fields, _)| fields)
    }

    pub(crate) fn load_and_report(
        &self,
        service: &dyn Executable,
        fields: &Fields,
    ) -> Result<(Fields, StateReport), StateError> {
        guarded(service, || self.recode(service, fields))
    }

    fn recode(&self, service: &dyn Executable, fields: &Fields) -> Result<Fields, StateError> {
        match self.reload {
            Some(reload) => reload(fields),
            None => service.instantiate(fields)?.fields(),
        }
    }
}

/// Decodes `fields` and encodes them again. A panic of user code is an error.
pub(super) fn reload(service: &dyn Executable, fields: &Fields) -> Result<(Fields, StateReport), StateError> {
    guarded(service, || service.instantiate(fields)?.fields())
}

pub(super) fn guarded(
    service: &dyn Executable,
    save: impl FnOnce() -> Result<Fields, StateError>,
) -> Result<(Fields, StateReport), StateError> {
    catch_unwind(AssertUnwindSafe(|| polling::outside(|| capture(false, save)))).unwrap_or_else(|_| {
        let reason = "the code that reads it panicked".to_owned();
        Err(StateError { object: service.descriptor().name.clone(), field: None, found: None, reason })
    })
}
