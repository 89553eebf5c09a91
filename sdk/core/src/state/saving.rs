//! The calls of a generated `Entity::save`. They reach the fields by their types, which serde hides.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::capture::{capture, with_report};
use super::read_back::prove;
use super::{State, encode_fields, nan};
use crate::collection::handle::CollectionHandle;
use crate::collection::{Log, Map};
use crate::entity::Entity;
use crate::fields::{Fields, StateError, StateLayout};
use crate::json::marks;
use crate::panics;
use crate::proof::TypeProof;

/// Encodes an object's state.
///
/// # Errors
/// [`StateError`] when a field does not serialize.
pub fn save<T: Entity + State>(entity: &T) -> Result<Fields, StateError> {
    attach_proof(prove::<T>);
    encode_fields(entity).map_err(|error| error.of(T::NAME))
}

fn attach_proof(prove: fn() -> TypeProof) {
    if with_report(|report| report.is_write) == Some(true) {
        let proof = TypeProof::cached(prove);
        with_report(|report| report.proof = Some(proof));
    }
}

/// Returns whether omitted fields are stored. A struct that omits everything, as its default does, has no state.
#[must_use]
pub fn stores_omitted<T: State>(fields: &Fields) -> bool {
    let has_empty_default = || encoded_default::<T>().is_some_and(|default| default.is_empty());
    with_report(|_| ()).is_some() && !(fields.is_empty() && has_empty_default())
}

fn encoded_default<T: State>() -> Option<Fields> {
    capture(false, || encode_fields(&T::default())).ok().map(|(fields, _)| fields)
}

/// Stores a field that `skip_serializing_if` has omitted, because a missing field would load as the struct's default.
pub fn store_omitted<T: Entity + State, F: Serialize + DeserializeOwned>(
    fields: &mut Fields,
    name: &'static str,
    value: &F,
    is_omitted: fn(&F) -> bool,
) {
    // Some types have no JSON for their absent value.
    if !fields.contains_key(name)
        && let Ok(json) = serde_json::to_string(value)
        && serde_json::from_str(&json).is_ok_and(|read| is_omitted(&read))
        && !is_migrated_away(&T::__LAYOUT, name, &json, encoded_default::<T>)
    {
        fields.insert(name.to_owned(), json.into());
        with_report(|report| report.omitted.push(name));
    }
}

/// Returns whether `migrate` takes the absent value of a field for old data. It may panic on it, so it runs once.
fn is_migrated_away(layout: &StateLayout, name: &'static str, json: &str, default: fn() -> Option<Fields>) -> bool {
    thread_local! {
        static KNOWN: RefCell<BTreeMap<(usize, &'static str), bool>> = const { RefCell::new(BTreeMap::new()) };
    }
    let Some(migrate) = layout.migrate else { return false };
    if !panics::can_be_caught() {
        // `migrate` cannot be tried, so the field is left out wherever its default restores it.
        return default().is_some_and(|default| !default.contains_key(name));
    }
    let key = (migrate as usize, name);
    KNOWN.with_borrow(|known| known.get(&key).copied()).unwrap_or_else(|| {
        let field = Fields::from([(name.to_owned(), json.to_owned().into())]);
        let mut untouched = layout.try_migrate(Fields::new()).unwrap_or_default();
        untouched.extend(field.clone());
        let is_taken = layout.try_migrate(field) != Some(untouched);
        KNOWN.with_borrow_mut(|known| known.insert(key, is_taken));
        is_taken
    })
}

/// Returns whether the save must pass its fields to [`DescribedField`] or [`OtherField`].
#[inline]
#[must_use]
pub fn describes_fields() -> bool {
    with_report(|report| !report.is_write) == Some(true)
}

/// A field of the struct. Method resolution selects [`DescribedField`] before [`OtherField`].
pub struct TypedField<'a, F>(pub &'a F);

/// Maps and logs.
pub trait DescribedField {
    /// Gives the collection the type of its entries.
    fn describe_field(&self);
}

/// All other field types.
pub trait OtherField {
    /// Does nothing.
    fn describe_field(&self) {}
}

impl<F> OtherField for &TypedField<'_, F> {}

impl<K, V: Serialize + DeserializeOwned> DescribedField for TypedField<'_, Map<K, V>> {
    fn describe_field(&self) {
        set_entry_type::<V>(&self.0.handle);
    }
}

impl<T: Serialize + DeserializeOwned> DescribedField for TypedField<'_, Log<T>> {
    fn describe_field(&self) {
        set_entry_type::<T>(&self.0.handle);
    }
}

fn set_entry_type<T: Serialize + DeserializeOwned>(collection: &CollectionHandle) {
    collection.lock().recode = Some(|json| marks::to_string(&nan::from_slice::<T>(json.as_bytes()).ok()?).ok());
}
