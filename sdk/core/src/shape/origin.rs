//! Distinguishes the `Deserialize` code of serde and its derive from code that a user wrote.
//!
//! Only the names of types show the difference. Their spelling may change with the compiler; all code then counts as
//! handwritten, and a test fails.

use std::any::type_name;

use serde::de::Visitor;

/// The starts of the names of types whose handwritten code reads back everything that it writes.
const TRUSTED: [&str; 8] = [
    "abide_model::id::Millis",
    "abide_sdk::collection::map::Map<",
    "abide_sdk::collection::log::Log<",
    "chrono::datetime::DateTime<chrono::offset::utc::Utc>",
    "chrono::naive::date::NaiveDate",
    "jiff::civil::date::Date",
    "jiff::timestamp::Timestamp",
    "uuid::Uuid",
];

/// The code that a probe accepts at its place.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AcceptedCode {
    Any,
    /// A visitor of serde that returns the type with this name. Any other result would be converted afterwards.
    Derived(&'static str),
}

impl AcceptedCode {
    pub(super) fn for_type(self, name: &'static str) -> Self {
        match parameter_of("alloc::boxed::Box<", name) {
            _ if self == Self::Any || TRUSTED.iter().any(|trusted| name.starts_with(trusted)) => Self::Any,
            Some(boxed) => self.for_type(boxed),
            None => Self::Derived(name),
        }
    }

    pub(super) fn inside_option(self) -> Self {
        let Self::Derived(name) = self else { return self };
        self.for_type(parameter_of("core::option::Option<", name).unwrap_or_default())
    }

    pub(super) fn includes<'de, V: Visitor<'de>>(self) -> bool {
        self.includes_named(type_name::<V>(), type_name::<V::Value>())
    }

    fn includes_named(self, visitor: &str, result: &str) -> bool {
        let Self::Derived(expected) = self else { return true };
        // With `remote = "Self"`, the derive writes an inherent function, which handwritten code calls.
        let is_derived = visitor.contains("de::Deserialize") && visitor.contains("::deserialize::__Visitor");
        result == expected && (is_derived || visitor.starts_with("serde_core::de::impls::"))
    }
}

/// Returns the name that a derived `Serialize` passes to serde, or `None` for a standard or trusted type.
pub(crate) fn derived_name(rust_type: &'static str) -> Option<&'static str> {
    let AcceptedCode::Derived(name) = AcceptedCode::Derived("").for_type(rust_type.trim_start_matches('&')) else {
        return None;
    };
    let is_standard = ["core::", "alloc::", "std::", "(", "["].iter().any(|start| name.starts_with(start));
    let (_, own_name) = name.split('<').next()?.rsplit_once("::")?;
    (!is_standard).then_some(own_name)
}

fn parameter_of(generic: &str, name: &'static str) -> Option<&'static str> {
    name.strip_prefix(generic)?.strip_suffix('>')
}
