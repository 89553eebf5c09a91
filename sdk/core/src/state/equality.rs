//! Compares a field with its read-back through `PartialEq` and `Debug`. They show differences that serde hides.

use std::fmt::{self, Debug, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::read_back::RefusedField;
use crate::json::digest;
use crate::panics;
use crate::warned::WarnedSubjects;

/// A field as it is written and as it loads. Method resolution selects [`OpaquePair`] last.
pub struct FieldPair<'a, F>(pub [&'a F; 2]);

/// The pairs with `PartialEq`.
pub trait EquatablePair {
    /// Returns `None` if the type cannot tell.
    fn are_equal(&self) -> Option<bool>;
}

/// The pairs with `Debug`.
pub trait PrintablePair<'a> {
    /// Returns `None` if the type has no text.
    fn as_debug(&self) -> Option<[&'a dyn Debug; 2]>;
}

/// The fallback for a missing trait.
pub trait OpaquePair {
    /// See [`EquatablePair::are_equal`].
    fn are_equal(&self) -> Option<bool> {
        None
    }

    /// See [`PrintablePair::as_debug`].
    fn as_debug(&self) -> Option<[&'static dyn Debug; 2]> {
        None
    }
}

impl<F: PartialEq> EquatablePair for FieldPair<'_, F> {
    fn are_equal(&self) -> Option<bool> {
        Some(self.0[0] == self.0[1])
    }
}

impl<'a, F: Debug> PrintablePair<'a> for FieldPair<'a, F> {
    fn as_debug(&self) -> Option<[&'a dyn Debug; 2]> {
        Some([self.0[0], self.0[1]])
    }
}

impl<F> OpaquePair for &FieldPair<'_, F> {}

/// The fields of one object that differ from their read-back.
#[derive(Default)]
pub struct UnequalFields {
    /// These load as another variant with the same content.
    confused: Vec<&'static str>,
    /// These differ otherwise. The program may intend that, as with a cache or with times in whole seconds.
    converted: Vec<&'static str>,
}

impl UnequalFields {
    /// Runs `compare`. User code may panic on the read-back, which lacks its `skip` members, and the write must stand.
    pub(super) fn collect(&mut self, compare: &dyn Fn(&mut Self)) {
        if panics::can_be_caught() {
            _ = catch_unwind(AssertUnwindSafe(|| compare(self)));
        }
    }

    /// Records `field` if its values differ.
    pub fn compare(&mut self, field: &'static str, are_equal: Option<bool>, values: Option<[&dyn Debug; 2]>) {
        if are_equal == Some(true) {
            return;
        }
        let [written, read] = values.map(|values| values.map(DebugDigest::of)).unwrap_or_default();
        if written.content == read.content && written.names != read.names {
            self.confused.push(field);
        } else if written.content != read.content || are_equal == Some(false) {
            self.converted.push(field);
        }
    }

    /// Adds the confused fields to `refused`. If the write stands, warns of each conversion once per process.
    pub(super) fn report(self, service: &'static str, refused: &mut Vec<RefusedField>) {
        static WARNED: WarnedSubjects = WarnedSubjects::new();
        let reason = "a part is read back as another variant with the same JSON";
        refused.extend(self.confused.iter().map(|field| RefusedField::new(field, reason)));
        for field in self.converted {
            if refused.is_empty() && WARNED.insert([service, field]) {
                tracing::warn!(
                    service,
                    field,
                    "the field's own encoding changes its value; handlers get the stored one"
                );
            }
        }
    }
}

/// Sums over the pieces of a `Debug` text, so the order of a hash map does not matter.
#[derive(Default)]
struct DebugDigest {
    /// The names of the structs and variants that have content.
    names: u64,
    content: u64,
    /// The previous piece. The next one shows whether it was a name.
    last: u64,
}

impl DebugDigest {
    fn of(value: &dyn Debug) -> Self {
        let mut sums = Self::default();
        // The full stop flushes the last piece.
        write!(sums, "{value:?}.").map(|()| sums).unwrap_or_default()
    }
}

impl Write for DebugDigest {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        let sum = if matches!(piece, "(" | " { ") { &mut self.names } else { &mut self.content };
        *sum = sum.wrapping_add(self.last);
        self.last = digest(piece);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn fields_by_their_difference_are_confused_converted_or_equal() {
        let set = || (0..50).map(Some).collect::<HashSet<_>>();
        let mut unequal = UnequalFields::default();
        unequal.compare("variant", None, Some([&[Ok::<u8, u8>(1)], &[Err::<u8, u8>(1)]]));
        unequal.compare("rounded", None, Some([&7.26, &7.0]));
        unequal.compare("cache", Some(false), Some([&Some(1), &None::<u8>]));
        unequal.compare("order", Some(false), Some([&[1, 2], &[2, 1]]));
        unequal.compare("set", None, Some([&set(), &set()]));
        unequal.compare("opaque", None, None);
        assert_eq!(unequal.confused, ["variant"]);
        assert_eq!(unequal.converted, ["rounded", "cache", "order"]);
    }
}
