//! Selects the checks of a handler's types by the serde traits that they implement.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::attempt::replay::JournaledValue;
use crate::decoding::record_losses;
use crate::shape::ValueType;

/// Stands for a type in [`Decodable`] and [`NotDecodable`]. Method resolution selects the trait, as for
/// [`PayloadOf`](crate::macro_support::PayloadOf).
pub struct TypeOf<T>(pub PhantomData<fn() -> T>);

/// Describes types that implement `Deserialize`.
pub trait Decodable {
    /// Returns the type.
    fn value_type(&self) -> Option<ValueType>;
}

impl<T: DeserializeOwned> Decodable for TypeOf<T> {
    fn value_type(&self) -> Option<ValueType> {
        Some(ValueType::of::<T>())
    }
}

/// All other types.
pub trait NotDecodable {
    /// Returns `None`.
    fn value_type(&self) -> Option<ValueType> {
        None
    }
}

impl<T> NotDecodable for &TypeOf<T> {}

/// Compares the values of types that implement `Serialize` with their encoding.
pub trait Recodable {
    /// Reports the losses of `json` to [`crate::decoding::decoding_losses`].
    fn report_losses(&self, json: &[u8]);

    /// Returns the argument of the current flow with its random defaults, which it journals.
    fn with_defaults(&self, json: Bytes) -> Bytes;
}

impl<T: Serialize + DeserializeOwned + 'static> Recodable for TypeOf<T> {
    fn report_losses(&self, json: &[u8]) {
        crate::wire::compare_recoded::<T>(json);
    }

    fn with_defaults(&self, json: Bytes) -> Bytes {
        JournaledValue::Argument.with_defaults::<T>(json)
    }
}

/// Searches the values of all other types for ignored members.
pub trait NotRecodable {
    /// See [`Recodable::report_losses`].
    fn report_losses(&self, json: &[u8]);

    /// Returns `json`, because only an encoding shows a default.
    fn with_defaults(&self, json: Bytes) -> Bytes;
}

impl<T: DeserializeOwned + 'static> NotRecodable for &TypeOf<T> {
    fn report_losses(&self, json: &[u8]) {
        record_losses(json, crate::json::ignored_members::<T>);
    }

    fn with_defaults(&self, json: Bytes) -> Bytes {
        crate::random_defaults::suspects::examine::<T>(&json);
        json
    }
}
