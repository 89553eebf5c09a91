//! Describes the types and operations of handlers without running them, for the check before a deploy.

mod decoding;
mod origin;
mod probe;
mod shape;
mod trace;

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::decoding::{decoding_losses, first_undecoded, ignored_members};
pub(crate) use self::decoding::{is_checking, record_losses, undecoded};
pub(crate) use self::origin::derived_name;
pub(crate) use self::probe::sample_text;
pub use self::shape::{Member, Shape};
pub(crate) use self::trace::{derived_shape, saw_log, saw_map, shape_of};
use crate::attempt::replay::JournaledValue;

/// The parts of a service that `#[handlers]` can describe.
#[derive(Clone, Debug)]
pub struct ServiceOutline {
    /// The struct, if it can be decoded.
    pub state: Option<ValueType>,
    /// The handlers.
    pub handlers: Vec<HandlerOutline>,
}

impl ServiceOutline {
    /// Returns the handler that is registered as `name`.
    #[must_use]
    pub fn handler(&self, name: &str) -> Option<&HandlerOutline> {
        self.handlers.iter().find(|handler| handler.name == name)
    }
}

/// The argument and the operations of a handler.
#[derive(Clone, Copy, Debug)]
pub struct HandlerOutline {
    /// The name under which it is registered.
    pub name: &'static str,
    /// `None` if the handler takes no argument.
    pub argument: Option<ValueType>,
    /// The calls of context methods in the text of a flow, each with its literal name or `""`.
    pub operations: &'static [(&'static str, &'static str)],
}

/// A type that is stored as JSON.
#[derive(Clone, Copy, Debug)]
pub struct ValueType(probe::Reader);

impl ValueType {
    /// Returns the JSON that the type accepts.
    #[must_use]
    pub fn shape(&self) -> Shape {
        trace::shape(self.0)
    }

    /// Returns the JSON that one member accepts, even in a struct with `flatten`.
    #[must_use]
    pub fn member_shape(self, name: &'static str) -> Shape {
        trace::member_shape(self.0, name)
    }
}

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
        Some(ValueType(probe::read::<T>))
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
    /// Reports the losses of `json` to [`decoding_losses`].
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
