//! Keeps values out of the messages of failures, because the role `view` can read and search those.

use std::cell::Cell;

use abide_model::protocol::{Failure, Metadata, VALUES_METADATA};

/// The starts of serde's messages that quote a value.
const QUOTING_ERRORS: [&str; 3] = ["invalid type: ", "invalid value: ", "unknown variant "];
/// Parts of the decoding errors that a flow receives.
const RECEIVED_ERRORS: [&str; 3] =
    ["the value does not fit its type: ", "the result is not a `", "the result of part "];

thread_local! {
    /// Whether this thread is inside [`hiding_values`].
    static HIDES_VALUES: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread is inside [`checking`]. Every decoding reads it, so it has no destructor.
    static IS_CHECKING: Cell<bool> = const { Cell::new(false) };
}

/// Runs a part of a check before a deploy. `work` must not panic.
pub(crate) fn checking<T>(work: impl FnOnce() -> T) -> T {
    IS_CHECKING.set(true);
    let result = work();
    IS_CHECKING.set(false);
    result
}

#[inline]
pub(crate) fn is_checking() -> bool {
    IS_CHECKING.get()
}

/// Runs a part of a check before a deploy, whose messages then quote no stored values. `work` must not panic.
pub fn hiding_values<T>(work: impl FnOnce() -> T) -> T {
    let before = HIDES_VALUES.replace(true);
    let result = work();
    HIDES_VALUES.set(before);
    result
}

pub(crate) fn hides_values() -> bool {
    HIDES_VALUES.get()
}

/// Returns whether this thread runs a check before a deploy that shows values.
pub(crate) fn quotes_values() -> bool {
    is_checking() && !hides_values()
}

/// Keeps the kind of the value, the expected type and the position. See [`quotes_values`] for the exception.
pub(crate) fn without_value(error: &str) -> String {
    let redacted = || {
        let start = QUOTING_ERRORS.iter().filter_map(|text| error.find(text)).min()?;
        // The value may contain this separator too.
        let end = error.rfind(", expected ").filter(|end| *end > start).unwrap_or(error.len());
        let quote = start + error[start..end].find(['`', '"'])?;
        Some(format!("{}{}", error[..quote].trim_end(), &error[end..]))
    };
    redacted().filter(|_| !quotes_values()).unwrap_or_else(|| error.to_owned())
}

/// Prepares a decoding error for the report of a check. It keeps its value outside of [`hiding_values`].
pub(crate) fn for_report(error: String) -> String {
    if hides_values() { without_value(&error) } else { error }
}

/// Redacts a decoding error that a flow returns. The flow receives the whole text, because its journal may depend on it.
pub(crate) fn returned_error(message: &mut String) {
    if RECEIVED_ERRORS.iter().any(|text| message.contains(text)) {
        *message = without_value(message);
    }
}

/// Adds a sentence that quotes values to the metadata. A check that shows values adds it to the message instead.
pub(crate) fn with_values(mut failure: Failure, values: String) -> Failure {
    if quotes_values() {
        failure.message = format!("{} Details: {values}", failure.message);
    } else {
        failure.metadata.push(Metadata { key: VALUES_METADATA.to_owned(), value: values });
    }
    failure
}
