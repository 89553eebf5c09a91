//! Gives the checks of arguments and results the traits that only generated code can ask for.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::TypeOf;
use crate::changed_values::AsDebug;
use crate::wire::{self, ResultCheck};

/// The types with `Debug`.
pub trait WithDebug<T> {
    /// Returns `None` if the type has no `Debug`.
    fn as_debug(&self) -> AsDebug<T>;
}

impl<T: Debug> WithDebug<T> for TypeOf<T> {
    fn as_debug(&self) -> AsDebug<T> {
        Some(|value| value)
    }
}

/// The results that a Rust caller can decode.
pub trait WithCheck<T> {
    /// Returns `None` if no Rust caller can.
    fn result_check(&self, as_debug: AsDebug<T>) -> Option<ResultCheck<T>>;
}

impl<T: Serialize + DeserializeOwned + 'static> WithCheck<T> for TypeOf<T> {
    #[inline]
    fn result_check(&self, as_debug: AsDebug<T>) -> Option<ResultCheck<T>> {
        Some(ResultCheck { as_debug, is_other_variant: wire::is_other_variant::<T> })
    }
}

/// All other types.
pub trait Unchecked<T> {
    /// See [`WithDebug::as_debug`].
    fn as_debug(&self) -> AsDebug<T> {
        None
    }

    /// See [`WithCheck::result_check`].
    fn result_check(&self, _as_debug: AsDebug<T>) -> Option<ResultCheck<T>> {
        None
    }
}

impl<T> Unchecked<T> for &TypeOf<T> {}
