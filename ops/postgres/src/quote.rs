//! The two ways in which a name becomes part of a statement.

use std::fmt;

/// Postgres silently cuts longer names.
pub(crate) const IDENTIFIER_BYTES_MAX: usize = 63;

/// A name as Postgres stores it. It is displayed in quotes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SqlName(String);

impl SqlName {
    pub(crate) fn new(name: &str) -> Self {
        let mut name = without_nul(name);
        name.truncate(name.floor_char_boundary(IDENTIFIER_BYTES_MAX));
        Self(name)
    }

    pub(crate) fn unquoted(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SqlName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.replace('"', "\"\""))
    }
}

/// Returns a string constant for a view, which cannot have parameters. The prefix `E` makes it independent of
/// `standard_conforming_strings`.
pub(crate) fn literal(text: &str) -> String {
    format!("E'{}'", without_nul(text).replace('\\', "\\\\").replace('\'', "''"))
}

pub(crate) fn without_nul(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}
