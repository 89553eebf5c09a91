//! Compares a field with its copy through the traits that its type has. Method resolution selects the fallbacks last.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{AsDebug, ValuePair};

/// Receives a field's name, a function that returns [`EquatablePair::are_equal`], and [`EncodablePair::values`]. The
/// name is the stored one if the layout lists the field.
pub type FieldVisitor<'a> = &'a mut dyn FnMut(&'static str, &dyn Fn() -> Option<bool>, Option<ValuePair<'_>>);

/// A field as it is written and as it loads.
pub struct FieldPair<'a, F>(pub [&'a F; 2]);

/// The pairs with `PartialEq`, which shows differences that serde hides.
pub trait EquatablePair {
    /// Returns `None` if the type has no comparison.
    fn are_equal(&self) -> Option<bool>;
}

impl<F: PartialEq> EquatablePair for FieldPair<'_, F> {
    fn are_equal(&self) -> Option<bool> {
        Some(self.0[0] == self.0[1])
    }
}

/// The pairs with `Debug`.
pub trait DebugPair<F> {
    /// Returns `None` if the type has no `Debug`.
    fn as_debug(&self) -> AsDebug<F>;
}

impl<F: Debug> DebugPair<F> for FieldPair<'_, F> {
    fn as_debug(&self) -> AsDebug<F> {
        Some(|value| value)
    }
}

/// The pairs with the traits of serde. A field with `#[serde(with)]` may lack them.
pub trait EncodablePair<'a, F> {
    /// Returns `None` if the type lacks those traits.
    fn values(&self, as_debug: AsDebug<F>) -> Option<ValuePair<'a>>;
}

impl<'a, F: Serialize + DeserializeOwned> EncodablePair<'a, F> for FieldPair<'a, F> {
    fn values(&self, as_debug: AsDebug<F>) -> Option<ValuePair<'a>> {
        Some(ValuePair::new(self.0, as_debug))
    }
}

/// All other pairs.
pub trait OpaquePair<F> {
    /// See [`EquatablePair::are_equal`].
    fn are_equal(&self) -> Option<bool> {
        None
    }

    /// See [`DebugPair::as_debug`].
    fn as_debug(&self) -> AsDebug<F> {
        None
    }

    /// See [`EncodablePair::values`].
    fn values(&self, _as_debug: AsDebug<F>) -> Option<ValuePair<'static>> {
        None
    }
}

impl<F> OpaquePair<F> for &FieldPair<'_, F> {}
