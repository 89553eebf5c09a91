//! Erases the type of a value, so that all types share the code that examines it.
//!
//! A user's crate compiles each generic function once per type, in every build. Only the calls of `Serialize` need the
//! type.

use serde::Serialize;

use super::Scan;

pub(crate) trait ErasedValue {
    fn json(&self) -> serde_json::Result<String>;

    /// Serializes the value into `scan`. Returns `false` if that fails.
    fn feed(&self, scan: &mut Scan) -> bool;
}

impl<T: Serialize> ErasedValue for T {
    fn json(&self) -> serde_json::Result<String> {
        serde_json::to_string(self)
    }

    fn feed(&self, scan: &mut Scan) -> bool {
        self.serialize(scan.enter_part::<T>()).is_ok()
    }
}

/// Erases a value that may be unsized. A reference to it would have another type name, which scans read.
pub(crate) struct Unsized<'a, T: ?Sized>(pub(crate) &'a T);

impl<T: Serialize + ?Sized> ErasedValue for Unsized<'_, T> {
    fn json(&self) -> serde_json::Result<String> {
        serde_json::to_string(self.0)
    }

    fn feed(&self, scan: &mut Scan) -> bool {
        self.0.serialize(scan.enter_part::<T>()).is_ok()
    }
}
