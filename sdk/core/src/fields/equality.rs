//! Compares a field with its copy through `PartialEq`, which shows differences that serde hides.

/// Receives a field's name, and a function that returns [`EquatablePair::are_equal`]. The name is the stored one if the
/// layout lists the field.
pub type FieldVisitor<'a> = &'a mut dyn FnMut(&'static str, &dyn Fn() -> Option<bool>);

/// A field as it is written and as it loads. Method resolution selects [`OpaquePair`] last.
pub struct FieldPair<'a, F>(pub [&'a F; 2]);

/// The pairs with `PartialEq`.
pub trait EquatablePair {
    /// Returns `None` if the type has no comparison.
    fn are_equal(&self) -> Option<bool>;
}

/// All other pairs.
pub trait OpaquePair {
    /// See [`EquatablePair::are_equal`].
    fn are_equal(&self) -> Option<bool> {
        None
    }
}

impl<F: PartialEq> EquatablePair for FieldPair<'_, F> {
    fn are_equal(&self) -> Option<bool> {
        Some(self.0[0] == self.0[1])
    }
}

impl<F> OpaquePair for &FieldPair<'_, F> {}
