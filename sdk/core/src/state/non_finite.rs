//! Protects the NaN and infinities that a struct gets when it loads, from a default, a conversion or a stored `null`.
//!
//! JSON has `null` for all of them, so a comparison of encodings does not show their loss.

use std::collections::BTreeMap;

use crate::executable::Executable;
use crate::fields::{Fields, StateLayout};
use crate::json::NonFiniteCounts;

pub(crate) const LOSS_REASON: &str =
    "its default or conversion gives it NaN or an infinity, which JSON cannot store; use a finite number there";

/// The fields of a struct that hold such numbers.
pub(crate) type NonFiniteFields = BTreeMap<String, NonFiniteCounts>;

impl StateLayout {
    /// Returns a field that would not load with the `expected` numbers if `next` replaced `stored`.
    pub(crate) fn lost_non_finite(
        &self,
        service: &dyn Executable,
        stored: &Fields,
        next: &Fields,
        expected: &NonFiniteFields,
    ) -> Option<String> {
        if expected.is_empty() {
            return None;
        }
        let load = |fields: &Fields| {
            self.load_and_report(service, fields).map(|(_, report)| report.non_finite_fields()).unwrap_or_default()
        };
        let after = load(next);
        if after == *expected {
            return None;
        }
        load(stored).into_iter().find_map(|(name, before)| {
            // Otherwise a handler has replaced a stored NaN, perhaps with an infinity. Earlier releases stored that as
            // NaN too, and their objects have to stay usable.
            let comes_from_load = expected.get(&name) == Some(&before) || before.has_infinity();
            (comes_from_load && after.get(&name) != expected.get(&name)).then_some(name)
        })
    }
}
